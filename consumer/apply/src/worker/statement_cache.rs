//! The statements that one session has prepared, with least-recently-used eviction.
//!
//! Parse and Close messages are pipelined with the statements, so after an error the server may
//! have skipped them. The worker then closes and forgets every statement whose Parse or Close was
//! not followed by a reply.

use std::collections::HashMap;

use super::pending::StatementOutput;
use super::sink::{Prepared, Sink};
use crate::sql::statement::Statement;

/// The limit for the estimated memory of a session's plans: enough for 800 narrow tables.
const PLANS_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A plan's memory on the server is about this, plus [`PLAN_BYTES_PER_SQL_BYTE`] for its text.
const PLAN_BASE_BYTES: usize = 8 * 1024;
const PLAN_BYTES_PER_SQL_BYTE: usize = 64;

#[derive(Debug)]
struct StatementEntry {
    name: String,
    last_used: u64,
    plan_bytes: usize,
}

/// A session's prepared statements, except fixed ones such as BEGIN, COMMIT and the progress row's.
#[derive(Debug, Default)]
pub(super) struct StatementCache {
    by_id: HashMap<u64, StatementEntry>,
    clock: u64,
    plans_bytes: usize,
}

impl StatementCache {
    pub(super) fn prepare<'a>(
        &'a mut self,
        statement: &'a Statement,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> Prepared<'a> {
        let id = statement.id();
        if self.plans_bytes >= PLANS_BYTES_MAX && !self.by_id.contains_key(&id) {
            self.evict(out);
        }
        let entry = self.by_id.entry(id).or_insert_with(|| {
            let name = name_of(id);
            out.unconfirmed(id).parse(Prepared {
                name: &name,
                statement,
            });
            let plan_bytes = PLAN_BASE_BYTES + PLAN_BYTES_PER_SQL_BYTE * statement.sql().len();
            self.plans_bytes += plan_bytes;
            StatementEntry {
                name,
                last_used: 0,
                plan_bytes,
            }
        });
        self.clock += 1;
        entry.last_used = self.clock;
        Prepared {
            name: &entry.name,
            statement,
        }
    }

    fn evict(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        let entries = self.by_id.iter();
        let mut ages: Vec<(u64, u64)> = entries.map(|(id, entry)| (entry.last_used, *id)).collect();
        ages.sort_unstable();
        for (_, id) in ages {
            if self.plans_bytes <= PLANS_BYTES_MAX / 8 * 7 {
                break;
            }
            out.unconfirmed(id).close(&self.forget(id));
        }
    }

    /// Removes a statement from the cache, and returns its name so that the caller can close it.
    pub(super) fn forget(&mut self, id: u64) -> String {
        if let Some(entry) = self.by_id.remove(&id) {
            self.plans_bytes -= entry.plan_bytes;
        }
        name_of(id)
    }
}

/// The prefix `w` avoids the names `s1`, `s2`, ... of tokio-postgres, which may share the session.
fn name_of(id: u64) -> String {
    format!("w{id}")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::change::batch::Run;
    use crate::change::failure::Place;
    use crate::protocol::event::Event;
    use crate::sql::parameters::{Parameters, Values};
    use crate::sql::statement::{Expect, StatementText};
    use crate::transaction::unit::{Ending, UnitId};
    use crate::worker::pending::PendingReplies;
    use crate::worker::sink::StoreRequest;
    use crate::worker::summary::Summary;

    #[derive(Default)]
    struct NameSink {
        prepared: HashSet<String>,
        parses: usize,
    }

    impl Sink for NameSink {
        fn parse(&mut self, prepared: Prepared<'_>) {
            self.parses += 1;
            assert!(self.prepared.insert(prepared.name.to_owned()));
        }
        fn close(&mut self, name: &str) {
            assert!(self.prepared.remove(name));
        }
        fn is_full(&self) -> bool {
            false
        }
        fn begin(&mut self, _: UnitId) {}
        fn set_timeout(&mut self, _: &'static str, _: u64) {}
        fn force_custom_plans(&mut self) {}
        fn locate<'a>(
            &mut self,
            _: Prepared<'_>,
            _: impl Iterator<Item = Option<&'a [u8]>>,
            _: &'a Parameters,
        ) {
        }
        fn change(&mut self, _: Prepared<'_>, _: &Parameters, _: Place) {}
        fn text_change(&mut self, _: Prepared<'_>, _: Values<'_>, _: Place) {}
        fn truncate(&mut self, _: &Statement, _: Place) {}
        fn batch(&mut self, _: Prepared<'_>, _: &Run) {}
        fn store(&mut self, _: StoreRequest<'_>) {}
        fn progress(&mut self, _: &Ending) {}
        fn commit(&mut self) {}
        fn flush(&mut self) {}
        fn event(&mut self, _: Event) {}
        fn applied(&mut self, _: &Summary) {}
    }

    #[test]
    fn plans_are_bounded_by_size_and_a_used_one_stays() {
        for (sql_bytes, capacity) in [(384, 4_096), (16_256, 128)] {
            let build =
                || Statement::new(StatementText::new("x".repeat(sql_bytes)), Expect::Anything);
            let mut cache = StatementCache::default();
            let mut pending = PendingReplies::default();
            let mut sink = NameSink::default();
            let used = build();
            let mut peak = 0;
            for _ in 0..2 * capacity {
                cache.prepare(&used, &mut pending.output(&mut sink));
                cache.prepare(&build(), &mut pending.output(&mut sink));
                peak = sink.prepared.len().max(peak);
            }
            assert_eq!(peak, capacity);
            assert_eq!(sink.parses, 1 + 2 * capacity);
            // After an error, an evicted statement can be forgotten a second time.
            for id in pending.clear() {
                cache.forget(id);
            }
            assert_eq!(cache.plans_bytes, 0);
        }
    }
}

//! Finds the tables that are slow to apply, for `explain`.
//!
//! Times are measured (`timing`), and causes are inferred from the subscriber's catalog. The names
//! of the causes are stable.

use std::collections::HashMap;
use std::sync::Arc;

use super::pending::ExpectedReply;
use super::summary::CountedOperation;
use crate::mapping::Mapped;
use crate::table::keys::{Call, Firing};
use crate::table::lookup::Lookup;

/// The time per change at which a table is slow, if a cause is known. Otherwise `OTHER_CAUSE_US`.
const KNOWN_CAUSE_US: u64 = 200;
const OTHER_CAUSE_US: u64 = 1_000;
/// The total measured time that is needed before a table can be reported as slow.
const EVIDENCE_US: u64 = 50_000;
/// At this number of samples the sums are halved, so that they follow the current workload.
const SAMPLES_MAX: u32 = 1_024;
const TABLES_MAX: usize = 4_096;
const REPORTED_TABLES_MAX: usize = 20;

const NO_INDEX: &str = "Each UPDATE and DELETE scans the table. Add a primary key on both sides, \
    or index a selective column of the replica identity on the subscriber.";
const NO_KEY: &str = "No unique index finds the rows. Add a primary key on both sides.";
const TRIGGERS: &str = "Let the table's triggers, also those of foreign keys, fire in origin mode \
    only (ENABLE TRIGGER), or index the columns that they search.";
const ROW_SECURITY: &str = "Use a role that bypasses row-level security.";
const PARTITIONS: &str = "If both sides have the same partitions, publish them instead of their \
    root (publish_via_partition_root = false). Otherwise use fewer partitions on the subscriber.";
const OTHER: &str = "Look for large values, costly indexes, disk reads and lock waits on the \
    subscriber. Drop the indexes that it does not need.";
const STATISTICS: &str = "Also run ANALYZE on the subscriber's table, because stale statistics \
    can favor the wrong index.";

/// A table that is slow to apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSlowness {
    /// `schema.table`.
    pub table: String,
    /// The average time per change, for the table's slowest kind of statement.
    pub change_us: u64,
    /// The likely cause, or `None` if the catalog shows none.
    pub cause: Option<&'static str>,
    /// Advice on making the table faster.
    pub remedy: String,
}

/// Kinds are averaged separately, so that many fast INSERTs do not hide a few slow DELETEs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StatementKind {
    /// `None` for merged or postponed changes, and for a statement that only finds a row.
    operation: Option<CountedOperation>,
    finds_rows: bool,
}

#[derive(Debug, Default)]
struct TimeSum {
    samples: u32,
    took_us: u64,
    changes: u64,
    /// The longest sample (time, changes). The sums omit it: it may include planning or lock waits.
    longest: (u64, u64),
}

impl TimeSum {
    fn add_sample(&mut self, mut sample: (u64, u64)) {
        if sample > self.longest {
            std::mem::swap(&mut sample, &mut self.longest);
        }
        self.took_us += sample.0;
        self.changes += sample.1;
        self.samples += 1;
        if self.samples >= SAMPLES_MAX {
            *self = Self {
                samples: self.samples / 2,
                took_us: self.took_us / 2,
                changes: self.changes / 2,
                longest: (0, 0),
            };
        }
    }
}

/// The measurements of a table since its definition was last loaded.
#[derive(Debug)]
struct TimedTable {
    mapped: Arc<Mapped>,
    sums: Vec<(StatementKind, TimeSum)>,
}

impl TimedTable {
    fn judge_kind(&self, kind: StatementKind, sum: &TimeSum) -> Option<TableSlowness> {
        let change_us = sum.took_us.checked_div(sum.changes)?;
        if sum.took_us < EVIDENCE_US || change_us < KNOWN_CAUSE_US {
            return None;
        }
        let (cause, remedy) = find_cause(&self.mapped, kind).unzip();
        let mut remedy = remedy.unwrap_or_else(|| OTHER.to_owned());
        // Stale statistics can slow a lookup by key, as the worker cannot check every table's plan.
        if kind.operation != Some(CountedOperation::Insert)
            && matches!(self.mapped.lookup(), Lookup::Unique(_))
        {
            remedy = format!("{remedy} {STATISTICS}");
        }
        let relation = self.mapped.relation();
        (cause.is_some() || change_us >= OTHER_CAUSE_US).then(|| TableSlowness {
            table: format!("{}.{}", relation.schema, relation.name),
            change_us,
            cause,
            remedy,
        })
    }
}

/// The measurements of a lane's tables, by relation OID.
#[derive(Debug, Default)]
pub(super) struct TableTimes(HashMap<u32, TimedTable>);

impl TableTimes {
    pub(super) fn record_reply(&mut self, reply: &ExpectedReply, counted: u64, took_us: u64) {
        let (mapped, operation, finds_rows, changes) = match reply {
            ExpectedReply::Locate { mapped, .. } => (mapped, None, true, 1),
            ExpectedReply::Change {
                mapped: Some(mapped),
                operation,
                statement,
                ..
            } => (mapped, Some(*operation), statement.locator().is_none(), 1),
            ExpectedReply::Batch {
                mapped,
                operation,
                rows,
                ..
            } => (mapped, Some(*operation), true, rows.unwrap_or(counted)),
            ExpectedReply::Net { mapped, rows, .. } => {
                let lacks_key = matches!(mapped.lookup(), Lookup::Row(_));
                (mapped, None, lacks_key, *rows)
            }
            _ => return,
        };
        if changes > 0 && !mapped.is_parking() && mapped.skipped_in().is_none() {
            let finds_rows = finds_rows && operation != Some(CountedOperation::Insert);
            self.add_sample(
                mapped,
                StatementKind {
                    operation,
                    finds_rows,
                },
                (took_us, changes),
            );
        }
    }

    fn add_sample(&mut self, mapped: &Arc<Mapped>, kind: StatementKind, sample: (u64, u64)) {
        if self.0.len() >= TABLES_MAX {
            self.0.clear();
        }
        let create = || TimedTable {
            mapped: Arc::clone(mapped),
            sums: Vec::new(),
        };
        let table = self.0.entry(mapped.relation().oid).or_insert_with(create);
        if table.mapped.id() < mapped.id() {
            *table = create();
        }
        let place = table.sums.iter().position(|(known, _)| *known == kind);
        let place = place.unwrap_or(table.sums.len());
        if place == table.sums.len() {
            table.sums.push((kind, TimeSum::default()));
        }
        table.sums[place].1.add_sample(sample);
    }

    pub(super) fn list_slow(&self) -> Vec<TableSlowness> {
        let mut slow: Vec<TableSlowness> = Vec::new();
        for table in self.0.values() {
            let kinds = table.sums.iter();
            let verdicts = kinds.filter_map(|(kind, sum)| table.judge_kind(*kind, sum));
            slow.extend(verdicts.max_by_key(|one| one.change_us));
        }
        slow.sort_by_key(|one| std::cmp::Reverse(one.change_us));
        slow.truncate(REPORTED_TABLES_MAX);
        slow
    }
}

fn find_cause(mapped: &Mapped, kind: StatementKind) -> Option<(&'static str, String)> {
    let relation = mapped.relation();
    let lacks_key = kind.finds_rows && matches!(mapped.lookup(), Lookup::Row(_));
    let mut compared = mapped.lookup().columns().iter();
    if lacks_key && !compared.any(|one| relation.columns[one.column].indexed) {
        return Some(("no_index", NO_INDEX.to_owned()));
    }
    let fires = |firing: &&Firing| match kind.operation {
        Some(CountedOperation::Insert) => firing.insert,
        Some(CountedOperation::Update) => firing.update,
        Some(CountedOperation::Delete) => firing.delete,
        _ => false,
    };
    if let Some(Firing { name, .. }) = relation.keys.fires.iter().find(fires) {
        let remedy = format!(
            "Make trigger \"{name}\" faster, or let it fire in origin mode only (ENABLE TRIGGER)."
        );
        return Some(("trigger", remedy));
    }
    let is_called = |call: &&Call| match (kind.operation, call.default_of) {
        (Some(CountedOperation::Insert), Some(place)) => {
            mapped.columns().iter().all(|one| one.column != place)
        }
        (Some(CountedOperation::Insert | CountedOperation::Update), None) => true,
        (None, None) => !kind.finds_rows,
        _ => false,
    };
    if let Some(Call { function, .. }) = relation.keys.calls.iter().find(is_called) {
        let remedy = format!(
            "Make function {function} faster, or drop the CHECK, index or expression that calls \
             it on the subscriber."
        );
        return Some(("function", remedy));
    }
    let hindrances = relation.hindrances;
    // `fires` omits the triggers of foreign keys, and is empty if no conflict keys are needed.
    let has_trigger = hindrances.trigger && relation.keys.fires.is_empty();
    let causes = [
        (lacks_key, "no_key", NO_KEY),
        (has_trigger, "trigger", TRIGGERS),
        (hindrances.row_security, "row_security", ROW_SECURITY),
        (hindrances.many_partitions, "partitions", PARTITIONS),
    ];
    let (_, cause, remedy) = causes.into_iter().find(|(applies, ..)| *applies)?;
    Some((cause, remedy.to_owned()))
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::table::{Identity, Table};

    use super::*;
    use crate::table::column_map::ColumnMap;
    use crate::table::relation::{Relation, UniqueIndex};

    /// A table without an index. Its trigger fires for INSERT.
    fn map_table(feature: &str) -> Arc<Mapped> {
        let table = Table {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            identity: Identity::Full,
            columns: Vec::new(),
        };
        let mut relation = Relation::clone(ColumnMap::empty(&table).relation());
        match feature {
            "trigger" => relation.keys.fires.push(Firing {
                name: "audit".into(),
                insert: true,
                update: false,
                delete: false,
                truncate: false,
            }),
            "check" => relation.keys.calls.push(Call {
                function: "public.is_email".into(),
                default_of: None,
                may_look: true,
            }),
            "key" => {
                relation.primary_key = Some(UniqueIndex {
                    columns: Vec::new(),
                });
            }
            "reference" => relation.hindrances.trigger = true,
            "policy" => relation.hindrances.row_security = true,
            "root" => relation.hindrances.many_partitions = true,
            _ => {}
        }
        Arc::new(Mapped::new(Arc::new(table), Some(Arc::new(relation))).unwrap())
    }

    #[test]
    fn slow_lookups_by_key_get_the_advice_to_analyze() {
        for (feature, operation, expected) in [
            ("key", CountedOperation::Update, true),
            ("key", CountedOperation::Insert, false),
            ("", CountedOperation::Update, false),
        ] {
            let mapped = map_table(feature);
            let kind = StatementKind {
                operation: Some(operation),
                finds_rows: operation == CountedOperation::Update,
            };
            let mut times = TableTimes::default();
            for _ in 0..100 {
                times.add_sample(&mapped, kind, (2_000, 1));
            }
            let remedy = times.list_slow().pop().unwrap().remedy;
            assert_eq!(remedy.contains("ANALYZE"), expected, "{remedy}");
        }
    }

    #[test]
    fn a_slow_table_is_reported_with_its_time_and_cause() {
        let insert = StatementKind {
            operation: Some(CountedOperation::Insert),
            finds_rows: false,
        };
        let find = StatementKind {
            operation: None,
            finds_rows: true,
        };
        for (feature, kind, took_us, samples, expected) in [
            ("trigger", find, 500, 200, Some("no_index")),
            ("trigger", insert, 500, 200, Some("trigger")),
            ("check", insert, 500, 200, Some("function")),
            ("reference", insert, 500, 200, Some("trigger")),
            ("policy", insert, 500, 200, Some("row_security")),
            ("root", insert, 500, 200, Some("partitions")),
            ("", insert, 2_000, 2_000, Some("other")),
            ("", insert, 500, 200, None),
            ("trigger", insert, 100, 1_000, None),
            ("trigger", insert, 500, 10, None),
            ("trigger", insert, 9_000_000, 1, None),
        ] {
            let mapped = map_table(feature);
            let mut times = TableTimes::default();
            for _ in 0..samples {
                times.add_sample(&mapped, kind, (took_us, 1));
            }
            let slow = times.list_slow().pop();
            let cause = slow.as_ref().map(|one| one.cause.unwrap_or("other"));
            assert_eq!(cause, expected, "{feature}: {samples} of {took_us} µs");
            assert!(slow.is_none_or(|one| one.change_us.abs_diff(took_us) < 10));
            times.add_sample(&map_table(""), kind, (10, 1));
            assert!(times.list_slow().is_empty(), "a new definition starts over");
        }
    }
}

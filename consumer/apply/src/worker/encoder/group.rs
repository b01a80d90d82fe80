//! Writes the statements that protect a *guarded group*: a unit with several transactions of a
//! stream that compares commit times. The subscriber's `version_6/groups.sql` explains them.

use std::sync::{Arc, LazyLock};

use super::ChangeEncoder;
use crate::change::failure::Place;
use crate::change::fold::TransactionSource;
use crate::sql::statement::Statement;
use crate::sql::statement::guarded::group::{await_commits, begin_group, yield_to_waiters};
use crate::transaction::unit::Unit;
use crate::worker::pending::{ExpectedReply, StatementOutput};
use crate::worker::sink::Sink;

/// After this many unmerged changes, the unit checks whether other sessions wait for its locks.
const WAITER_CHECK_CHANGES: u32 = 64;

static AWAIT_COMMITS: LazyLock<Statement> = LazyLock::new(await_commits);
static YIELD_TO_WAITERS: LazyLock<Statement> = LazyLock::new(yield_to_waiters);

#[derive(Debug, Default)]
pub(super) struct GroupGuard {
    /// The unit's latest transaction, if it has several and its stream compares commit times.
    latest: Option<TransactionSource>,
    changes_since_check: u32,
    /// The allowed clock skew in milliseconds, and the cached `walbraid.begin_group` call for it.
    begin: Option<(u64, Arc<Statement>)>,
}

impl GroupGuard {
    pub(super) fn is_active(&self) -> bool {
        self.latest.is_some()
    }
}

impl ChangeEncoder {
    /// Call after BEGIN. Acts only if the unit has several transactions and compares commit times.
    pub(in crate::worker) fn begin_group(
        &mut self,
        unit: &Unit,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        self.group.latest = None;
        let Some(skew_ms) = unit.group_skew_ms() else {
            return;
        };
        let sources = self.guards.sources.iter().copied();
        self.group.latest = sources.max_by_key(|(.., time_us)| *time_us);
        self.group.changes_since_check = 0;
        let begin = &mut self.group.begin;
        begin.take_if(|(known_ms, _)| *known_ms != skew_ms);
        let (_, statement) = begin.get_or_insert_with(|| (skew_ms, Arc::new(begin_group(skew_ms))));
        let statement = Arc::clone(statement);
        self.call_if_group(&statement, out);
    }

    pub(super) fn count_unfolded_change(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        if self.group.is_active() {
            self.group.changes_since_check += 1;
            if self.group.changes_since_check >= WAITER_CHECK_CHANGES {
                self.check_waiters(out);
            }
        }
    }

    pub(super) fn check_waiters(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        self.group.changes_since_check = 0;
        self.call_if_group(&YIELD_TO_WAITERS, out);
    }

    /// If the unit has several transactions and compares commit times, makes the server wait until
    /// local commits that are older than the unit's latest transaction are visible.
    pub(super) fn await_local_commits(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        self.call_if_group(&AWAIT_COMMITS, out);
    }

    fn call_if_group(&mut self, statement: &Statement, out: &mut StatementOutput<'_, impl Sink>) {
        let Some((xid, commit_lsn, commit_time_us)) = self.group.latest else {
            return;
        };
        self.builder.forget_parameters();
        self.builder.bind_source(xid, commit_lsn, commit_time_us);
        let place = Place {
            transaction: 0,
            change: 0,
        };
        let prepared = self.cache.prepare(statement, out);
        out.expecting(ExpectedReply::Control)
            .change(prepared, self.builder.parameters(), place);
        self.builder.forget_parameters();
    }
}

//! Compares the next part of one table, and moves its position.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use walbraid_consumer::table_sync::OtherWriters;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::scrubs::tables::{self, DifferenceCounts, ScrubTableRecord};

use super::guard::{STATEMENT_TIME_MAX, SnapshotGuard, WHOLE_TIME_MAX};
use super::method::{ReadMethod, TableEffort};
use super::range::{self, OrderedKey};
use crate::command::verify::acceptance::are_accepted;
use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::{self, SearchDepth, TableComparison};
use crate::command::verify::plan::ComparisonPlan;
use crate::command::verify::tolerance::RowTolerance;

/// Above this size on both servers together, a table is read whole only once in each pass, and only
/// after the share of time has made up for the last such read.
const LARGE_PAGES_MIN: u64 = 65_536;
/// A smaller one is read again after this time, however long the pass takes.
const REPEAT_TIME: Duration = Duration::from_hours(1);
/// A table whose comparison takes longer than this counts as waiting.
const COMPARISON_TIME_MAX: Duration = Duration::from_hours(7 * 24);
/// After this many failures in a row, the pass leaves the table out.
const FAILURES_MAX: u32 = 4;

pub(super) const MARKED: &str = "it is marked out of sync";

/// The result of one part of a table.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum PartOutcome {
    Advanced,
    Finished,
    /// Only snapshots at one LSN can decide. The position stays.
    Undecided,
    /// It differs in a way that is not known to be intended. The position stays.
    Different,
    /// The position stays, and a later slice tries again.
    Postponed,
}

/// The change of a table's mark that a slice stores.
#[derive(Clone, Copy)]
pub(super) enum MarkChange {
    Add(Lsn),
    Clear,
}

/// The state that all tables of a slice share.
#[derive(Clone, Copy)]
pub(super) struct SliceContext<'a> {
    pub(super) pair: &'a ServerPair<'a>,
    pub(super) guard: SnapshotGuard<'a>,
    pub(super) pass: i64,
    pub(super) is_whole_deferred: bool,
    pub(super) now: SystemTime,
    /// The LSN of the snapshots, if they have the same transactions.
    pub(super) lsn: Option<Lsn>,
}

impl SliceContext<'_> {
    fn is_older(&self, time: Option<SystemTime>, age: Duration) -> bool {
        time.is_some_and(|time| time + age < self.now)
    }
}

/// A table during one slice.
pub(super) struct ScrubbedTable {
    pub(super) name: TableName,
    pub(super) oids: [u32; 2],
    /// Its index in the listing.
    pub(super) place: usize,
    pub(super) estimated_rows: i64,
    pub(super) record: ScrubTableRecord,
    pub(super) needs_storing: bool,
    /// A comparison has marked it before.
    pub(super) is_marked: bool,
    /// It awaits its first comparison.
    pub(super) is_unverified: bool,
    pub(super) mark_change: Option<MarkChange>,
}

/// The differences of a part, and those that its table may have.
struct PartFindings {
    found: TableComparison,
    tolerance: RowTolerance,
}

impl ScrubbedTable {
    pub(super) fn is_due(&self, context: SliceContext<'_>) -> bool {
        self.record.pass < context.pass
    }

    pub(super) async fn compare_part(
        &mut self,
        context: SliceContext<'_>,
        mut plan: ComparisonPlan,
        effort: &mut TableEffort,
        writers: &OtherWriters,
    ) -> Result<PartOutcome, Stop> {
        let pair = context.pair;
        let began = Instant::now();
        let position = &mut self.record.position;
        let key = OrderedKey::find(&plan);
        let is_begun = !position.last_key.is_empty();
        let method = effort
            .choose_method(pair, &plan, key.as_ref(), is_begun)
            .await?;
        let rows = effort.count_range_rows();
        let mut last_key = None;
        if let Some(key) = key.filter(|_| method == ReadMethod::Ranges) {
            let range = key.choose_range(pair, position, rows).await?;
            (plan.range, last_key) = (Some(range.condition), range.last_key);
        } else {
            *position = Default::default();
            plan.range = (method == ReadMethod::AtOnce).then(|| "true".to_owned());
        }
        plan.is_relayed.set(effort.is_relayed);
        if method == ReadMethod::Whole && context.lsn.is_none() {
            return Ok(self.schedule_whole(context, plan.pages, effort));
        }
        if method == ReadMethod::Whole || !range::is_equal(pair, &plan).await? {
            if context.lsn.is_none() {
                return Ok(PartOutcome::Undecided);
            }
            let judged = Box::pin(self.judge_part(context, &plan, method, effort, writers)).await;
            effort.is_relayed = plan.is_relayed.get();
            if let Some(outcome) = judged? {
                return Ok(outcome);
            }
        }
        effort.failures = 0;
        let position = &mut self.record.position;
        position.started_at.get_or_insert(context.now);
        let Some(last_key) = last_key else {
            return Ok(self.finish_comparison(context));
        };
        position.last_key = last_key;
        position.rows += rows;
        effort.scale_range(began.elapsed());
        if !context.is_older(position.started_at, COMPARISON_TIME_MAX) {
            self.record.advanced_at = Some(context.now);
        }
        Ok(PartOutcome::Advanced)
    }

    /// Decides whether this slice reads the table whole. If not, it rests by design, unless its
    /// reads keep failing or its last comparison is too old.
    fn schedule_whole(
        &mut self,
        context: SliceContext<'_>,
        pages: u64,
        effort: &TableEffort,
    ) -> PartOutcome {
        let compared_at = self.record.compared_at;
        let is_next = if pages > LARGE_PAGES_MIN {
            self.is_due(context) && !context.is_whole_deferred
        } else {
            self.is_due(context) || context.is_older(compared_at, REPEAT_TIME)
        };
        if is_next {
            return PartOutcome::Undecided;
        }
        if effort.failures < 2 && !context.is_older(compared_at, COMPARISON_TIME_MAX) {
            self.record.advanced_at = Some(context.now);
        }
        PartOutcome::Postponed
    }

    /// Compares the part at one LSN. Returns `None` if it has only differences that are tolerated.
    async fn judge_part(
        &mut self,
        context: SliceContext<'_>,
        plan: &ComparisonPlan,
        method: ReadMethod,
        effort: &mut TableEffort,
        writers: &OtherWriters,
    ) -> Result<Option<PartOutcome>, Stop> {
        let pair = context.pair;
        let search = async {
            let tolerance = RowTolerance::find_possible(pair, plan, writers).await?;
            let tolerated = tolerance.limits.combine(self.record.accepted, i64::max);
            let is_counted = tolerated != DifferenceCounts::NONE;
            let found = if tolerance.limits == DifferenceCounts::ALL {
                Some(compare::find_differences(pair, plan, SearchDepth::First).await?)
            } else if method == ReadMethod::Ranges {
                range::find_differences(pair, plan).await?
            } else {
                let depth = if is_counted {
                    SearchDepth::All
                } else {
                    SearchDepth::First
                };
                Some(compare::find_differences(pair, plan, depth).await?)
            };
            Ok(found.map(|found| PartFindings { found, tolerance }))
        };
        let findings = match method {
            ReadMethod::Whole => context.guard.extend_snapshots(search).await?,
            ReadMethod::AtOnce | ReadMethod::Ranges => search.await?,
        };
        if findings
            .as_ref()
            .is_some_and(|one| one.found.counts == [0; 3])
        {
            return Ok(None);
        }
        if compare::was_rewritten(pair, plan).await? {
            let message = "it was truncated or rewritten during each comparison";
            return Err(Stop::new(StopKind::WaitTimedOut, message));
        }
        let Some(findings) = findings else {
            effort.is_unordered = true;
            return Ok(Some(PartOutcome::Postponed));
        };
        effort.failures = 0;
        self.judge_differences(context, findings).await
    }

    async fn judge_differences(
        &mut self,
        context: SliceContext<'_>,
        PartFindings { found, tolerance }: PartFindings,
    ) -> Result<Option<PartOutcome>, Stop> {
        let RowTolerance { limits, reason } = tolerance;
        if limits == DifferenceCounts::ALL {
            return Ok(Some(
                self.leave_out(context, format!("it differs, but {reason}")),
            ));
        }
        let seen = self.record.position.seen;
        let counts = found.count_differences().combine(seen, i64::saturating_add);
        let mut is_tolerated = limits
            .combine(self.record.accepted, i64::max)
            .contains(counts);
        if is_tolerated && !limits.contains(counts) {
            let (sql, stream) = (&context.pair.control, &context.pair.config.stream);
            let rows = tables::read_accepted_rows(sql, stream, self.oids[1]).await?;
            is_tolerated = rows.is_none_or(|rows| are_accepted(&found, limits, rows));
        }
        if !is_tolerated {
            return Ok(Some(if self.is_marked {
                self.leave_out(context, MARKED)
            } else {
                PartOutcome::Different
            }));
        }
        self.record.position.seen = counts;
        self.record.note = Some(if limits.contains(counts) {
            format!("its extra rows are ignored, because {reason}")
        } else {
            "it has a difference that mark-synced has accepted".to_owned()
        });
        Ok(None)
    }

    /// All rows were compared. What no longer differs is no longer accepted.
    pub(super) fn finish_comparison(&mut self, context: SliceContext<'_>) -> PartOutcome {
        let record = &mut self.record;
        let position = std::mem::take(&mut record.position);
        record.pass = context.pass;
        record.advanced_at = Some(context.now);
        record.compared_at = position.started_at;
        let mut allowed = position.seen;
        if allowed.0[compare::DifferenceKind::Extra as usize] > 0 {
            allowed = allowed.combine(DifferenceCounts::EXTRA, i64::max);
        }
        record.accepted = record.accepted.combine(allowed, i64::min);
        record
            .note
            .take_if(|_| position.seen == DifferenceCounts::NONE);
        self.mark_change = (self.is_marked || self.is_unverified).then_some(MarkChange::Clear);
        PartOutcome::Finished
    }

    /// Ends the table's part in this pass without a whole comparison.
    pub(super) fn leave_out(
        &mut self,
        context: SliceContext<'_>,
        reason: impl Into<String>,
    ) -> PartOutcome {
        self.record.position = Default::default();
        self.record.pass = context.pass;
        self.record.advanced_at = Some(context.now);
        self.record.compared_at = None;
        self.record.note = Some(reason.into());
        PartOutcome::Finished
    }

    /// A migration in flight also makes a comparison fail, so it is tried again first.
    pub(super) fn note_failure(
        &mut self,
        context: SliceContext<'_>,
        effort: &mut TableEffort,
        stop: &Stop,
        duration: Duration,
    ) -> PartOutcome {
        // The message can contain row values.
        tracing::debug!(kind = ?stop.kind, "could not compare table {}", self.name);
        let is_slow = duration >= STATEMENT_TIME_MAX;
        if is_slow {
            effort.note_timeout();
        }
        effort.is_too_large |= duration >= WHOLE_TIME_MAX;
        effort.failures += 1;
        if effort.failures < FAILURES_MAX {
            return PartOutcome::Postponed;
        }
        let reason = match stop.kind {
            StopKind::SubscriberShape | StopKind::MissingRight => &stop.message,
            StopKind::WaitTimedOut if !is_slow => &stop.message,
            StopKind::OpenTransactions => "it is locked",
            _ if is_slow => "reading it takes too long",
            _ => "its comparison failed; verify shows the error",
        };
        // A large table would never be finished if each night's lock sent it back to its start.
        let ScrubTableRecord {
            position,
            advanced_at,
            ..
        } = self.record.clone();
        self.leave_out(context, reason);
        (self.record.position, self.record.advanced_at) = (position, advanced_at);
        PartOutcome::Finished
    }
}

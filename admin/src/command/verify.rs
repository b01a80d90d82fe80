//! `walbraid verify`: compares the published tables of both servers at one point of the stream.
//!
//! `align` opens two matching snapshots, `plan` builds each table's SQL, `compare` finds the rows
//! that differ, and `repair` rewrites them. Rows are hashed on the servers and never sorted, so
//! neither keys nor collations matter. `record` stores the result, and [`scrub`] repeats the
//! comparison in the background.

mod accounting;
mod align;
pub mod compare;
mod conversion;
mod directions;
mod in_flight;
pub mod outcome;
mod plan;
mod recheck;
mod record;
mod repair;
mod row_writer;
pub(crate) mod sample;
pub mod scrub;
mod side;
mod snapshot;
mod standby;
mod tolerance;
pub mod verdict;

use walbraid_consumer::table_sync::{self, OtherWriters};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::out_of_sync::MarkSnapshot;
use walbraid_subscriber::store::scrubs;
use walbraid_subscriber::store::scrubs::tables::DifferenceCounts;

use self::align::ServerPair;
use self::directions::OtherDirections;
use self::outcome::{VerifyOutcome, VerifyStatus};
use self::plan::ComparisonPlan;
use self::tolerance::RowTolerance;
use crate::command::verify::outcome::VerifyReport;
use crate::config::Config;
use crate::operator::options::diagnosis::VerifyArgs;
use crate::operator::{Operator, confirm};
use crate::servers::subscriber::delay;
use crate::stream::lifecycle::{self, StreamCommand};

/// How often a table is compared again because it was truncated or rewritten meanwhile.
const ROUNDS_MAX: u32 = 10;

/// A table that differs, or that could not be compared.
pub struct UnequalTable {
    pub name: String,
    pub error: Option<Stop>,
    /// The error is that the stream does not carry all its rows.
    pub(crate) is_gap: bool,
    pub(crate) is_different: bool,
}

/// Compares, and repairs if asked to. `show` gets the result, and the differences before a repair.
pub async fn unequal_tables(
    config: &Config,
    options: &VerifyArgs,
    stores_result: bool,
    operator: &'static dyn Operator,
    show: &dyn Fn(&VerifyReport<'_>),
) -> Result<Vec<UnequalTable>, Stop> {
    if options.repair && config.consumer_options.may_be_two_way() {
        return Err(Stop::new(StopKind::Usage, "cannot repair a two-way stream")
            .detail("A difference can be a local change that has not reached the other node.")
            .hint("Stop writes, run walbraid verify, and update the rows that it lists."));
    }
    let reason = "The comparison would hold a snapshot on the publisher for the whole delay.";
    delay::refuse_delayed(config, "verify", reason)?;
    let pair = ServerPair::connect(config, "walbraid verify", options, Some(operator)).await?;
    if options.repair {
        lifecycle::admit(config, &pair.control, StreamCommand::Repair).await?;
    }
    // Read first, so that the plans and the snapshots are newer than the cause of each mark.
    let marks = MarkSnapshot::read(&pair.control, &config.stream).await?;
    let directions = OtherDirections::find(&pair).await?;
    let started_at = scrubs::read_clock(&pair.control).await?;
    let mut clears_marks = stores_result;
    // A change that is on its way to both servers can still make a marked table differ.
    if clears_marks
        && !marks.is_empty()
        && let Err(stop) = directions.wait(&pair).await
    {
        tracing::warn!(
            event = "marks_not_cleared",
            detail = stop.detail,
            "marks are not cleared: {}",
            stop.message
        );
        clears_marks = false;
    }
    let mut aligned = None;
    if config.producer_options.replicates_ddl {
        // The plans need the tables of a migration that is still on its way.
        aligned = Some(pair.align(None).await?);
    }
    let mut tables = plan::read(&pair).await?;
    let mut lsn = compare_pending(&pair, &mut tables, aligned).await?;
    if pair.may_be_two_way() {
        in_flight::clear(&pair, &directions, &mut tables).await?;
    }
    // A repair can be declined or interrupted.
    if stores_result {
        Box::pin(record::mark_different(&pair, &mut tables, lsn)).await?;
    }
    if options.repair {
        repair::refuse_shared(&pair, &mut tables).await?;
    }
    if options.repair && tables.iter().any(VerifyOutcome::is_repairable) {
        if !options.json {
            show(&VerifyReport::new(&pair, &tables, lsn));
        }
        confirm(
            operator,
            "repair",
            &outcome::describe_repair(&tables),
            options.yes,
        )
        .await?;
        for table in tables.iter_mut().filter(|one| one.is_repairable()) {
            match repair::run(&pair, table).await {
                Ok(()) => table.status = VerifyStatus::Pending,
                Err(stop) => table.error = Some(stop),
            }
        }
        lsn = compare_pending(&pair, &mut tables, None).await?.max(lsn);
    }
    if clears_marks {
        record::clear_marks(&pair, &mut tables, &marks).await?;
    }
    accounting::add_gaps(&pair, &mut tables).await?;
    if stores_result {
        record::store_time(&pair, &tables, started_at).await?;
    }
    show(&VerifyReport::new(&pair, &tables, lsn));
    tables.retain(|table| table.status == VerifyStatus::Different || table.error.is_some());
    let unequal = |one: VerifyOutcome| UnequalTable {
        name: one.name,
        error: one.error,
        is_gap: one.is_gap,
        is_different: one.status == VerifyStatus::Different,
    };
    Ok(tables.into_iter().map(unequal).collect())
}

/// Returns the LSN of the last comparison. `aligned` is the LSN of snapshots that are open already.
async fn compare_pending(
    pair: &ServerPair<'_>,
    tables: &mut [VerifyOutcome],
    mut aligned: Option<Lsn>,
) -> Result<Lsn, Stop> {
    let mut lsn = Lsn::INVALID;
    let config = pair.config;
    let writers =
        OtherWriters::read(&pair.control, &config.stream, &config.consumer_options).await?;
    for round in 1..=ROUNDS_MAX {
        let mut pending = Vec::from_iter(
            tables
                .iter_mut()
                .filter(|one| one.status == VerifyStatus::Pending),
        );
        if pending.is_empty() && aligned.is_none() {
            break;
        }
        pair.meter.expect(
            pending
                .iter()
                .filter_map(|one| Some(one.plan.as_ref()?.pages))
                .sum(),
        );
        lsn = match aligned.take() {
            Some(lsn) => lsn,
            None => pair.align(None).await?,
        };
        let compared_at = scrubs::read_clock(pair.subscriber.main()).await?;
        let mut copies = table_sync::read(pair.subscriber.main(), &pair.config.stream).await?;
        copies.retain(|copy| copy.state != table_sync::State::Ready);
        for table in &mut pending {
            let Some(plan @ ComparisonPlan { name, .. }) = &table.plan else {
                continue;
            };
            let busy = |why: &str| {
                Stop::new(StopKind::WaitTimedOut, format!("table {name} {why}"))
                    .hint("Run walbraid wait, and then verify it again.")
            };
            let compared = match copies.iter().any(|copy| copy.table == *name) {
                true => Err(busy("is still being copied")),
                false => compare::table(pair, plan).await,
            };
            match compared {
                Ok(Some(comparison)) => {
                    let mut counts = comparison.count_differences();
                    // --ignore-extra does not count these rows.
                    if comparison.rows[1] > comparison.rows[0] {
                        counts = counts.combine(DifferenceCounts::EXTRA, i64::max);
                    }
                    table.is_as_intended = counts == DifferenceCounts::NONE
                        || RowTolerance::find_inherent(pair, plan, &writers)
                            .await
                            .limits
                            .contains(counts);
                    table.compared_at = Some(compared_at);
                    table.record(comparison);
                }
                Ok(None) if round < ROUNDS_MAX => {}
                Ok(None) => table.fail(busy("was truncated or rewritten during every attempt")),
                Err(stop) if stop.kind == StopKind::ServerUnreachable => return Err(stop),
                Err(stop) => table.fail(stop),
            }
        }
        pair.end().await?;
    }
    pair.meter.finish();
    Ok(lsn)
}

//! `walbraid verify`: compares the published tables of both servers at one point of the stream.
//!
//! `align` opens two matching snapshots, `planner` builds each table's SQL, `compare` finds the
//! rows that differ, and `repair` rewrites them. Rows are hashed on the servers and never sorted,
//! so neither keys nor collations matter. `record` and `earlier` store the result, [`scrub`]
//! repeats the comparison in the background, and [`acceptance`] tells it which rows may differ.

pub mod acceptance;
mod accounting;
mod align;
pub mod compare;
mod conversion;
mod directions;
mod earlier;
mod in_flight;
pub mod outcome;
mod plan;
mod planner;
mod recheck;
mod record;
mod repair;
mod rounds;
mod row_writer;
mod scan;
pub mod scrub;
mod side;
mod snapshot;
mod standby;
mod tolerance;
pub mod verdict;

use std::collections::HashMap;
use std::time::SystemTime;

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::MarkSnapshot;
use walbraid_subscriber::store::scrubs;

use self::align::ServerPair;
use self::directions::OtherDirections;
use self::earlier::ActivityList;
use self::outcome::{VerifyOutcome, VerifyStatus};
use self::rounds::compare_pending;
use crate::command::verify::outcome::VerifyReport;
use crate::config::Config;
use crate::operator::options::diagnosis::VerifyArgs;
use crate::operator::{Operator, confirm};
use crate::servers::subscriber::delay;
use crate::stream::lifecycle::{self, StreamCommand};

/// The tables that a comparison must read. It reads the others if that takes little time.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum RequiredTables {
    All,
    /// Those without an earlier result that still counts.
    Unproven,
    None,
}

/// The result of a comparison.
pub struct VerifySummary {
    pub unequal: Vec<UnequalTable>,
    /// The number of tables whose rows were compared.
    pub compared: usize,
    /// The number of optional tables that were left out.
    pub(crate) postponed: usize,
    /// The time of the oldest earlier result that stands in for one of those.
    pub(crate) earlier_time: Option<SystemTime>,
    pub(crate) has_cleared_marks: bool,
}

/// A table that differs, or that could not be compared.
pub struct UnequalTable {
    pub name: String,
    pub error: Option<Stop>,
    /// The error is that the stream does not carry all its rows.
    pub(crate) is_gap: bool,
    pub(crate) is_different: bool,
    /// Its publication or another writer can explain the difference.
    pub(crate) is_as_intended: bool,
}

/// Compares, and repairs if asked to. `show` gets the result, and the differences before a repair.
pub async fn compare_tables(
    config: &Config,
    options: &VerifyArgs,
    required: RequiredTables,
    operator: &'static dyn Operator,
    show: &dyn Fn(&VerifyReport<'_>),
) -> Result<VerifySummary, Stop> {
    if options.repair && config.consumer.replication.may_be_two_way() {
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
    let clears_marks = marks.is_empty() || await_directions(&pair, &directions).await;
    let mut aligned = None;
    if config.producer.replicates_ddl {
        // The plans need the tables of a migration that is still on its way.
        aligned = Some(pair.align(None).await?);
    }
    let mut tables = planner::read(&pair).await?;
    let activity = ActivityList::read(&pair, &tables).await?;
    let mut earlier = HashMap::new();
    if required == RequiredTables::Unproven {
        earlier = activity.find_valid_results(&pair).await?;
    }
    let find_time = |one: &VerifyOutcome| earlier.get(&one.plan.as_ref()?.oids[1]).copied();
    for table in &mut tables {
        table.is_optional = required == RequiredTables::None || find_time(table).is_some();
    }
    let mut lsn = compare_pending(&pair, &mut tables, aligned).await?;
    let is_postponed = |one: &mut VerifyOutcome| one.status == VerifyStatus::Postponed;
    let postponed = Vec::from_iter(tables.extract_if(.., is_postponed));
    if pair.may_be_two_way() {
        in_flight::clear(&pair, &directions, &mut tables).await?;
    }
    // A repair can be declined or interrupted.
    Box::pin(record::mark_different(&pair, &mut tables, lsn)).await?;
    activity.store_results(&pair, &tables).await?;
    if options.repair {
        repair::refuse_shared(&pair, &mut tables).await?;
    }
    if options.repair && tables.iter().any(VerifyOutcome::is_repairable) {
        if !options.json {
            show(&VerifyReport {
                is_preview: true,
                ..VerifyReport::new(&pair, &tables, lsn)
            });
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
        activity.store_results(&pair, &tables).await?;
    }
    if clears_marks {
        record::clear_marks(&pair, &mut tables, &marks).await?;
    }
    let left_out = accounting::add_gaps(&pair, &mut tables).await?;
    if postponed.is_empty() {
        record::store_time(&pair, &tables, started_at).await?;
    }
    if !tables.is_empty() || postponed.is_empty() {
        let mut report = VerifyReport::new(&pair, &tables, lsn);
        report.notes.extend(left_out);
        show(&report);
    }
    let is_compared = |one: &&VerifyOutcome| one.compared_at.is_some();
    Ok(VerifySummary {
        compared: tables.iter().filter(is_compared).count(),
        postponed: postponed.len(),
        earlier_time: postponed.iter().filter_map(find_time).min(),
        has_cleared_marks: tables.iter().any(|one| one.is_unmarked),
        unequal: list_unequal(tables),
    })
}

/// A change that is on its way to both servers can still make a marked table differ. Returns false
/// if such changes may remain.
async fn await_directions(pair: &ServerPair<'_>, directions: &OtherDirections) -> bool {
    let Err(stop) = directions.wait(pair).await else {
        return true;
    };
    tracing::warn!(
        event = "marks_not_cleared",
        detail = stop.detail,
        "marks are not cleared: {}",
        stop.message
    );
    false
}

fn list_unequal(mut tables: Vec<VerifyOutcome>) -> Vec<UnequalTable> {
    tables.retain(|table| table.status == VerifyStatus::Different || table.error.is_some());
    let describe = |one: VerifyOutcome| UnequalTable {
        name: one.name,
        error: one.error,
        is_gap: one.is_gap,
        is_different: one.status == VerifyStatus::Different,
        is_as_intended: one.is_as_intended,
    };
    tables.into_iter().map(describe).collect()
}

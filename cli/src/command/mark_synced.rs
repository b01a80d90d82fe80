//! `walbraid mark-synced`: clears out-of-sync marks, and accepts the differences that remain.

use std::collections::{HashMap, HashSet};

use walbraid_admin::command::verify::acceptance::find_present;
use walbraid_admin::command::verify::scrub::find_rest_reason;
use walbraid_admin::config::Config;
use walbraid_admin::servers::published::explain_publisher_name;
use walbraid_admin::servers::session::{self, OrStop, Session};
use walbraid_admin::stream::lifecycle::{self, StreamCommand};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::queries;
use walbraid_subscriber::store::scrubs::tables::{AcceptedDifferences, restart_table};

use crate::args;
use crate::report::output::line;
use crate::report::terminal::Terminal;

/// Clears the marks of the named tables, or none if one of the tables has no mark.
pub(crate) async fn run(config: &Config, options: &args::MarkSynced) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, "walbraid mark-synced").await?;
    let stream = lifecycle::require_stream(config, &subscriber, StreamCommand::Inspect)
        .await?
        .name;
    let mut marks = marks::read(&subscriber, &stream).await?;
    let name = |mark: &Mark| mark.table.to_string();
    let marked: Vec<String> = marks.iter().map(name).collect();
    if let Some(table) = options.tables.iter().find(|table| !marked.contains(table)) {
        let message = format!("table {table} is not marked out of sync");
        let hint = "Give each name as `walbraid status` shows it, including the schema.";
        let explained = explain_publisher_name(config.schema_map(), table);
        return Err(explained.unwrap_or_else(|| Stop::new(StopKind::Usage, message).hint(hint)));
    }
    // Without this privilege the DELETE would match no row, and report no error.
    queries::require_lane_update(&subscriber)
        .await
        .or_stop("subscriber")?;
    marks.retain(|mark| options.all || options.tables.contains(&name(mark)));
    if marks.is_empty() {
        line("no table is marked out of sync");
        return Ok(());
    }
    let tables = HashSet::from_iter(marks.iter().map(|mark| mark.table.clone()));
    let found = Box::pin(compare_marked(config, &subscriber, tables)).await?;
    for same in marks.chunk_by(|one, other| one.table == other.table) {
        let table = &same[0].table;
        let compared = found.get(table);
        let accepted = compared.and_then(|one| one.as_ref().ok());
        let nothing = AcceptedDifferences::NONE;
        restart_table(&subscriber, &stream, table, accepted.unwrap_or(&nothing)).await?;
        for mark in same {
            marks::clear(&subscriber, &stream, mark).await?;
            line(format_args!("cleared {table}: {}", mark.reason));
        }
        match compared.map(|one| one.as_ref().map(|accepted| accepted.counts.0)) {
            None | Some(Ok([0, 0, 0])) => {}
            Some(Ok([extra, changed, missing])) => line(format_args!(
                "  accepted rows: {changed} changed, {missing} missing, {extra} extra"
            )),
            Some(Err(stop)) => line(format_args!(
                "  no difference is accepted, because the rows were not compared: {}",
                stop.message
            )),
        }
    }
    Ok(())
}

/// The differences that the scrub should tolerate. A failed comparison does not keep a mark.
async fn compare_marked(
    config: &Config,
    subscriber: &Session,
    tables: HashSet<TableName>,
) -> Result<HashMap<TableName, Result<AcceptedDifferences, Stop>>, Stop> {
    if config.scrub_percent == 0 {
        return Ok(HashMap::new());
    }
    let found = match find_rest_reason(config, subscriber).await? {
        Some(reason) => Err(Stop::new(StopKind::Usage, reason)),
        None => find_present(config, &tables, &Terminal).await,
    };
    let fail_all = |stop: Stop| {
        let failures = tables.into_iter().map(|table| (table, Err(stop.clone())));
        failures.collect()
    };
    Ok(found.unwrap_or_else(fail_all))
}

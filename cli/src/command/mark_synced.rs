//! `walbraid mark-synced`: clears out-of-sync marks, and accepts the differences that remain.

use walbraid_admin::config::Config;
use walbraid_admin::servers::published::explain_publisher_name;
use walbraid_admin::servers::session::{self, OrStop};
use walbraid_admin::stream::lifecycle::{self, StreamCommand};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::queries;
use walbraid_subscriber::store::scrubs::tables::{DifferenceCounts, restart_table};

use crate::args;
use crate::report::output::line;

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
    }
    for mark in &marks {
        restart_table(&subscriber, &stream, &mark.table, DifferenceCounts::ALL).await?;
        marks::clear(&subscriber, &stream, mark).await?;
        line(format_args!("cleared {}: {}", mark.table, mark.reason));
    }
    Ok(())
}

//! Passes an export's state to its successor. A stream without an export needs none of the steps.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_export::{end_export, hand_over_export, record_export_baseline};
use walbraid_schemas::{Lsn, Stop};

use crate::command::cutover::writes::LateWrites;
use crate::command::wait::export::ExportWait;
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::Session;
use crate::servers::subscriber::marks;
use crate::servers::subscriber::progress::request_heartbeat;
use crate::stream::export::{read_seal, read_status, require_export, require_state};

const LATE_WRITES: &str = "the old server may have taken writes after the switch, which were \
    exported although the new server lacks them";

/// Whether the export has a position, and has not ended.
pub(super) async fn is_live(config: &Config) -> Result<bool, Stop> {
    let status = read_status(require_export(config)?).await?;
    Ok(status.is_some_and(|status| status.exported_lsn.is_some() && status.end.is_none()))
}

/// Waits until the export has passed `lsn`, unless it is sealed.
pub(in crate::command::cutover) async fn await_export(
    config: &Config,
    publisher: &Session,
    lsn: Lsn,
    timeout: Duration,
) -> Result<(), Stop> {
    if let Some(export) = &config.export
        && read_seal(config).await?.is_none()
    {
        request_heartbeat(config, publisher).await;
        let mut wait = ExportWait::new(config, export, lsn, true);
        let waited = Box::pin(wait.await_until(Some(Instant::now() + timeout))).await;
        waited.map_err(|mut stop| {
            stop.hint.get_or_insert(format!(
                "Run the producer and the exporter of stream \"{}\", and repeat the command.",
                config.stream
            ));
            stop
        })?;
    }
    Ok(())
}

/// Stores the new server's tables in the successor's state, whose exporter then waits.
pub(in crate::command::cutover) async fn record_baseline(successor: &Config) -> Result<(), Stop> {
    if let Some(export) = &successor.export {
        let inventory = marks::inventory(successor).await?;
        Box::pin(record_export_baseline(export, inventory)).await?;
    }
    Ok(())
}

/// Seals the former export, which has passed the last write. The successor continues after `start`.
pub(in crate::command::cutover) async fn hand_over(
    (former, successor): (&Config, &Config),
    start: Lsn,
    late: Option<&LateWrites>,
) -> Result<(), Stop> {
    let Some((from, to)) = former.export.as_ref().zip(successor.export.as_ref()) else {
        return Ok(());
    };
    // This is a repetition, or release 0.4.0 has started the successor without the state.
    if is_live(successor).await? {
        return Box::pin(end_export(from)).await;
    }
    let mut marks = Vec::new();
    if let Some(late) = late.filter(|late| !late.texts.is_empty()) {
        let exported = require_state(from).await?.read_status()?.tables;
        let mut tables = Vec::from_iter(exported.into_iter().map(|table| table.name));
        // Another publication may list a written partition under its root's name, or vice versa.
        if let Some(written) = &late.tables
            && (written.iter()).all(|table| tables.contains(table))
        {
            tables.retain(|table| written.contains(table));
        }
        marks.extend(
            tables
                .into_iter()
                .map(|table| (table, LATE_WRITES.to_owned())),
        );
    }
    let current = marks::inventory(successor).await?;
    Box::pin(hand_over_export(from, to, start, &marks, current)).await
}

/// Seals the export of a switched stream, unless it has been handed over.
pub(in crate::command::cutover) async fn end_left_export(
    config: &Config,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    if let Some(export) = &config.export
        && (read_status(export).await?).is_some_and(|status| status.end.is_none())
    {
        Box::pin(end_export(export)).await?;
        operator.report("note      the export of the old server ends here");
    }
    Ok(())
}

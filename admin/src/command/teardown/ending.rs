//! Removes a stream's rows, and writes or deletes the records of ended streams.
//!
//! A cutover leaves a record on the server that has got the clients. The user's teardown deletes it
//! with either stream's configuration, once no reverse stream reads that server. A cutover back
//! deletes it too, because the clients have left.

use walbraid_schemas::Stop;
use walbraid_subscriber::store::{ended_streams, streams};

use super::report::TeardownReport;
use super::triggers;
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::operator::options::TeardownCause;
use crate::servers::session::{self, Session};
use crate::stream::lifecycle::{self, StreamPhase};

/// Removes the stream from the subscriber, and then the schema if nothing else needs it.
pub(super) async fn remove_state(
    config: &Config,
    cause: TeardownCause,
    subscriber: &Session,
    has_stream: bool,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    let name = &config.stream;
    let has_successor =
        cause == TeardownCause::Reversal || lifecycle::has_reverse_slot(config, subscriber).await?;
    let keeps_record = has_successor || cause == TeardownCause::Switch;
    let phase = lifecycle::read_stored_phase(config, subscriber).await?;
    let end = phase.find_lasting_end().filter(|_| keeps_record);
    let is_removed = if let Some(end) = end {
        if cause != TeardownCause::Command {
            let publisher = session::primary(config, "walbraid teardown").await?;
            forget_predecessor(config, &publisher, report).await?;
        }
        let successor = has_successor.then(|| reverse_name(name));
        ended_streams::replace_stream(subscriber, name, end, successor.as_deref()).await?
    } else {
        has_stream && streams::remove(subscriber, name).await?
    };
    if is_removed {
        report
            .removed
            .push(format!("stream \"{name}\" with its origins"));
        // The note advises init's undo, which would delete the record.
        if cause == TeardownCause::Command && end.is_none() {
            report.note_subscriber();
        }
    }
    if !keeps_record && ended_streams::delete(subscriber, name).await? {
        report.removed.push(describe_record(name));
    }
    let has_record = end.is_some()
        || keeps_record && matches!(phase, StreamPhase::Removed(ending) if !ending.is_inferred);
    let schema = name_schema(subscriber);
    if triggers::drop_schema(subscriber).await? {
        report.removed.push(schema);
    } else if has_record {
        report.kept.push(format!(
            "{schema}: it records the stream's end, so that setup cannot overwrite that database"
        ));
    } else if !report.removed.is_empty() {
        report.kept.push(format!("{schema}: other streams use it"));
    }
    Ok(())
}

/// Deletes the publisher's record of the stream that the configured one has replaced.
pub(super) async fn forget_predecessor(
    config: &Config,
    publisher: &Session,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    let predecessor = reverse_name(&config.stream);
    if ended_streams::delete(publisher, &predecessor).await? {
        report.removed.push(describe_record(&predecessor));
        if triggers::drop_schema(publisher).await? {
            report.removed.push(name_schema(publisher));
        }
    }
    Ok(())
}

/// Tells init's undo on the publisher that the reverse stream's slot now serves only the export.
pub(super) async fn forget_way_back(config: &Config) -> Result<(), Stop> {
    let publisher = session::primary(config, "walbraid teardown").await?;
    Ok(ended_streams::forget_successor(&publisher, &reverse_name(&config.stream)).await?)
}

fn describe_record(stream: &str) -> String {
    format!("the record that stream \"{stream}\" has ended; setup no longer refuses it")
}

fn name_schema(server: &Session) -> String {
    format!("schema \"walbraid\" on the {}", server.server())
}

//! Marks an export that starts without `setup` on a stream that has moved to this cluster.
//!
//! It may have left a position and unread changes on the former cluster.

use walbraid_kafka::error::Error;
use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::table_sync::Roster;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::ErrorCode;

use crate::config::ExportConfig;
use crate::encoders::open_registry;
use crate::listing::{mark_lost_keys, mark_messages};
use crate::state::ExportState;

const MOVED_STREAM: &str = "the export started without a position after the stream had moved to \
    this cluster, so events may be missing or repeated";
const UNKNOWN_HISTORY: &str = "the export started without \"walbraid setup\", and may not read the \
    list of subscribers, so events may be missing if it has run on another cluster";

/// The mark of an export whose state is empty although it may have run elsewhere. A `setup` after
/// the move leaves marked tables in the state, and a subscriber cannot move without one.
pub(super) async fn detect_move(
    config: &ExportConfig,
    state: &ExportState,
) -> Result<Option<&'static str>, Failure> {
    let has_history = state.progress.is_some() || state.before_reset.is_some();
    if config.has_subscriber || has_history || !state.tables().is_empty() {
        return Ok(None);
    }
    let registry = open_registry(config).map_err(Failure::Definite)?;
    let has_moved = match has_stream_moved(config, registry).await {
        // The privileges that an exporter needs cover neither the roster nor its subject.
        Err(error) if error.stop.code == Some(ErrorCode::Forbidden) => None,
        found => found?,
    };
    Ok(match has_moved {
        Some(has_moved) => has_moved.then_some(MOVED_STREAM),
        None => (!state.is_set_up()).then_some(UNKNOWN_HISTORY),
    })
}

/// The roster records a move, unless a registry shows that the stream had a roster elsewhere.
/// `None` if the ACLs hide the roster.
async fn has_stream_moved(
    config: &ExportConfig,
    registry: Option<RegistryClient>,
) -> Result<Option<bool>, Error> {
    let topic = &config.kafka.topic;
    let roster = Roster::new(topic, &config.producer_properties);
    let subscribers = roster.read().await?;
    if subscribers.is_empty() && roster.is_hidden().await? {
        return Ok(None);
    }
    let Some(registry) = registry.filter(|_| subscribers.is_empty()) else {
        return Ok(Some(subscribers.iter().any(|one| one.has_moved)));
    };
    Ok(Some(
        !registry.schemas_of(&roster.subject()).await?.is_empty(),
    ))
}

/// Marks every table of the state, and the messages if they are exported.
pub(super) fn mark_moved_export(state: &mut ExportState, config: &ExportConfig, reason: &str) {
    for table in Vec::from_iter(state.tables().keys().cloned()) {
        mark_lost_keys(state, &table, reason);
    }
    if !config.events.message_prefixes.is_empty() {
        mark_messages(state, reason);
    }
}

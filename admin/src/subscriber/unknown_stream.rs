//! Advice for a configuration that names a stream the subscriber does not have.
//!
//! The usual causes are a mistyped `stream` and a wrong `subscriber.url`. In both cases the slot
//! belongs to a healthy stream, so dropping it is never suggested while it is active or while a
//! stream on this subscriber uses it.

use walbraid_producer::source::slot::Slot;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams::{self, Stream};
use walbraid_subscriber::store::{queries, schema};

use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::session::Session;
use crate::subscriber::fan_out::COPY_HINT;
use crate::switch_state::explain_absence;
use crate::write_gate::read_closure;

/// A switch that neither closes the publisher nor reverses the stream leaves no trace.
const MAY_BE_SWITCHED: &str = "A finished switch removes its stream, and leaves nothing to do. Do \
    not run setup if the clients use the subscriber. Otherwise: ";

const MOVE_AGAIN: &str = "To move the clients to it again, first reopen it with `walbraid \
    teardown`, and empty its tables. Then: ";

/// The configured stream, or an error that names the stream that has replaced it or was probably
/// meant.
pub async fn require(config: &Config, subscriber: &Session) -> Result<Stream, Stop> {
    find_or_explain(config, subscriber, "").await
}

/// Like [`require`], for `cutover --switch`, which may be repeated after it has finished.
pub async fn require_for_switch(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    let found = find_or_explain(config, subscriber, MAY_BE_SWITCHED).await;
    found.map(drop)
}

/// `caution` precedes the hint if nothing shows why the stream is missing.
async fn find_or_explain(
    config: &Config,
    subscriber: &Session,
    mut caution: &str,
) -> Result<Stream, Stop> {
    let installed = schema::require(subscriber).await;
    let has_schema = installed.is_ok();
    let found = match installed {
        Ok(()) => streams::require(subscriber, &config.stream).await,
        Err(failure) => Err(failure),
    };
    match found.map_err(Stop::from) {
        Err(mut stop) if stop.kind == StopKind::NotSetUp => {
            if let Some(reason) = Box::pin(explain_absence(config, subscriber)).await {
                return Err(reason);
            }
            if has_schema {
                stop.hint = suggestion(config, subscriber).await.or(stop.hint);
            }
            if let Ok(Some(closure)) = Box::pin(read_closure(subscriber)).await
                && closure.stream == reverse_name(&config.stream)
            {
                let closed = closure.describe("subscriber");
                stop.detail = Some(format!("The clients have gone back: {closed}."));
                caution = MOVE_AGAIN;
            }
            stop.hint = stop.hint.map(|hint| format!("{caution}{hint}"));
            Err(stop)
        }
        found => found,
    }
}

/// A hint naming another stream with the same slot or topic, or the same name in another case.
pub(crate) async fn suggestion(config: &Config, subscriber: &Session) -> Option<String> {
    let (slot, topic) = (
        &config.producer.publisher.slot,
        &config.producer.kafka.topic,
    );
    let similar = queries::similar_stream(subscriber, &config.stream, slot, topic).await;
    let (name, slot) = similar.ok()??;
    Some(format!(
        "Stream \"{name}\" on this subscriber uses slot \"{slot}\". If you meant that stream, set \
         stream = \"{name}\"; names are case-sensitive. A new stream needs its own slot and topic. \
         {COPY_HINT}"
    ))
}

/// The error for a slot that exists although the configured stream does not.
pub(crate) async fn foreign_slot(config: &Config, subscriber: &Session, slot: &Slot) -> Stop {
    const CHECK: &str = "Check \"stream\" and \"subscriber.url\": the slot may serve another \
                         subscriber. For a new stream, choose another \"publisher.slot\".";
    let (stream, name) = (&config.stream, &config.producer.publisher.slot);
    let mut detail = format!("This subscriber has no stream named \"{stream}\".");
    if let Some(pid) = slot.active_pid {
        detail += &format!(" The slot is active: process {pid} is reading it.");
    }
    let hint = match (suggestion(config, subscriber).await, slot.active_pid) {
        (Some(hint), _) => hint,
        (None, Some(_)) => CHECK.to_owned(),
        (None, None) => format!("{CHECK} Drop the slot only if you are sure nothing needs it."),
    };
    let message = format!("slot \"{name}\" already exists and was not created by this setup");
    Stop::new(StopKind::SlotForeign, message)
        .detail(detail)
        .hint(hint)
}

//! In a mesh, removing a stream that may not have drained marks its tables for the other streams.

use walbraid_consumer::policy::Failure;
use walbraid_consumer::stream::Stream;
use walbraid_consumer::table_sync;
use walbraid_producer::slot;
use walbraid_schemas::Stop;

use crate::config::Config;
use crate::servers::session::{OrStop, Session};

/// Sets the marks unless the stream has provably drained. `losses` are the places that may hold
/// unapplied transactions. Without a usable slot, nothing shows what the publisher wrote last.
pub(super) async fn mark_tables(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: &Session,
    stream: &Stream,
    losses: &[String],
) -> Result<(), Stop> {
    if let Some(publisher) = publisher.filter(|_| losses.is_empty()) {
        let found = slot::inspect(publisher, &stream.slot).await;
        let database = config.producer.publisher.connect.database();
        if slot::unfit(found.or_stop("publisher")?.as_ref(), &stream.slot, database).is_none() {
            return Ok(());
        }
    }
    let marked =
        table_sync::mark_undrained(subscriber, &stream.name, &config.consumer_options).await;
    if let count @ 1.. = marked.map_err(Failure::into_stop)?.len() {
        tracing::warn!(
            event = "stream_not_drained",
            hint = "If this node stays in the mesh, run `walbraid verify` for the remaining \
                    streams into it. That clears the marks of equal tables; resync the others.",
            "stream \"{}\" may not have drained, so its tables ({count}) are marked out of sync",
            stream.name
        );
    }
    Ok(())
}

//! Keeps a copy of a subscriber from acting on the original's slot and topics.

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::locations;

use crate::servers::session::Session;
use crate::text::printable;

/// Fails unless the stream was set up or last consumed in this database.
pub(crate) async fn refuse_copy(subscriber: &Session, stream: &str) -> Result<(), Stop> {
    find_copy(subscriber, stream).await?.map_or(Ok(()), Err)
}

/// Says why this database may be a copy, if it may.
pub(crate) async fn find_copy(subscriber: &Session, stream: &str) -> Result<Option<Stop>, Stop> {
    let Some(original) = locations::find_other(subscriber, stream).await? else {
        return Ok(None);
    };
    let message = "this database may be a copy of another subscriber";
    let stop = Stop::new(StopKind::SlotForeign, message)
        .detail(format!(
            "Stream \"{stream}\" was last used in database \"{}\" at {}, which may still need the \
             slot and the topics.",
            printable(&original.database),
            printable(&original.server)
        ))
        .hint(format!(
            "Start no consumer on a copy. To detach it, see `walbraid help fan-out \
             copies-of-a-subscriber`. Only if this database has replaced the original, run this in \
             it and repeat the command: {}",
            locations::build_reset(stream)
        ));
    Ok(Some(stop))
}

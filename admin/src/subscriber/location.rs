//! Keeps a copy of a subscriber from acting on the original's slot and topics.

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::locations;

use crate::session::Session;
use crate::text::printable;

/// Fails unless the stream was set up or last consumed in this database.
pub(crate) async fn refuse_copy(subscriber: &Session, stream: &str) -> Result<(), Stop> {
    let Some(original) = locations::find_other(subscriber, stream).await? else {
        return Ok(());
    };
    let message = "this database may be a copy of another subscriber";
    Err(Stop::new(StopKind::SlotForeign, message)
        .detail(format!(
            "Stream \"{stream}\" was last used in database \"{}\" at {}, which may still need the \
             slot and the topics. Nothing was changed.",
            printable(&original.database),
            printable(&original.server)
        ))
        .hint(format!(
            "To detach a copy, see `walbraid help fan-out copies-of-a-subscriber`. Only if this \
             database has replaced the original, run this in it and repeat the command: {}",
            locations::build_reset(stream)
        )))
}

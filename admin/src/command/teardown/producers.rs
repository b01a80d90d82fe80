//! Takes the slot from the producers of a stream that a cutover has ended.
//!
//! They then find it missing, recognize the end, and exit with 0.

use std::time::Duration;

use walbraid_producer::source::slot;
use walbraid_schemas::Stop;

use crate::servers::session::{OrStop, Session};
use crate::stream::stream_state::poll_within;

/// How long `walbraid run` gets to release the slot by itself.
const EXIT_PATIENCE: Duration = Duration::from_secs(3);
const EXIT_POLL: Duration = Duration::from_millis(50);

/// A standby producer takes a free slot within moments, so the drop follows the signal closely.
const DROP_PATIENCE: Duration = Duration::from_secs(5);
const DROP_POLL: Duration = Duration::from_millis(10);

/// Drops the slot, unless its holder is a session that this role may not end.
pub(super) async fn evict_producers(publisher: &Session, name: &str) -> Result<(), Stop> {
    let server = publisher.slot_server().await?;
    let find_holder = async || slot::holder(server, name).await.or_stop(server.server());
    let released = poll_within(EXIT_PATIENCE, EXIT_POLL, async || {
        Ok(find_holder().await?.is_none().then_some(()))
    });
    released.await?;
    let dropped = poll_within(DROP_PATIENCE, DROP_POLL, async || {
        let Some(holder) = find_holder().await? else {
            return Ok(slot::drop(server, name).await.ok());
        };
        let terminate = "SELECT pg_catalog.pg_terminate_backend($1)";
        let is_refused = server.fetch_one(terminate, &[&holder.pid]).await.is_err();
        Ok(is_refused.then_some(false))
    });
    dropped.await.map(drop)
}

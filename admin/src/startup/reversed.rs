//! Keeps a stream from starting again beside the reverse stream that has replaced it.

use walbraid_producer::source::slot;
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::session::{OrStop, Session};

/// Fails if the subscriber has the slot of the reverse stream.
pub(crate) async fn refuse_loop(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    let opposite = reverse_name(&config.producer.publisher.slot);
    let found = slot::inspect(subscriber, &opposite).await;
    if found.or_stop("subscriber")?.is_none() || config.consumer_options.may_be_two_way() {
        return Ok(());
    }
    let message = format!("the subscriber has slot \"{opposite}\", which replicates the other way");
    Err(Stop::new(StopKind::Usage, message)
        .detail("With both streams, every change would come back to its server.")
        .hint(
            "To change direction, cut that stream over with --reverse. If it is unrelated, choose \
             another \"publisher.slot\".",
        ))
}

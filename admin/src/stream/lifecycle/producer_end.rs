//! Tells a slot that a cutover has dropped from one that was lost.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walbraid_schemas::Stop;

use super::admission::StreamCommand;
use super::facts::PhaseInquiry;
use crate::config::Config;
use crate::servers::session;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::fan_out;

/// How long a cutover gets from dropping the slot to deleting the list of subscribers.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(30);
const REMOVAL_POLL: Duration = Duration::from_millis(500);

/// Whether a cutover has removed the slot, and no subscriber needs it. False if that is unknown.
pub(super) async fn is_producer_finished(config: &Config) -> bool {
    let inspection = Box::pin(async {
        let publisher = session::publisher(config, "walbraid").await?;
        let slot = publisher
            .inspect_slot(&config.producer.publisher.slot)
            .await?;
        Ok::<_, Stop>((publisher, slot))
    });
    let Ok(Ok((publisher, None))) = timeout(PATIENCE, inspection).await else {
        return false;
    };
    let removal = Box::pin(async {
        let inquiry = PhaseInquiry::new(config, StreamCommand::Produce).with_publisher(&publisher);
        if !inquiry.has_stream_ended().await.unwrap_or(false) {
            return false;
        }
        while may_have_subscribers(config).await {
            sleep(REMOVAL_POLL).await;
        }
        true
    });
    timeout(REMOVAL_PATIENCE, removal).await.unwrap_or(false)
}

async fn may_have_subscribers(config: &Config) -> bool {
    // A read does not end if the cutover deletes the list meanwhile.
    let read = timeout(PATIENCE, fan_out::roster(config).read()).await;
    !matches!(read, Ok(Ok(entries)) if entries.iter().all(|one| one.has_left))
}

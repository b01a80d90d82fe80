//! Tells a slot that a cutover has dropped from one that was lost.
//!
//! A producer's host may not reach the subscriber, and an export may have none. The publisher and
//! the export's sealed state then show the end.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams;

use super::admission::StreamCommand;
use super::facts::PhaseInquiry;
use super::phase::StreamPhase;
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::servers::session::{self, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::fan_out;
use crate::servers::write_gate::departure::DepartureMark;
use crate::servers::write_gate::read_closure;
use crate::stream::export::read_seal;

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
        if !has_ended(config, &publisher).await.unwrap_or(false) {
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

async fn has_ended(config: &Config, publisher: &Session) -> Result<bool, Stop> {
    if config.sides.subscriber {
        let inquiry = PhaseInquiry::new(config, StreamCommand::Produce).with_publisher(publisher);
        let phase = inquiry.connect_and_read().await;
        if !matches!(phase, StreamPhase::Unknown(..)) {
            return Ok(phase.finishes(StreamCommand::Run));
        }
    }
    let closure = read_closure(publisher).await?;
    let mark = DepartureMark::read(publisher).await?;
    if closure.is_some_and(|closure| closure.stream == config.stream)
        || mark.is_some_and(|mark| mark.stream == config.stream)
    {
        return Ok(true);
    }
    let reverse = reverse_name(&config.stream);
    if streams::read_reversal_file(publisher, &reverse)
        .await?
        .is_some()
        && !streams::is_prepared_reversal(publisher, &reverse).await?
        && streams::read_end(publisher, &reverse).await?.is_none()
    {
        return Ok(true);
    }
    Ok(read_seal(config).await?.is_some())
}

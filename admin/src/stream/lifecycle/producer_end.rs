//! Tells a slot that a cutover has dropped from one that was lost.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walbraid_schemas::{Stop, StopKind};

use super::admission::StreamCommand;
use super::facts::PhaseInquiry;
use crate::config::Config;
use crate::servers::session;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::fan_out;

/// How long a cutover gets from dropping the slot to deleting the list of subscribers.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(30);
const REMOVAL_POLL: Duration = Duration::from_millis(500);
const REMOVAL_RETRIES: usize = 2;

/// Whether a cutover has removed the slot, and no subscriber needs it. False if that is unknown.
/// `cause` is the error that stopped the producer.
pub(super) async fn is_producer_finished(config: &Config, cause: StopKind) -> bool {
    let removal = Box::pin(async {
        if !confirm_removal(cause, || Box::pin(has_cutover_removed_slot(config))).await {
            return false;
        }
        while may_have_subscribers(config).await {
            sleep(REMOVAL_POLL).await;
        }
        true
    });
    timeout(REMOVAL_PATIENCE, removal).await.unwrap_or(false)
}

/// A cutover that has just dropped the slot can still end the session that asks, or drop what it
/// reads. After any other cause, the servers may be unavailable, and one attempt is enough.
async fn confirm_removal<Answer>(cause: StopKind, mut ask: impl FnMut() -> Answer) -> bool
where
    Answer: Future<Output = Result<bool, Stop>>,
{
    if cause.is_loss_of_stream() {
        for _ in 0..REMOVAL_RETRIES {
            match ask().await {
                Ok(is_removed) => return is_removed,
                Err(_) => sleep(REMOVAL_POLL).await,
            }
        }
    }
    ask().await.unwrap_or(false)
}

async fn has_cutover_removed_slot(config: &Config) -> Result<bool, Stop> {
    let inspection = Box::pin(async {
        let publisher = session::publisher(config, "walbraid").await?;
        let slot = publisher
            .inspect_slot(&config.producer.publisher.slot)
            .await?;
        Ok::<_, Stop>(slot.is_none().then_some(publisher))
    });
    let silence = |_| session::describe_silence("publisher", PATIENCE);
    let Some(publisher) = timeout(PATIENCE, inspection).await.map_err(silence)?? else {
        return Ok(false);
    };
    let inquiry = PhaseInquiry::new(config, StreamCommand::Produce).with_publisher(&publisher);
    inquiry.has_stream_ended().await
}

async fn may_have_subscribers(config: &Config) -> bool {
    // A read does not end if the cutover deletes the list meanwhile.
    let read = timeout(PATIENCE, fan_out::roster(config).read()).await;
    !matches!(read, Ok(Ok(entries)) if entries.iter().all(|one| one.has_left))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_failed_question_is_repeated_only_after_a_loss() {
        let (lost, other) = (StopKind::SlotMissing, StopKind::Usage);
        for (cause, answers, expected) in [
            (lost, vec![Some(true)], true),
            (lost, vec![Some(false)], false),
            (lost, vec![None, Some(true)], true),
            (lost, vec![None, Some(false)], false),
            (lost, vec![None, None, Some(true)], true),
            (lost, vec![None, None, None], false),
            (other, vec![Some(true)], true),
            (other, vec![None], false),
        ] {
            let mut remaining = answers.iter();
            let failure = || Stop::new(StopKind::Usage, "no answer");
            let ask = || ready(remaining.next().unwrap().ok_or_else(failure));
            assert_eq!(confirm_removal(cause, ask).await, expected, "{answers:?}");
            assert_eq!(remaining.len(), 0, "{answers:?}");
        }
    }
}

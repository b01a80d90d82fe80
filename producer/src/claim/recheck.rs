//! What is looked at again before a stop calls a person.
//!
//! Owns the stops that may not be what they seem: a topic that a broker did not know, a record that
//! a topic refused whose limit was lowered, a publication that is there and was not. What passes
//! becomes transient, what does not is told in better words. All other ends stay as they are.

use tokio_util::sync::CancellationToken;
use walbraid_kafka::topic::RECHECK_DELAY;
use walbraid_schemas::StopKind;

use crate::config::ProducerConfig;
use crate::error::ProducerFailure;
use crate::log::topic::{self, Topic};
use crate::metrics::RetryCause;
use crate::retry;
use crate::source::publication;

/// Returns how a claim, or what precedes one, has ended, after a second look at its stop. `then` is
/// the topic as it was when the claim began.
pub(crate) async fn take<T>(
    config: &ProducerConfig,
    shutdown: &CancellationToken,
    then: Option<&Topic>,
    ended: Result<T, ProducerFailure>,
) -> Result<T, ProducerFailure> {
    let Err(ProducerFailure::Definite(mut stop)) = ended else {
        return ended;
    };
    let passes = match (stop.kind, then) {
        (StopKind::TopicMissing, _) => {
            retry::pause(shutdown, RECHECK_DELAY).await?;
            is_there(config).await
        }
        (StopKind::RecordTooLarge, Some(then)) => {
            let is_lowered = takes_less(config, then).await;
            if is_lowered {
                stop.message = format!(
                    "a batch exceeds the max.message.bytes or segment.bytes of topic \"{}\", so \
                     the next ones will follow the current settings",
                    config.kafka.topic
                );
            }
            is_lowered
        }
        (StopKind::Publication, Some(_))
            if publication::misses_one(&config.publisher.publications, &stop) =>
        {
            return Err(publication::explain_missed(&config.publisher, stop).await);
        }
        _ => false,
    };
    Err(match passes {
        true => ProducerFailure::Transient(RetryCause::Kafka, stop),
        false => ProducerFailure::Definite(stop),
    })
}

/// Whether the topic is there after all: a broker that has just started may not know its topics
/// yet.
async fn is_there(config: &ProducerConfig) -> bool {
    !matches!(
        topic::look(&config.kafka).await,
        Ok(None) | Err(ProducerFailure::Definite(_))
    )
}

/// Whether the topic's limit has been lowered, so that the next claim writes smaller batches or
/// records. If Kafka does not respond, the next claim finds that out.
async fn takes_less(config: &ProducerConfig, then: &Topic) -> bool {
    let limits = &config.limits;
    match topic::look(&config.kafka).await {
        Ok(Some(now)) => now.batch_bytes_max(limits) < then.batch_bytes_max(limits),
        Err(ProducerFailure::Transient(..)) => true,
        _ => false,
    }
}

//! Whether the topic is still there, asked while Kafka acknowledges nothing.
//!
//! The client that writes goes on for long after its topic is gone: it takes the topic for one that
//! brokers have not heard of yet. A question to the brokers tells at once. It is asked after
//! records have waited for a while, and "gone" is believed when it is said twice: a broker that has
//! just started may not know its topics yet. A Kafka that does not answer says nothing about them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_kafka::topic::UnknownTopicCount;
use walbraid_schemas::{Stop, StopKind};

use crate::error::ProducerFailure;
use crate::log::reader::LaneReader;

/// How long records go unacknowledged before the first question, and the pause before the next one.
const PAUSE: Duration = Duration::from_secs(2);

type PendingAnswer = Pin<Box<dyn Future<Output = Result<bool, ProducerFailure>> + Send + Sync>>;

/// The question, and what was answered.
pub(crate) struct KafkaQuestion {
    due: Instant,
    asked: Option<PendingAnswer>,
    gone: UnknownTopicCount,
    answers: u32,
}

impl Default for KafkaQuestion {
    fn default() -> KafkaQuestion {
        KafkaQuestion {
            due: Instant::now() + PAUSE,
            asked: None,
            gone: UnknownTopicCount::default(),
            answers: 0,
        }
    }
}

impl KafkaQuestion {
    /// Kafka acknowledges: nothing is to be asked for a while.
    pub(crate) fn put_off(&mut self) {
        *self = KafkaQuestion::default();
    }

    /// How often Kafka has answered since the question was last put off.
    pub(crate) fn count_answers(&self) -> u32 {
        self.answers
    }

    /// Returns when the topic is gone. Loses nothing when dropped.
    pub(crate) async fn is_gone(&mut self, reader: &Arc<LaneReader>) {
        while !self.gone.is_confirmed() {
            let asked = match &mut self.asked {
                Some(asked) => asked,
                None => {
                    tokio::time::sleep_until(self.due).await;
                    let reader = Arc::clone(reader);
                    self.asked
                        .insert(Box::pin(async move { reader.is_there().await }))
                }
            };
            let answer = asked.await;
            self.asked = None;
            self.answers = self.answers.saturating_add(answer.is_ok().into());
            self.due = Instant::now() + PAUSE;
            self.gone.record(match answer.map_err(Stop::from) {
                Ok(is_there) => !is_there,
                Err(stop) => stop.kind == StopKind::TopicMissing,
            });
        }
    }
}

impl std::fmt::Debug for KafkaQuestion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KafkaQuestion({:?})", self.gone)
    }
}

//! Looks up a topic, deletes it, and waits until a broker knows of a change.
//!
//! The caller chooses the time limit of a request, and the error for each response.

use std::time::{Duration, Instant};

use rdkafka::ClientContext;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};

use crate::client::Handle;

/// How long a broker may take to learn that a topic was created, extended or deleted.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A broker's response to a request about one topic.
#[derive(Debug, PartialEq)]
pub enum TopicResponse<T> {
    /// The request succeeded.
    Done(T),
    /// The broker does not know the topic.
    Missing(Code),
    /// The broker reported another error.
    Refused(Code),
}

impl<T> TopicResponse<T> {
    fn from_error(code: Code) -> Self {
        match code {
            Code::UnknownTopicOrPartition | Code::UnknownTopic => Self::Missing(code),
            _ => Self::Refused(code),
        }
    }
}

/// A topic's partitions, and the size of its cluster.
#[derive(Debug)]
pub struct TopicLayout {
    /// The number of replicas of each partition.
    pub replicas: Vec<usize>,
    /// The number of brokers.
    pub brokers: usize,
}

/// Reads a topic's metadata. This call blocks.
pub fn fetch_layout(
    client: &impl Handle,
    name: &str,
    timeout: Duration,
) -> KafkaResult<TopicResponse<TopicLayout>> {
    let metadata = client.handle().fetch_metadata(Some(name), timeout)?;
    let Some(topic) = metadata.topics().iter().find(|one| one.name() == name) else {
        return Ok(TopicResponse::Missing(Code::UnknownTopic));
    };
    if let Some(code) = topic.error() {
        return Ok(TopicResponse::from_error(code.into()));
    }
    let partitions = topic.partitions().iter();
    Ok(TopicResponse::Done(TopicLayout {
        replicas: partitions.map(|one| one.replicas().len()).collect(),
        brokers: metadata.brokers().len(),
    }))
}

/// Deletes a topic. Brokers can still list it afterwards; see [`await_propagation`].
pub async fn delete<C: ClientContext>(
    admin: &AdminClient<C>,
    name: &str,
    timeout: Duration,
) -> KafkaResult<TopicResponse<()>> {
    let options = AdminOptions::new().operation_timeout(Some(timeout));
    let mut results = admin.delete_topics(&[name], &options).await?;
    Ok(match results.pop() {
        Some(Ok(_)) => TopicResponse::Done(()),
        Some(Err((_, code))) => TopicResponse::from_error(code),
        None => TopicResponse::Missing(Code::UnknownTopic),
    })
}

/// Repeats `request` until `is_final` accepts its response, or the time for propagation has passed.
/// Returns the last response.
pub async fn await_propagation<T, F>(
    pause: Duration,
    request: impl Fn() -> F,
    is_final: impl Fn(&T) -> bool,
) -> T
where
    F: Future<Output = T>,
{
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    loop {
        let response = request().await;
        if is_final(&response) || Instant::now() >= deadline {
            return response;
        }
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_an_unknown_topic_is_missing() {
        let read = TopicResponse::<()>::from_error;
        for code in [Code::UnknownTopic, Code::UnknownTopicOrPartition] {
            assert_eq!(read(code), TopicResponse::Missing(code));
        }
        for code in [Code::TopicAuthorizationFailed, Code::LeaderNotAvailable] {
            assert_eq!(read(code), TopicResponse::Refused(code));
        }
    }

    #[tokio::test]
    async fn the_wait_ends_at_the_first_final_response() {
        let requests = Cell::new(0_u32);
        let request = || async { requests.replace(requests.get() + 1) };
        let last = await_propagation(Duration::ZERO, request, |number| *number >= 2).await;
        assert_eq!((last, requests.get()), (2, 3));
    }
}

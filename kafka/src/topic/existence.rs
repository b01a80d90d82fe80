//! Decides whether a topic is really missing.
//!
//! A broker that has just started may not know its topics yet, so a topic counts as missing only
//! after two consecutive responses say so.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use crate::error::is_unknown_topic;

/// The pause before the second request.
pub const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// The pause before a broker that does not lead its partition yet is asked again.
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// Counts consecutive "unknown topic" responses.
#[derive(Debug, Default)]
pub struct UnknownTopicCount(u32);

impl UnknownTopicCount {
    /// Counts a response.
    pub fn record(&mut self, is_unknown: bool) {
        self.0 = if is_unknown {
            self.0.saturating_add(1)
        } else {
            0
        };
    }

    /// Whether the topic counts as missing.
    pub fn is_confirmed(&self) -> bool {
        self.0 >= 2
    }

    /// Counts a response; true if it is an "unknown topic" that is not confirmed yet.
    pub fn needs_recheck<T>(&mut self, response: &KafkaResult<T>) -> bool {
        self.record(response.as_ref().is_err_and(is_unknown_topic));
        self.0 > 0 && !self.is_confirmed()
    }
}

/// Runs `find`, and once more after a pause if it found nothing.
pub async fn find_twice<T, E, F>(find: impl Fn() -> F) -> Result<Option<T>, E>
where
    F: Future<Output = Result<Option<T>, E>>,
{
    if let Some(found) = find().await? {
        return Ok(Some(found));
    }
    tokio::time::sleep(RECHECK_DELAY).await;
    find().await
}

/// A partition's first offset and end offset. librdkafka also reports a partition without a leader
/// as unknown, so that error is checked against a broker's metadata.
pub fn watermarks<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &str,
    partition: i32,
    timeout: Duration,
) -> KafkaResult<(i64, i64)> {
    let began = Instant::now();
    let mut response = consumer.fetch_watermarks(topic, partition, timeout);
    // A new partition is listed before its leader has opened it.
    let not_leader = Some(RDKafkaErrorCode::NotLeaderForPartition);
    while matches!(&response, Err(error) if error.rdkafka_error_code() == not_leader)
        && began.elapsed() + LEADER_PAUSE < timeout
    {
        std::thread::sleep(LEADER_PAUSE);
        let left = timeout.saturating_sub(began.elapsed()).max(LEADER_PAUSE);
        response = consumer.fetch_watermarks(topic, partition, left);
    }
    if !response.as_ref().is_err_and(is_unknown_topic) {
        return response;
    }
    let metadata = consumer.fetch_metadata(Some(topic), timeout)?;
    let mut partitions = metadata.topics().iter().flat_map(|one| one.partitions());
    match partitions.any(|one| one.id() == partition) {
        true => Err(KafkaError::MetadataFetch(
            RDKafkaErrorCode::LeaderNotAvailable,
        )),
        false => response,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_the_first_unknown_topic_in_a_row_is_rechecked() {
        let failed = |code| Err(KafkaError::MetadataFetch(code));
        let unknown = || failed(RDKafkaErrorCode::UnknownTopicOrPartition);
        let down = failed(RDKafkaErrorCode::AllBrokersDown);
        let mut count = UnknownTopicCount::default();
        let responses = [
            Ok(()),
            unknown(),
            down,
            unknown(),
            unknown(),
            unknown(),
            Ok(()),
        ];
        let rechecked = responses.map(|response| count.needs_recheck(&response));
        assert_eq!(rechecked, [false, true, false, true, false, false, false]);
    }

    #[tokio::test]
    async fn a_topic_is_missing_after_two_requests() {
        for (known_from, expected) in [(0, Some(0)), (1, Some(1)), (2, None)] {
            let requests = Cell::new(0);
            let found = find_twice(|| async {
                let number = requests.replace(requests.get() + 1);
                Ok::<_, ()>((number >= known_from).then_some(number))
            });
            assert_eq!(found.await, Ok(expected), "{known_from}");
        }
    }
}

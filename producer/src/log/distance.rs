//! Checks the settings that limit the rate if Kafka is far away.
//!
//! A broker with fixed socket buffers carries one buffer for each round trip, and the producer
//! sends one batch for each. Neither matters nearby, so nothing is reported there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminOptions, ResourceSpecifier};
use rdkafka::consumer::Consumer;
use rdkafka::metadata::Metadata;
use walbraid_schemas::error::finding::Finding;

use crate::config::Limits;
use crate::log::properties::BATCH_BYTES_MAX;
use crate::log::topic::{self, MESSAGE_BYTES, REQUEST_TIMEOUT, Topic, TopicAdmin};
use walbraid_kafka::topic::TopicConfig;

/// The longest round trip that counts as near.
const NEAR_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Kafka is far only if no request was fast in this time, and among at least so many. A busy
/// machine delays many requests, but not all.
const SAMPLING_TIME: Duration = Duration::from_secs(2);
const SAMPLES_MIN: usize = 8;
/// Distance delays all requests alike. Scattered times suggest load, and are sampled for longer.
const SCATTERED_SAMPLING_TIME: Duration = Duration::from_secs(10);

const BUFFER_SETTINGS: [&str; 2] = ["socket.receive.buffer.bytes", "socket.send.buffer.bytes"];
const BUFFER_BYTES_MIN: i64 = 1_000_000;
/// With this value, the kernel adjusts a buffer to the connection.
const AUTOMATIC: i64 = -1;

const BUFFERS: &str = "kafka: socket buffers";
const REMEDY: &str = "Set socket.receive.buffer.bytes and socket.send.buffer.bytes to -1 on \
                      every broker, and restart the brokers. If you cannot, run walbraid near \
                      Kafka; see \"walbraid help tuning distant-servers\".";

/// A broker's id, and its values of [`BUFFER_SETTINGS`] as far as they could be read.
type BrokerBuffers = (i32, [Option<i64>; 2]);

/// Measures the round trip from this host. If it is long, checks the brokers and the topic.
pub(crate) async fn check(
    found: Option<&Topic>,
    kafka: &TopicConfig,
    limits: &Limits,
) -> Vec<Finding> {
    // The check of the connection reports why Kafka cannot be used.
    let Ok(admin) = TopicAdmin::new(kafka).map(Arc::new) else {
        return Vec::new();
    };
    let (prober, name) = (Arc::clone(&admin), kafka.topic.clone());
    let measured = tokio::task::spawn_blocking(move || {
        let mut brokers = BTreeSet::new();
        let round_trip = find_long_round_trip(|| {
            let started = Instant::now();
            let metadata = prober.asked.fetch_metadata(Some(&name), REQUEST_TIMEOUT);
            let time = started.elapsed();
            brokers = list_brokers(&metadata.ok()?);
            Some(time)
        });
        round_trip.map(|time| (time, brokers))
    });
    let Ok(Some((round_trip, brokers))) = measured.await else {
        return Vec::new();
    };
    let buffers = read_buffers(&admin, &brokers).await;
    let mut findings = vec![judge_buffers(round_trip, &buffers)];
    findings.extend(found.and_then(|one| judge_batches(round_trip, &kafka.topic, one, limits)));
    findings
}

/// The shortest time of repeated requests. `None` if Kafka is near, or if a request fails.
fn find_long_round_trip(mut request: impl FnMut() -> Option<Duration>) -> Option<Duration> {
    let mut times: Vec<Duration> = Vec::new();
    let mut total = Duration::ZERO;
    loop {
        let time = request().filter(|time| *time > NEAR_ROUND_TRIP)?;
        // The first request includes connecting, which says nothing about later ones.
        if !times.is_empty() {
            total += time;
        }
        times.insert(times.partition_point(|other| *other < time), time);
        let is_steady = times[times.len() / 2] <= times[0] * 5 / 4;
        let needed = if is_steady {
            SAMPLING_TIME
        } else {
            SCATTERED_SAMPLING_TIME
        };
        if times.len() >= SAMPLES_MIN && total >= needed {
            return Some(times[0]);
        }
    }
}

/// The brokers that can lead a partition of the topic; all of them if it does not exist yet.
fn list_brokers(metadata: &Metadata) -> BTreeSet<i32> {
    let partitions = metadata.topics().iter().flat_map(|one| one.partitions());
    let replicas = BTreeSet::from_iter(partitions.flat_map(|one| one.replicas()).copied());
    let running = metadata.brokers().iter().map(|broker| broker.id());
    running
        .filter(|id| replicas.is_empty() || replicas.contains(id))
        .collect()
}

async fn read_buffers(admin: &TopicAdmin, brokers: &BTreeSet<i32>) -> Vec<BrokerBuffers> {
    let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
    let mut buffers = Vec::new();
    for id in brokers {
        // A request can name only one broker. Without the privilege, the response is empty.
        let resource = [ResourceSpecifier::Broker(*id)];
        let response = admin.client.describe_configs(&resource, &options).await;
        let config = response.into_iter().flatten().flatten().next();
        let read = |name: &str| config.as_ref()?.get(name)?.value.as_ref()?.parse().ok();
        buffers.push((*id, BUFFER_SETTINGS.map(read)));
    }
    buffers
}

fn judge_buffers(round_trip: Duration, brokers: &[BrokerBuffers]) -> Finding {
    let away = format!("Kafka is {} ms away", round_trip.as_millis());
    let is_small = |bytes: &i64| *bytes != AUTOMATIC && *bytes < BUFFER_BYTES_MIN;
    for (id, values) in brokers {
        let small = BUFFER_SETTINGS
            .iter()
            .zip(values)
            .filter_map(|(name, value)| {
                let bytes = value.filter(is_small)?;
                Some(format!("{name} = {bytes}"))
            });
        let small = Vec::from_iter(small).join(" and ");
        if !small.is_empty() {
            return Finding::warning(
                BUFFERS,
                format!("{away}, and broker {id} has {small}"),
                REMEDY,
            )
            .detail("A connection carries only about one buffer for each round trip.");
        }
    }
    if brokers.is_empty() || brokers.iter().any(|(_, values)| values.contains(&None)) {
        let message = format!("{away}, and the brokers' socket buffer settings cannot be read");
        return Finding::warning(BUFFERS, message, REMEDY).detail(
            "Reading them needs DESCRIBE_CONFIGS on the cluster. With Kafka's defaults, a \
             connection carries only about 100 kB for each round trip.",
        );
    }
    Finding::good(BUFFERS, format!("large enough; {away}"))
}

/// Warns if only the topic's limit keeps the batches small.
fn judge_batches(
    round_trip: Duration,
    name: &str,
    found: &Topic,
    limits: &Limits,
) -> Option<Finding> {
    let bytes = found.max_message_bytes?;
    let is_limited = topic::may_batch_more(found.partitions, limits)
        && found.batch_bytes_max(limits) < BATCH_BYTES_MAX;
    let message = format!(
        "Kafka is {} ms away, and topic \"{name}\" limits batches to {bytes} bytes",
        round_trip.as_millis()
    );
    let hint = format!(
        "Raise the topic's max.message.bytes to {MESSAGE_BYTES}, keep its segment.bytes above \
         that, and restart the producer."
    );
    let warning = Finding::warning("kafka: batch size", message, hint);
    is_limited.then(|| warning.detail("The producer sends one batch for each round trip."))
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::error::finding::Standing;

    use super::*;

    const FAR: Duration = Duration::from_millis(50);

    #[test]
    fn one_fast_request_shows_that_kafka_is_near() {
        let measure = |first_ms: &[u64], then_ms: u64| {
            let mut times = first_ms.iter().copied().chain(std::iter::repeat(then_ms));
            find_long_round_trip(|| times.next().map(Duration::from_millis))
        };
        assert_eq!(measure(&[40; 45], 1), None);
        assert_eq!(measure(&[900; 7], 1), None);
        assert_eq!(measure(&[5_000, 20, 20, 20, 20, 20, 20, 20, 20], 1), None);
        assert_eq!(measure(&[14, 30, 56].repeat(80), 1), None);
        assert_eq!(measure(&[50; 45], 1), Some(FAR));
        assert_eq!(measure(&[400, 50], 70), Some(FAR));
        assert_eq!(find_long_round_trip(|| None), None);
    }

    #[test]
    fn buffers_are_good_only_if_all_were_read_and_none_is_small() {
        let judge = |values| judge_buffers(FAR, &[(1, [Some(-1); 2]), (2, values)]);
        for values in [[Some(-1), Some(-1)], [Some(1_048_576), Some(-1)]] {
            assert!(matches!(judge(values).standing, Standing::Good(_)));
        }
        for (values, expected) in [
            (
                [Some(-1), Some(102_400)],
                "broker 2 has socket.send.buffer.bytes = 102400",
            ),
            (
                [Some(102_400), None],
                "broker 2 has socket.receive.buffer.bytes = 102400",
            ),
            ([Some(-1), None], "cannot be read"),
            ([None, None], "cannot be read"),
        ] {
            let finding = judge(values);
            assert!(matches!(finding.standing, Standing::Warning(_)));
            assert!(finding.parts().0.ends_with(expected), "{values:?}");
        }
    }

    #[test]
    fn a_small_topic_limit_is_reported_if_raising_it_would_help() {
        for (partitions, max_message_bytes, is_reported) in [
            (1, Some(1_048_588), true),
            (1, Some(MESSAGE_BYTES), false),
            (1, None, false),
            (4, Some(1_048_588), false),
        ] {
            let found = Topic {
                partitions,
                max_message_bytes,
                ..Topic::default()
            };
            let finding = judge_batches(FAR, "t", &found, &crate::config::sample::build_limits());
            assert_eq!(finding.is_some(), is_reported, "{found:?}");
        }
    }
}

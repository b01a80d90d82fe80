//! The Kafka clients with which a sweep reads the tables' topics.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::{RangeReader, watermarks};
use walbraid_reader::error::Failure;

use crate::config::ExportConfig;
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

/// Events in JSON can be 30 times as large once they are decompressed.
const FETCH_BYTES: usize = 256 << 10;
const MARKER_POLL: Duration = Duration::from_millis(10);

pub(super) struct SweepClients {
    committed: Client<Probe>,
    /// Finds the true end of a partition, which `committed` sees only after the commit's marker.
    uncommitted: Client<Probe>,
}

impl SweepClients {
    pub(super) fn open(config: &ExportConfig) -> Result<Self, Failure> {
        let mut settings = config.configure_reading();
        client::limit_fetch(&mut settings, FETCH_BYTES);
        settings
            .set("queued.max.messages.kbytes", "4096")
            .set("queued.min.messages", "20000")
            .set("fetch.queue.backoff.ms", "2")
            .set("fetch.wait.max.ms", "5");
        let committed = client::create::<_, Probe>(&settings, LastError::default())?.into();
        settings.set("isolation.level", "read_uncommitted");
        let uncommitted = client::create::<_, Probe>(&settings, LastError::default())?.into();
        Ok(Self {
            committed,
            uncommitted,
        })
    }

    pub(super) fn open_reader(&self, topic: &str) -> RangeReader<Probe> {
        RangeReader::new(Arc::clone(&self.committed), topic, 6 * REQUEST_TIMEOUT)
    }

    /// The offsets of each partition, once all of them are readable. No transaction may be open.
    pub(super) async fn read_offsets(&self, topic: &str) -> Result<Vec<Range<i64>>, Failure> {
        let committed = Arc::clone(&self.committed);
        let uncommitted = Arc::clone(&self.uncommitted);
        let name = topic.to_owned();
        let read = move || read_stable_offsets(&committed, &uncommitted, &name);
        let found = tokio::task::spawn_blocking(read)
            .await
            .map_err(|_| Failure::Shutdown)?;
        found.map_err(|error| retry_session(&error, topic))
    }
}

/// The failure after which the next session starts the sweep again.
pub(super) fn retry_session(error: &KafkaError, topic: &str) -> Failure {
    let mut error = with_privileges(classify_call(error, Some(topic)));
    error.is_temporary = true;
    error.into()
}

fn read_stable_offsets(
    committed: &Probe,
    uncommitted: &Probe,
    topic: &str,
) -> KafkaResult<Vec<Range<i64>>> {
    let metadata = uncommitted.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let partitions = metadata
        .topics()
        .first()
        .map_or(0, |one| one.partitions().len());
    if partitions == 0 {
        return Err(KafkaError::MetadataFetch(Code::UnknownTopicOrPartition));
    }
    let began = Instant::now();
    let mut offsets = Vec::new();
    for partition in (0..).take(partitions) {
        let held = watermarks(uncommitted, topic, partition, REQUEST_TIMEOUT)?;
        while watermarks(committed, topic, partition, REQUEST_TIMEOUT)?.1 < held.1 {
            if began.elapsed() > REQUEST_TIMEOUT {
                return Err(KafkaError::MetadataFetch(Code::OperationTimedOut));
            }
            std::thread::sleep(MARKER_POLL);
        }
        offsets.push(held.0..held.1);
    }
    Ok(offsets)
}

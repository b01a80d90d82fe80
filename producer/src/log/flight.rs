//! Hands records to the Kafka client in flights, on a thread of its own.
//!
//! An idempotent librdkafka producer sends nothing while five or more records of a partition are
//! unacknowledged. If other records wait in its queue beyond `linger.ms`, its broker thread spins
//! until the acknowledgement arrives. Records therefore wait here instead. A *flight* is handed
//! over at once and flushed, and the next one follows when Kafka has acknowledged it.
//!
//! The queue has no limit of its own: the caller bounds the records that are pending.

mod gate;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::OwnedHeaders;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, PurgeConfig, ThreadedProducer};
use walbraid_kafka::client;

use self::gate::PartitionGate;
pub(super) use self::gate::ReportCounts;

/// How long a flight holds back one for other partitions. A stalled lane must not stop the others.
const FLUSH_TIME: Duration = Duration::from_millis(250);

/// The longest pause between flights. Records that wait longer would delay a shutdown, and look
/// like a stall of Kafka.
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// After a flight of this many records, the next one waits at least this long. Fewer requests save
/// CPU time here, in the broker and in the consumer.
const BUSY_RECORDS: usize = 32;
const BUSY_INTERVAL: Duration = Duration::from_millis(5);

/// The bytes that Kafka's format adds to a record's key and value: lengths, offsets and headers.
const WIRE_OVERHEAD_BYTES: usize = 200;

/// So many records of a partition need not fit one batch, because the client sends them all.
const UNBATCHED_RECORDS: usize = 4;

/// Where records go, and how they are grouped.
pub(super) struct FlightConfig {
    pub(super) topic: String,
    /// The shortest time from the start of one flight to the next.
    pub(super) interval: Duration,
    /// The size of the client's batches. A flight has one batch for each partition.
    pub(super) batch_limit: BatchLimit,
    /// The client's context must count every delivery report here.
    pub(super) reports: Arc<ReportCounts>,
}

/// The limits of one batch of the client.
#[derive(Clone, Copy)]
pub(crate) struct BatchLimit {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

/// A record whose key and value lie in its flight's buffer.
struct QueuedRecord {
    sequence: usize,
    partition: i32,
    headers: OwnedHeaders,
    key: Range<usize>,
    payload: Range<usize>,
}

#[derive(Default)]
struct RecordFlight {
    records: Vec<QueuedRecord>,
    buffer: Vec<u8>,
    /// The number of records and their bytes on the wire, by partition.
    loads: BTreeMap<i32, (usize, usize)>,
}

impl RecordFlight {
    fn append(&mut self, bytes: &[u8]) -> Range<usize> {
        self.buffer.extend_from_slice(bytes);
        self.buffer.len() - bytes.len()..self.buffer.len()
    }

    /// Counts a record of `wire_bytes` towards its partition, unless the client could not send it
    /// with the others.
    fn reserve(&mut self, partition: i32, wire_bytes: usize, limit: BatchLimit) -> bool {
        let (records, bytes) = self.loads.entry(partition).or_default();
        let fits = *records < UNBATCHED_RECORDS
            || *records < limit.records && *bytes + wire_bytes <= limit.bytes;
        if fits {
            (*records, *bytes) = (*records + 1, *bytes + wire_bytes);
        }
        fits
    }
}

#[derive(Default)]
struct QueueState {
    flights: VecDeque<RecordFlight>,
    /// The buffers of the last flight, for the next one.
    spare: RecordFlight,
    /// Whether the thread must be woken for a record.
    is_idle: bool,
    is_closed: bool,
    /// The flights that were too full for the next record, since the delay was last taken.
    full_flights: u32,
    /// The shortest time in which a flight was acknowledged.
    round_trip: Option<Duration>,
}

#[derive(Default)]
struct FlightQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
    /// Held while records are handed to the client, and while the client is purged. A record that
    /// was handed over after a purge would reach the topic without its predecessors.
    handover: Mutex<()>,
}

impl FlightQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_handover(&self) -> MutexGuard<'_, ()> {
        self.handover.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_round_trip(&self, time: Duration) {
        let mut state = self.lock();
        state.round_trip = Some(state.round_trip.map_or(time, |known| known.min(time)));
    }

    /// Whether the queue is open, and has records for no other partitions than these.
    fn is_only_for(&self, partitions: &BTreeSet<i32>) -> bool {
        let state = self.lock();
        let mut queued = state.flights.iter().flat_map(|one| one.loads.keys());
        !state.is_closed && queued.all(|partition| partitions.contains(partition))
    }

    /// The next flight, not before `start`. It is empty if there is none and `waits` is false.
    /// `None` once the queue is closed.
    fn take(&self, used: RecordFlight, start: Instant, waits: bool) -> Option<RecordFlight> {
        let pause = start.saturating_duration_since(Instant::now());
        let can_grow = |state: &mut QueueState| !state.is_closed && state.flights.len() < 2;
        let paused = self
            .changed
            .wait_timeout_while(self.lock(), pause, can_grow);
        let (mut state, _) = paused.unwrap_or_else(PoisonError::into_inner);
        state.spare = used;
        while waits && !state.is_closed && state.flights.is_empty() {
            state.is_idle = true;
            let woken = self.changed.wait(state);
            state = woken.unwrap_or_else(PoisonError::into_inner);
        }
        (!state.is_closed).then(|| state.flights.pop_front().unwrap_or_default())
    }
}

/// Queues records for a client. Dropping it discards those that are not acknowledged.
pub(super) struct FlightSender<C: ProducerContext + 'static> {
    producer: Arc<ThreadedProducer<C>>,
    queue: Arc<FlightQueue>,
    batch_limit: BatchLimit,
    thread: Option<JoinHandle<()>>,
}

impl<C: ProducerContext<DeliveryOpaque = usize> + 'static> FlightSender<C> {
    /// Starts the thread. If the client can take no more records, it calls `refused` and ends.
    pub(super) fn start(
        producer: Arc<ThreadedProducer<C>>,
        config: FlightConfig,
        refused: impl FnOnce(RDKafkaErrorCode) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (queue, batch_limit) = (Arc::new(FlightQueue::default()), config.batch_limit);
        let shared = (Arc::clone(&producer), Arc::clone(&queue));
        let thread = std::thread::Builder::new().name("kafka-flights".to_owned());
        let thread = thread.spawn(move || {
            if let Err(code) = send_flights(&shared.0, &shared.1, &config) {
                refused(code);
            }
        })?;
        Ok(Self {
            producer,
            queue,
            batch_limit,
            thread: Some(thread),
        })
    }

    pub(super) fn producer(&self) -> &ThreadedProducer<C> {
        &self.producer
    }

    /// How long records have waited behind full flights since the last call, counting only the
    /// link's round trips. Unlike the elapsed time, this does not grow on a busy processor.
    pub(super) fn take_link_delay(&self) -> Duration {
        let mut state = self.queue.lock();
        state.round_trip.unwrap_or_default() * std::mem::take(&mut state.full_flights)
    }

    /// Queues a copy of a record. Its delivery report has `sequence`.
    pub(super) fn push(
        &self,
        (sequence, partition): (usize, i32),
        headers: OwnedHeaders,
        (key, payload): (&[u8], &[u8]),
    ) {
        let mut state = self.queue.lock();
        let bytes = key.len() + payload.len() + WIRE_OVERHEAD_BYTES;
        let reserve =
            |flight: &mut RecordFlight| flight.reserve(partition, bytes, self.batch_limit);
        if !state.flights.back_mut().is_some_and(reserve) {
            let is_behind_full = !state.flights.is_empty();
            state.full_flights = state.full_flights.saturating_add(is_behind_full.into());
            let mut flight = std::mem::take(&mut state.spare);
            reserve(&mut flight);
            state.flights.push_back(flight);
        }
        if let Some(flight) = state.flights.back_mut() {
            let record = QueuedRecord {
                sequence,
                partition,
                headers,
                key: flight.append(key),
                payload: flight.append(payload),
            };
            flight.records.push(record);
        }
        if std::mem::take(&mut state.is_idle) {
            drop(state);
            self.queue.changed.notify_one();
        }
    }
}

impl<C: ProducerContext + 'static> Drop for FlightSender<C> {
    fn drop(&mut self) {
        self.queue.lock().is_closed = true;
        self.queue.changed.notify_one();
        let handover = self.queue.lock_handover();
        // This ends the thread's wait for acknowledgements.
        self.producer
            .purge(PurgeConfig::default().queue().inflight());
        drop(handover);
        if let Some(thread) = self.thread.take() {
            // A panic has been printed.
            let _ = thread.join();
        }
    }
}

fn send_flights<C: ProducerContext<DeliveryOpaque = usize> + 'static>(
    producer: &ThreadedProducer<C>,
    queue: &FlightQueue,
    config: &FlightConfig,
) -> Result<(), RDKafkaErrorCode> {
    let (mut used, mut next_start, mut is_flushed) =
        (RecordFlight::default(), Instant::now(), true);
    // The partitions that have had records.
    let mut partitions = BTreeSet::new();
    let mut gate = PartitionGate::new(config.batch_limit, Arc::clone(&config.reports));
    loop {
        let next = if gate.can_release() {
            Some(used)
        } else {
            queue.take(used, next_start, is_flushed)
        };
        let Some(mut flight) = next else { break };
        let started = Instant::now();
        gate.admit(&mut flight, started);
        let has_records = !flight.records.is_empty();
        next_start = started
            + if flight.records.len() >= BUSY_RECORDS {
                config.interval.clamp(BUSY_INTERVAL, INTERVAL_MAX)
            } else {
                config.interval.min(INTERVAL_MAX)
            };
        let handover = queue.lock_handover();
        if queue.lock().is_closed {
            break;
        }
        for queued in flight.records.drain(..) {
            let mut record = BaseRecord::with_opaque_to(&config.topic, queued.sequence)
                .partition(queued.partition)
                .headers(queued.headers)
                .key(&flight.buffer[queued.key])
                .payload(&flight.buffer[queued.payload]);
            while let Err((error, unsent)) = producer.send(record) {
                match error.rdkafka_error_code() {
                    Some(RDKafkaErrorCode::QueueFull) if queue.lock().is_closed => return Ok(()),
                    Some(RDKafkaErrorCode::QueueFull) => client::flush(producer, FLUSH_TIME),
                    code => return Err(code.unwrap_or(RDKafkaErrorCode::InvalidArgument)),
                };
                record = unsent;
            }
        }
        drop(handover);
        flight.buffer.clear();
        partitions.extend(std::mem::take(&mut flight.loads).into_keys());
        used = flight;
        is_flushed = client::flush(producer, FLUSH_TIME);
        while !is_flushed && partitions.len() == 1 && queue.is_only_for(&partitions) {
            gate.collect_reports(Instant::now())?;
            is_flushed = client::flush(producer, FLUSH_TIME);
        }
        gate.collect_reports(Instant::now())?;
        if has_records {
            queue.note_round_trip(started.elapsed());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::DeliveryResult;
    use rdkafka::{ClientConfig, ClientContext};

    use super::*;

    /// Passes on the sequence of every record that the client reports, delivered or purged.
    struct SequenceForwarder(mpsc::Sender<usize>);

    impl ClientContext for SequenceForwarder {}

    impl ProducerContext for SequenceForwarder {
        type DeliveryOpaque = usize;

        fn delivery(&self, _: &DeliveryResult<'_>, sequence: usize) {
            self.0.send(sequence).unwrap();
        }
    }

    #[test]
    fn no_record_follows_the_purged_ones_when_the_sender_is_dropped_in_mid_flight() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        let never = Duration::from_secs(600);
        cluster.broker_round_trip_time(1, never).unwrap();
        let (sender, reported) = mpsc::channel();
        // The client takes two records, so the thread stays in the middle of a flight.
        let producer = ClientConfig::new()
            .set("bootstrap.servers", cluster.bootstrap_servers())
            .set("queue.buffering.max.messages", "2")
            .create_with_context(SequenceForwarder(sender));
        let config = FlightConfig {
            topic: "t".to_owned(),
            interval: Duration::ZERO,
            reports: Arc::default(),
            batch_limit: BatchLimit {
                records: 100,
                bytes: 100_000,
            },
        };
        let flights = FlightSender::start(Arc::new(producer.unwrap()), config, drop).unwrap();
        let mut flight = RecordFlight::default();
        for sequence in 0..4 {
            let record = QueuedRecord {
                sequence,
                partition: 0,
                headers: OwnedHeaders::new(),
                key: flight.append(b"key"),
                payload: flight.append(b"payload"),
            };
            flight.records.push(record);
        }
        // With `push`, the thread could take the first record as a flight of its own.
        flights.queue.lock().flights.push_back(flight);
        flights.queue.changed.notify_one();
        while flights.producer().in_flight_count() < 2 {
            std::thread::yield_now();
        }
        drop(flights);
        let reported: Vec<usize> = reported.try_iter().collect();
        assert_eq!(reported, [0, 1]);
    }
}

//! Reads offset ranges of one topic. Every reader except the consumer's fetch threads uses it.
//!
//! - A range ends at its last offset, or at the partition's end if the client has
//!   `enable.partition.eof`. The last offsets can be transaction markers, which no client delivers.
//! - A read times out if no record arrives while a range is unfinished. Time between calls does
//!   not count.
//! - Errors from which librdkafka recovers by itself are ignored; see [`is_recoverable`].
//! - An unreadable batch is an error, unless the caller has chosen to skip such batches.
//! - A blocking read ends soon after its token is cancelled. An async read is cancel-safe.
//!
//! The reader sends no request of its own: the caller finds the offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;
use walbraid_schemas::Stop;
use walbraid_schemas::envelope::headers;

use super::unreadable::{explain_unreadable_batch, report_unreadable_batch};
use super::version::check_version;
use crate::client::{Client, Handle};
use crate::error::{Error, classify, classify_call};

/// How soon a blocking read notices that it is cancelled.
const BLOCKING_POLL: Duration = Duration::from_millis(100);
/// The pause between the polls of an async read, for a client that cannot wake a task.
const ASYNC_POLL: Duration = Duration::from_millis(2);

/// A partition from its first record to its end. The client needs `enable.partition.eof`.
pub const WHOLE_PARTITION: Range<i64> =
    rdkafka::bindings::RD_KAFKA_OFFSET_BEGINNING as i64..i64::MAX;

/// Why a read has failed.
#[derive(Debug)]
pub enum ReadError {
    /// No record arrived within the reader's timeout.
    TimedOut,
    /// The read's token was cancelled.
    Cancelled,
    /// A batch cannot be read. The error does not name its partition, so this has the next offset
    /// of each one.
    Unreadable(KafkaError, BTreeMap<i32, i64>),
    /// The client does not recover from this error.
    Failed(KafkaError),
}

impl ReadError {
    /// The stop for an unreadable batch, in a read of one partition of the main topic.
    pub fn describe_batch(&self, topic: &str) -> Option<Stop> {
        let Self::Unreadable(error, positions) = self else {
            return None;
        };
        let (partition, offset) = positions.first_key_value()?;
        report_unreadable_batch(error, topic, *partition, *offset)
    }
}

impl From<ReadError> for KafkaError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::TimedOut => Self::MessageConsumption(Code::OperationTimedOut),
            ReadError::Cancelled => Self::Canceled,
            ReadError::Unreadable(error, _) | ReadError::Failed(error) => error,
        }
    }
}

/// A record, or `None` if there is none to wait for.
type ReadResult<'a> = Result<Option<BorrowedMessage<'a>>, ReadError>;

/// Whether a client has stopped fetching a partition, normally because its offset is gone.
pub fn ends_fetching(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(Code::AutoOffsetReset | Code::Fatal)
    )
}

/// Whether a client goes on fetching after this error of a poll.
///
/// A failed login counts as recoverable, because a poll does not report whether it was refused or
/// interrupted. The request that finds the offsets reports a refusal.
fn is_recoverable(error: &KafkaError) -> bool {
    match error.rdkafka_error_code() {
        // librdkafka looks up the group's coordinator although it never joins.
        Some(Code::GroupAuthorizationFailed) => true,
        _ if ends_fetching(error) => false,
        _ => classify_call(error, None).retrying_login().is_temporary,
    }
}

/// The state of a read, apart from the client that its records borrow.
struct RangeCursor {
    /// The part of each partition's range that is not read yet.
    unread: BTreeMap<i32, Range<i64>>,
    follows: bool,
    skips_unreadable: bool,
}

impl RangeCursor {
    fn is_at_end(&self) -> bool {
        self.unread.values().all(Range::is_empty)
    }

    /// Advances past the result of a poll. Returns its record if the caller wants it.
    fn advance<'a>(
        &mut self,
        polled: KafkaResult<BorrowedMessage<'a>>,
        tolerates: impl FnOnce(&KafkaError) -> bool,
    ) -> ReadResult<'a> {
        match polled {
            Ok(record) => {
                let range = self.unread.get_mut(&record.partition());
                let Some(range) = range.filter(|one| self.follows || one.start < one.end) else {
                    return Ok(None);
                };
                range.start = record.offset() + 1;
                Ok((self.follows || record.offset() < range.end).then_some(record))
            }
            Err(KafkaError::PartitionEOF(partition)) => {
                if let Some(range) = self.unread.get_mut(&partition) {
                    range.end = range.start;
                }
                Ok(None)
            }
            Err(error) if !self.skips_unreadable && explain_unreadable_batch(&error).is_some() => {
                let positions = self.unread.iter().map(|(number, one)| (*number, one.start));
                Err(ReadError::Unreadable(error, positions.collect()))
            }
            Err(error) if tolerates(&error) => Ok(None),
            Err(error) => Err(ReadError::Failed(error)),
        }
    }

    fn take_fetched<'a>(
        &mut self,
        client: &'a BaseConsumer<impl ConsumerContext>,
        mut tolerates: impl FnMut(&KafkaError) -> bool,
    ) -> ReadResult<'a> {
        while (self.follows || !self.is_at_end())
            && let Some(polled) = client.poll(Duration::ZERO)
        {
            if let Some(record) = self.advance(polled, &mut tolerates)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

/// Reads one range in each of some partitions, with a consumer that joins no group.
///
/// A client has one assignment, so readers that share a client must take turns.
pub struct RangeReader<T: Handle> {
    client: Client<T>,
    topic: String,
    timeout: Duration,
    cursor: RangeCursor,
}

impl<T: Handle> RangeReader<T> {
    /// A reader without ranges, which waits up to `timeout` for each record.
    pub fn new(client: impl Into<Client<T>>, topic: &str, timeout: Duration) -> Self {
        Self {
            client: client.into(),
            topic: topic.to_owned(),
            timeout,
            cursor: RangeCursor {
                unread: BTreeMap::new(),
                follows: false,
                skips_unreadable: false,
            },
        }
    }

    /// Continues after a damaged batch. One in an unsupported format remains an error.
    #[must_use]
    pub fn skipping_unreadable(mut self) -> Self {
        self.cursor.skips_unreadable = true;
        self
    }

    /// The client, for requests about the topic.
    pub fn client(&self) -> &Client<T> {
        &self.client
    }

    /// The topic's name.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Starts to fetch `ranges`, instead of any earlier ones. With `follows`, the reader also
    /// delivers the records after them.
    pub fn assign<C: ConsumerContext>(
        &mut self,
        ranges: impl IntoIterator<Item = (i32, Range<i64>)>,
        follows: bool,
    ) -> KafkaResult<()>
    where
        T: Consumer<C>,
    {
        let is_needed = |(_, range): &(i32, Range<i64>)| follows || !range.is_empty();
        self.cursor.unread = ranges.into_iter().filter(is_needed).collect();
        self.cursor.follows = follows;
        let mut list = TopicPartitionList::new();
        for (partition, range) in &self.cursor.unread {
            list.add_partition_offset(&self.topic, *partition, Offset::from_raw(range.start))?;
        }
        self.client.assign(&list)
    }

    /// Whether every range has been read.
    pub fn is_at_end(&self) -> bool {
        self.cursor.is_at_end()
    }

    /// The offset after the last record that was read from a partition, or its range's start.
    pub fn position(&self, partition: i32) -> Option<i64> {
        self.cursor.unread.get(&partition).map(|range| range.start)
    }

    /// Moves the end of a partition's range, in a reader that follows. The client reports a
    /// partition's end only once, so a record before `end` must exist or be on its way.
    pub fn set_end(&mut self, partition: i32, end: i64) {
        if let Some(range) = self.cursor.unread.get_mut(&partition) {
            range.end = end;
        }
    }

    /// Counts the offsets before `first` as read, because Kafka has deleted them.
    pub(crate) fn skip_deleted(&mut self, partition: i32, first: i64) {
        if let Some(range) = self.cursor.unread.get_mut(&partition) {
            range.start = range.start.max(first);
        }
    }
}

impl<C: ConsumerContext + 'static> RangeReader<BaseConsumer<C>> {
    /// The next record, if it has already been fetched.
    pub fn next_fetched(&mut self) -> ReadResult<'_> {
        self.cursor.take_fetched(&self.client, is_recoverable)
    }

    /// The next record. It waits only for those within the ranges.
    pub async fn next(&mut self) -> ReadResult<'_> {
        self.next_tolerating(is_recoverable).await
    }

    /// Like [`Self::next`], for a caller that reports the client's errors. It is asked whether to
    /// continue after each one, except an unreadable batch.
    pub async fn next_tolerating(
        &mut self,
        mut tolerates: impl FnMut(&KafkaError) -> bool,
    ) -> ReadResult<'_> {
        let began = Instant::now();
        loop {
            let record = self.cursor.take_fetched(&self.client, &mut tolerates)?;
            if record.is_some() || self.cursor.is_at_end() {
                return Ok(record);
            }
            if began.elapsed() > self.timeout {
                return Err(ReadError::TimedOut);
            }
            tokio::time::sleep(ASYNC_POLL).await;
        }
    }

    /// Blocks until the next record arrives or all ranges have ended.
    pub fn next_blocking(&mut self, cancel: &CancellationToken) -> ReadResult<'_> {
        let began = Instant::now();
        while !self.cursor.is_at_end() {
            if cancel.is_cancelled() {
                return Err(ReadError::Cancelled);
            }
            if began.elapsed() > self.timeout {
                return Err(ReadError::TimedOut);
            }
            if let Some(polled) = self.client.poll(BLOCKING_POLL)
                && let Some(record) = self.cursor.advance(polled, is_recoverable)?
            {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Blocks until `each` has seen the records of `ranges` in the main topic, foreign ones too.
    /// Fails at an unreadable batch, and at a stream's record of an unknown version.
    pub fn read_lanes(
        &mut self,
        ranges: BTreeMap<i32, Range<i64>>,
        cancel: &CancellationToken,
        mut each: impl FnMut(&BorrowedMessage<'_>),
    ) -> Result<(), Error> {
        if self
            .read_until_unreadable(ranges, cancel, &mut each)?
            .is_some()
        {
            // The batch may be in any partition, and beyond its range. So read each one alone.
            for rest in std::mem::take(&mut self.cursor.unread) {
                if let Some(stop) = self.read_until_unreadable([rest].into(), cancel, &mut each)? {
                    return Err(stop.into());
                }
            }
        }
        Ok(())
    }

    /// Returns the stop for an unreadable batch, and leaves the client without an assignment.
    fn read_until_unreadable(
        &mut self,
        ranges: BTreeMap<i32, Range<i64>>,
        cancel: &CancellationToken,
        each: &mut impl FnMut(&BorrowedMessage<'_>),
    ) -> Result<Option<Stop>, Error> {
        let (topic, timeout) = (self.topic.clone(), self.timeout);
        let failed = |error| classify_call(&error, Some(&topic));
        self.assign(ranges, false).map_err(failed)?;
        let result = loop {
            match self.next_blocking(cancel) {
                Ok(Some(record)) => {
                    if record.key().is_some_and(headers::is_key)
                        && let Err(stop) = check_version(&record)
                    {
                        break Err(stop.into());
                    }
                    each(&record);
                }
                Ok(None) => break Ok(None),
                Err(ReadError::TimedOut) => {
                    let reason = format!("no record within {} s", timeout.as_secs_f64());
                    break Err(classify(Code::OperationTimedOut, &reason, Some(&topic)));
                }
                Err(error @ ReadError::Unreadable(..)) => break Ok(error.describe_batch(&topic)),
                Err(error) => break Err(failed(error.into())),
            }
        };
        self.client.unassign().map_err(failed)?;
        result
    }
}

impl<C: ConsumerContext + 'static> RangeReader<StreamConsumer<C>> {
    /// The next record. A reader that follows waits without a limit once its ranges have ended,
    /// and uses no CPU meanwhile.
    pub async fn receive(&mut self) -> ReadResult<'_> {
        let deadline = tokio::time::Instant::now() + self.timeout;
        loop {
            let polled = if !self.cursor.is_at_end() {
                let polled = tokio::time::timeout_at(deadline, self.client.recv()).await;
                polled.map_err(|_| ReadError::TimedOut)?
            } else if self.cursor.follows {
                self.client.recv().await
            } else {
                return Ok(None);
            };
            if let Some(record) = self.cursor.advance(polled, is_recoverable)? {
                return Ok(Some(record));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::ClientConfig;
    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};

    use super::*;
    use crate::client::{self, LastError, Probe};

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A topic with five records in each of two partitions, and a reader of it.
    fn start_reader() -> (
        MockCluster<'static, DefaultProducerContext>,
        RangeReader<Probe>,
    ) {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 2, 1).unwrap();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers());
        let producer: BaseProducer = config.create().unwrap();
        for number in 0..10 {
            let record = BaseRecord::<(), str>::to("t").partition(number % 2);
            producer.send(record.payload("x")).unwrap();
        }
        producer.flush(TIMEOUT).unwrap();
        client::configure_reading(&mut config, "g");
        config.set("enable.partition.eof", "true");
        config.set("fetch.wait.max.ms", "5");
        let probe = client::create::<_, Probe>(&config, LastError::default()).unwrap();
        (cluster, RangeReader::new(probe, "t", TIMEOUT))
    }

    #[test]
    fn a_range_ends_at_its_last_offset_or_at_the_partitions_end() {
        let (_cluster, mut reader) = start_reader();
        let mut read = |ranges: [Range<i64>; 2]| {
            let (mut offsets, cancel) = ([Vec::new(), Vec::new()], CancellationToken::new());
            let keep = |one: &BorrowedMessage| offsets[one.partition() as usize].push(one.offset());
            let ranges = (0..).zip(ranges).collect();
            reader.read_lanes(ranges, &cancel, keep).unwrap();
            offsets
        };
        assert_eq!(read([1..3, 3..9]), [vec![1, 2], vec![3, 4]]);
        assert_eq!(read([2..2, WHOLE_PARTITION]), [vec![], vec![0, 1, 2, 3, 4]]);
    }

    #[tokio::test]
    async fn a_reader_that_follows_continues_after_its_range() {
        let (_cluster, mut reader) = start_reader();
        reader.assign([(0, 0..1)], true).unwrap();
        let mut offsets = Vec::new();
        for end in [1, 5] {
            reader.set_end(0, end);
            while let Some(record) = reader.next().await.unwrap() {
                offsets.push(record.offset());
            }
        }
        assert_eq!(
            (offsets, reader.position(0)),
            (vec![0, 1, 2, 3, 4], Some(5))
        );
    }

    #[test]
    fn a_read_fails_at_a_missing_offset_a_cancellation_and_a_timeout() {
        let (cluster, mut reader) = start_reader();
        let (running, cancelled) = (CancellationToken::new(), CancellationToken::new());
        reader.assign([(0, 50..60)], false).unwrap();
        let error = reader.next_blocking(&running).unwrap_err();
        assert!(matches!(error, ReadError::Failed(_)), "{error:?}");

        cluster.broker_down(1).unwrap();
        reader.timeout = Duration::from_millis(500);
        reader.assign([(1, 5..6)], false).unwrap();
        cancelled.cancel();
        let error = reader.next_blocking(&cancelled).unwrap_err();
        assert!(matches!(error, ReadError::Cancelled), "{error:?}");
        let error = reader.next_blocking(&running).unwrap_err();
        assert!(matches!(error, ReadError::TimedOut), "{error:?}");
    }

    #[test]
    fn errors_end_a_read_unless_the_client_recovers() {
        let check = |code, skips_unreadable, expected: &str| {
            let mut cursor = RangeCursor {
                unread: [(2, 7..9)].into(),
                follows: false,
                skips_unreadable,
            };
            let polled = Err(KafkaError::MessageConsumption(code));
            let outcome = match cursor.advance(polled, is_recoverable) {
                Ok(_) => "continues",
                Err(ReadError::Unreadable(_, at)) if at == [(2, 7)].into() => "unreadable",
                Err(_) => "fails",
            };
            assert_eq!(outcome, expected, "{code:?}");
        };
        for code in [
            Code::AllBrokersDown,
            Code::Authentication,
            Code::BrokerTransportFailure,
            Code::GroupAuthorizationFailed,
            Code::OperationTimedOut,
            Code::PollExceeded,
            Code::Resolve,
            Code::SSL,
        ] {
            check(code, false, "continues");
        }
        for code in [
            Code::AutoOffsetReset,
            Code::Fatal,
            Code::TopicAuthorizationFailed,
            Code::UnknownTopicOrPartition,
        ] {
            check(code, false, "fails");
        }
        check(Code::BadMessage, false, "unreadable");
        check(Code::BadMessage, true, "continues");
        check(Code::NotImplemented, false, "unreadable");
        check(Code::NotImplemented, true, "fails");
    }
}

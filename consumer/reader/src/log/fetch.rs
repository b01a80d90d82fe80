//! Reads a lane's records with a Kafka client and a thread that polls it.
//!
//! The thread decodes the records and sends them in batches on a bounded channel. When that is
//! full, it waits, and librdkafka stops fetching once its own queue is full too. Stopping loses
//! nothing, because each fetch starts at an offset that the caller chooses.

mod decisions;
pub(crate) mod merged;
mod partition;
mod sizing;
mod switch;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::Message;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use walbraid_kafka::client;
use walbraid_kafka::error::is_unknown_topic;
use walbraid_kafka::topic::{
    RECHECK_DELAY, RangeReader, ReadError, UnknownTopicCount, find_twice, watermarks,
};
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Envelope, Incarnation};

pub use self::decisions::CommitDecision;
use self::partition::PartitionSource;
use self::switch::ClientSwitch;
use crate::error::Failure;
use crate::log::client::{Clients, ReaderContext};
use crate::log::filter::{self, StreamRecordFilter};
use crate::log::record::{FetchedBatch, FetchedRecord};
use crate::log::seek::Start;
use crate::log::{locate, topic};

/// Records handed over at once, at most.
const BATCH_RECORDS_MAX: usize = 512;

/// Bytes handed over at once, but for a record that is larger alone.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// Batches on their way.
const BATCHES_MAX: usize = 4;

/// How long one poll waits, and so how soon the thread hears that it is to stop.
const POLL_MS: u64 = 100;

/// How long a look searches among records that say nothing.
const LOOK_TIME: Duration = Duration::from_secs(5);

/// How long a look waits for a record, which may be in a large batch on a slow link.
const LOOK_TIMEOUT: Duration = LOOK_TIME.saturating_mul(client::LARGE_BATCH_FACTOR);

/// How long a request to Kafka is repeated, and the time limits of its first and longest attempts.
///
/// librdkafka closes a connection on which a request expires, even if the request is still waiting
/// for the login to finish. A slow login would never succeed under a fixed short limit.
const QUESTION_MS: u64 = 10_000;
const PIECE_MS: u64 = 1_000;
const PIECE_MAX_MS: u64 = 6_000;

/// How long the client is listened to after it has said nothing.
const LISTEN_MS: u64 = 10;

/// How often a Kafka that is in trouble is asked whether that is over.
const ASK_AGAIN_MS: u64 = 1_000;

/// How long closing the client is waited for.
const CLOSE_MS: u64 = 2_000;

type ReaderClient = Arc<BaseConsumer<ReaderContext>>;
type LookerClient = client::Client<BaseConsumer<ReaderContext>>;

/// A client that reads one lane.
pub struct Reader {
    consumer: ReaderClient,
    clients: Clients,
    topic: String,
    partition: i32,
}

/// A running fetch.
pub struct Fetch {
    pub batches: mpsc::Receiver<FetchedBatch>,
    thread: JoinHandle<()>,
    /// Stops the thread when dropped.
    stop: DropGuard,
}

impl Fetch {
    /// Runs `read` on a thread, with the sender of the batches and the signal to stop.
    fn spawn(
        read: impl FnOnce(&mpsc::Sender<FetchedBatch>, &CancellationToken) + Send + 'static,
    ) -> Self {
        let (sender, batches) = mpsc::channel(BATCHES_MAX);
        let stop = CancellationToken::new();
        Self {
            batches,
            stop: stop.clone().drop_guard(),
            thread: tokio::task::spawn_blocking(move || read(&sender, &stop)),
        }
    }

    /// Stops the thread and waits for it.
    pub async fn stop(self) {
        // Dropping the receiver frees a thread that waits for room.
        drop((self.stop, self.batches));
        let _ = self.thread.await;
    }
}

impl Reader {
    /// A client for one partition.
    pub fn open(clients: &Clients, topic: &str, partition: i32) -> Result<Self, Failure> {
        Self::with_context(clients, topic, partition, ReaderContext::default())
    }

    /// Like [`Self::open`], for a running consumer: a refused login is a transient failure.
    pub fn open_running(clients: &Clients, topic: &str, partition: i32) -> Result<Self, Failure> {
        Self::with_context(clients, topic, partition, ReaderContext::running())
    }

    fn with_context(
        clients: &Clients,
        topic: &str,
        partition: i32,
        context: ReaderContext,
    ) -> Result<Self, Failure> {
        let consumer = client::create(&clients.reader(), context)?;
        let (clients, topic) = (clients.clone(), topic.to_owned());
        Ok(Self {
            consumer,
            clients,
            topic,
            partition,
        })
    }

    /// Fetches the records of one incarnation from `offset`, until the stream has several lanes.
    /// Without an incarnation, fetches the records of every stream and never asks for a merge.
    pub fn fetch(&self, incarnation: Option<Incarnation>, offset: i64) -> Result<Fetch, Failure> {
        let source = PartitionSource {
            consumer: Arc::clone(&self.consumer),
            topic: self.topic.clone(),
            partition: self.partition,
            filter: StreamRecordFilter::new(incarnation, offset),
            ends_at_lanes: incarnation.is_some(),
            needs_merge: false,
        };
        source.assign(&self.consumer)?;
        let switch = ClientSwitch::new(self, 1);
        Ok(Fetch::spawn(move |sender, stop| {
            run(source, switch, stop, sender);
        }))
    }

    /// The log's first offset, and the one behind its last.
    pub async fn ends(&self) -> Result<(i64, i64), Failure> {
        let (topic, partition) = (self.topic.clone(), self.partition);
        self.ask(move |consumer, piece| watermarks(consumer, &topic, partition, piece))
            .await
    }

    /// The offset that the consumer group has committed for the partition.
    pub async fn find_committed(&self) -> Result<Option<i64>, Failure> {
        let mut asked = TopicPartitionList::new();
        asked.add_partition(&self.topic, self.partition);
        let ask = self.ask(move |consumer, piece| consumer.committed_offsets(asked.clone(), piece));
        let found = ask.await?;
        let offset = found
            .elements()
            .first()
            .and_then(|one| one.offset().to_raw());
        Ok(offset.filter(|offset| *offset >= 0))
    }

    /// Asks Kafka in pieces, so that a question that nobody waits for any more soon ends.
    async fn ask<T, Q>(&self, question: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&BaseConsumer<ReaderContext>, Duration) -> KafkaResult<T> + Send + 'static,
    {
        let consumer = Arc::clone(&self.consumer);
        let given_up = CancellationToken::new();
        let _guard = given_up.clone().drop_guard();
        let asked = tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            let mut unknown = UnknownTopicCount::default();
            let mut piece_ms = PIECE_MS;
            loop {
                let answer = question(&consumer, Duration::from_millis(piece_ms));
                if unknown.needs_recheck(&answer) && !given_up.is_cancelled() {
                    std::thread::sleep(RECHECK_DELAY);
                    continue;
                }
                let again = answer.as_ref().is_err_and(is_unanswered)
                    && !consumer.context().is_refused()
                    && began.elapsed() < Duration::from_millis(QUESTION_MS)
                    && !given_up.is_cancelled();
                if !again {
                    return answer;
                }
                piece_ms = PIECE_MAX_MS.min(3 * piece_ms);
            }
        });
        let answer = asked.await.unwrap_or(Err(KafkaError::Canceled));
        answer.map_err(|error| self.consumer.context().failure(error))
    }

    /// How many partitions the topic has; 0 when it is said twice that there is no such topic. To
    /// be asked before anything is read.
    pub async fn partitions(&self) -> Result<usize, Failure> {
        let find = || async { self.partitions_now().await.map(NonZeroUsize::new) };
        Ok(find_twice(find).await?.map_or(0, NonZeroUsize::get))
    }

    async fn partitions_now(&self) -> Result<usize, Failure> {
        let topic = self.topic.clone();
        self.ask(move |consumer, piece| {
            let metadata = consumer
                .fetch_metadata(Some(&topic), piece)
                .inspect_err(|_| listen(consumer))?;
            let found = metadata.topics().iter().find(|one| one.name() == topic);
            Ok(found.map_or(0, |one| one.partitions().len()))
        })
        .await
    }

    /// Finds where to start for a position.
    pub async fn seek(&self, position: Position, hint: Option<i64>) -> Result<Start, Failure> {
        let looker = self.connect_looker()?;
        let (beginning, end) = self.ends_of(&position).await?;
        self.with_looker(looker, end, move |looker| {
            let look = |offset| looker.look(position.incarnation, offset);
            locate::locate(&position, beginning..end, hint, look)
        })
        .await
    }

    /// Whether the topic exists and has a link or a heartbeat of this incarnation.
    pub async fn holds(&self, incarnation: Incarnation) -> Result<bool, Failure> {
        if self.partitions().await? == 0 {
            return Ok(false);
        }
        let looker = self.connect_looker()?;
        let (beginning, end) = self.ends().await?;
        let look = move |looker: &RecordProbe| looker.look(incarnation, beginning);
        Ok(self.with_looker(looker, end, look).await?.is_some())
    }

    /// Creates the client for looks, and connects it to the partition's leader in the background.
    /// That takes five round trips or more, which the reader's own requests overlap.
    fn connect_looker(&self) -> Result<LookerClient, Failure> {
        let mut config = self.clients.looker();
        client::extend_timeout(&mut config);
        // Without it, a look at transaction markers would end only by its timeout.
        config.set("enable.partition.eof", "true");
        let looker = LookerClient::from(client::create(&config, ReaderContext::running())?);
        let shared = LookerClient::from(Arc::clone(&looker));
        let (topic, partition) = (self.topic.clone(), self.partition);
        let limit = Duration::from_millis(PIECE_MAX_MS);
        // The looks report any error.
        tokio::task::spawn_blocking(move || drop(watermarks(&shared, &topic, partition, limit)));
        Ok(looker)
    }

    async fn with_looker<T: Send + 'static>(
        &self,
        consumer: LookerClient,
        end: i64,
        search: impl FnOnce(&RecordProbe) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let given_up = CancellationToken::new();
        let _guard = given_up.clone().drop_guard();
        let looker = RecordProbe {
            consumer,
            topic: self.topic.clone(),
            partition: self.partition,
            end,
            given_up,
        };
        let search = tokio::task::spawn_blocking(move || search(&looker));
        search.await.unwrap_or(Err(Failure::Shutdown))
    }

    /// The ends of the log that the position was reached in. That it ends before the position's
    /// claim is believed when it is said twice: a broker that has just become the leader may not
    /// know yet how far it goes.
    async fn ends_of(&self, position: &Position) -> Result<(i64, i64), Failure> {
        let mut ends = self.ends().await?;
        if position.is_beyond(ends.1).is_some() {
            tokio::time::sleep(RECHECK_DELAY).await;
            ends = self.ends().await?;
        }
        match ends {
            (_, 0) => Err(Failure::Definite(topic::emptied(&self.topic))),
            ends => Ok(ends),
        }
    }

    /// Closes the client; one that looks a broker's name up may take long, and is not waited for.
    pub async fn close(self) {
        let consumer = self.consumer;
        let closing = tokio::task::spawn_blocking(move || client::close(consumer));
        let _ = tokio::time::timeout(Duration::from_millis(CLOSE_MS), closing).await;
    }
}

/// Takes what the client has to say of itself, which its context hears. Nothing is read by it.
fn listen(consumer: &BaseConsumer<ReaderContext>) {
    while consumer.poll(Duration::from_millis(LISTEN_MS)).is_some() {}
}

/// The source of a fetch thread: one partition, or the merge of several.
trait RecordSource {
    /// Waits briefly for the next batch. An error follows the returned records.
    fn poll(&mut self) -> (Vec<FetchedRecord>, Option<KafkaError>);

    /// The last batch, if reading cannot continue after the records that were returned.
    fn end(&mut self) -> Option<FetchedBatch>;

    /// The client that fetches.
    fn client(&self) -> &ReaderClient;

    /// Whether Kafka is known to have records that the source is ready for.
    fn is_behind(&self) -> bool;

    /// Continues at the next offsets with another client. An error changes nothing.
    fn move_to(&mut self, client: ReaderClient) -> KafkaResult<()>;
}

/// The body of a fetch thread.
fn run(
    mut source: impl RecordSource,
    mut switch: ClientSwitch,
    stop: &CancellationToken,
    sender: &mpsc::Sender<FetchedBatch>,
) {
    send_batches(&mut source, &mut switch, stop, sender);
    // An error only means that nothing is assigned.
    let _ = source.client().unassign();
    // The switch closes its second client, so it must hold the last reference.
    drop(source);
}

fn send_batches(
    source: &mut impl RecordSource,
    switch: &mut ClientSwitch,
    stop: &CancellationToken,
    sender: &mpsc::Sender<FetchedBatch>,
) {
    let send = |batch: FetchedBatch| sender.blocking_send(batch);
    let mut unknown = UnknownTopicCount::default();
    let mut in_trouble_since: Option<Instant> = None;
    // An error that may concern only one connection. It is reported if Kafka then does not answer.
    let mut withheld: Option<KafkaError> = None;
    while !stop.is_cancelled() {
        let behind_since = source.is_behind().then(Instant::now);
        let (batch, trouble) = source.poll();
        if trouble.is_none() {
            switch.adapt(source, behind_since, &batch);
        }
        if !batch.is_empty() {
            in_trouble_since = None;
            withheld = None;
            unknown = UnknownTopicCount::default();
            if send(FetchedBatch::Records(batch)).is_err() {
                return;
            }
        }
        if let Some(last) = source.end() {
            if send(last).is_ok() {
                // The mapper must stay alive for the prepared transactions before this record.
                tokio::runtime::Handle::current().block_on(sender.closed());
            }
            return;
        }
        let consumer = source.client();
        let Some(error) = trouble else {
            let asks = in_trouble_since
                .is_some_and(|since| since.elapsed() >= Duration::from_millis(ASK_AGAIN_MS));
            if asks {
                let (topic, partition) = &switch.first_partition;
                let answer =
                    watermarks(consumer, topic, *partition, Duration::from_millis(PIECE_MS));
                in_trouble_since = answer.is_err().then(Instant::now);
                let is_doubted = unknown.needs_recheck(&answer);
                let told = match answer {
                    Ok(_) => {
                        withheld = None;
                        FetchedBatch::Answered
                    }
                    Err(error) if is_unknown_topic(&error) && !is_doubted => {
                        FetchedBatch::Trouble(error.into())
                    }
                    Err(_) => match withheld.take() {
                        Some(error) => FetchedBatch::Trouble(error.into()),
                        None => continue,
                    },
                };
                if send(told).is_err() {
                    return;
                }
            }
            continue;
        };
        let is_doubtful = may_be_reconnection(&error) && !consumer.context().is_refused();
        if is_doubtful && (in_trouble_since.is_none() || withheld.is_some()) {
            let since = *in_trouble_since.get_or_insert_with(Instant::now);
            if since.elapsed() < Duration::from_millis(ASK_AGAIN_MS) {
                withheld.get_or_insert(error);
                continue;
            }
        }
        in_trouble_since = Some(Instant::now());
        withheld = None;
        let heard = Err::<(), _>(error.clone());
        if unknown.needs_recheck(&heard) {
            continue;
        }
        let out_of_range = is_out_of_range(&error);
        let told = if out_of_range {
            FetchedBatch::OutOfRange
        } else {
            FetchedBatch::Trouble(consumer.context().failure(error))
        };
        if send(told).is_err() || out_of_range {
            return;
        }
    }
}

/// Whether librdkafka also reports this error when it only replaces a connection. All brokers count
/// as down whenever the last connection closes, and a login fails if that happens during it.
fn may_be_reconnection(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(Code::AllBrokersDown | Code::Authentication)
    )
}

/// Whether a question was not answered in its time, or nobody was there to be asked.
fn is_unanswered(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::OperationTimedOut
                | Code::BrokerTransportFailure
                | Code::AllBrokersDown
                | Code::RequestTimedOut
                | Code::LeaderNotAvailable
        )
    )
}

fn is_out_of_range(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(Code::OffsetOutOfRange | Code::AutoOffsetReset)
    )
}

/// Looks at single records.
struct RecordProbe {
    consumer: LookerClient,
    topic: String,
    partition: i32,
    end: i64,
    /// Nobody waits for the answer any more.
    given_up: CancellationToken,
}

impl RecordProbe {
    /// The first link or heartbeat of the incarnation at or after `offset`.
    fn look(
        &self,
        incarnation: Incarnation,
        offset: i64,
    ) -> Result<Option<(i64, Envelope)>, Failure> {
        let mut reader = RangeReader::new(Arc::clone(&self.consumer), &self.topic, LOOK_TIMEOUT);
        reader.assign([(self.partition, offset..self.end)], false)?;
        let mut started = None;
        let error = loop {
            match reader.next_blocking(&self.given_up) {
                Ok(Some(message)) => {
                    let seen = filter::envelope_of(&message)
                        .filter(|record| locate::is_landmark(incarnation, record));
                    let started = started.get_or_insert_with(Instant::now);
                    if seen.is_some() || started.elapsed() > LOOK_TIME {
                        return Ok(seen.map(|record| (message.offset(), record)));
                    }
                }
                // The search continues earlier, and the fetch reports a batch if it reaches it.
                Ok(None) | Err(ReadError::Unreadable(..)) => return Ok(None),
                Err(ReadError::Cancelled) => return Err(Failure::Shutdown),
                Err(error) => break error,
            }
        };
        match self.consumer.context().failure(error.into()) {
            // The look has timed out, or retention has removed the offset.
            Failure::Transient(_) => Ok(None),
            definite => Err(definite),
        }
    }
}

//! Moves a fetch between the reader's own client and one with wide fetches or a longer timeout.
//!
//! librdkafka fixes both when a client is created. The second client therefore connects in the
//! background while the narrow one reads, and continues at the same offsets. Records that a client
//! fetched ahead are dropped and fetched again.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use walbraid_kafka::client::{self, Client};
use walbraid_kafka::topic::watermarks;

use super::sizing::{FetchMode, FetchSizer};
use super::{PIECE_MAX_MS, Reader, ReaderClient, RecordSource};
use crate::log::client::{Clients, ReaderContext};
use crate::log::record::FetchedRecord;

/// The pause after a second client could not be started.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

type SecondClient = Client<BaseConsumer<ReaderContext>>;

enum SecondState {
    /// No attempt is made before this time.
    Closed(Instant),
    Opening(FetchMode, mpsc::Receiver<KafkaResult<SecondClient>>),
    /// Dropping the client closes it in the background.
    Reading(
        FetchMode,
        #[expect(dead_code, reason = "held, not read")] SecondClient,
    ),
}

/// The clients of one fetch thread.
pub(super) struct ClientSwitch {
    narrow: ReaderClient,
    second: SecondState,
    clients: Clients,
    lanes: usize,
    /// The topic and partition whose leader the second client connects to in advance.
    pub(super) first_partition: (String, i32),
    sizer: FetchSizer,
}

impl ClientSwitch {
    pub(super) fn new(reader: &Reader, lanes: usize) -> Self {
        let now = Instant::now();
        Self {
            narrow: Arc::clone(&reader.consumer),
            second: SecondState::Closed(now),
            clients: reader.clients.clone(),
            lanes,
            first_partition: (reader.topic.clone(), reader.partition),
            sizer: FetchSizer::new(now),
        }
    }

    /// Observes a poll of `source`, and moves it to the other client if that suits better.
    /// `behind_since` is when the poll began, if Kafka was known to have more records then.
    pub(super) fn adapt(
        &mut self,
        source: &mut impl RecordSource,
        behind_since: Option<Instant>,
        records: &[FetchedRecord],
    ) {
        let now = Instant::now();
        let has_timed_out = source.client().context().take_timeout();
        if has_timed_out {
            self.sizer.note_timeout(now);
        }
        let is_extended = matches!(self.second, SecondState::Reading(FetchMode::SlowLink, _));
        if !records.is_empty() && !is_extended {
            self.sizer.note_timely_fetch(now);
        }
        let payloads = records.iter().map(|record| &record.payload[..]);
        let waited = behind_since.map(|since| now - since);
        self.sizer.observe(now, waited, payloads);
        let wanted = self.sizer.mode();
        match &self.second {
            SecondState::Closed(until) => {
                if wanted != FetchMode::Narrow && now >= *until {
                    self.open_second(wanted);
                }
            }
            SecondState::Opening(mode, _) if *mode != wanted => {
                self.second = SecondState::Closed(now);
            }
            // Only a timeout after the second client has reached Kafka rules out an outage.
            SecondState::Opening(FetchMode::SlowLink, _) if !has_timed_out => {}
            SecondState::Opening(_, opened) => {
                if let Ok(opened) = opened.try_recv() {
                    self.start_second(source, wanted, opened);
                }
            }
            // Serves the events of the narrow client, which has no assignment.
            SecondState::Reading(mode, _) if *mode == wanted => {
                drop(self.narrow.poll(Duration::ZERO));
            }
            SecondState::Reading(..) => {
                // After an error, the next poll tries again.
                if source.move_to(Arc::clone(&self.narrow)).is_ok() {
                    tracing::debug!("fetching with the normal size and timeout again");
                    self.second = SecondState::Closed(now);
                }
            }
        }
    }

    fn open_second(&mut self, mode: FetchMode) {
        let (sender, receiver) = mpsc::sync_channel(1);
        let config = match mode {
            FetchMode::Wide => self.clients.wide_reader(self.lanes),
            FetchMode::Narrow | FetchMode::SlowLink => self.clients.slow_link_reader(self.lanes),
        };
        let (topic, partition) = self.first_partition.clone();
        let open = move || {
            let second = SecondClient::from(client::create(&config, ReaderContext::running())?);
            let limit = Duration::from_millis(PIECE_MAX_MS);
            watermarks(&second, &topic, partition, limit).map(|_| second)
        };
        tokio::task::spawn_blocking(move || drop(sender.send(open())));
        self.second = SecondState::Opening(mode, receiver);
    }

    fn start_second(
        &mut self,
        source: &mut impl RecordSource,
        mode: FetchMode,
        opened: KafkaResult<SecondClient>,
    ) {
        let moved = opened.and_then(|second| source.move_to(Arc::clone(&second)).map(|()| second));
        let second = match moved {
            Ok(second) => second,
            Err(error) => {
                tracing::debug!("could not start another client for fetches: {error}");
                self.second = SecondState::Closed(Instant::now() + RETRY_PAUSE);
                return;
            }
        };
        if mode == FetchMode::Wide {
            tracing::info!(
                event = "fetch_widened",
                "round trips to Kafka limit the rate: fetching more at a time"
            );
        } else {
            tracing::info!(
                event = "fetch_timeout_extended",
                "fetches time out although Kafka responds: allowing them more time"
            );
        }
        self.second = SecondState::Reading(mode, second);
    }
}

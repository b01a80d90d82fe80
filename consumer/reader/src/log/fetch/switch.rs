//! Moves a fetch between the reader's own client and one with wide fetches.
//!
//! librdkafka fixes the fetch size when a client is created. The wide client therefore connects in
//! the background while the narrow one reads, and continues at the same offsets. Records that a
//! client fetched ahead are dropped and fetched again.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaResult;
use walbraid_kafka::client::{self, Client};
use walbraid_kafka::topic::watermarks;

use super::sizing::{FetchSizer, FetchWidth};
use super::{PIECE_MAX_MS, ReaderClient, RecordSource};
use crate::log::client::ReaderContext;
use crate::log::record::FetchedRecord;

/// The pause after a wide client could not be started.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

type WideClient = Client<BaseConsumer<ReaderContext>>;

enum WideState {
    /// No attempt is made before this time.
    Closed(Instant),
    Opening(mpsc::Receiver<KafkaResult<WideClient>>),
    /// Dropping the client closes it in the background.
    Reading(#[expect(dead_code, reason = "held, not read")] WideClient),
}

/// The clients of one fetch thread.
pub(super) struct ClientSwitch {
    narrow: ReaderClient,
    wide: WideState,
    wide_config: ClientConfig,
    /// The topic and partition whose leader the wide client connects to in advance.
    pub(super) first_partition: (String, i32),
    sizer: FetchSizer,
}

impl ClientSwitch {
    pub(super) fn new(
        narrow: ReaderClient,
        wide_config: ClientConfig,
        first_partition: (String, i32),
    ) -> Self {
        let now = Instant::now();
        Self {
            narrow,
            wide: WideState::Closed(now),
            wide_config,
            first_partition,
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
        let payloads = records.iter().map(|record| &record.payload[..]);
        let waited = behind_since.map(|since| now - since);
        self.sizer.observe(now, waited, payloads);
        match (&self.wide, self.sizer.width()) {
            (WideState::Closed(until), FetchWidth::Wide) if now >= *until => self.open_wide(),
            (WideState::Closed(_), _) => {}
            (WideState::Opening(_), FetchWidth::Narrow) => self.wide = WideState::Closed(now),
            (WideState::Opening(opened), FetchWidth::Wide) => {
                if let Ok(opened) = opened.try_recv() {
                    self.start_wide(source, opened);
                }
            }
            // Serves the events of the narrow client, which has no assignment.
            (WideState::Reading(_), FetchWidth::Wide) => drop(self.narrow.poll(Duration::ZERO)),
            (WideState::Reading(_), FetchWidth::Narrow) => {
                // After an error, the next poll tries again.
                if source.move_to(Arc::clone(&self.narrow)).is_ok() {
                    tracing::debug!("fetching with the normal size again");
                    self.wide = WideState::Closed(now);
                }
            }
        }
    }

    fn open_wide(&mut self) {
        let (sender, receiver) = mpsc::sync_channel(1);
        let config = self.wide_config.clone();
        let (topic, partition) = self.first_partition.clone();
        let open = move || {
            let wide = WideClient::from(client::create(&config, ReaderContext::running())?);
            let limit = Duration::from_millis(PIECE_MAX_MS);
            watermarks(&wide, &topic, partition, limit).map(|_| wide)
        };
        tokio::task::spawn_blocking(move || drop(sender.send(open())));
        self.wide = WideState::Opening(receiver);
    }

    fn start_wide(&mut self, source: &mut impl RecordSource, opened: KafkaResult<WideClient>) {
        let moved = opened.and_then(|wide| source.move_to(Arc::clone(&wide)).map(|()| wide));
        self.wide = match moved {
            Ok(wide) => {
                tracing::info!(
                    event = "fetch_widened",
                    "round trips to Kafka limit the rate: fetching more at a time"
                );
                WideState::Reading(wide)
            }
            Err(error) => {
                tracing::debug!("could not start larger fetches: {error}");
                WideState::Closed(Instant::now() + RETRY_PAUSE)
            }
        };
    }
}

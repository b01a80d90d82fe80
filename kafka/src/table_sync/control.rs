//! Follows the control topic and writes to it. Only partition 0 is used.

use std::ops::Range;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rdkafka::Message as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use walbraid_schemas::Incarnation;
use walbraid_schemas::table_sync::{Ledger, Message};

use super::clients::{self, SideTopicReader, classify, classify_read};
use super::request_expiry::RequestOffsets;
use super::topics::SideTopics;
use super::writer::Writer;
use crate::client::cached_start_offset;
use crate::error::Error;

/// How often an idle reader looks for expired requests.
const EXPIRY_POLL: Duration = Duration::from_secs(10);

/// A connection to the control topic, with the ledger of one incarnation.
pub struct Control {
    reader: SideTopicReader,
    writer: Writer,
    topic: String,
    key: String,
    ledger: Ledger,
    requests: RequestOffsets,
    is_used: bool,
    /// Whether the ledger has the subscribers' column types.
    keeps_types: bool,
}

impl Control {
    /// Connects and reads the topic to its end.
    pub async fn open(topics: &SideTopics, incarnation: Incarnation) -> Result<Self, Error> {
        Self::connect(topics, incarnation, true).await
    }

    /// Like [`Self::open`], but the ledger lacks the column types, which only the producer needs.
    pub async fn open_for_subscriber(
        topics: &SideTopics,
        incarnation: Incarnation,
    ) -> Result<Self, Error> {
        Self::connect(topics, incarnation, false).await
    }

    async fn connect(
        topics: &SideTopics,
        incarnation: Incarnation,
        keeps_types: bool,
    ) -> Result<Self, Error> {
        let writer = Writer::for_control(topics)?;
        let offsets = writer.offsets().await?.swap_remove(0);
        let config = topics.reader_config();
        let mut control = Self {
            reader: clients::open_reader(&config, topics.control(), [offsets.clone()], true)?,
            writer,
            topic: topics.control().to_owned(),
            key: Message::key(incarnation),
            ledger: Ledger::default(),
            requests: RequestOffsets::default(),
            is_used: false,
            keeps_types,
        };
        control.read_to(offsets.end).await?;
        Ok(control)
    }

    /// The open requests, as far as the topic has been read.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Whether this incarnation has written a message. If not, the side topics may belong to
    /// another application that happens to use their names.
    pub fn is_used(&self) -> bool {
        self.is_used
    }

    /// The offsets that each partition of the snapshot topic holds.
    pub async fn snapshot_offsets(&self, topics: &SideTopics) -> Result<Vec<Range<i64>>, Error> {
        self.writer.offsets_of(topics.snapshot()).await
    }

    /// Reads the topic to its current end.
    pub async fn catch_up(&mut self) -> Result<(), Error> {
        let offsets = self.writer.offsets().await?.swap_remove(0);
        self.read_to(offsets.end).await
    }

    /// Waits for a record, then also reads those that have already been fetched. Cancel-safe.
    pub async fn changed(&mut self) -> Result<(), Error> {
        loop {
            if let Some(start) = cached_start_offset(&***self.reader.client(), &self.topic, 0) {
                self.requests
                    .require_retained(&self.ledger, &self.topic, start)?;
            }
            if let Ok(result) = tokio::time::timeout(EXPIRY_POLL, self.read_one()).await {
                result?;
                break;
            }
        }
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(result) = pin!(self.read_one()).poll(&mut context) {
            result?;
        }
        Ok(())
    }

    /// Writes messages in order. On return they are acknowledged and part of the ledger.
    pub async fn send(&mut self, messages: &[Message]) -> Result<(), Error> {
        // Encoding them first lets the messages share a batch.
        let values: Vec<_> = messages.iter().map(Message::encode).collect();
        let mut receipts = Vec::new();
        for value in values {
            receipts.push(self.writer.send(0, self.key.as_bytes(), &value).await?);
        }
        let position = self.reader.position(0).unwrap_or_default();
        let mut end = position;
        for receipt in receipts {
            let (_, offset) = receipt.acknowledged().await?;
            if offset < position {
                // The topic has been recreated.
                let error = KafkaError::MessageConsumption(Code::OffsetOutOfRange);
                return Err(classify(&error, &self.topic));
            }
            end = offset + 1;
        }
        self.read_to(end).await
    }

    async fn read_to(&mut self, end: i64) -> Result<(), Error> {
        self.reader.set_end(0, end);
        while !self.reader.is_at_end() {
            self.read_one().await?;
        }
        Ok(())
    }

    async fn read_one(&mut self) -> Result<(), Error> {
        let received = self.reader.receive().await;
        if let Some(record) = received.map_err(|error| classify_read(error, &self.topic))?
            && record.key() == Some(self.key.as_bytes())
            && let Some(message) = record.payload().and_then(Message::decode)
        {
            self.is_used = true;
            self.requests
                .note_message(&self.ledger, record.offset(), &message);
            if self.keeps_types || !matches!(message, Message::AcceptBinary { .. }) {
                self.ledger.apply(message);
            }
        }
        Ok(())
    }
}

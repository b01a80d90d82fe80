//! The record that travels from Kafka to the mapper, and the batches that carry it.
//!
//! Everything that the topic stores with a record is a field of [`FetchedRecord`].

use bytes::Bytes;
use rdkafka::message::{BorrowedMessage, Message};
use walbraid_kafka::client::read_headers;
use walbraid_schemas::Body;
use walbraid_schemas::avro::frame;
use walbraid_schemas::envelope::headers::REMEDY;
use walbraid_schemas::envelope::lanes::{LaneInfo, Layout};
use walbraid_schemas::envelope::schema_copy::{HEADER_PREFIX, PartPosition};
use walbraid_schemas::envelope::{self, sequences};
use walbraid_schemas::{Envelope, Stop, StopKind, inventory};

use crate::error::Failure;
use crate::log::release::ReadingEnd;

/// No heartbeat is longer, so the headers of longer records need not be parsed.
const HEARTBEAT_BYTES_MAX: usize = 176;

/// The payload of a record that the merge created. Its length counts towards the engine's memory
/// limit, which bounds the number of such records.
const CREATED_PAYLOAD: &[u8] = &[0; frame::HEADER_BYTES];

/// A decoded record of one partition, of a merged chain, or of the prepared store.
#[derive(Debug)]
pub struct FetchedRecord {
    /// `-1` for a record of the prepared store.
    pub offset: i64,
    /// Where it is in the topic. In a merged chain, `offset` differs from the one in here.
    pub position: Option<PartPosition>,
    /// The value as it was written. In a merged chain, `envelope` differs from the one in here.
    pub payload: Bytes,
    /// The id of the envelope schema, if the payload names one. It is negative without a registry.
    pub schema_id: Option<i32>,
    /// The envelope, or why it cannot be decoded.
    pub envelope: Result<Envelope, String>,
    pub lane_info: Option<LaneInfo>,
    /// A heartbeat has at most one. A merge can attach those of several heartbeats to one record.
    pub inventory_chunks: Vec<Vec<u8>>,
    /// Polled sequence values, which are attached in the same way.
    pub sequence_headers: Vec<Vec<u8>>,
    /// The headers with schema copies. With a registry, only the first record of a claim with some
    /// table has them.
    pub schema_headers: Vec<(String, Vec<u8>)>,
}

impl FetchedRecord {
    /// Copies a record out of librdkafka, so that it can outlive the client, and decodes it.
    pub(crate) fn from_message(message: &BorrowedMessage<'_>) -> Self {
        let payload = Bytes::copy_from_slice(message.payload().unwrap_or_default());
        let mut record = Self::decode(message.offset(), payload);
        if record.payload.len() <= HEARTBEAT_BYTES_MAX {
            for (name, value) in read_headers(message) {
                let list = match name {
                    inventory::HEADER => &mut record.inventory_chunks,
                    sequences::HEADER => &mut record.sequence_headers,
                    _ => continue,
                };
                list.push(value.to_vec());
            }
        }
        if let Ok(Envelope {
            body: Body::Notice(notice),
            ..
        }) = &mut record.envelope
        {
            let header = read_headers(message).find(|(name, _)| *name == REMEDY);
            notice.read_remedy_header(header.map(|(_, value)| value));
        }
        record.position = Some(PartPosition {
            partition: message.partition(),
            offset: message.offset(),
        });
        if record.is_unregistered() {
            record.read_schema_headers(message);
        }
        record
    }

    /// Whether the record's producer had no registry.
    pub(crate) fn is_unregistered(&self) -> bool {
        self.schema_id.is_some_and(i32::is_negative)
    }

    pub(crate) fn read_schema_headers(&mut self, message: &BorrowedMessage<'_>) {
        for (name, value) in read_headers(message) {
            if name.starts_with(HEADER_PREFIX) {
                self.schema_headers.push((name.to_owned(), value.to_vec()));
            }
        }
    }

    /// Decodes a record of the prepared store.
    pub fn from_store(payload: Bytes) -> Self {
        Self::decode(-1, payload)
    }

    /// A claim, heartbeat or notice that the merge created.
    pub(crate) fn from_merge(offset: i64, envelope: Envelope) -> Self {
        Self {
            offset,
            position: None,
            payload: Bytes::from_static(CREATED_PAYLOAD),
            schema_id: None,
            envelope: Ok(envelope),
            lane_info: None,
            inventory_chunks: Vec::new(),
            sequence_headers: Vec::new(),
            schema_headers: Vec::new(),
        }
    }

    fn decode(offset: i64, payload: Bytes) -> Self {
        let framed = frame::split(&payload).map_err(|error| error.to_string());
        let schema_id = framed.as_ref().ok().map(|(id, _)| *id);
        let decoded = framed.and_then(|(_, datum)| {
            envelope::decode_with_lanes(&payload.slice_ref(datum))
                .map_err(|error| error.to_string())
        });
        let (envelope, lane_info) = match decoded {
            Ok((envelope, lane_info)) => (Ok(envelope), lane_info),
            Err(error) => (Err(error), None),
        };
        Self {
            offset,
            position: None,
            payload,
            schema_id,
            envelope,
            lane_info,
            inventory_chunks: Vec::new(),
            sequence_headers: Vec::new(),
            schema_headers: Vec::new(),
        }
    }

    /// The bytes that count towards the size of a batch.
    pub fn size_bytes(&self) -> usize {
        let headers = self.inventory_chunks.iter().chain(&self.sequence_headers);
        let copies = self.schema_headers.iter().map(|(_, value)| value);
        self.payload.len() + headers.chain(copies).map(Vec::len).sum::<usize>()
    }
}

/// A message from a fetch thread.
#[derive(Debug)]
pub enum FetchedBatch {
    /// Records, in the order of their offsets.
    Records(Vec<FetchedRecord>),
    /// The next offset is not in the topic.
    OutOfRange,
    /// The client has an error. It keeps trying, unless the error is definite.
    Trouble(Failure),
    /// Kafka responds again, although there may be nothing to read.
    Answered,
    /// The following records need a new merge. A layout has lanes that the subscriber lacks.
    Remerge(Option<Layout>),
    /// The release rule allows no further record.
    End(ReadingEnd),
}

/// The error for a record that cannot be decoded.
pub fn undecodable(topic: &str, offset: i64, error: &str) -> Stop {
    let message = format!("record {offset} of topic \"{topic}\" cannot be decoded");
    Stop::new(StopKind::Undecodable, message).detail(format!("{error}."))
}

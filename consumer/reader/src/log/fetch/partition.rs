//! Reads one partition without a merge.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use walbraid_kafka::client;
use walbraid_kafka::topic::watermarks;

use super::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, PIECE_MS, POLL_MS, ReaderClient, RecordSource};
use crate::error::Failure;
use crate::log::filter::StreamRecordFilter;
use crate::log::record::{FetchedBatch, FetchedRecord};

pub(super) struct PartitionSource {
    pub(super) consumer: ReaderClient,
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) filter: StreamRecordFilter,
    /// Whether reading ends at the first record of a stream with several lanes.
    pub(super) ends_at_lanes: bool,
    pub(super) needs_merge: bool,
}

impl PartitionSource {
    /// Makes `client` fetch from the next offset.
    pub(super) fn assign(&self, client: &ReaderClient) -> KafkaResult<()> {
        let mut list = TopicPartitionList::new();
        let offset = Offset::Offset(self.filter.next_offset());
        list.add_partition_offset(&self.topic, self.partition, offset)?;
        client.assign(&list)
    }
}

impl RecordSource for PartitionSource {
    fn poll(&mut self) -> (Vec<FetchedRecord>, Option<KafkaError>) {
        let (mut batch, mut bytes, mut foreign) = (Vec::new(), 0, 0);
        let mut next = self.consumer.poll(Duration::from_millis(POLL_MS));
        while let Some(polled) = next {
            match polled {
                Ok(message) if !self.filter.is_own(&message) => {
                    foreign += 1;
                    let context = self.consumer.context();
                    context.passes_over(message.topic(), message.offset());
                }
                Ok(message) if !self.filter.is_supported(&message) => break,
                Ok(message) => {
                    let mut record = FetchedRecord::from_message(&message);
                    self.filter.attach_schema_copies(&message, &mut record);
                    if self.ends_at_lanes && record.lane_info.is_some() {
                        self.needs_merge = true;
                        break;
                    }
                    bytes += record.size_bytes();
                    batch.push(record);
                }
                Err(error)
                    if self
                        .filter
                        .is_unreadable(&error, &self.topic, self.partition) =>
                {
                    break;
                }
                Err(error) => return (batch, Some(error)),
            }
            if batch.len() + foreign >= BATCH_RECORDS_MAX || bytes >= BATCH_BYTES_MAX {
                break;
            }
            next = self.consumer.poll(Duration::ZERO);
        }
        (batch, None)
    }

    fn end(&mut self) -> Option<FetchedBatch> {
        if self.needs_merge {
            return Some(FetchedBatch::Remerge(None));
        }
        let limit = Duration::from_millis(PIECE_MS);
        let ends = || watermarks(&self.consumer, &self.topic, self.partition, limit).ok();
        let stop = self.filter.error(ends)?;
        Some(FetchedBatch::Trouble(Failure::Definite(stop)))
    }

    fn client(&self) -> &ReaderClient {
        &self.consumer
    }

    fn is_behind(&self) -> bool {
        client::cached_end_offset(&*self.consumer, &self.topic, self.partition)
            .is_some_and(|end| end > self.filter.next_offset())
    }

    fn move_to(&mut self, client: ReaderClient) -> KafkaResult<()> {
        self.assign(&client)?;
        // An error only means that nothing is assigned.
        let _ = std::mem::replace(&mut self.consumer, client).unassign();
        Ok(())
    }
}

//! Sends outbox records and logical messages.

use walbraid_debezium::{EventSource, MessageEncoder, OutboxRecord, route_message};
use walbraid_reader::error::Failure;

use super::EventOutput;
use crate::state::ExportState;

impl EventOutput<'_> {
    /// Counts an outbox record or a message in the transaction's metadata.
    pub(crate) fn count_event(&mut self, collection: &str) {
        if let Some(metadata) = &mut self.metadata {
            metadata.count_event(collection);
        }
    }

    /// Sends a message that has been counted.
    pub(crate) async fn write_message(
        &mut self,
        state: &mut ExportState,
        (prefix, content): (&str, &[u8]),
        source: &EventSource,
    ) -> Result<(), Failure> {
        let events = &self.config.events;
        if events.outbox.takes_messages {
            return self
                .write_outbox_record(state, route_message(content, events), source)
                .await;
        }
        let encoder = match self.messages.take() {
            Some(encoder) => encoder,
            None => Box::pin(self.factory.build_message_encoder(state)).await?,
        };
        self.buffer.clear();
        let metadata = self.metadata.as_ref();
        encoder.encode((prefix, content), source, metadata, &mut self.buffer);
        self.messages = Some(encoder);
        self.uncommitted_events += 1;
        self.producer
            .send(&MessageEncoder::name_topic(events), &self.buffer)
            .await
    }

    pub(super) async fn write_outbox_record(
        &mut self,
        state: &mut ExportState,
        mut record: OutboxRecord,
        source: &EventSource,
    ) -> Result<(), Failure> {
        let routed =
            self.router
                .route_record((state, &mut self.factory), &mut record, source.commit_lsn);
        let (topic, is_fallback) = routed.await?;
        if is_fallback {
            self.metrics.fallback_events.inc();
        }
        self.uncommitted_events += 1;
        self.producer.send_outbox(&topic, &record).await
    }
}

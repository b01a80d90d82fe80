//! Finds the schemas that earlier claims used without a registry, and did not copy again.
//!
//! After a crash, the last records of a lane have their copies only before them, where retention
//! deletes first. The next claim reads back to a heartbeat with [`COMPLETE_HEADER`], and repeats
//! the schemas that were used since. After a clean shutdown, that heartbeat is at the lane's end.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::message::BorrowedMessage;
use walbraid_kafka::client;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::envelope::schema_copy::{self, COMPLETE_HEADER, Collector};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Body, Incarnation, Table, TableRef};

use crate::error::ProducerFailure;
use crate::log::reader::{self, LaneReader};
use walbraid_kafka::topic::TopicConfig;

const FIRST_WINDOW_RECORDS: i64 = 8;
const WINDOW_RECORDS_MAX: i64 = 2_048;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The texts that are copied for one schema id.
pub(crate) type SchemaTexts = Arc<[String]>;

/// The text with facts comes first, so a reader that has found the plain one has passed both.
pub(crate) fn write_texts(table: &Table, facts: Option<&TableFacts>) -> SchemaTexts {
    let with_facts = facts.map(|facts| table.to_avro_with_facts(facts));
    with_facts
        .into_iter()
        .chain([table.to_avro_with_defaults()])
        .collect()
}

/// The schemas to repeat in each lane, for the records before its offset in `ends`. It retries
/// without a limit, because the claim's writer reports the failures of Kafka.
pub(crate) async fn find_unrepeated(
    kafka: TopicConfig,
    incarnation: Incarnation,
    ends: Vec<i64>,
) -> Vec<Vec<SchemaTexts>> {
    loop {
        match search_lanes(&kafka, incarnation, &ends).await {
            Ok(schemas) => return schemas,
            Err(failure) => tracing::debug!("could not read earlier schema copies: {failure:?}"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn search_lanes(
    kafka: &TopicConfig,
    incarnation: Incarnation,
    ends: &[i64],
) -> Result<Vec<Vec<SchemaTexts>>, ProducerFailure> {
    // The claim's own reader must stay free for the reads that replication waits for.
    let reader = LaneReader::new(kafka)?;
    let keep = move |records: &mut Vec<SchemaUse>, record: &BorrowedMessage<'_>| {
        records.extend(SchemaUse::read(record, incarnation));
    };
    let mut schemas = Vec::new();
    for (partition, end) in (kafka.lane..).zip(ends) {
        let lane = reader.for_lane(partition.unsigned_abs(), None);
        let mut unread = lane.offsets().await?.start..*end;
        let mut search = EarlierCopySearch::default();
        let mut window = FIRST_WINDOW_RECORDS;
        while !search.is_done && !unread.is_empty() {
            let start = unread.start.max(unread.end - window);
            let ranges = [(partition, start..unread.end)].into();
            search.prepend(lane.read_records(ranges, Vec::new(), keep).await?);
            unread.end = start;
            window = WINDOW_RECORDS_MAX.min(window * 2);
        }
        schemas.push(search.list_found());
    }
    reader.close().await;
    Ok(schemas)
}

/// The schemas that one record uses and copies.
struct SchemaUse {
    tables: Vec<TableRef>,
    pieces: Vec<(String, Vec<u8>)>,
    /// No earlier record needs another copy.
    is_complete: bool,
}

impl SchemaUse {
    fn read(record: &BorrowedMessage<'_>, incarnation: Incarnation) -> Option<Self> {
        let (found, _) = reader::decode(record)?;
        let envelope = found.envelope;
        if envelope.incarnation != incarnation {
            return None;
        }
        let tables = match envelope.body {
            Body::Part(part) => part.tables,
            Body::Heartbeat(_) => Vec::new(),
            Body::Claim(_) | Body::Notice(_) => return None,
        };
        let mut pieces = Vec::new();
        // The search also ends at the lane's start, and where the stream had a registry.
        let mut is_complete = envelope.claim_offset == NO_CLAIM || found.schema_id >= 0;
        for (name, value) in client::read_headers(record) {
            is_complete |= name == COMPLETE_HEADER;
            if name.starts_with(schema_copy::HEADER_PREFIX) {
                pieces.push((name.to_owned(), value.to_vec()));
            }
        }
        Some(Self {
            tables,
            pieces,
            is_complete,
        })
    }
}

/// Goes backwards through one lane. It holds the copies of one interval and the repeat before it.
#[derive(Default)]
struct EarlierCopySearch {
    wanted: HashSet<TableRef>,
    /// The newest first.
    pieces: Vec<(String, Vec<u8>)>,
    knows_all_wanted: bool,
    is_done: bool,
}

impl EarlierCopySearch {
    /// Takes the next older records, in the lane's order.
    fn prepend(&mut self, records: Vec<SchemaUse>) {
        for record in records.into_iter().rev() {
            self.pieces.extend(record.pieces.into_iter().rev());
            self.knows_all_wanted |= record.is_complete;
            if !self.knows_all_wanted {
                self.wanted.extend(record.tables);
            } else if !record.tables.is_empty() {
                // This record precedes the last repeat. No later record relies on an older copy.
                self.is_done = true;
                return;
            }
        }
        self.is_done = self.knows_all_wanted && self.list_found().len() == self.wanted.len();
    }

    fn list_found(&self) -> Vec<SchemaTexts> {
        let mut copies = Collector::default();
        for (name, value) in self.pieces.iter().rev() {
            copies.offer(name, value);
        }
        let find = |reference: &TableRef| {
            let table = copies.get(reference.fingerprint)?;
            let facts = copies.find_facts(reference.schema_id, reference.fingerprint);
            (facts.is_some() == schema_copy::has_copied_facts(reference))
                .then(|| write_texts(table, facts.map(Arc::as_ref)))
        };
        self.wanted.iter().filter_map(find).collect()
    }
}

#[cfg(test)]
mod tests;

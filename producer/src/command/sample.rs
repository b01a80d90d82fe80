//! Checks of a lane's records: whether unapplied ones have expired, and whether their schemas can
//! still be found. They examine a bounded sample from both ends of the lane.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::topic::SchemaScan;
use walbraid_schemas::chain::{Nothing, Position, Reader, Start, Verdict};
use walbraid_schemas::envelope::Version;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Body, Incarnation, Lsn, Stop, StopKind, Table, TableRef};

use crate::error::ProducerFailure;
use crate::log::properties;
use crate::log::reader::{Found, LaneReader};
use walbraid_kafka::topic::TopicConfig;

/// Records read at each end of the lane.
const END_RECORDS: i64 = 256;
/// The time allowed for finding the copy of one schema in the topic.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
const SCHEMAS: &str = "registry: schemas";
const COPIES: &str = "kafka: schemas";

/// The oldest and newest records of a lane, without their rows.
#[derive(Debug)]
pub struct Sample {
    kafka: TopicConfig,
    first_offset: i64,
    records: Vec<Found>,
}

impl Sample {
    /// Reads the sample.
    pub async fn read(kafka: &TopicConfig) -> Result<Self, Stop> {
        let reader = LaneReader::new(kafka)?;
        let sample = Self::read_with(kafka, &reader).await;
        reader.close().await;
        Ok(sample?)
    }

    async fn read_with(kafka: &TopicConfig, reader: &LaneReader) -> Result<Self, ProducerFailure> {
        let keep = |records: &mut Vec<Found>, mut found: Found| {
            if let Body::Part(part) = &mut found.envelope.body {
                (part.changes, part.fragment) = (Vec::new(), None);
            }
            records.push(found);
        };
        let offsets = reader.offsets().await?;
        let oldest = offsets.start..offsets.end.min(offsets.start + END_RECORDS);
        let newest = oldest.end.max(offsets.end - END_RECORDS)..offsets.end;
        let records = reader.fold(oldest, Vec::new(), keep).await?;
        Ok(Self {
            kafka: kafka.clone(),
            first_offset: offsets.start,
            records: reader.fold(newest, records, keep).await?,
        })
    }

    /// Whether the lane begins early enough for a subscriber that has applied up to `applied`.
    /// Returns `None` if no record is left that shows it.
    pub fn reaches_back_to(&self, incarnation: Incarnation, applied: Lsn) -> Option<bool> {
        let mut reader = Reader::new(Position::start(incarnation, applied), Start::LogStart);
        let is_oldest = |found: &&Found| found.offset < self.first_offset + END_RECORDS;
        self.records.iter().take_while(is_oldest).find_map(|found| {
            match reader.offer(found.offset, &found.envelope).verdict {
                Verdict::Stop(stop) => Some(stop.kind != StopKind::LogTruncated),
                Verdict::Claim | Verdict::Notice | Verdict::SeekBack => None,
                Verdict::Nothing(Nothing::Void | Nothing::Foreign) => None,
                _ => Some(true),
            }
        })
    }

    /// Checks that the registry has the envelope's schema and the table schemas of the records
    /// after `applied`.
    pub async fn check_schemas(
        &self,
        registry: &RegistryClient,
        applied: Lsn,
    ) -> Result<Finding, Stop> {
        let topic = &self.kafka.topic;
        if !self.has_envelope(registry).await? {
            let message =
                format!("the schema registry does not have the schemas of topic \"{topic}\"");
            return Err(Stop::new(StopKind::RegistryIncompatible, message)
                .detail("The registry has lost its data, or it is not the stream's registry.")
                .hint(
                    "Check \"registry.url\". If it is correct, restart the producer, which \
                     registers its schemas again, or restore the registry from a backup.",
                ));
        }
        let mut unregistered = self.list_tables(applied);
        unregistered.retain(|(table, _)| table.schema_id < 0);
        let warning = self.require_copies(&unregistered).await?;
        let missing = self.missing_tables(registry, applied).await?;
        if missing.is_empty() {
            return Ok(warning.unwrap_or_else(|| Finding::good(SCHEMAS, "")));
        }
        let message =
            format!("table schemas used in topic \"{topic}\" are missing from the registry");
        if self.has_copies(missing).await? == Some(true) {
            let detail = "The consumer uses the copies in the topic. Other readers may fail.";
            return Ok(Finding::warning(SCHEMAS, message, "").detail(detail));
        }
        Err(Stop::new(StopKind::RegistryIncompatible, message)
            .detail("No copy was found in the topic, so the consumer cannot decode those records.")
            .hint(
                "Restore the registry from a backup, or restart the producer, which registers \
                 each table's schema again at the table's next change.",
            ))
    }

    /// Checks that the topic has the table schemas of the records after `applied`.
    pub async fn check_copies(&self, applied: Lsn) -> Finding {
        let tables = self.list_tables(applied);
        match self.require_copies(&tables).await {
            Ok(warning) => warning.unwrap_or_else(|| Finding::good(COPIES, "")),
            Err(stop) => Finding::error(COPIES, stop),
        }
    }

    /// Returns a warning if the search did not finish.
    async fn require_copies(&self, tables: &[(TableRef, i64)]) -> Result<Option<Finding>, Stop> {
        let topic = &self.kafka.topic;
        let wanted = BTreeMap::from_iter(
            tables
                .iter()
                .map(|(table, offset)| (table.fingerprint, *offset)),
        );
        match self.has_copies(wanted).await? {
            Some(true) => Ok(None),
            Some(false) => {
                let message =
                    format!("table schemas used in topic \"{topic}\" are missing from it");
                Err(Stop::new(StopKind::LogTruncated, message)
                    .detail("Retention may have deleted their copies. Readers need them.")
                    .hint(
                        "If the records were written with a registry, set \"registry.url\". \
                         Otherwise, if a reader stops at them, run \"walbraid resync --all\".",
                    ))
            }
            None => {
                let message = format!("the search for schemas in topic \"{topic}\" timed out");
                Ok(Some(Finding::warning(COPIES, message, "")))
            }
        }
    }

    /// The tables of the records after `applied`, each with the record's offset.
    fn list_tables(&self, applied: Lsn) -> Vec<(TableRef, i64)> {
        let mut tables = Vec::new();
        for found in &self.records {
            if let Body::Part(part) = &found.envelope.body
                && part.commit_lsn >= applied
            {
                tables.extend(part.tables.iter().map(|table| (*table, found.offset)));
            }
        }
        tables
    }

    /// A mirrored topic has no subject of its own, so the id in its records also counts.
    async fn has_envelope(&self, registry: &RegistryClient) -> Result<bool, Stop> {
        if registry.has_envelope().await? {
            return Ok(true);
        }
        let Some(newest) = self.records.last() else {
            return Ok(false);
        };
        // The registry was configured after this record was written.
        if newest.schema_id < 0 {
            return Ok(true);
        }
        let schema = registry.schema(newest.schema_id).await?;
        Ok(schema.is_some_and(|text| Version::of_schema(&text).is_some()))
    }

    /// The fingerprints that the registry has under no id, each with an offset that uses it.
    async fn missing_tables(
        &self,
        registry: &RegistryClient,
        applied: Lsn,
    ) -> Result<BTreeMap<i64, i64>, Stop> {
        let (mut ids, mut missing) = (BTreeSet::new(), BTreeMap::new());
        for (table, offset) in self.list_tables(applied) {
            if table.schema_id >= 0 {
                ids.insert(table.schema_id);
                missing.insert(table.fingerprint, offset);
            }
        }
        for id in ids {
            remove_present(&mut missing, registry.schema(id).await?);
        }
        if !missing.is_empty() {
            for subject in registry.table_subjects().await?.names {
                remove_present(&mut missing, registry.schemas_of(&subject).await?);
            }
        }
        Ok(missing)
    }

    /// Returns `None` if a search timed out.
    async fn has_copies(&self, mut missing: BTreeMap<i64, i64>) -> Result<Option<bool>, Stop> {
        let kafka = &self.kafka;
        let scan = SchemaScan::new(properties::reader(kafka)?, &kafka.topic, kafka.lane);
        while let Some((fingerprint, offset)) = missing.pop_first() {
            let search = tokio::time::timeout(SEARCH_TIMEOUT, scan.find(fingerprint, offset));
            match search.await.ok().transpose()? {
                Some(copies) if copies.get(fingerprint).is_some() => {
                    missing.retain(|other, _| copies.get(*other).is_none());
                }
                Some(_) => return Ok(Some(false)),
                None => return Ok(None),
            }
        }
        Ok(Some(true))
    }
}

fn remove_present(missing: &mut BTreeMap<i64, i64>, schemas: impl IntoIterator<Item = String>) {
    let tables = schemas.into_iter().flat_map(|text| Table::from_avro(&text));
    for fingerprint in tables.flat_map(|table| table.fingerprints()) {
        missing.remove(&fingerprint);
    }
}

//! Searches a partition for the copy of a table schema.
//!
//! A copy is normally close to the records that use it, so the search reads growing windows around
//! a given offset until it finds the copy or has covered the partition.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message};
use tokio_util::sync::CancellationToken;
use walbraid_schemas::schema_copy::Collector;
use walbraid_schemas::{Stop, StopKind, headers};

use super::existence::watermarks;
use super::reader::RangeReader;
use crate::client::{self, LastError, Probe};
use crate::error::{Error, classify_call};

const FIRST_RADIUS_RECORDS: i64 = 256;
const RADIUS_GROWTH: i64 = 8;
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A partition to search. It connects only during a search.
#[derive(Clone)]
pub struct SchemaScan {
    config: ClientConfig,
    topic: String,
    partition: i32,
    /// Searched in turn if `partition` has no copy.
    others: Vec<i32>,
}

impl SchemaScan {
    /// `config` is that of a client that reads the partition.
    pub fn new(mut config: ClientConfig, topic: &str, partition: i32) -> Self {
        config.set("enable.partition.eof", "true");
        Self {
            config,
            topic: topic.to_owned(),
            partition,
            others: Vec::new(),
        }
    }

    /// Also searches these partitions.
    pub fn or_in(mut self, partitions: impl IntoIterator<Item = i32>) -> Self {
        self.others.extend(partitions);
        self
    }

    /// Searches for `fingerprint` around offset `near`, and returns every table seen on the way.
    /// Dropping the future ends the search.
    pub async fn find(&self, fingerprint: i64, near: i64) -> Result<Collector, Error> {
        let (scan, cancel) = (self.clone(), CancellationToken::new());
        let _guard = cancel.clone().drop_guard();
        tokio::task::spawn_blocking(move || scan.search_all(fingerprint, near, &cancel))
            .await
            .map_err(|error| Stop::new(StopKind::Internal, format!("schema search: {error}")))?
            .map_err(|error| classify_call(&error, Some(&self.topic)))
    }

    fn search_all(
        mut self,
        wanted: i64,
        near: i64,
        cancel: &CancellationToken,
    ) -> KafkaResult<Collector> {
        loop {
            let found = self.search(wanted, near, cancel)?;
            let is_done = found.get(wanted).is_some() || cancel.is_cancelled();
            match self.others.pop().filter(|_| !is_done) {
                Some(next) => self.partition = next,
                None => return Ok(found),
            }
        }
    }

    fn search(&self, wanted: i64, near: i64, cancel: &CancellationToken) -> KafkaResult<Collector> {
        let probe = client::create::<_, Probe>(&self.config, LastError::default())?;
        let mut reader = RangeReader::new(probe, &self.topic, READ_TIMEOUT).skipping_unreadable();
        let mut found = Collector::default();
        let mut radius = FIRST_RADIUS_RECORDS;
        loop {
            let (first, end) = watermarks(
                reader.client(),
                &self.topic,
                self.partition,
                METADATA_TIMEOUT,
            )?;
            let near = near.min(end).max(first);
            let window = (near - radius).max(first)..near.saturating_add(radius).min(end);
            reader.assign([(self.partition, window.clone())], false)?;
            while found.get(wanted).is_none()
                && let Some(record) = reader.next_blocking(cancel)?
            {
                collect_copies(&record, &mut found);
            }
            // Other tables are needed next.
            while let Ok(Some(record)) = reader.next_fetched() {
                collect_copies(&record, &mut found);
            }
            reader.client().unassign()?;
            if found.get(wanted).is_some() || window == (first..end) {
                return Ok(found);
            }
            radius = radius.saturating_mul(RADIUS_GROWTH);
        }
    }
}

fn collect_copies(record: &BorrowedMessage<'_>, found: &mut Collector) {
    if record.key().is_some_and(headers::is_key) {
        client::read_headers(record).for_each(|(name, value)| found.offer(name, value));
    }
}

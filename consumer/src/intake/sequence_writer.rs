//! Raises sequences on the catalog session, before the mapper passes on the rows that need it.
//!
//! Each batch of records is first served as a whole, which takes one round trip however its values
//! are spread. That attempt may fail. The guarantee comes from the check of each record, which
//! waits until it succeeds, or stops the lane.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::Target;
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::record::FetchedRecord;
use walbraid_reader::log::table_cache::Tables;
use walbraid_schemas::envelope::sequences::{SequenceBatch, SequenceValue};
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::{Body, Envelope, Part, TableRef};
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::sequences::catalog;
use walbraid_subscriber::sequences::polls::PolledValues;
use walbraid_subscriber::sequences::rows::{MappedDefinition, RowTracker, RowUpdates};

use crate::intake::catalog_session::CatalogSession;
use crate::intake::schema_guard::SchemaGuard;

/// The attempt for a whole batch does not wait for a lock that an earlier record would release.
const BATCH_LOCK_TIMEOUT: &str = "5ms";

/// The catalog's version reads every sequence and default, so a large catalog is read less often.
const VERSION_PAUSE_PER_ROW: Duration = Duration::from_micros(500);

/// The sequences of the mapper's stream.
pub(crate) struct SequenceWriter {
    replication: Arc<ReplicationSettings>,
    rows: RowTracker,
    polled: PolledValues,
    /// The polled values that may be in another stream's schema, in the order of the topic.
    unexamined: VecDeque<SequenceBatch>,
    /// The catalog version that `rows` is valid for.
    version: String,
    version_due_at: Instant,
    update_count: Counter,
    pending_count: Gauge,
}

/// The version of the subscriber's sequences and defaults.
pub(super) struct SequenceVersion {
    digest: String,
    /// The number of catalog rows that it covers.
    rows: i64,
}

impl SequenceVersion {
    pub(super) async fn read(session: &Session) -> Result<Self, Failure> {
        let row = session.query_one(catalog::VERSION, &[]).await?;
        let (digest, rows) = (row.try_get(0)?, row.try_get(1)?);
        Ok(Self { digest, rows })
    }
}

/// The tables of a part that are not excluded, each with the id of its mapping.
fn mapped_tables(part: &Part, targets: &[Target]) -> impl Iterator<Item = (TableRef, u64)> {
    part.tables
        .iter()
        .zip(targets)
        .filter_map(|(table, target)| {
            let mapped = target.as_ref().ok().filter(|one| !one.is_excluded())?;
            Some((*table, mapped.id()))
        })
}

impl SequenceWriter {
    /// `None` unless the options ask for sequences.
    pub(crate) fn new(
        replication: &Arc<ReplicationSettings>,
        metrics: &LaneMetrics,
    ) -> Option<Self> {
        replication.replicates_sequences.then(|| Self {
            replication: Arc::clone(replication),
            rows: RowTracker::default(),
            polled: PolledValues::default(),
            unexamined: VecDeque::new(),
            version: String::new(),
            version_due_at: Instant::now(),
            update_count: metrics.sequence_updates(),
            pending_count: metrics.sequences_pending(),
        })
    }

    /// Forgets what was read from the subscriber, which may have crashed or been replaced.
    pub(super) fn restart(&mut self) {
        self.rows = RowTracker::default();
    }

    /// Notes that a schema change may have concerned any sequence.
    pub(super) fn doubt_sequences(&mut self) {
        self.rows.doubt_tables();
        self.polled.doubt_sequences();
    }

    /// Applies the polled values in `records`, and tries to raise what their rows need.
    pub(super) async fn serve_batch(
        &mut self,
        records: &[FetchedRecord],
        session: &mut CatalogSession,
        schemas: &mut SchemaGuard,
        stop: &CancellationToken,
    ) {
        let mut updates = RowUpdates::new();
        let headers = Vec::from_iter(records.iter().flat_map(|record| &record.sequence_headers));
        for header in headers {
            let Some(batch) = SequenceBatch::decode(header) else {
                tracing::warn!(
                    event = "sequence_header_damaged",
                    "ignoring a damaged header with sequence values"
                );
                continue;
            };
            let batch = OnPublisher::new(batch).rename(&self.replication.schema_map);
            // A round repeats every value.
            if batch.starts_round {
                self.unexamined.clear();
            }
            self.unexamined.push_back(batch);
        }
        let limit = session.answer_limit;
        let batch_count = self.unexamined.len();
        if batch_count > 0 {
            let examine = async {
                let open = session.take().await?;
                self.examine_polled(&open, schemas).await?;
                session.put_back(open);
                Ok(())
            };
            attempt(stop, in_time(limit, examine)).await;
            if !self.unexamined.is_empty() {
                self.report_pending();
            }
        }
        let has_values = self.unexamined.len() < batch_count;
        for envelope in records.iter().flat_map(|record| &record.envelope) {
            if let Body::Part(part) = &envelope.body {
                self.rows.scan(&part.tables, &part.changes, &mut updates);
            }
        }
        if self.replication.replicates_ddl {
            let envelopes = records.iter().flat_map(|record| &record.envelope);
            let parts = envelopes.filter_map(|envelope| match &envelope.body {
                Body::Part(part) => Some(part),
                _ => None,
            });
            self.polled.note_records(parts, SystemTime::now());
        }
        if !has_values && updates.is_empty() {
            return;
        }
        let serve = async {
            let open = session.take().await?;
            // The check of the record reports an error.
            let _ = self.raise(&open, &updates, Some(BATCH_LOCK_TIMEOUT)).await;
            if has_values {
                self.apply_polled(&open).await?;
            }
            session.put_back(open);
            Ok(())
        };
        attempt(stop, in_time(limit, serve)).await;
    }

    /// Reads the sequences of newly mapped tables, and tries to raise what `parts` need.
    pub(super) async fn serve_tables(
        &mut self,
        tables: &[MappedDefinition],
        parts: &[&Part],
        session: &mut CatalogSession,
        stop: &CancellationToken,
    ) {
        let limit = session.answer_limit;
        let serve = async {
            let open = session.take().await?;
            self.rows.read_tables(&open, tables).await?;
            let mut updates = RowUpdates::new();
            for part in parts {
                self.rows.scan(&part.tables, &part.changes, &mut updates);
            }
            // The check of the record reports an error.
            let _ = self.raise(&open, &updates, Some(BATCH_LOCK_TIMEOUT)).await;
            session.put_back(open);
            Ok(())
        };
        attempt(stop, in_time(limit, serve)).await;
    }

    /// Whether the next poll should call [`SequenceVersion::read`].
    pub(super) fn is_version_due(&self) -> bool {
        Instant::now() >= self.version_due_at
    }

    /// Notices changed sequences and defaults.
    pub(super) fn follow_version(&mut self, version: SequenceVersion) {
        let pause = VERSION_PAUSE_PER_ROW * u32::try_from(version.rows).unwrap_or_default();
        self.version_due_at = Instant::now() + pause;
        if version.digest != self.version {
            self.doubt_sequences();
            self.version = version.digest;
        }
    }

    /// Tries the values of changed sequences and the pending ones again, if there are any.
    pub(super) async fn refresh(
        &mut self,
        session: &Session,
        schemas: &mut SchemaGuard,
    ) -> Result<(), Failure> {
        self.rows.trim();
        let examined = self.examine_polled(session, schemas).await;
        self.polled.reopen_changed(session).await?;
        self.apply_polled(session).await?;
        examined
    }

    /// Accepts the unexamined values, except those that are not the stream's to set. Cancel-safe.
    async fn examine_polled(
        &mut self,
        session: &Session,
        schemas: &mut SchemaGuard,
    ) -> Result<(), Failure> {
        while let Some(batch) = self.unexamined.front_mut() {
            omit_refused(batch, &self.replication, session, schemas).await?;
            if batch.starts_round {
                self.rows.forget_values();
            }
            if let Some(batch) = self.unexamined.pop_front() {
                self.polled.receive(batch, &self.replication);
            }
        }
        Ok(())
    }

    fn report_pending(&self) {
        let unexamined: usize = self.unexamined.iter().map(|batch| batch.values.len()).sum();
        let count = self.polled.count() + unexamined;
        self.pending_count.set(count as i64);
    }

    async fn apply_polled(&mut self, session: &Session) -> Result<(), Failure> {
        if self.polled.count() > 0 {
            let statements = self.polled.apply(session, &mut self.rows).await?;
            self.update_count.inc_by(statements);
        }
        self.report_pending();
        Ok(())
    }

    async fn raise(
        &mut self,
        session: &Session,
        updates: &RowUpdates,
        lock_timeout: Option<&str>,
    ) -> Result<(), Failure> {
        self.update_count.inc_by(updates.len() as u64);
        self.rows.raise(session, updates, lock_timeout).await
    }

    /// Whether the record needs [`Self::serve_record`] before it is passed on.
    pub(super) fn holds_back(&mut self, envelope: &Envelope, targets: &[Target]) -> bool {
        let Body::Part(part) = &envelope.body else {
            return false;
        };
        self.rows.keep_fragment(envelope.claim_offset, part);
        if targets.is_empty() {
            return false;
        }
        if mapped_tables(part, targets).any(|(table, id)| !self.rows.confirm_table(&table, id)) {
            return true;
        }
        let mut updates = RowUpdates::new();
        self.rows.scan(&part.tables, &part.changes, &mut updates);
        !updates.is_empty() || part.fragment.as_ref().is_some_and(|fragment| fragment.last)
    }

    /// Raises the sequences past the record's rows. Waits for a subscriber that is unreachable.
    pub(super) async fn serve_record(
        &mut self,
        (envelope, targets): (&Envelope, &[Target]),
        tables: &mut Tables,
        session: &mut CatalogSession,
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let Body::Part(part) = &envelope.body else {
            return Ok(());
        };
        // The mapping of a parked table does not have the table's definition.
        let mut definitions = Vec::new();
        for key in Vec::from_iter(mapped_tables(part, targets)) {
            definitions.push((key, tables.get(&key.0, stop, &session.metrics).await?));
        }
        let mut retry = session.start_retry("advancing the subscriber's sequences");
        let mut is_fresh = false;
        loop {
            let limit = session.answer_limit;
            let serve = self.try_record(envelope.claim_offset, part, &definitions, session);
            let outcome = stop.run_until_cancelled(in_time(limit, serve)).await;
            match session.finish_attempt(outcome, &mut retry, stop).await {
                Ok(Some(())) => return Ok(()),
                Ok(None) => {}
                // A sequence may have been altered, granted or dropped since it was read.
                Err(Failure::Definite(_)) if !is_fresh => {
                    is_fresh = true;
                    self.rows.forget_tables();
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn try_record(
        &mut self,
        claim: i64,
        part: &Part,
        definitions: &[MappedDefinition],
        session: &mut CatalogSession,
    ) -> Result<(), Failure> {
        let open = session.take().await?;
        self.rows.read_tables(&open, definitions).await?;
        let mut updates = RowUpdates::new();
        self.rows.scan_part(claim, part, &mut updates);
        self.raise(&open, &updates, None).await?;
        session.put_back(open);
        Ok(())
    }

    /// Prepares a record for the engine.
    pub(super) fn release(&mut self, envelope: &mut Envelope) {
        if let Body::Part(part) = &mut envelope.body {
            self.rows.release(envelope.claim_offset, part);
        }
    }
}

impl Drop for SequenceWriter {
    fn drop(&mut self) {
        self.pending_count.set(0);
    }
}

/// Removes the values of the sequences that are not the stream's to set.
async fn omit_refused(
    batch: &mut SequenceBatch,
    replication: &ReplicationSettings,
    session: &Session,
    schemas: &mut SchemaGuard,
) -> Result<(), Failure> {
    let is_admitted = |value: &SequenceValue| schemas.admits(&value.sequence.schema, replication);
    if !batch.values.iter().all(is_admitted) {
        let refused = schemas
            .refuse_sequences(session, batch, replication)
            .await?;
        let values = &mut batch.values;
        values.retain(|value| !refused.contains(&value.sequence.schema));
    }
    Ok(())
}

/// Runs work that a later call repeats if it fails.
async fn attempt(stop: &CancellationToken, work: impl Future<Output = Result<(), Failure>>) {
    if let Some(Err(failure)) = stop.run_until_cancelled(work).await {
        let error = failure.into_stop().message;
        tracing::debug!(error, "could not update the subscriber's sequences");
    }
}

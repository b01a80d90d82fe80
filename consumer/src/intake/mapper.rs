//! Turns fetched records into the engine's input by mapping their tables to the subscriber's.
//!
//! The mapper is a task between the fetch thread and the engine, because it may have to wait for
//! the registry or the subscriber. Before it waits, it passes on the records that are ready
//! ([`outlet`]), so the engine can apply them meanwhile.
//!
//! It polls the catalog even while the engine takes nothing. If a relation has changed, it tells
//! the engine and maps the following records to the new definition. That includes the current
//! record, which may have waited long for another of its tables.
//!
//! Reading starts before the applied position. Records that are already applied or change nothing
//! need no schemas, so the registry may have lost those.
//!
//! The engine can request a prepared transaction at any time: while a later record waits, and after
//! the last usable record. The task therefore ends only when it is told to.

mod ddl;
mod index_builds;
mod outlet;
mod poll;
mod read_ahead;
mod truncate;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_apply::protocol::event::Stored;
use walbraid_apply::transaction::record::Record;
use walbraid_reader::error::{Failure, Trouble};
use walbraid_reader::log::fetch::Fetch;
use walbraid_reader::log::record::{FetchedBatch, FetchedRecord, undecodable};
use walbraid_reader::log::release::ReadingEnd;
use walbraid_reader::log::table_cache::Tables;
use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::{Body, Envelope, LinkKind, Part, TableRef};
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::database::catalog::TruncateScope;
use walbraid_subscriber::marks::MarkTracker;
use walbraid_subscriber::prepared::piece::StoredPiece;

use self::ddl::RecordRoute;
use self::outlet::MapperOutlet;
use self::poll::PendingPoll;
use crate::intake::admission::Admission;
use crate::intake::catalog_watcher::CatalogWatcher;
use crate::intake::ddl_intake::{DdlIntake, SettleRequest};
use crate::intake::mark_writer::MarkWriter;
use crate::intake::prepared_reader::{PreparedItem, PreparedReader, PreparedRequest};
use crate::intake::sequence_writer::SequenceWriter;
use crate::table_sync::writers::list_truncated;

/// The capacity of the channel from the mapper to the engine.
pub(crate) const BATCHES_MAX: usize = 2;

/// A message from the mapper to the epoch.
#[derive(Debug)]
pub(crate) enum MapperOutput {
    /// Records for the engine.
    #[allow(clippy::vec_box, reason = "the engine takes each record in its box")]
    Records(Vec<Box<Record>>),
    /// The next offset is not in the topic.
    OutOfRange,
    /// The Kafka client has an error.
    Trouble(Failure),
    /// Kafka responds again, although there may be nothing to read.
    Answered,
    /// The next record cannot be used.
    Stop(Stop),
    /// The following records need a new merge. A layout has lanes that the subscriber lacks.
    Remerge(Option<Layout>),
    /// No record follows.
    End(ReadingEnd),
    /// Earlier records were mapped to relations that have changed since.
    TablesChanged,
    /// The next link, which commits at this LSN, is held back.
    Withheld(Lsn),
    /// The mapper waits until everything before the next link is applied.
    Settle(SettleRequest),
    /// The epoch must end: with this temporary error, or in order to read a transaction again.
    Interrupted(Option<Failure>),
    /// A reply to a [`PreparedRequest`].
    Stored {
        /// The number of the request.
        read: u64,
        stored: Stored,
    },
}

/// Maps the records of one bundle. It outlives an epoch, and keeps its caches.
pub(crate) struct RecordMapper {
    pub(crate) catalog: CatalogWatcher,
    pub(crate) admission: Admission,
    /// Set if DDL is replicated.
    pub(crate) ddl: Option<DdlIntake>,
    /// Set if sequences are replicated.
    pub(crate) sequences: Option<SequenceWriter>,
    tables: Tables,
    marks: MarkWriter,
    topic: String,
    /// The applied position at which reading started.
    position: Option<Position>,
    /// When the next poll is sent, or the pending one is looked at.
    poll_at: Instant,
    pending_poll: Option<PendingPoll>,
}

impl RecordMapper {
    pub(crate) fn new(
        topic: &str,
        tables: Tables,
        catalog: CatalogWatcher,
        admission: Admission,
        marks: MarkTracker,
    ) -> Self {
        Self {
            tables: tables.seen(catalog.session.trouble.clone()),
            catalog,
            admission,
            ddl: None,
            sequences: None,
            marks: MarkWriter::new(marks),
            topic: topic.to_owned(),
            position: None,
            poll_at: Instant::now(),
            pending_poll: None,
        }
    }

    /// Closes the session on the subscriber.
    pub(crate) async fn close(mut self) {
        self.catalog.session.close().await;
    }

    /// A handle to the error that the mapper is retrying.
    pub(crate) fn trouble(&self) -> Trouble {
        self.catalog.session.trouble.clone()
    }

    /// Maps the records that follow `position` and serves `requests`, until `stop` or until the
    /// output is closed. Changed tables are reported in order, and at once through `changed`.
    pub(crate) async fn run(
        mut self,
        position: Position,
        fetch: Fetch,
        mut requests: mpsc::UnboundedReceiver<PreparedRequest>,
        (output, changed): (mpsc::Sender<MapperOutput>, Arc<Notify>),
        stop: CancellationToken,
    ) -> Self {
        self.position = Some(position);
        self.pending_poll = None;
        self.admission.restart(position.end_lsn);
        self.marks.tracker.restart();
        self.sequences.iter_mut().for_each(SequenceWriter::restart);
        let mut fetch = Some(fetch);
        let mut outlet = MapperOutlet::new(output, changed, stop);
        // Any error has been reported, or the receiver is gone.
        let _ = self.work(&mut fetch, &mut requests, &mut outlet).await;
        self.ddl.iter_mut().for_each(DdlIntake::close);
        if let Some(fetch) = fetch {
            fetch.stop().await;
        }
        self
    }

    async fn work(
        &mut self,
        fetch: &mut Option<Fetch>,
        requests: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        loop {
            let next = async {
                match fetch {
                    Some(fetch) => fetch.batches.recv().await,
                    None => std::future::pending().await,
                }
            };
            let batch = tokio::select! {
                // Batches come last, because under load there is always one.
                biased;
                () = outlet.stop.cancelled() => return Err(Failure::Shutdown),
                Some(request) = requests.recv() => {
                    self.serve_request(&request, outlet).await?;
                    continue;
                }
                () = tokio::time::sleep_until(self.poll_at) => {
                    self.poll_subscriber(outlet).await?;
                    self.flush(outlet).await?;
                    continue;
                }
                batch = next => batch,
            };
            // The thread ends only when it is stopped, or after it has reported why.
            let Some(batch) = batch else { return Ok(()) };
            if self.map_batch(batch, requests, outlet).await?
                && let Some(fetch) = fetch.take()
            {
                fetch.stop().await;
            }
        }
    }

    /// Passes a batch on. Returns true if nothing can follow it.
    async fn map_batch(
        &mut self,
        batch: FetchedBatch,
        requests: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<bool, Failure> {
        let (output, is_last) = match batch {
            FetchedBatch::OutOfRange => (MapperOutput::OutOfRange, true),
            FetchedBatch::Remerge(wider) => (MapperOutput::Remerge(wider), true),
            FetchedBatch::End(end) => (MapperOutput::End(end), true),
            FetchedBatch::Answered => (MapperOutput::Answered, false),
            FetchedBatch::Trouble(failure) => (MapperOutput::Trouble(failure), false),
            FetchedBatch::Records(records) => {
                match self.map_records(records, requests, outlet).await {
                    Ok(()) => return Ok(false),
                    Err(Failure::Definite(stop)) => (MapperOutput::Stop(stop), true),
                    Err(other) => return Err(other),
                }
            }
        };
        outlet.tell(output).await?;
        Ok(is_last)
    }

    /// A request interrupts the current record, because it may belong to an earlier one.
    async fn map_records(
        &mut self,
        mut records: Vec<FetchedRecord>,
        requests: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        for record in &mut records {
            self.tables.collect_copies(record);
        }
        for chunk in records.iter().flat_map(|record| &record.inventory_chunks) {
            self.marks.tracker.receive(chunk);
        }
        if let Some(sequences) = &mut self.sequences {
            let (session, schemas) = (&mut self.catalog.session, &mut self.catalog.schemas);
            Box::pin(sequences.serve_batch(&records, session, schemas, &outlet.stop)).await;
        }
        outlet.expect(records.len());
        let mut records = records.into_iter();
        // Reading ahead has looked at all records but the last so many.
        let mut unseen = records.len();
        while let Some(mut record) = records.next() {
            let mut route = self.route(&mut record);
            let is_dropped = route == RecordRoute::Pass;
            if let RecordRoute::Examine(position) = route {
                route = Box::pin(self.intercept(&mut record, position, requests, outlet)).await?;
            }
            if route == RecordRoute::Map && records.len() < unseen && self.needs_mapping(&record) {
                unseen = Box::pin(self.read_ahead(&record, records.as_slice(), outlet)).await?;
            }
            let targets = loop {
                if route == RecordRoute::Pass {
                    break Vec::new();
                }
                tokio::select! {
                    biased;
                    Some(request) = requests.recv() => self.serve_request(&request, outlet).await?,
                    targets = self.admit_record(&record, outlet) => break targets?,
                }
            };
            if !is_dropped && self.find_prepare(&record).is_some() {
                Box::pin(self.attach_schemas(&mut record, &outlet.stop)).await?;
            }
            outlet.push(self.build_record(record, targets)?);
        }
        self.flush(outlet).await
    }

    /// The record's part, if it goes to the store of prepared transactions.
    fn find_prepare<'r>(&self, record: &'r FetchedRecord) -> Option<&'r Part> {
        let part = self.applicable_part(record.offset, record.envelope.as_ref().ok()?);
        part.filter(|part| part.kind == LinkKind::Prepare)
    }

    /// Gives a record for the store the schemas that only the topic has. It can outlive them there.
    async fn attach_schemas(
        &mut self,
        record: &mut FetchedRecord,
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        if let Some(part) = self.find_prepare(record) {
            self.tables.set_position(record.position);
            let metrics = &self.catalog.session.metrics;
            let schemas = self
                .tables
                .write_copies(&part.tables, stop, metrics)
                .await?;
            record.payload = StoredPiece::pack(&record.payload, &schemas);
        }
        Ok(())
    }

    /// Replies to a request for a prepared transaction. Fails only if the epoch has ended.
    async fn serve_request(
        &mut self,
        request: &PreparedRequest,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        let stored = match self.map_prepared(request, outlet).await {
            Ok(None) => return Ok(()),
            Ok(Some(missing)) => missing,
            Err(Failure::Shutdown) => return Err(Failure::Shutdown),
            Err(failure) => Stored::Unusable(failure.into_stop()),
        };
        let read = request.wanted.read;
        outlet.tell(MapperOutput::Stored { read, stored }).await
    }

    /// Passes on the stored records, and returns the reply for any that are missing. Each record is
    /// mapped only when the engine has room for it, so its mapping is current.
    async fn map_prepared(
        &mut self,
        request: &PreparedRequest,
        outlet: &mut MapperOutlet,
    ) -> Result<Option<Stored>, Failure> {
        let (mut reader, read) = (PreparedReader::new(request), request.wanted.read);
        loop {
            let (mut record, last) =
                match reader.next(&mut self.catalog.session, &outlet.stop).await? {
                    PreparedItem::Record(record, last) => (record, last),
                    PreparedItem::Missing(missing) => return Ok(Some(missing)),
                    PreparedItem::End => return Ok(None),
                };
            self.tables.collect_copies(&mut record);
            self.examine_stored(&mut record, outlet).await?;
            self.wait_for_room(outlet).await?;
            let targets = self.admit_record(&record, outlet).await?;
            let record = self.build_record(*record, targets)?;
            let stored = Stored::Record { record, last };
            outlet.tell(MapperOutput::Stored { read, stored }).await?;
        }
    }

    /// Passes on what is ready, and polls the subscriber while the engine has no room.
    async fn flush(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        loop {
            tokio::select! {
                biased;
                flushed = outlet.flush() => return flushed,
                () = tokio::time::sleep_until(self.poll_at) => self.poll_subscriber(outlet).await?,
            }
        }
    }

    /// Like [`Self::flush`], and also waits until there is room for one more output.
    async fn wait_for_room(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        loop {
            tokio::select! {
                biased;
                room = outlet.has_room() => return room,
                () = tokio::time::sleep_until(self.poll_at) => self.poll_subscriber(outlet).await?,
            }
        }
    }

    /// Returns the record's current targets, once its marks are saved and no hold keeps it back.
    async fn admit_record(
        &mut self,
        record: &FetchedRecord,
        outlet: &mut MapperOutlet,
    ) -> Result<Vec<Target>, Failure> {
        loop {
            let change_count = self.catalog.change_count();
            let (envelope, targets) = self.map_record(record, outlet).await?;
            if self.marks.tracker.needs_save() {
                self.flush(outlet).await?;
                self.marks
                    .save(&mut self.catalog.session, &outlet.stop)
                    .await?;
            }
            if Instant::now() >= self.poll_at {
                // Records that are ready do not wait for the subscriber's response.
                self.flush(outlet).await?;
                self.poll_subscriber(outlet).await?;
            }
            if let Some(sequences) = &mut self.sequences
                && sequences.holds_back(envelope, &targets)
            {
                Box::pin(self.raise_sequences((envelope, &targets), outlet)).await?;
            }
            if self.catalog.change_count() == change_count {
                if self.admission.admits(envelope) {
                    self.hasten_poll(envelope);
                    return Ok(targets);
                }
                Box::pin(self.withhold(envelope, outlet)).await?;
            }
        }
    }

    /// Passes on what is ready, and raises the sequences past the rows of a record.
    async fn raise_sequences(
        &mut self,
        record: (&Envelope, &[Target]),
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        self.flush(outlet).await?;
        let Some(sequences) = &mut self.sequences else {
            return Ok(());
        };
        let (tables, session) = (&mut self.tables, &mut self.catalog.session);
        sequences
            .serve_record(record, tables, session, &outlet.stop)
            .await
    }

    /// Lets the engine finish what was admitted, and waits until the next poll is due.
    async fn withhold(
        &mut self,
        next: &Envelope,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        if let Body::Part(part) = &next.body {
            // Other lanes may wait for this one to reach an LSN before the held link.
            outlet.queue(MapperOutput::Withheld(part.commit_lsn));
        }
        self.flush(outlet).await?;
        let urgent_at = self.admission.urgent_poll_at().unwrap_or(self.poll_at);
        self.poll_at = self.poll_at.min(urgent_at);
        let poll = tokio::time::sleep_until(self.poll_at);
        let waited = outlet.stop.run_until_cancelled(poll).await;
        waited.ok_or(Failure::Shutdown)
    }

    /// Checks the envelope's schema, and maps the tables of a part that may be applied.
    async fn map_record<'r>(
        &mut self,
        record: &'r FetchedRecord,
        outlet: &mut MapperOutlet,
    ) -> Result<(&'r Envelope, Vec<Target>), Failure> {
        let (offset, decoded) = (record.offset, record.envelope.as_ref());
        self.tables.set_position(record.position);
        let part = decoded
            .ok()
            .and_then(|one| self.applicable_part(offset, one));
        if (part.is_some() || decoded.is_err())
            && let Some(id) = record.schema_id.filter(|id| !self.tables.is_envelope(*id))
        {
            self.flush(outlet).await?;
            let (stop, metrics) = (&outlet.stop, &self.catalog.session.metrics);
            self.tables
                .check_envelope(id, decoded.is_ok(), stop, metrics)
                .await?;
        }
        let envelope = decoded.map_err(|error| self.undecodable(offset, error))?;
        let Some(part) = part else {
            return Ok((envelope, Vec::new()));
        };
        let cached = part.tables.iter().map(|one| self.catalog.cached(one));
        let mut targets = match Option::<Vec<Target>>::from_iter(cached) {
            Some(targets) => targets,
            None => Box::pin(self.map_tables(&part.tables, outlet)).await?,
        };
        let truncated = list_truncated(&part.changes);
        if self.admission.skips(part) {
            Box::pin(self.divert_part(part, &mut targets, &outlet.stop)).await?;
        } else if !truncated.is_empty() {
            Box::pin(self.scope_truncates(part, (&mut targets, &truncated), outlet)).await?;
            Box::pin(self.guard_truncates(part, (&targets, &truncated), outlet)).await?;
        }
        self.marks.check_part(part, &targets);
        Ok((envelope, targets))
    }

    /// The record's part, unless it is already applied. A record of the store was prepared before
    /// the applied position, but is applied after it.
    fn applicable_part<'r>(&self, offset: i64, envelope: &'r Envelope) -> Option<&'r Part> {
        let is_repeat = |position: Position| offset >= 0 && position.has(envelope);
        match &envelope.body {
            Body::Part(part) if !self.position.is_some_and(is_repeat) => Some(part),
            _ => None,
        }
    }

    /// Verifies the cached mappings of the tables, and maps the others.
    async fn map_tables(
        &mut self,
        tables: &[TableRef],
        outlet: &mut MapperOutlet,
    ) -> Result<Vec<Target>, Failure> {
        // Mapping may take long, and nothing is polled between two tables of a record.
        self.flush(outlet).await?;
        let change_count = self.catalog.change_count();
        self.catalog.verify_tables(tables, &outlet.stop).await?;
        if self.catalog.change_count() != change_count {
            outlet.tables_changed();
        }
        let mut targets = Vec::with_capacity(tables.len());
        for table in tables {
            targets.push(match self.catalog.cached(table) {
                Some(target) => target,
                None => self.map_table(table, None, outlet).await?,
            });
        }
        Ok(targets)
    }

    async fn map_table(
        &mut self,
        reference: &TableRef,
        scope: Option<&TruncateScope>,
        outlet: &mut MapperOutlet,
    ) -> Result<Target, Failure> {
        let (stop, metrics) = (&outlet.stop, &self.catalog.session.metrics);
        let table = self.tables.get(reference, stop, metrics).await?;
        let change_count = self.catalog.change_count();
        let target = self
            .catalog
            .map_table(*reference, &table, scope, stop)
            .await?;
        if self.catalog.change_count() != change_count {
            outlet.tables_changed();
        }
        Ok(target)
    }

    /// Replaces the targets of a skipped part by ones that store its changes, and marks them.
    async fn divert_part(
        &mut self,
        part: &Part,
        targets: &mut [Target],
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let stream = self.admission.stream.as_str();
        let metrics = &self.catalog.session.metrics;
        if part.number == 0 {
            tracing::info!(
                event = "transaction_skipped",
                stream,
                xid = part.xid,
                "skipping a transaction as requested"
            );
        }
        for (reference, target) in part.tables.iter().zip(targets) {
            if !target.as_ref().is_ok_and(|mapped| mapped.is_excluded()) {
                let table = self.tables.get(reference, stop, metrics).await?;
                *target = Ok(Arc::new(Mapped::skipped(&table, stream)));
                self.marks.mark_skipped(part, &table);
            }
        }
        Ok(())
    }

    fn build_record(
        &mut self,
        fetched: FetchedRecord,
        targets: Vec<Target>,
    ) -> Result<Box<Record>, Failure> {
        let (offset, payload, decoded) = (fetched.offset, fetched.payload, fetched.envelope);
        let mut envelope = decoded.map_err(|error| self.undecodable(offset, &error))?;
        if let Some(sequences) = &mut self.sequences {
            sequences.release(&mut envelope);
        }
        let part = self.applicable_part(offset, &envelope);
        let is_stored = part.is_some_and(|part| part.kind == LinkKind::Prepare);
        Ok(Box::new(Record {
            offset,
            size_bytes: payload.len(),
            envelope,
            targets,
            payload: if is_stored { payload } else { Bytes::new() },
            lane_info: fetched.lane_info,
        }))
    }

    fn undecodable(&self, offset: i64, error: &str) -> Failure {
        Failure::Definite(undecodable(&self.topic, offset, error))
    }
}

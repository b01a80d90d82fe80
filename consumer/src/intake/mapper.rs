//! From a record's bytes to what the engine takes: decoded, its tables known, and mapped to the
//! subscriber's relations.
//!
//! A task of its own between the reader and the lane, because it may have to wait: for a registry
//! that is down, for the subscriber's catalogue. Before that it hands over what is ready
//! ([`outlet`]): meanwhile the lane goes on with it, and the reader stops when the channel between
//! them is full.
//!
//! What was resolved is kept (`known`); the lane throws it away when the subscriber's tables may
//! have changed, or when there may be another subscriber. Every second the catalogue is asked
//! whether a table is other than it was read, also while the lane takes nothing: then the lane is
//! told, and the records that follow are mapped to the table as it is. So is a record that was
//! being resolved: it may have waited for long for one of its tables.
//!
//! Reading begins at what is applied already. Nothing is asked of the registry for that, nor for
//! records that change nothing: its data may have been lost since, and nobody needs it.
//!
//! It also reads prepared transactions from the store, in [`stored`]. These may be asked for at any
//! time: while it waits for something that a later record needs, and when nothing can follow in the
//! log any more. So it ends only when it is told to.

mod conflicts;
mod holding;
mod marking;
mod outlet;
pub(crate) mod stored;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_postgres::types::Oid;
use tokio_util::sync::CancellationToken;
use walbraid_apply::event::{Record, Stored};
use walbraid_apply::mapping::{Target, ValueType};
use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{Body, Envelope, LinkKind, TableRef};
use walbraid_schemas::frame;
use walbraid_schemas::notice::{Stop, StopKind};
use walbraid_schemas::table::Table;
use walbraid_wire::ConnectOptions;

use crate::config::{Apply, Options, Subscriber};
use crate::error::{Failure, Retry, Trouble, in_time};
use crate::hold::gate::HoldGate;
use crate::intake::index_watch::IndexWatch;
use crate::intake::relation_cache::RelationCache;
use crate::intake::skipped::SkippedTableLog;
use crate::log::fetch::{self, Batch};
use crate::log::table_cache::Tables;
use crate::metrics::LaneMetrics;
use crate::out_of_sync::MarkTracker;
use crate::out_of_sync::narrowing::NarrowingDetector;
use crate::subscriber::catalog;
use crate::subscriber::{side_session, target};
use crate::table_sync::gate::ParkedTables;

use self::outlet::MapperOutlet;
use self::stored::PreparedRequest;

/// Batches between the record mapper and the lane.
pub(crate) const BATCHES_MAX: usize = 2;

/// How often the catalogue is asked whether it has changed.
const LOOK_MS: u64 = 1_000;

/// How long the end of the session may take.
const CLOSE_MS: u64 = 1_000;

/// What the lane gets.
#[derive(Debug)]
pub(crate) enum MapperOutput {
    /// Records, ready for the engine.
    Records(Vec<Record>),
    /// The offset to read next is not in the log.
    OutOfRange,
    /// The Kafka client is in trouble.
    Trouble(Failure),
    /// Kafka answers, though there may be nothing to read.
    Answered,
    /// The next record cannot be used, for good.
    Stop(Stop),
    /// Tables of the subscriber are not what the records before this were mapped to.
    TablesChanged,
    /// The next link, which commits at this LSN, is held back.
    Withheld(walbraid_schemas::Lsn),
    /// What the store has of a prepared transaction that was asked for.
    Stored {
        /// Number of the question.
        read: u64,
        /// What it has.
        stored: Stored,
    },
}

/// Decodes records, and knows their tables.
pub(crate) struct RecordMapper {
    tables: Tables,
    known: RelationCache,
    options: ConnectOptions,
    application_name: String,
    /// How long the subscriber may leave a question without an answer.
    answer_limit: Option<Duration>,
    session: Option<catalog::Session>,
    /// When the gate is polled next, and when the catalog is read along with it.
    look_at: Instant,
    catalog_at: Instant,
    gate: HoldGate,
    topic: String,
    metrics: LaneMetrics,
    /// What is waited for.
    trouble: Trouble,
    rules: TableRules,
    skipped: SkippedTableLog,
    parked: ParkedTables,
    detection: Option<conflicts::Detection>,
    indexes: IndexWatch,
    narrowing: NarrowingDetector,
    marks: MarkTracker,
    /// Where the lane stood when reading began.
    position: Option<Position>,
    decoded: fetch::merged::Decoded,
}

/// The settings that affect how tables are mapped.
pub(crate) struct TableRules {
    /// Conflict keys are needed.
    with_keys: bool,
    /// Tables, as `schema.table`, that are declared safe.
    parallel_safe: Vec<String>,
    options: Arc<Options>,
}

/// A relation as it was read, and the fingerprint it is watched by.
struct Read {
    target: Target,
    watch: Option<(Oid, String)>,
}

impl TableRules {
    /// What the configuration asks for.
    pub(crate) fn new(apply: &Apply, options: &Arc<Options>, has_peers: bool) -> Self {
        Self {
            options: Arc::clone(options),
            with_keys: apply.workers.most() > 1 || has_peers,
            parallel_safe: apply.parallel_safe.clone(),
        }
    }
}

impl RecordMapper {
    pub(crate) fn new(
        tables: Tables,
        subscriber: &Subscriber,
        application_name: String,
        topic: &str,
        metrics: LaneMetrics,
        rules: TableRules,
        marks: MarkTracker,
    ) -> Self {
        let trouble = Trouble::default();
        Self {
            tables: tables.seen(trouble.clone()),
            known: RelationCache::default(),
            options: subscriber.side(),
            application_name,
            answer_limit: subscriber.answer_limit(),
            session: None,
            look_at: Instant::now(),
            catalog_at: Instant::now(),
            gate: HoldGate::default(),
            topic: topic.to_owned(),
            metrics,
            trouble,
            rules,
            skipped: SkippedTableLog::default(),
            parked: ParkedTables::default(),
            detection: None,
            indexes: IndexWatch::default(),
            narrowing: NarrowingDetector::default(),
            marks,
            position: None,
            decoded: Default::default(),
        }
    }

    /// Ends its session; a server that is silent is not waited for.
    pub(crate) async fn close(self) {
        if let Some(session) = self.session {
            let limit = Duration::from_millis(CLOSE_MS);
            let _ = tokio::time::timeout(limit, session.close()).await;
        }
    }

    /// Where it is seen what the record mapper waits for.
    pub(crate) fn trouble(&self) -> Trouble {
        self.trouble.clone()
    }

    /// Sets the tables whose changes the next epoch parks.
    pub(crate) fn set_parked(&mut self, parked: ParkedTables) {
        self.known.forget_parked(&parked);
        self.parked = parked;
    }

    /// Forgets what was read from the subscriber's catalogue.
    pub(crate) fn forget_relations(&mut self) {
        self.known.forget();
        self.session = None;
    }

    /// Resolves what is read for a lane that stands at `position`, and answers questions, until
    /// `stop`, or until nobody listens. That tables have changed is told in its turn, and as
    /// `changed` at once.
    pub(crate) async fn run(
        mut self,
        position: Position,
        run: fetch::Run,
        mut questions: mpsc::UnboundedReceiver<PreparedRequest>,
        (resolved, changed): (mpsc::Sender<MapperOutput>, Arc<Notify>),
        stop: CancellationToken,
    ) -> Self {
        self.position = Some(position);
        self.gate.restart(position.end_lsn);
        self.marks.restart();
        let mut run = Some(run);
        let mut outlet = MapperOutlet::new(resolved, changed, stop);
        // Whatever went wrong was told, or there is nobody to be told.
        let _ = self.work(&mut run, &mut questions, &mut outlet).await;
        if let Some(run) = run {
            run.stop().await;
        }
        self
    }

    async fn work(
        &mut self,
        run: &mut Option<fetch::Run>,
        questions: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        loop {
            let next = async {
                match run {
                    Some(run) => run.batches.recv().await,
                    None => std::future::pending().await,
                }
            };
            let batch = tokio::select! {
                // Batches come last: under load there is always one.
                biased;
                () = outlet.stop.cancelled() => return Err(Failure::Shutdown),
                Some(question) = questions.recv() => {
                    self.answer(&question, outlet).await?;
                    continue;
                }
                () = tokio::time::sleep_until(self.look_at) => {
                    self.look(outlet).await?;
                    self.hand_over(outlet).await?;
                    continue;
                }
                batch = next => batch,
            };
            // The thread that reads ends only when it is told to, or has said why.
            let Some(batch) = batch else { return Ok(()) };
            self.decoded = run
                .as_mut()
                .map(|run| run.decoded(&batch))
                .unwrap_or_default();
            while let Some(chunk) = run.as_mut().and_then(fetch::Run::inventory_chunk) {
                self.marks.receive(&chunk);
            }
            if self.resolve(batch, questions, outlet).await?
                && let Some(run) = run.take()
            {
                run.stop().await;
            }
        }
    }

    /// Tells what a batch becomes; true if nothing can follow it.
    async fn resolve(
        &mut self,
        batch: Batch,
        questions: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<bool, Failure> {
        let (told, is_last) = match batch {
            Batch::OutOfRange => (MapperOutput::OutOfRange, true),
            Batch::Answered => (MapperOutput::Answered, false),
            Batch::Trouble(failure) => (MapperOutput::Trouble(failure), false),
            Batch::Records(records) => match self.records(&records, questions, outlet).await {
                Ok(()) => return Ok(false),
                Err(Failure::Definite(stop)) => (MapperOutput::Stop(stop), true),
                Err(other) => return Err(other),
            },
        };
        outlet.tell(told).await?;
        Ok(is_last)
    }

    /// Resolves records. Who asks for a prepared transaction meanwhile may stand before the one
    /// that is waited for, so that one begins again.
    async fn records(
        &mut self,
        records: &[fetch::Record],
        questions: &mut mpsc::UnboundedReceiver<PreparedRequest>,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        outlet.expect(records.len());
        for record in records {
            let resolved = loop {
                tokio::select! {
                    biased;
                    Some(question) = questions.recv() => self.answer(&question, outlet).await?,
                    resolved = self.record(record, outlet) => break resolved?,
                }
            };
            outlet.push(resolved);
        }
        self.hand_over(outlet).await
    }

    /// Hands over what is ready. The lane may have enough before it for long, so the catalogue is
    /// looked at meanwhile.
    async fn hand_over(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        loop {
            tokio::select! {
                biased;
                flushed = outlet.flush() => return flushed,
                () = tokio::time::sleep_until(self.look_at) => self.look(outlet).await?,
            }
        }
    }

    /// Waits until the lane has room for what is resolved next, looking at the catalogue meanwhile.
    async fn wait_for_room(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        loop {
            tokio::select! {
                biased;
                room = outlet.has_room() => return room,
                () = tokio::time::sleep_until(self.look_at) => self.look(outlet).await?,
            }
        }
    }

    /// A record with its tables as they are when it is handed over.
    async fn record(
        &mut self,
        record: &fetch::Record,
        outlet: &mut MapperOutlet,
    ) -> Result<Record, Failure> {
        loop {
            let changes = self.known.changes();
            let resolved = self.record_as_known(record, outlet).await?;
            if self.marks.needs_save() {
                self.hand_over(outlet).await?;
                self.save_marks(&outlet.stop).await?;
            }
            if Instant::now() >= self.look_at {
                // What is ready does not wait for the answer.
                self.hand_over(outlet).await?;
                self.look(outlet).await?;
            }
            if self.known.changes() == changes {
                if self.gate.admits(&resolved.envelope) {
                    return Ok(resolved);
                }
                Box::pin(self.hold(&resolved.envelope, outlet)).await?;
            }
        }
    }

    async fn record_as_known(
        &mut self,
        record: &fetch::Record,
        outlet: &mut MapperOutlet,
    ) -> Result<Record, Failure> {
        let fetch::Record { offset, payload } = record;
        self.tables.set_offset(*offset);
        let (id, datum) =
            frame::split(payload).map_err(|error| self.undecodable(*offset, &error))?;
        let datum = payload.slice_ref(datum);
        let decoded = self.decoded.envelope(*offset, &datum)?;
        let needs_schemas =
            !matches!(&decoded, Ok(envelope) if !self.may_be_applied(*offset, envelope));
        if needs_schemas && !self.tables.is_envelope(id) {
            self.hand_over(outlet).await?;
            let (stop, metrics) = (&outlet.stop, &self.metrics);
            let checked = self
                .tables
                .check_envelope(id, decoded.is_ok(), stop, metrics);
            checked.await?;
        }
        let envelope = decoded.map_err(|error| self.undecodable(*offset, &error))?;
        let mut targets = Vec::new();
        let mut kept = Bytes::new();
        if let Body::Part(part) = &envelope.body
            && needs_schemas
        {
            if part.kind == LinkKind::Prepare {
                kept = payload.clone();
            }
            if part
                .tables
                .iter()
                .any(|table| self.known.get(table).is_none())
            {
                // It may take long to know it. Nothing is looked at between two tables of a record.
                self.hand_over(outlet).await?;
            }
            targets.reserve_exact(part.tables.len());
            for table in &part.tables {
                targets.push(match self.known.get(table) {
                    Some(target) => target.clone(),
                    None => self.target(table, outlet).await?,
                });
            }
            if let Some(stream) = self.skipped_in(part) {
                Box::pin(self.divert(&stream, part, &mut targets, outlet)).await?;
            }
            self.mark_narrowed(part, &targets);
        }
        Ok(Record {
            offset: *offset,
            size_bytes: payload.len(),
            envelope,
            targets,
            payload: kept,
        })
    }

    /// Whether the lane may take changes from the record. Those of the store, which have no offset,
    /// were prepared before the place where the lane stands, and are applied behind it.
    fn may_be_applied(&self, offset: i64, envelope: &Envelope) -> bool {
        let is_repeat = |position: Position| offset >= 0 && position.has(envelope);
        matches!(envelope.body, Body::Part(_)) && !self.position.is_some_and(is_repeat)
    }

    fn undecodable(&self, offset: i64, error: &dyn std::fmt::Display) -> Failure {
        let topic = &self.topic;
        let message = format!("record {offset} of topic \"{topic}\" cannot be decoded");
        Failure::Definite(Stop::new(StopKind::Undecodable, message).detail(format!("{error}.")))
    }

    /// What a table is that is not known.
    async fn target(
        &mut self,
        wanted: &TableRef,
        outlet: &mut MapperOutlet,
    ) -> Result<Target, Failure> {
        let stop = &outlet.stop;
        let table = self.tables.get(wanted, stop, &self.metrics).await?;
        let Read { target, watch } = self.relation(&table, stop).await?;
        if target.as_ref().is_ok_and(|mapped| mapped.is_excluded()) {
            self.skipped.report(&table, &self.rules.options);
        }
        if self.known.insert(*wanted, target.clone(), watch) {
            outlet.tables_changed();
        }
        Ok(target)
    }

    /// The subscriber's relation; waits for a subscriber that is out of reach.
    async fn relation(
        &mut self,
        table: &Arc<Table>,
        stop: &CancellationToken,
    ) -> Result<Read, Failure> {
        let mut retry = Retry::seen("reading the subscriber's catalog", self.trouble.clone());
        loop {
            let read = tokio::select! {
                read = in_time(self.answer_limit, self.read(table)) => read,
                () = stop.cancelled() => return Err(Failure::Shutdown),
            };
            match read {
                Ok(relation) => {
                    retry.worked();
                    return Ok(relation);
                }
                Err(Failure::Transient(transient)) => {
                    self.session = None;
                    self.metrics.retried(transient.cause);
                    let pause = retry.failed(&transient);
                    tokio::select! {
                        () = tokio::time::sleep(pause) => {}
                        () = stop.cancelled() => return Err(Failure::Shutdown),
                    }
                }
                Err(other) => return Err(other),
            }
        }
    }

    async fn read(&mut self, table: &Arc<Table>) -> Result<Read, Failure> {
        let session = match self.session.take() {
            Some(session) => session,
            None => self.open().await?,
        };
        let read = match self.parked.map(&session, table).await? {
            Some(mapped) => Read {
                target: Ok(Arc::new(mapped)),
                watch: None,
            },
            None => self.read_watched(&session, table).await?,
        };
        self.session = Some(session);
        Ok(read)
    }

    async fn open(&self) -> Result<catalog::Session, Failure> {
        let sql = side_session::open(&self.options, &self.application_name).await?;
        catalog::Session::for_lookups(sql).await
    }

    /// Reads a relation that is watched from here on. One snapshot for all of it: what changes
    /// behind it is seen by the next look.
    async fn read_watched(
        &self,
        session: &catalog::Session,
        table: &Arc<Table>,
    ) -> Result<Read, Failure> {
        session
            .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let mut watch = None;
        let mut found = match self.rules.with_keys {
            true => catalog::read_with_keys(session, &table.schema, &table.name).await?,
            false => catalog::read(session, &table.schema, &table.name).await?,
        };
        if let Some(relation) = &mut found {
            let name = format!("{}.{}", table.schema, table.name);
            relation.keys.declared_safe = self.rules.parallel_safe.contains(&name);
            let oid = relation.oid;
            let mut seen = session.fingerprints(&[oid]).await?;
            // One that has none is read anew by the first look.
            watch = Some((oid, seen.remove(&oid).unwrap_or_default()));
        }
        let types: Vec<_> = table.columns.iter().map(ValueType::published).collect();
        let options = &self.rules.options;
        let target = target::map(session, options, table, &types, found.map(Arc::new)).await?;
        self.add_handling(session, &target).await?;
        session.batch_execute("COMMIT").await?;
        Ok(Read { target, watch })
    }

    /// Asks whether tables are other than they were read, and tells the lane of it. A session that
    /// fails, or is silent, is opened anew by the next look: whatever is known is watched.
    async fn look(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        if !self.poll_gate(&outlet.stop).await {
            return Ok(());
        }
        let looked = self.look_now(outlet).await;
        self.refresh_marks(&outlet.stop).await;
        self.schedule_look();
        looked
    }

    async fn look_now(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        self.known.forget_work_tables(&self.rules.options);
        let watched = self.known.watched();
        if watched.is_empty() {
            return Ok(());
        }
        let (session, limit) = (self.session.take(), self.answer_limit);
        let answer = async {
            let session = match session {
                Some(session) => session,
                None => self.open().await?,
            };
            let seen = session.fingerprints(&watched).await?;
            self.indexes.check(&session, &self.known).await;
            Ok((session, seen))
        };
        let answer = tokio::select! {
            answer = in_time(limit, answer) => answer,
            () = outlet.stop.cancelled() => return Err(Failure::Shutdown),
        };
        match answer {
            Ok((session, seen)) => {
                self.session = Some(session);
                let changed = self.known.compare(&seen);
                if changed > 0 {
                    tracing::info!(
                        changed,
                        "table definitions changed on the subscriber; \
                         reloading"
                    );
                    outlet.tables_changed();
                }
            }
            Err(failure) => {
                let message = failure.into_stop().message;
                tracing::debug!(message, "could not read the subscriber's catalog");
            }
        }
        Ok(())
    }
}

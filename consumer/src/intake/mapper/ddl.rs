//! Takes transactions with schema changes out of the engine's way, and has them applied.
//!
//! The mapper waits until the engine and its peers have committed everything earlier. It applies
//! the transaction itself, doubts its mappings, and passes the parts on without their changes, so
//! that the engine's chain and offsets advance. Nothing later has been mapped by then.
//!
//! Races:
//! 1. *The first schema change is in a later part, or in a prepared transaction from before a
//!    restart.* The engine may have applied rows of it. The mapper remembers the xid, and has the
//!    epoch start again.
//! 2. *Another lane applies the schema change.* Every later link has a floor above it. The mapper
//!    maps such a link only after the peers have reached that floor, with verified mappings.
//! 3. *The process ends between the commit and the engine's own progress row.* The transaction has
//!    written one itself.
//! 4. *A batch fails, or a row violates a unique index.* The mapper remembers the commit LSN, and
//!    has the epoch start again for a rerun.
//! 5. *A schema change needs an index that is still being built.* The mapper rolls the transaction
//!    back, waits for the build, and has the epoch start again.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use walbraid_apply::transaction::prepared::Wanted;
use walbraid_apply::transaction::unit::Ending;
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::record::FetchedRecord;
use walbraid_schemas::Lsn;
use walbraid_schemas::chain::{Position, Verdict};
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::envelope::{Body, Envelope, LinkKind, Part};
use walbraid_schemas::error::FailedTransaction;
use walbraid_schemas::schema_map::OnPublisher;

use super::outlet::MapperOutlet;
use super::{MapperOutput, RecordMapper};
use crate::ddl::{self, DdlFailure, DdlSession, DdlTransaction, LinkEnd};
use crate::intake::ddl_intake::{DdlIntake, DdlPhase, SettleRequest, SettledGuard};
use crate::intake::prepared_reader::{PreparedItem, PreparedReader, PreparedRequest};
use crate::table_sync::gate;

type Requests = mpsc::UnboundedReceiver<PreparedRequest>;

/// The mapper's handling of a record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum RecordRoute {
    /// It is mapped and admitted as usual.
    Map,
    /// It is passed on as it is.
    Pass,
    /// The chain has accepted it, and [`RecordMapper::intercept`] decides. The position is that of
    /// a link that it completes.
    Examine(Option<Position>),
}

/// Gives a part the kind that its link has apart from its schema changes.
pub(super) fn restore_kind(record: &mut FetchedRecord) {
    if let Some(part) = part_mut(record).filter(|part| part.kind == LinkKind::Ddl) {
        part.kind = match part.gid {
            Some(_) => LinkKind::Prepare,
            None => LinkKind::Transaction,
        };
    }
}

/// Removes the changes of a part from before the stream's start. `resync --all` puts that start
/// where it read the publisher's schema, which can be ahead of the topic.
fn discard_before(record: &mut FetchedRecord, start_lsn: Lsn) {
    if let Some(part) = part_mut(record).filter(|part| part.commit_lsn < start_lsn) {
        (part.tables, part.changes, part.fragment) = Default::default();
        restore_kind(record);
    }
}

fn part_mut(record: &mut FetchedRecord) -> Option<&mut Part> {
    match &mut record.envelope.as_mut().ok()?.body {
        Body::Part(part) => Some(part),
        _ => None,
    }
}

fn part_of(record: &FetchedRecord) -> Option<(&Envelope, &Part)> {
    let envelope = record.envelope.as_ref().ok()?;
    match &envelope.body {
        Body::Part(part) => Some((envelope, part)),
        _ => None,
    }
}

impl RecordMapper {
    /// Decides without waiting. Every record of the log must come here once, in order.
    pub(super) fn route(&mut self, record: &mut FetchedRecord) -> RecordRoute {
        if let Some(ddl) = &self.ddl {
            discard_before(record, ddl.start_lsn);
        }
        let (Some(ddl), Ok(envelope)) = (&mut self.ddl, &record.envelope) else {
            restore_kind(record);
            return RecordRoute::Map;
        };
        let Some(chain) = &mut ddl.chain else {
            return RecordRoute::Map;
        };
        let step = chain.offer(record.offset, envelope);
        if step.voided && !matches!(ddl.phase, DdlPhase::Idle(_)) {
            ddl.close();
        }
        let (part, position) = match (&envelope.body, step.verdict) {
            (Body::Part(part), Verdict::Part) => (part, None),
            (Body::Part(part), Verdict::Link(position)) => (part, Some(position)),
            // It may have been written for another schema, and the engine drops it too.
            (Body::Part(_), _) => return RecordRoute::Pass,
            _ => return RecordRoute::Map,
        };
        if ddl.must_examine(record, part) {
            return RecordRoute::Examine(position);
        }
        RecordRoute::Map
    }

    /// Applies the record if it belongs to a transaction with schema changes.
    pub(super) async fn intercept(
        &mut self,
        record: &mut FetchedRecord,
        position: Option<Position>,
        requests: &mut Requests,
        outlet: &mut MapperOutlet,
    ) -> Result<RecordRoute, Failure> {
        let stop = outlet.stop.clone();
        let examining = self.examine(record, position, requests, outlet);
        let result = stop.run_until_cancelled(examining).await;
        let failure = match result.ok_or(Failure::Shutdown).flatten() {
            Ok(route) => return Ok(route),
            Err(failure) => failure,
        };
        self.ddl.iter_mut().for_each(DdlIntake::close);
        match (failure, part_of(record)) {
            (Failure::Definite(mut stop), Some((_, part))) => {
                let (xid, commit_lsn) = (part.xid, part.commit_lsn);
                let detail = stop
                    .detail
                    .take()
                    .map(|text| text + " ")
                    .unwrap_or_default();
                let stop = stop.detail(format!(
                    "{detail}Nothing of transaction {xid}, committed at {commit_lsn}, was applied."
                ));
                let failed = FailedTransaction {
                    xid,
                    commit_lsn,
                    end_lsn: None,
                    is_skippable: true,
                    cause: stop.message.clone(),
                };
                Err(Failure::Definite(stop.at_transaction(failed)))
            }
            (failure @ (Failure::Shutdown | Failure::Definite(_)), _) => Err(failure),
            (failure, _) => Err(end_epoch(Some(failure), outlet).await),
        }
    }

    async fn examine(
        &mut self,
        record: &mut FetchedRecord,
        position: Option<Position>,
        requests: &mut Requests,
        outlet: &mut MapperOutlet,
    ) -> Result<RecordRoute, Failure> {
        self.follow_peers(record, requests, outlet).await?;
        let (Some(ddl), Some((_, part))) = (&mut self.ddl, part_of(record)) else {
            return Ok(RecordRoute::Map);
        };
        let is_news = part.kind == LinkKind::Ddl && ddl.xids.insert(part.xid);
        if !ddl.xids.contains(&part.xid) {
            return Ok(RecordRoute::Map);
        }
        match part.kind {
            LinkKind::RollbackPrepared => drop(ddl.xids.remove(&part.xid)),
            LinkKind::Ddl | LinkKind::Prepare if part.gid.is_some() => {
                restore_kind(record);
                return Ok(RecordRoute::Pass);
            }
            _ if self.admission.skips(part) => self.note_skipped(part).await?,
            _ if is_news && part.number > 0 || matches!(ddl.phase, DdlPhase::TimedOut) => {
                return Err(end_epoch(None, outlet).await);
            }
            _ => {
                let commit_lsn = part.commit_lsn;
                match self.apply_record(record, position, requests, outlet).await {
                    Ok(()) => {}
                    Err(DdlFailure::Other(failure)) => return Err(failure),
                    Err(DdlFailure::AwaitsIndexes(ids)) => {
                        self.await_index_builds(&ids, outlet).await?;
                        return Err(end_epoch(None, outlet).await);
                    }
                    Err(DdlFailure::NeedsRerun) => {
                        if let Some(ddl) = &mut self.ddl {
                            ddl.rerun_lsn = Some(commit_lsn);
                        }
                        return Err(end_epoch(None, outlet).await);
                    }
                }
                if let Some(part) = part_mut(record) {
                    (part.kind, part.gid, part.fragment) = (LinkKind::Ddl, None, None);
                    (part.tables, part.changes) = Default::default();
                }
                return Ok(RecordRoute::Pass);
            }
        }
        restore_kind(record);
        Ok(RecordRoute::Map)
    }

    /// Handles a record of the prepared store. One with schema changes ends the epoch (race 1).
    pub(super) async fn examine_stored(
        &mut self,
        record: &mut FetchedRecord,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        if let Some(ddl) = &self.ddl {
            discard_before(record, ddl.start_lsn);
        }
        let original = part_of(record).map(|(_, part)| part);
        let Some(original) = original.filter(|part| part.kind == LinkKind::Ddl).cloned() else {
            return Ok(());
        };
        restore_kind(record);
        let is_skipped = part_of(record).is_some_and(|(_, part)| self.admission.skips(part));
        match &mut self.ddl {
            Some(_) if is_skipped => self.note_skipped(&original).await,
            Some(ddl) => {
                ddl.xids.insert(original.xid);
                Err(end_epoch(None, outlet).await)
            }
            None => Ok(()),
        }
    }

    /// Reports the schema changes of a skipped part, and marks the tables whose rows they changed.
    async fn note_skipped(&mut self, part: &Part) -> Result<(), Failure> {
        let changes = part
            .changes
            .iter()
            .filter_map(|one| SchemaChange::read(part, one)?.ok());
        for subject in changes.flat_map(|change| change.into_publisher_names().subjects) {
            if let Some(target) = subject.target.clone().filter(|_| !subject.is_dropped()) {
                let target =
                    OnPublisher::new(target).rename(&self.catalog.rules.replication.schema_map);
                self.marks
                    .tracker
                    .mark_skipped(target, Some(part.commit_lsn));
            }
        }
        if part.kind != LinkKind::Ddl {
            return Ok(());
        }
        let session = self.catalog.session.take().await?;
        let stream = &self.admission.stream;
        ddl::report_skipped(&session, stream, part.xid, part.commit_lsn).await?;
        self.catalog.session.put_back(session);
        Ok(())
    }

    /// Waits for the peers to pass the barrier before a link, which may be DDL (race 2).
    async fn follow_peers(
        &mut self,
        record: &FetchedRecord,
        requests: &mut Requests,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        let floor = record
            .lane_info
            .as_ref()
            .map_or(Lsn::INVALID, |info| info.floor_lsn);
        let is_first = part_of(record).is_some_and(|(_, part)| part.number == 0);
        let is_due = |ddl: &&mut DdlIntake| is_first && ddl.lanes.has_peers && floor > ddl.floor;
        let Some(ddl) = self.ddl.as_mut().filter(is_due) else {
            return Ok(());
        };
        ddl.floor = floor;
        self.settle(record, floor, requests, outlet).await?;
        self.reload_mappings(outlet).await
    }

    /// Waits until the engine is idle and its peers have reached `lsn`.
    async fn settle(
        &mut self,
        record: &FetchedRecord,
        lsn: Lsn,
        requests: &mut Requests,
        outlet: &mut MapperOutlet,
    ) -> Result<SettledGuard, Failure> {
        let (envelope, part) = part_of(record).ok_or(Failure::Shutdown)?;
        let lanes = record
            .lane_info
            .as_ref()
            .map_or(0, |info| info.layout.lanes);
        let (reply, mut replied) = oneshot::channel();
        let peers = (lanes, lsn, envelope.timeline);
        outlet.queue(MapperOutput::Withheld(part.commit_lsn));
        outlet.queue(MapperOutput::Settle(SettleRequest { peers, reply }));
        loop {
            let waiting = async {
                outlet.flush().await?;
                (&mut replied).await.map_err(|_| Failure::Shutdown)
            };
            tokio::select! {
                biased;
                Some(request) = requests.recv() => self.serve_request(&request, outlet).await?,
                guard = waiting => return guard,
                () = tokio::time::sleep_until(self.poll_at) => self.poll_subscriber(outlet).await?,
            }
        }
    }

    /// Doubts the mappings and reads the parked tables, if a schema change was applied since.
    async fn reload_mappings(&mut self, outlet: &mut MapperOutlet) -> Result<(), Failure> {
        let Some(ddl) = &mut self.ddl else {
            return Ok(());
        };
        let (stream, replication) = (&ddl.context.config.stream, &ddl.context.config.replication);
        let (limit, known) = (self.catalog.session.answer_limit, ddl.mapped_after);
        let read = async {
            let session = self.catalog.session.take().await?;
            let applied = ddl::last_applied(&session, stream).await?;
            let mut parked = None;
            if known != Some(applied) {
                parked = Some(gate::read_parked(&session, stream, replication).await?);
            }
            self.catalog.session.put_back(session);
            Ok((applied, parked))
        };
        let (applied, parked) = in_time(limit, read).await?;
        if let Some(parked) = parked {
            ddl.mapped_after = Some(applied);
            self.catalog.doubt_mappings();
            self.catalog.set_parked(parked);
            (self.sequences.iter_mut()).for_each(|one| one.doubt_sequences());
            outlet.tables_changed();
        }
        Ok(())
    }

    /// Applies one record of the log, and commits if it is the last of its transaction.
    async fn apply_record(
        &mut self,
        record: &FetchedRecord,
        position: Option<Position>,
        requests: &mut Requests,
        outlet: &mut MapperOutlet,
    ) -> Result<(), DdlFailure> {
        let (envelope, part) = part_of(record).ok_or(Failure::Shutdown)?;
        let mut guard = None;
        if part.number == 0 {
            let previous = record.lane_info.as_ref().map(|info| info.wal_previous_lsn);
            let previous = previous.unwrap_or(Lsn::INVALID);
            guard = Some(self.settle(record, previous, requests, outlet).await?);
        }
        while !self.admission.admits(envelope) {
            self.withhold(envelope, outlet).await?;
            self.poll_subscriber(outlet).await?;
        }
        // Whenever the epoch ends from here on, the transaction may have committed.
        self.catalog.doubt_mappings();
        let ddl = self.ddl.as_mut().ok_or(Failure::Shutdown)?;
        let (context, lanes) = (&ddl.context, &ddl.lanes);
        let (mut transaction, guard) = match (
            std::mem::replace(&mut ddl.phase, DdlPhase::Idle(None)),
            guard,
        ) {
            (DdlPhase::Open(transaction, guard), None) => (transaction, guard),
            (DdlPhase::Idle(session), Some(guard)) => {
                let session = match session {
                    Some(session) => *session,
                    None => {
                        let (owned, conflicts) = (&lanes.ownerships, &lanes.conflicts);
                        Box::pin(DdlSession::open(context, owned, conflicts)).await?
                    }
                };
                context.metrics.running.set(1);
                let is_rerun = ddl.rerun_lsn == Some(part.commit_lsn);
                let begun = DdlTransaction::begin(session, context, part, is_rerun).await?;
                (Box::new(begun), guard)
            }
            _ => return Err(end_epoch(None, outlet).await.into()),
        };
        let prepared = part.gid.as_deref().map(|gid| PreparedRequest {
            lane_id: lanes.leader_id,
            wanted: Wanted {
                read: 0,
                gid: Arc::from(gid),
                xid: part.xid,
                from: 0,
            },
        });
        match &prepared {
            Some(request) => self.apply_stored(&mut transaction, request, outlet).await?,
            None => self.apply_part(&mut transaction, record, outlet).await?,
        }
        let ddl = self.ddl.as_mut().ok_or(Failure::Shutdown)?;
        ddl.used_at = Instant::now();
        let Some(position) = position else {
            ddl.phase = DdlPhase::Open(transaction, guard);
            return Ok(());
        };
        let (lane_id, position) = ddl.lanes.locate_link(record.offset, position)?;
        let ending = Ending {
            end_lsn: position.end_lsn,
            commit_time_us: part.commit_time_us,
            last_offset: record.offset,
            position,
            claim_changed: false,
            store: None,
        };
        let prepared = prepared.map(|request| (request.lane_id, request.wanted));
        let end = LinkEnd {
            lane_id,
            ending,
            prepared,
        };
        let session = transaction.commit(&ddl.context, end).await?;
        ddl.close();
        ddl.xids.remove(&part.xid);
        if session.has_other_row_path {
            return Err(end_epoch(None, outlet).await.into());
        }
        // Only one session can use an origin, and the next transaction may be another lane's.
        let is_reusable = ddl.context.origin.is_none();
        ddl.phase = DdlPhase::Idle(is_reusable.then(|| Box::new(session)));
        Ok(self.reload_mappings(outlet).await?)
    }

    async fn apply_stored(
        &mut self,
        transaction: &mut DdlTransaction,
        request: &PreparedRequest,
        outlet: &mut MapperOutlet,
    ) -> Result<(), DdlFailure> {
        let mut reader = PreparedReader::new(request);
        loop {
            match reader.next(&mut self.catalog.session, &outlet.stop).await? {
                PreparedItem::Record(mut record, _) => {
                    self.tables.collect_copies(&mut record);
                    self.apply_part(transaction, &record, outlet).await?;
                }
                PreparedItem::End => return Ok(()),
                PreparedItem::Missing(_) => {
                    // The engine finds out whether the subscriber has lost the PREPARE.
                    self.ddl
                        .as_mut()
                        .map(|ddl| ddl.xids.remove(&request.wanted.xid));
                    return Err(end_epoch(None, outlet).await.into());
                }
            }
        }
    }

    async fn apply_part(
        &mut self,
        transaction: &mut DdlTransaction,
        record: &FetchedRecord,
        outlet: &mut MapperOutlet,
    ) -> Result<(), DdlFailure> {
        let decoded = record.envelope.as_ref();
        decoded.map_err(|error| self.undecodable(record.offset, error))?;
        let (Some(ddl), Some((_, part))) = (&self.ddl, part_of(record)) else {
            return Ok(());
        };
        self.tables.set_position(record.position);
        let mut tables = Vec::new();
        for reference in &part.tables {
            let metrics = &self.catalog.session.metrics;
            tables.push(self.tables.get(reference, &outlet.stop, metrics).await?);
        }
        let size_bytes = record.payload.len();
        transaction
            .apply(&ddl.context, part, &tables, size_bytes)
            .await
    }
}

/// Has the epoch end, with `failure` or in order to read again, and waits for that.
async fn end_epoch(failure: Option<Failure>, outlet: &mut MapperOutlet) -> Failure {
    if outlet
        .tell(MapperOutput::Interrupted(failure))
        .await
        .is_ok()
    {
        outlet.stop.cancelled().await;
    }
    Failure::Shutdown
}

//! Writes one unit at a time: BEGIN, its changes, the progress row, COMMIT.
//!
//! The writer never waits for a reply. It pauses when the sink is full and resumes at the same
//! change. Progress comes last because only a transaction's last record has its end position.
//!
//! A split unit passes the encoder twice: first its early changes, and later its late ones.

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::envelope::Change;
use walbraid_schemas::lsn::Lsn;

use super::encoder::ChangeEncoder;
use super::lock_timeout::LockTimeout;
use super::pending::{ExpectedReply, StatementOutput};
use super::settings::Settings;
use super::sink::Sink;
use super::store::StoreWriter;
use crate::change::batch::Sharing;
use crate::change::failure::{Failure, Place};
use crate::dependency::late::LateChanges;
use crate::mapping::table_of;
use crate::protocol::action::AttemptOverlap;
use crate::protocol::event::Event;
use crate::schedule::commit_order::Commit;
use crate::sql::batch_form::BatchReach;
use crate::transaction::unit::{Ending, Extension, Piece, Unit, UnitId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteStage {
    Idle,
    Writing,
    /// The unit's next piece has not arrived.
    Open,
    /// The early changes are written. The late ones follow when the engine orders it.
    Split,
    /// COMMIT can follow at once.
    Complete,
    /// COMMIT follows when the unit's row counts have been checked.
    Counting,
    /// COMMIT follows when the engine orders it.
    Held,
}

#[derive(Debug, Default)]
struct ChangeCursor {
    /// The remaining pieces, each with the place of its first change.
    pieces: VecDeque<(Place, Arc<Piece>)>,
    /// The number of changes of the first piece that have been written.
    written: usize,
    /// The number of changes of the newest transaction that have been added to `pieces`.
    queued: usize,
    /// The number of the unit's changes that this pass has written or left out.
    passed: usize,
}

#[derive(Debug)]
struct SplitUnit {
    unit: Arc<Unit>,
    late: Arc<LateChanges>,
    /// The early changes are written, and the late ones are due.
    is_resumed: bool,
}

#[derive(Debug)]
pub(super) struct UnitWriter {
    encoder: ChangeEncoder,
    store: StoreWriter,
    lock_timeout: LockTimeout,
    stage: WriteStage,
    cursor: ChangeCursor,
    split: Option<SplitUnit>,
    commit: Commit,
    ending: Option<Ending>,
    /// The open unit's ID and the size in bytes of its piece that is being written.
    extension: Option<UnitId>,
    uses_custom_plans: bool,
    round_trip_us: u64,
}

impl UnitWriter {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            encoder: ChangeEncoder::new(settings),
            store: StoreWriter {
                statement_timeout_ms: settings.statement_timeout_ms,
            },
            lock_timeout: LockTimeout::new(settings.lock_timeout_ms),
            stage: WriteStage::Idle,
            cursor: ChangeCursor::default(),
            split: None,
            commit: Commit::InBurst,
            ending: None,
            extension: None,
            uses_custom_plans: false,
            round_trip_us: 0,
        }
    }

    pub(super) fn examine_until(&mut self, commit_lsn: Lsn) {
        self.encoder.guards.examine_until = commit_lsn;
    }

    pub(super) fn set_round_trip(&mut self, round_trip_us: u64, is_distant: bool) {
        self.round_trip_us = round_trip_us;
        self.encoder.is_distant = is_distant;
    }

    /// Records a failure. `batched` is the table's OID for batched, merged or postponed changes.
    /// If the unit overlaps with earlier ones, those explain a collision or a missing row better
    /// than its batches do.
    pub(super) fn statement_failed(
        &mut self,
        batched: Option<u32>,
        overlaps: bool,
        failure: &Failure,
    ) {
        if let Some(relation) = batched {
            if !overlaps {
                self.encoder.fallbacks.record(relation, failure);
            }
            self.encoder.postponed.record_failure(relation);
        }
    }

    pub(super) fn stage(&self) -> WriteStage {
        self.stage
    }

    pub(super) fn begin(
        &mut self,
        unit: &Arc<Unit>,
        commit: Commit,
        overlap: AttemptOverlap,
        singly: bool,
        lock_timeouts: u32,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        self.stage = WriteStage::Writing;
        self.commit = commit;
        self.ending = unit.ending().cloned();
        self.uses_custom_plans = false;
        self.encoder.guards.begin(unit);
        let sharing = Sharing::choose(unit, singly, self.round_trip_us);
        self.encoder.begin(sharing, unit, commit);
        out.expecting(ExpectedReply::Control).begin_unit(unit);
        set_lock_timeout(self.lock_timeout.begin(lock_timeouts), out);
        self.encoder.begin_group(unit, out);
        self.split = match overlap {
            AttemptOverlap::None | AttemptOverlap::Whole => None,
            AttemptOverlap::Split(late) => Some(SplitUnit {
                unit: Arc::clone(unit),
                late,
                is_resumed: false,
            }),
        };
        self.queue_unit(unit, out);
    }

    pub(super) fn resume(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        if let Some(split) = &mut self.split {
            split.is_resumed = true;
            self.stage = WriteStage::Writing;
            let unit = Arc::clone(&split.unit);
            self.queue_unit(&unit, out);
        }
    }

    fn queue_unit(&mut self, unit: &Unit, out: &mut StatementOutput<'_, impl Sink>) {
        self.cursor.passed = 0;
        for (index, transaction) in unit.transactions.iter().enumerate() {
            self.cursor.queued = 0;
            for piece in &transaction.pieces {
                self.queue(index, Arc::clone(piece), out);
            }
        }
    }

    pub(super) fn extend(
        &mut self,
        unit: UnitId,
        extension: Extension,
        age_ms: u64,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        self.stage = WriteStage::Writing;
        self.ending = extension.ending;
        self.extension = Some(unit);
        set_lock_timeout(self.lock_timeout.extend(age_ms), out);
        self.queue(0, extension.piece, out);
    }

    fn queue(
        &mut self,
        transaction: usize,
        piece: Arc<Piece>,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        if !self.uses_custom_plans && needs_custom_plans(&piece, &self.encoder) {
            self.uses_custom_plans = true;
            out.expecting(ExpectedReply::Control).force_custom_plans();
        }
        let change = self.cursor.queued;
        self.cursor.queued += piece.changes().len();
        let first = Place {
            transaction,
            change,
        };
        self.cursor.pieces.push_back((first, piece));
    }

    /// Writes changes until none remain, or until the sink is full, which leaves the stage at
    /// [`WriteStage::Writing`]. Fails if no statement can be built for a change.
    pub(super) fn write(
        &mut self,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> Result<(), Box<Failure>> {
        while let Some((first, piece)) = self.cursor.pieces.front() {
            while let Some(change) = piece.changes().get(self.cursor.written) {
                if out.sink.is_full() {
                    return Ok(());
                }
                let place = Place {
                    change: first.change + self.cursor.written,
                    ..*first
                };
                let is_due =
                    |split: &SplitUnit| split.late.contains(self.cursor.passed) == split.is_resumed;
                if self.split.as_ref().is_none_or(is_due) {
                    self.encoder
                        .write(change, piece.targets(), place, out)
                        .map_err(|error| Box::new(Failure::Build { error, place }))?;
                }
                self.cursor.written += 1;
                self.cursor.passed += 1;
            }
            // Do not report an extension as consumed while its statements still fill the sink.
            if out.sink.is_full() {
                return Ok(());
            }
            if let Some(record) = piece.record() {
                self.store.add(record, out);
            }
            self.cursor.pieces.pop_front();
            self.cursor.written = 0;
        }
        self.encoder.write_held(out);
        if let Some(failure) = self.encoder.folding.failure.take() {
            return Err(failure);
        }
        if let Some(split) = self.split.as_ref().filter(|split| !split.is_resumed) {
            // A slot that is newer than the mappings would decode the changes out of order.
            if let Some(mapped) = split.unit.mappings().next() {
                self.encoder.check_readers(mapped, out);
            }
            self.stage = WriteStage::Split;
            return Ok(());
        }
        self.split = None;
        self.encoder.write_insert_check(out);
        self.release_extension(out.sink);
        self.stage = match (&self.ending, self.commit) {
            (None, _) => WriteStage::Open,
            (Some(_), Commit::WhenCounted) => WriteStage::Held,
            (Some(_), Commit::InBurst) if self.encoder.needs_counts() => WriteStage::Counting,
            (Some(_), Commit::InBurst) => WriteStage::Complete,
        };
        Ok(())
    }

    /// Writes the progress row together with COMMIT. A unit that waits for its turn may still be
    /// rolled back, so it must not have advanced its replication origin yet.
    pub(super) fn commit(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        self.stage = WriteStage::Idle;
        if let Some(ending) = self.ending.take() {
            self.store.finish(&ending, out);
            out.expecting(ExpectedReply::Control).progress(&ending);
            out.expecting(ExpectedReply::Commit).commit();
        }
    }

    /// Drops the current unit. Uncaches the `unconfirmed` prepared statements; returns their names.
    pub(super) fn reset(
        &mut self,
        unconfirmed: impl Iterator<Item = u64>,
        sink: &mut impl Sink,
    ) -> Vec<String> {
        self.stage = WriteStage::Idle;
        self.cursor = ChangeCursor::default();
        self.split = None;
        self.ending = None;
        self.release_extension(sink);
        unconfirmed.map(|id| self.encoder.forget(id)).collect()
    }

    fn release_extension(&mut self, sink: &mut impl Sink) {
        if let Some(unit) = self.extension.take() {
            sink.event(Event::Consumed { unit });
        }
    }
}

fn set_lock_timeout(limit_ms: Option<u64>, out: &mut StatementOutput<'_, impl Sink>) {
    if let Some(limit_ms) = limit_ms {
        out.expecting(ExpectedReply::Control)
            .set_timeout("lock_timeout", limit_ms);
    }
}

/// True if the piece may search a table with many partitions. A generic plan locks every partition
/// each time it runs. With thousands of them that takes seconds and can exhaust the lock table,
/// whereas a custom plan locks only the row's partition. A plain INSERT does so under any plan.
fn needs_custom_plans(piece: &Piece, encoder: &ChangeEncoder) -> bool {
    let mut targets = piece.targets().iter().flatten();
    if !targets.any(|mapped| mapped.relation().hindrances.many_partitions) {
        return false;
    }
    let may_search = |change: &Change| {
        table_of(change, piece.targets()).is_some_and(|mapped| {
            let is_routed =
                matches!(change, Change::Insert { .. }) && !encoder.guards.may_guard(mapped);
            mapped.reach() == BatchReach::Anything
                || mapped.relation().hindrances.many_partitions && !is_routed
        })
    };
    piece.truncates() || piece.changes().iter().any(may_search)
}

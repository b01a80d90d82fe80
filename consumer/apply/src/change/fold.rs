//! Folds the changes of a unit to one net change per row.
//!
//! A table's net changes are written as DELETEs, then UPDATEs, then INSERTs, so that unique values
//! are released before they are reused. Each statement must affect an exact number of rows. Any
//! other result, or any error, reruns the unit row by row.
//!
//! A net UPDATE stands at the place of the row's last change, so another row can take a unique
//! value before this one has released it. A fold that keeps every UPDATE avoids that.
//!
//! A *guarded* fold is that of a table under `last_update_wins`. Each net change competes with the
//! commit time of the row's last change, and resolves its conflict instead of counting rows.

mod keyless;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::envelope::{Change, OldKind, OldTuple};
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::row::{self, Reader, Value};

use self::keyless::KeylessRows;
use crate::change::batch::{Form, ROW_BYTES_MAX, Run};
use crate::change::binding::Builder;
use crate::change::failure::Place;
use crate::mapping::Mapped;
use crate::sql::statement::guarded::ChangeVerb;

/// The xid, commit LSN and commit time of a transaction.
pub(crate) type TransactionSource = (u32, Lsn, i64);

/// The net effect of a row's changes. Statements are written in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum NetEffect {
    /// Inserted and deleted. The subscriber must not have the key, or the INSERT was a conflict.
    Transient,
    Delete,
    Update,
    Insert,
    /// The key of an INSERT in a guarded fold, which must not have a later delete.
    InsertedKey,
}

impl NetEffect {
    /// The guarded statement for this effect in a guarded fold, unless a plain one does.
    fn guarded_verb(self) -> Option<ChangeVerb> {
        match self {
            Self::Transient | Self::Insert => None,
            Self::Delete => Some(ChangeVerb::Delete),
            Self::Update => Some(ChangeVerb::Update),
            Self::InsertedKey => Some(ChangeVerb::Insert),
        }
    }

    /// The combined effect, or `None` if the sequence is impossible for a single row.
    fn then(self, next: Self) -> Option<Self> {
        match (self, next) {
            (Self::Insert, Self::Update) | (Self::Transient, Self::Insert) => Some(Self::Insert),
            (Self::Update, Self::Update) | (Self::Delete, Self::Insert) => Some(Self::Update),
            (Self::Insert, Self::Delete) => Some(Self::Transient),
            (Self::Update, Self::Delete) => Some(Self::Delete),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
struct NetRow {
    effect: NetEffect,
    /// The newest version, or the old tuple of a DELETE.
    row: Bytes,
    /// Where the last change of the row is in the unit.
    place: Place,
    /// How many DELETEs of the same keyless row precede this one. They cannot share a statement.
    duplicate: usize,
}

/// How many of the publisher's changes a fold stands for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FoldedCounts {
    pub(crate) inserts: u64,
    pub(crate) updates: u64,
    pub(crate) deletes: u64,
    /// They need fewer statements than one each.
    pub(crate) is_batched: bool,
}

impl FoldedCounts {
    pub(crate) fn total(self) -> u64 {
        self.inserts + self.updates + self.deletes
    }
}

/// Net changes that can share a statement.
#[derive(Debug)]
pub(crate) struct NetRun {
    pub(crate) run: Run,
    /// The statement only proves that its keys are absent.
    pub(crate) expects_no_rows: bool,
    /// Set if the rows end with their source, and need this guarded statement.
    pub(crate) guarded: Option<ChangeVerb>,
}

impl NetRun {
    pub(crate) fn statement_count(&self) -> u64 {
        if self.guarded.is_some() {
            return 1;
        }
        let single = self.run.rows().len() as u64;
        self.run.statement().map_or(single, |_| 1)
    }
}

/// The net changes of one table.
#[derive(Debug)]
pub(crate) struct TableFold {
    pub(crate) mapped: Arc<Mapped>,
    pub(crate) folded: FoldedCounts,
    rows: HashMap<Vec<u8>, NetRow>,
    keyless: KeylessRows,
    /// No two changes are combined into an UPDATE.
    keeps_updates: bool,
    is_guarded: bool,
}

impl TableFold {
    pub(crate) fn new(mapped: &Arc<Mapped>, keeps_updates: bool, is_guarded: bool) -> Self {
        Self {
            mapped: Arc::clone(mapped),
            folded: FoldedCounts::default(),
            rows: HashMap::new(),
            keyless: KeylessRows::default(),
            keeps_updates,
            is_guarded,
        }
    }

    /// Folds a change in and returns its size. `None` means that the fold is unchanged, and that
    /// the change must be written after it.
    pub(crate) fn add(&mut self, change: &Change, place: Place) -> Option<usize> {
        let folded = &mut self.folded;
        let (effect, row, count) = match change {
            Change::Insert { new, .. } => (NetEffect::Insert, new, &mut folded.inserts),
            Change::Update { new, .. } => (NetEffect::Update, new, &mut folded.updates),
            Change::Delete { old, .. } => (NetEffect::Delete, &old.row, &mut folded.deletes),
            Change::Truncate { .. } | Change::Message { .. } => return None,
        };
        if self.mapped.batch().allowed.is_keyless {
            if matches!(change, Change::Delete { old, .. } if old.kind != OldKind::Full) {
                return None;
            }
            self.keyless.add(&self.mapped, effect, row, place)?;
            *count += 1;
            return Some(row.len());
        }
        let (key, is_complete) = read_key(&self.mapped, row)?;
        let needs_all =
            effect == NetEffect::Insert || effect == NetEffect::Update && self.is_guarded;
        if needs_all && !is_complete {
            return None;
        }
        if let Change::Update { old: Some(old), .. } = change
            && read_key(&self.mapped, &old.row)?.0 != key
        {
            return None;
        }
        let mut net = NetRow {
            effect,
            row: row.clone(),
            place,
            duplicate: 0,
        };
        if let Some(earlier) = self.rows.get_mut(&key) {
            net.effect = earlier.effect.then(effect)?;
            if self.keeps_updates && net.effect == NetEffect::Update {
                return None;
            }
            if effect == NetEffect::Update && !is_complete {
                net.row = overlay(&self.mapped, &earlier.row, row)?;
            }
            *earlier = net;
        } else {
            self.rows.insert(key, net);
        }
        *count += 1;
        Some(row.len())
    }

    /// The statements, in order. `None` if one cannot be built. `sources` are those of the unit.
    pub(crate) fn into_runs(
        self,
        builder: &mut Builder,
        sources: &[TransactionSource],
    ) -> Option<Vec<NetRun>> {
        let mut rows: Vec<NetRow> = self.rows.into_values().collect();
        self.keyless.append_to(&mut rows);
        if self.is_guarded {
            let inserted = rows.iter().filter(|net| net.effect == NetEffect::Insert);
            let keys = Vec::from_iter(inserted.map(|net| NetRow {
                effect: NetEffect::InsertedKey,
                ..net.clone()
            }));
            rows.extend(keys);
        }
        rows.sort_unstable_by_key(|net| (net.effect, net.place.transaction, net.place.change));
        let hindrances = self.mapped.relation().hindrances;
        if hindrances.many_partitions && !hindrances.several_unique {
            // Close keys tend to share a partition, and a join is planned for each that it reaches.
            rows.sort_by_cached_key(|net| {
                let is_joined = net.effect != NetEffect::Insert;
                (
                    net.effect,
                    is_joined.then(|| read_sort_key(&self.mapped, &net.row)),
                )
            });
        }
        let targets = [Ok(Arc::clone(&self.mapped))];
        let mut runs: Vec<NetRun> = Vec::new();
        // UPDATEs that lack different TOAST values need different statements.
        let mut open: HashMap<(u64, NetEffect, usize), usize> = HashMap::new();
        for (number, net) in rows.into_iter().enumerate() {
            let NetRow {
                effect,
                row,
                place,
                duplicate,
            } = net;
            let (form, change) = net_change(effect, row);
            let single = builder.build_text(&change, &targets).ok()??;
            let guarded = effect.guarded_verb().filter(|_| self.is_guarded);
            if guarded.is_some() {
                builder.bind_net_source(number, *sources.get(place.transaction)?);
            }
            let index = open
                .entry((single.id(), effect, duplicate))
                .or_insert(usize::MAX);
            if runs.get(*index).is_none_or(|net| !net.run.has_room()) {
                *index = runs.len();
                let run = Run::new(form, &self.mapped, &single, builder.absent());
                runs.push(NetRun {
                    run,
                    expects_no_rows: effect == NetEffect::Transient,
                    guarded,
                });
            }
            runs[*index].run.push(builder, place);
        }
        Some(runs)
    }
}

fn net_change(effect: NetEffect, row: Bytes) -> (Form, Change) {
    let table = 0;
    match effect {
        NetEffect::Insert => (Form::Copy, Change::Insert { table, new: row }),
        NetEffect::Update => (
            Form::Update,
            Change::Update {
                table,
                old: None,
                new: row,
            },
        ),
        NetEffect::Delete | NetEffect::Transient | NetEffect::InsertedKey => {
            let old = OldTuple {
                // Unlike a key, a keyless row may contain NULL.
                kind: OldKind::Full,
                row,
            };
            (Form::Delete, Change::Delete { table, old })
        }
    }
}

/// A row's encoded key, and whether the row has every column. `None` for a row that is too large,
/// is invalid, or lacks a part of its key.
fn read_key(mapped: &Mapped, row: &[u8]) -> Option<(Vec<u8>, bool)> {
    if row.len() > ROW_BYTES_MAX {
        return None;
    }
    let (mut key, mut is_complete) = (Vec::new(), true);
    for (index, value) in Reader::new(mapped.table(), row).enumerate() {
        let (value, column) = (value.ok()?, mapped.columns().get(index)?);
        match (value, column.compared) {
            (Value::Null | Value::Unchanged | Value::NotSent, true) => return None,
            (_, true) => row::write(column.carrier, value, &mut key).ok()?,
            (Value::Unchanged | Value::NotSent, false) => is_complete = false,
            (_, false) => {}
        }
    }
    Some((key, is_complete))
}

/// Bytes that sort roughly like the row's key.
fn read_sort_key(mapped: &Mapped, row: &[u8]) -> Vec<u8> {
    let values = Reader::new(mapped.table(), row).zip(mapped.columns());
    let mut key = Vec::new();
    for (value, _) in values.filter(|(_, column)| column.compared) {
        match value {
            Ok(Value::Int(number)) => key.extend_from_slice(&number.to_be_bytes()),
            Ok(Value::Text(text)) => key.extend_from_slice(text.as_bytes()),
            _ => {}
        }
    }
    key
}

/// The later row, with its absent values taken from the earlier one.
fn overlay(mapped: &Mapped, earlier: &[u8], later: &[u8]) -> Option<Bytes> {
    let table = mapped.table();
    let values = Reader::new(table, earlier).zip(Reader::new(table, later));
    let mut merged = Vec::with_capacity(earlier.len());
    for ((earlier, later), column) in values.zip(&table.columns) {
        let value = match later.ok()? {
            Value::Unchanged | Value::NotSent => earlier.ok()?,
            value => value,
        };
        row::write(column.carrier, value, &mut merged).ok()?;
    }
    (merged.len() <= ROW_BYTES_MAX).then(|| merged.into())
}

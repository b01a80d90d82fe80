//! Many changes of one table as one statement.
//!
//! They need not stand one behind the other, nor in one transaction: within a target transaction a
//! change waits for others of its table ([`Gathering`]), where nothing could tell the difference.
//!
//! Three forms, each of which must leave the same rows behind as a statement for each change:
//!
//! - **COPY** for INSERTs. The same text forms go in, read by the same input functions, in the same
//!   order.
//! - **UPDATE** and **DELETE** joined with arrays, for rows that are found by a unique index. The
//!   order in which the server takes the rows is its own, so no key may be there twice
//!   ([`Rows::add`]), and none may change. Other unique values can at worst collide. The server
//!   says how many rows it changed: fewer than it was given means that some were not found.
//!
//! Where one statement for many rows could mean something else than one for each, a table never
//! has one (`Allowed`):
//!
//! - a trigger that fires (it would see other rows; one for a statement fires once), row level
//!   security (COPY refuses it), a foreign table among the partitions;
//! - a published column that the subscriber generates: its value has to be compared;
//! - a function that a CHECK calls, or the default of a column that is not published, and that may
//!   look at rows: it would not see those of the same statement;
//! - for COPY a column that is not published and whose type is a domain: COPY puts NULL there
//!   without asking the domain. And a row some of whose columns are not sent.
//!
//! Whatever goes wrong in such a statement says nothing about any one change: the unit is rolled
//! back, and runs again with a statement for each ([`crate::change::failure::Failure::Batch`]).

mod gathering;
mod rows;
pub(crate) mod waiting;

use std::sync::Arc;

use walbraid_schemas::envelope::{Change, OldKind};
use walbraid_schemas::row::{Reader, Value};

pub use self::gathering::{Gathering, Run};
pub use self::rows::{Rows, copy_row};

use crate::mapping::{Mapped, Target, table_of, target};
pub use crate::sql::batch_form::Form;
use crate::table::relation::RelationKind;
use crate::transaction::unit::{JOIN_UNIT_CHANGES_MIN, Unit};

/// Fewer INSERTs are not worth a COPY, which costs the server as much as three of them. Of four
/// rows of five columns it costs 0.8 of what the INSERTs do, of eight 0.5, of hundreds 0.3.
pub const COPY_ROWS_MIN: usize = 4;

/// Fewer UPDATEs or DELETEs are not worth a join, which costs the server as much as about three
/// statements for single rows.
pub const JOIN_ROWS_MIN: usize = 3;

/// Joins save about this much time for each change, which must pay for a round trip.
const JOIN_SAVING_US: u64 = 10;

/// A unit of this many changes has joins however long the round trip is.
const JOIN_UNIT_CHANGES_ALWAYS: usize = 1_000;

/// A unit of wide rows reaches its size limit first. From this size on it has joins too.
const JOIN_UNIT_BYTES_MIN: usize = 200 * 1024;

/// So does a unit with this many changes that the server would otherwise plan one by one.
const JOIN_UNIT_PLANS_MIN: usize = 128;

/// UPDATEs or DELETEs in one statement; behind that there is nothing to be gained.
pub const JOIN_ROWS_MAX: usize = 1_000;

/// A row larger than this travels in a statement of its own.
pub(crate) const ROW_BYTES_MAX: usize = 64 * 1024;

/// What of a target transaction may share statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// Every change has its own.
    #[default]
    Nothing,
    /// INSERTs; it is too small to wait for the counts of others.
    Inserts,
    /// Everything.
    All,
}

impl Sharing {
    /// Whether the unit is folded. One that is still arriving is not, as a rerun must reread it.
    pub(crate) fn folds(self, unit: &Unit) -> bool {
        self == Self::All && !unit.is_open()
    }

    /// What of a unit may; nothing where `singly` says so.
    pub fn of(unit: &Unit, singly: bool) -> Self {
        Self::choose(unit, singly, 0)
    }

    /// Like [`Self::of`], for a subscriber that answers after `round_trip_us`.
    pub(crate) fn choose(unit: &Unit, singly: bool, round_trip_us: u64) -> Self {
        let changes = unit.change_count();
        let changes_min = ((round_trip_us / JOIN_SAVING_US) as usize)
            .clamp(JOIN_UNIT_CHANGES_MIN, JOIN_UNIT_CHANGES_ALWAYS);
        if singly {
            Self::Nothing
        } else if unit.is_open() || changes >= changes_min {
            Self::All
        } else if changes < COPY_ROWS_MIN {
            Self::Nothing
        } else if unit.size_bytes() >= JOIN_UNIT_BYTES_MIN
            || count_custom_plans(unit) >= JOIN_UNIT_PLANS_MIN
        {
            Self::All
        } else {
            Self::Inserts
        }
    }
}

/// The unit's UPDATEs and DELETEs of foldable tables with many partitions.
fn count_custom_plans(unit: &Unit) -> usize {
    let mut count = 0;
    for piece in unit.pieces() {
        for change in piece.changes() {
            if !matches!(change, Change::Insert { .. })
                && let Some(mapped) = table_of(change, piece.targets())
                && mapped.relation().hindrances.many_partitions
                && mapped.batch().allowed.fold
            {
                count += 1;
            }
        }
    }
    count
}

/// An UPDATE under REPLICA IDENTITY FULL without its old row, if it keeps the row's key. That is
/// how the publisher sends it under any other identity.
fn omit_old_row(change: &Change, targets: &[Target], sharing: Sharing) -> Option<Change> {
    let Change::Update {
        table,
        old: Some(old),
        new,
    } = change
    else {
        return None;
    };
    let mapped = target(targets, *table)?;
    let may_join = sharing == Sharing::All && mapped.batch().allowed.allows(Form::Update);
    if old.kind != OldKind::Full || !may_join {
        return None;
    }
    let rows = Reader::new(mapped.table(), &old.row).zip(Reader::new(mapped.table(), new));
    for ((old, new), column) in rows.zip(mapped.columns()) {
        let (old, new) = (old.ok()?, new.ok()?);
        let is_absent = matches!(new, Value::Null | Value::Unchanged | Value::NotSent);
        if column.compared && (is_absent || old != new) {
            return None;
        }
    }
    Some(Change::Update {
        table: *table,
        old: None,
        new: new.clone(),
    })
}

/// The form that a change could have among others of its table, and that table; none if it has to
/// stand alone.
fn form_of<'a>(
    change: &Change,
    targets: &'a [Target],
    sharing: Sharing,
) -> Option<(Form, &'a Arc<Mapped>)> {
    let (form, table) = match change {
        Change::Insert { table, .. } => (Form::Copy, table),
        // With an old tuple the key may have changed.
        Change::Update {
            table, old: None, ..
        } => (Form::Update, table),
        Change::Delete { table, .. } => (Form::Delete, table),
        Change::Update { .. } | Change::Truncate { .. } | Change::Message { .. } => return None,
    };
    let mapped = target(targets, *table)?;
    let relation = mapped.relation();
    let is_in_tree = relation.kind == RelationKind::Partitioned || relation.hindrances.is_partition;
    let may = match form {
        // Batches group the rows by partition, which would reorder the events of an outbox.
        Form::Copy if is_in_tree && mapped.has_reader() => false,
        Form::Copy => sharing != Sharing::Nothing,
        Form::Update | Form::Delete => sharing == Sharing::All,
    };
    (may && mapped.batch().allowed.allows(form)).then_some((form, mapped))
}

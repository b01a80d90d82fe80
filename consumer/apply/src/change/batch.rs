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
//!   ([`Rows::add`]), none may change, and nothing else that is unique may be assigned. The server
//!   says how many rows it changed: fewer than it was given means that some were not found.
//!
//! Where one statement for many rows could mean something else than one for each, a table never
//! has one ([`Allowed`]):
//!
//! - a trigger that fires (it would see other rows; one for a statement fires once), row level
//!   security (COPY refuses it), a foreign table among the partitions;
//! - a published column that the subscriber generates: its value has to be compared;
//! - a function that a CHECK calls, or the default of a column that is not published, and that may
//!   look at rows: it would not see those of the same statement;
//! - for a join many partitions, all of which it would lock;
//! - for COPY a column that is not published and whose type is a domain: COPY puts NULL there
//!   without asking the domain. And a row some of whose columns are not sent.
//!
//! Whatever goes wrong in such a statement says nothing about any one change: the unit is rolled
//! back, and runs again with a statement for each ([`crate::change::failure::Failure::Batch`]).

mod gathering;
mod rows;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use walbraid_schemas::envelope::Change;

pub use self::gathering::{Gathering, Run};
pub use self::rows::{Rows, copy_row};

use crate::mapping::{Mapped, MappedColumn, Target};
use crate::sql::batch_text;
use crate::sql::statement::{Mask, Operation, Statement};
use crate::table::lookup::Lookup;
use crate::table::relation::{Relation, RelationKind};
use crate::transaction::unit::Unit;

/// Fewer INSERTs are not worth a COPY, which costs the server as much as three of them. Of four
/// rows of five columns it costs 0.8 of what the INSERTs do, of eight 0.5, of hundreds 0.3.
pub const COPY_ROWS_MIN: usize = 4;

/// Fewer UPDATEs or DELETEs are not worth a join: of eight rows it costs the server 0.85 of what a
/// statement for each does, of hundreds 0.67.
pub const JOIN_ROWS_MIN: usize = 8;

/// A unit of fewer changes has no joins: their counts are read before its COMMIT goes out, and a
/// round trip is more than they save.
const JOIN_UNIT_CHANGES_MIN: usize = 1_000;

/// UPDATEs or DELETEs in one statement; behind that there is nothing to be gained.
pub const JOIN_ROWS_MAX: usize = 1_000;

/// A row larger than this travels in a statement of its own.
const ROW_BYTES_MAX: usize = 64 * 1024;

/// Statements kept for a table, by the columns that are not sent; above it all are made anew.
const TEXTS_MAX: usize = 64;

/// What becomes of a run of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// INSERTs, by COPY.
    Copy,
    /// UPDATEs of rows whose key stays.
    Update,
    /// DELETEs.
    Delete,
}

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
    /// What of a unit may; nothing where `singly` says so.
    pub fn of(unit: &Unit, singly: bool) -> Self {
        match (unit.is_open(), unit.change_count()) {
            _ if singly => Self::Nothing,
            (true, _) | (_, JOIN_UNIT_CHANGES_MIN..) => Self::All,
            (_, ..COPY_ROWS_MIN) => Self::Nothing,
            _ => Self::Inserts,
        }
    }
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
    let mapped = targets.get(*table as usize)?.as_ref().ok()?;
    let may = match form {
        Form::Copy => sharing != Sharing::Nothing,
        Form::Update | Form::Delete => sharing == Sharing::All,
    };
    (may && mapped.batch().allowed.allows(form)).then_some((form, mapped))
}

/// Which forms a table may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    copy: bool,
    update: bool,
    delete: bool,
    reach: Reach,
}

/// How far a change of a table's rows reaches, or may look. Changes of different tables that do not
/// meet may trade places inside a target transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Anywhere: something fires or is called that may look at other tables.
    #[default]
    Anything,
    /// The tables above and below it, whose rows may be its own.
    Tree,
    /// Its own rows, which nothing else reaches.
    Own,
}

impl Reach {
    /// True if changes of two different tables may meet.
    fn meets(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Anything, _) | (_, Self::Anything) | (Self::Tree, Self::Tree)
        )
    }
}

impl Allowed {
    pub(crate) fn of(relation: &Relation, columns: &[MappedColumn], lookup: &Lookup) -> Self {
        let hindrances = relation.hindrances;
        let hindered =
            hindrances.trigger || hindrances.row_security || hindrances.foreign_partition;
        let generates = columns.iter().any(|mapped| !mapped.writable);
        if hindered {
            return Self::default();
        }
        let published = |place: usize| columns.iter().any(|mapped| mapped.column == place);
        let unasked = |(place, column): (usize, &crate::table::relation::Column)| {
            column.domain && !column.generated && !published(place)
        };
        let looks = |fills: bool| {
            relation.keys.calls.iter().any(|call| {
                let runs = call
                    .default_of
                    .is_none_or(|place| fills && !published(place));
                call.may_look && runs
            })
        };
        let fills_a_domain = relation.columns.iter().enumerate().any(unasked);
        let in_array = |mapped: &MappedColumn| relation.columns[mapped.column].array_oid.is_some();
        let may_move = columns.iter().any(MappedColumn::may_move);
        let assigns = columns.iter().any(|mapped| !mapped.always);
        // A join looks into all partitions: the server cannot know the values when it plans it.
        let by_key = matches!(lookup, Lookup::Unique(_)) && !hindrances.many_partitions;
        let is_in_tree = hindrances.is_partition || relation.kind == RelationKind::Partitioned;
        let joins = |operation: Operation| {
            let taken = |mapped: &&MappedColumn| match operation {
                Operation::Delete => mapped.compared,
                _ => operation.takes(mapped),
            };
            by_key && columns.iter().filter(taken).all(in_array)
        };
        Self {
            copy: !generates && !fills_a_domain && !looks(true) && !columns.is_empty(),
            update: !generates
                && assigns
                && !looks(false)
                && !may_move
                && !hindrances.several_unique
                && joins(Operation::UpdateByNew),
            delete: joins(Operation::Delete),
            reach: match (looks(true), is_in_tree) {
                (true, _) => Reach::Anything,
                (false, true) => Reach::Tree,
                (false, false) => Reach::Own,
            },
        }
    }

    /// True if the table may have that form.
    pub fn allows(&self, form: Form) -> bool {
        match form {
            Form::Copy => self.copy,
            Form::Update => self.update,
            Form::Delete => self.delete,
        }
    }
}

/// What a mapped table keeps for its batches.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) allowed: Allowed,
    copy: OnceLock<Arc<Statement>>,
    delete: OnceLock<Arc<Statement>>,
    update: Mutex<HashMap<Mask, Arc<Statement>>>,
}

impl Batch {
    pub(crate) fn new(allowed: Allowed) -> Self {
        Self {
            allowed,
            ..Self::default()
        }
    }
}

impl Mapped {
    fn reach(&self) -> Reach {
        self.batch().allowed.reach
    }

    /// The statement of that form, for rows these columns of which are not sent.
    pub fn batch_statement(&self, form: Form, absent: &Mask) -> Arc<Statement> {
        let batch = self.batch();
        match form {
            Form::Copy => Arc::clone(batch.copy.get_or_init(|| Arc::new(batch_text::copy(self)))),
            Form::Delete => Arc::clone(
                batch
                    .delete
                    .get_or_init(|| Arc::new(batch_text::delete(self))),
            ),
            Form::Update => {
                let mut made = batch.update.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(statement) = made.get(absent) {
                    return Arc::clone(statement);
                }
                if made.len() >= TEXTS_MAX {
                    made.clear();
                }
                let statement = Arc::new(batch_text::update(self, absent));
                made.insert(absent.clone(), Arc::clone(&statement));
                statement
            }
        }
    }

    /// Where the key stands among the parameters of a row in a statement of that form; nowhere in a
    /// COPY.
    pub fn batch_key(&self, form: Form, absent: &Mask) -> Vec<usize> {
        let operation = match form {
            Form::Copy => return Vec::new(),
            Form::Delete => return (0..self.lookup().columns().len()).collect(),
            Form::Update => Operation::UpdateByNew,
        };
        let columns = self.columns().iter().enumerate();
        let taken =
            columns.filter(|(place, mapped)| !absent.contains(*place) && operation.takes(mapped));
        taken
            .enumerate()
            .filter(|(_, (_, mapped))| mapped.compared)
            .map(|(parameter, _)| parameter)
            .collect()
    }
}

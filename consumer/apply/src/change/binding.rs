//! From one change to a statement and its parameters.
//!
//! A [`Builder`] is a worker's own and is used again for every change, with its [`Parameters`]. One
//! pass over the new row writes the values and finds out what is not sent; that and the operation
//! name the statement. The order of the parameters is written down in [`crate::sql::statement`].

mod guarded;

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::envelope::{Change, OldKind, OldTuple};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::row::{ReadError, Reader, Value};
use walbraid_schemas::table::Identity;

use crate::change::referenced_key::differs;
use crate::change::truncate;
use crate::mapping::{Mapped, MappedColumn, MappingError, Moves, Target};
use crate::sql::statement::{Mask, Shape, Statement};
use crate::table::column::Operation;
use crate::table::lookup::{Lookup, left_out};
use crate::text::{chars, quote};

use crate::sql::parameters::{Parameters, SHARED_BYTES_MIN};

const PARTITION_KEY_HINT: &str = "If only the partitions of the publisher's table have a key, give \
    the subscriber's table or its partitions the same primary key or replica identity. Otherwise \
    give the publisher's table a primary key or a replica identity.";

/// Why no statement can be made of a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The table cannot be applied to the subscriber.
    #[error(transparent)]
    Mapping(#[from] Arc<MappingError>),
    /// A row of the log cannot be read.
    #[error("row of relation {relation} cannot be decoded: {error}")]
    Row {
        /// The relation, quoted.
        relation: String,
        /// Why.
        error: ReadError,
    },
    /// A column that the row is to be found by has no value in the log.
    #[error("key column {column} of relation {relation} was not sent by the publisher")]
    KeyNotSent {
        /// The relation, quoted.
        relation: String,
        /// The column, quoted.
        column: String,
    },
    /// The old row has NULL in a key column, so the publisher did not log it: the partition has
    /// another replica identity than its root.
    #[error("key column {column} of relation {relation} was not logged by the publisher")]
    KeyNotLogged {
        /// The relation, quoted.
        relation: String,
        /// The column, quoted.
        column: String,
    },
    /// An UPDATE or DELETE without anything to find the row by.
    #[error("relation {relation} has no replica identity to identify its rows")]
    NoIdentity {
        /// The relation, quoted.
        relation: String,
    },
    /// An UPDATE or DELETE by a key whose generated columns the publisher left out.
    #[error("generated columns of the key of relation {relation} are not published: {columns}")]
    KeyLeftOut {
        /// The relation, quoted.
        relation: String,
        /// The columns, quoted.
        columns: String,
    },
    /// An UPDATE under REPLICA IDENTITY FULL without the old row, which no key finds.
    #[error("old row of relation {relation} was not sent by the publisher")]
    OldRowNotSent {
        /// The relation, quoted.
        relation: String,
    },
    /// A change names a table that its record does not have.
    #[error("a change refers to table number {0}, which is not in its record")]
    NoSuchTable(u32),
}

impl BuildError {
    /// The stop that this error is once its transaction is the head.
    pub fn stop(&self) -> Stop {
        match self {
            Self::Mapping(error) => error.stop(),
            Self::NoIdentity { .. } => {
                Stop::new(StopKind::SubscriberShape, self.to_string()).hint(PARTITION_KEY_HINT)
            }
            Self::KeyNotSent { .. } => {
                Stop::new(StopKind::Undecodable, self.to_string()).hint(PARTITION_KEY_HINT)
            }
            Self::KeyLeftOut { .. } => Stop::new(StopKind::SubscriberShape, self.to_string())
                .detail("The published key columns may match several rows.")
                .hint(
                    "For future changes, set REPLICA IDENTITY FULL on the publisher's table. \
                     For changes already in the topic, give the subscriber's table a primary \
                     key on the published columns, if they are unique.",
                ),
            Self::KeyNotLogged { .. } => Stop::new(StopKind::SubscriberShape, self.to_string())
                .detail("One of its partitions has a different replica identity.")
                .hint(
                    "Give the subscriber's table the partition's key as its primary key. For \
                     future changes, repeat ALTER TABLE … REPLICA IDENTITY on each partition on \
                     the publisher.",
                ),
            Self::OldRowNotSent { .. } => Stop::new(StopKind::SubscriberShape, self.to_string())
                .detail("The table is REPLICA IDENTITY FULL, but one of its partitions is not.")
                .hint(
                    "Give the subscriber's table the partition's key as its primary key. For \
                     future changes, set REPLICA IDENTITY FULL on each partition on the \
                     publisher.",
                ),
            _ => Stop::new(StopKind::Undecodable, self.to_string()),
        }
    }
}

/// What makes statements of changes.
#[derive(Debug)]
pub struct Builder {
    truncate_cascade: bool,
    shape: Shape,
    parameters: Parameters,
    /// No parameter is binary.
    text_only: bool,
    /// The subscriber is of 14, which reads "char" otherwise.
    for_14: bool,
    recent: Vec<Option<RecentStatement>>,
}

/// A statement that was used, by what it was used for.
#[derive(Debug)]
struct RecentStatement {
    mapped: u64,
    operation: Operation,
    absent: u64,
    nulls: u64,
    statement: Arc<Statement>,
}

/// How many statements a builder knows without asking their table; a power of two.
const RECENT: usize = 128;

impl Builder {
    /// A builder; `truncate_cascade` lets TRUNCATE reach the subscriber's own tables.
    pub fn new(truncate_cascade: bool) -> Self {
        let shape = Shape {
            operation: Operation::Insert,
            absent: Mask::default(),
            nulls: Mask::default(),
        };
        let recent = std::iter::repeat_with(|| None).take(RECENT).collect();
        Self {
            truncate_cascade,
            shape,
            parameters: Parameters::default(),
            text_only: false,
            for_14: false,
            recent,
        }
    }

    /// The same for a subscriber of that major version.
    pub(crate) fn for_version(mut self, major: u32) -> Self {
        self.for_14 = major < 15;
        self
    }

    /// The statement for a change, its parameters left in [`Self::parameters`]; none if the change
    /// is nothing to apply. `targets` are those of the change's own piece.
    pub fn build(
        &mut self,
        change: &Change,
        targets: &[Target],
    ) -> Result<Option<Arc<Statement>>, BuildError> {
        self.text_only = false;
        self.build_as_told(change, targets)
    }

    /// The same with all parameters as text, as a batch takes them.
    pub fn build_text(
        &mut self,
        change: &Change,
        targets: &[Target],
    ) -> Result<Option<Arc<Statement>>, BuildError> {
        self.text_only = true;
        self.build_as_told(change, targets)
    }

    /// Columns of the change built last, in the publisher's order, that are not sent.
    pub fn absent(&self) -> &Mask {
        &self.shape.absent
    }

    fn build_as_told(
        &mut self,
        change: &Change,
        targets: &[Target],
    ) -> Result<Option<Arc<Statement>>, BuildError> {
        self.parameters.clear();
        self.shape.absent.clear();
        self.shape.nulls.clear();
        match change {
            Change::Insert { table, new } => self.insert(mapped(targets, *table)?, new).map(Some),
            Change::Update { table, old, new } => self
                .update(mapped(targets, *table)?, old.as_ref(), new)
                .map(Some),
            Change::Delete { table, old } => self.delete(mapped(targets, *table)?, old).map(Some),
            Change::Truncate {
                tables,
                restart_identity,
                ..
            } => self.truncate(tables, targets, *restart_identity).map(Some),
            Change::Message { .. } => Ok(None),
        }
    }

    /// The parameters of the statement built last.
    pub fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// The parameters are written: large ones are not kept until the next change replaces them.
    pub(crate) fn forget_parameters(&mut self) {
        self.parameters.clear();
    }

    /// The statement of the shape that was found; mostly one that was used just before.
    fn statement(&mut self, mapped: &Mapped) -> Arc<Statement> {
        let shape = &self.shape;
        let (Some(absent), Some(nulls)) = (shape.absent.bits(), shape.nulls.bits()) else {
            return mapped.statement(shape);
        };
        let operation = self.shape.operation;
        let bits = absent ^ nulls.rotate_left(32);
        let spread = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 57;
        let place = (mapped.id() * 8 + operation as u64) ^ spread;
        let Some(slot) = self.recent.get_mut(place as usize % RECENT) else {
            return mapped.statement(&self.shape);
        };
        if let Some(recent) = slot
            && recent.mapped == mapped.id()
            && recent.operation == operation
            && recent.absent == absent
            && recent.nulls == nulls
        {
            return Arc::clone(&recent.statement);
        }
        let statement = mapped.statement(&self.shape);
        let mapped = mapped.id();
        *slot = Some(RecentStatement {
            mapped,
            operation,
            absent,
            nulls,
            statement: Arc::clone(&statement),
        });
        statement
    }

    fn insert(&mut self, mapped: &Mapped, row: &Bytes) -> Result<Arc<Statement>, BuildError> {
        if let Some(error) = mapped.insert_error() {
            return Err(BuildError::Mapping(Arc::clone(error)));
        }
        self.shape.operation = Operation::Insert;
        self.new_row(mapped, row)?;
        Ok(self.statement(mapped))
    }

    fn update(
        &mut self,
        mapped: &Mapped,
        old: Option<&OldTuple>,
        row: &Bytes,
    ) -> Result<Arc<Statement>, BuildError> {
        if matches!(mapped.lookup(), Lookup::Nothing) {
            return Err(no_identity(mapped));
        }
        // A partition with another identity than its root's does not log the old row of an UPDATE
        // that leaves its key as it was. By that key the new row finds it.
        let by_partition = old.is_none() && mapped.table().identity == Identity::Full;
        if by_partition && !matches!(mapped.lookup(), Lookup::Unique(_)) {
            return Err(BuildError::OldRowNotSent {
                relation: mapped.relation().sql(),
            });
        }
        let moves = match mapped.moves() {
            Moves::Never => false,
            Moves::Unknown => true,
            Moves::WhenChanged => match old {
                Some(old) => differs(mapped, &old.row, row, |column| column.always)
                    .map_err(|error| unreadable(mapped, error))?,
                None => by_partition && mapped.columns().iter().any(MappedColumn::may_move),
            },
        };
        self.shape.operation = match (moves, old.is_some()) {
            (false, false) => Operation::UpdateByNew,
            (false, true) => Operation::UpdateByOld,
            (true, false) => Operation::MoveByNew,
            (true, true) => Operation::MoveByOld,
        };
        self.new_row(mapped, row)?;
        if let Some(old) = old {
            self.old_row(mapped, old)?;
        }
        Ok(self.statement(mapped))
    }

    fn delete(&mut self, mapped: &Mapped, old: &OldTuple) -> Result<Arc<Statement>, BuildError> {
        if matches!(mapped.lookup(), Lookup::Nothing) {
            return Err(no_identity(mapped));
        }
        self.shape.operation = Operation::Delete;
        self.old_row(mapped, old)?;
        Ok(self.statement(mapped))
    }

    fn truncate(
        &mut self,
        tables: &[u32],
        targets: &[Target],
        restart_identity: bool,
    ) -> Result<Arc<Statement>, BuildError> {
        let relations: Vec<&Mapped> = tables
            .iter()
            .map(|table| mapped(targets, *table).map(|mapped| &**mapped))
            .collect::<Result<_, _>>()?;
        Ok(Arc::new(truncate::truncate(
            &relations,
            restart_identity,
            self.truncate_cascade,
        )))
    }

    /// Writes the parameters that the operation takes from the new row.
    fn new_row(&mut self, mapped: &Mapped, row: &Bytes) -> Result<(), BuildError> {
        let operation = self.shape.operation;
        let columns = mapped.columns();
        for (place, value) in Reader::new(mapped.table(), row).enumerate() {
            let value = value.map_err(|error| unreadable(mapped, error))?;
            let Some(column) = columns.get(place) else {
                break;
            };
            let absent = matches!(value, Value::Unchanged | Value::NotSent);
            if absent {
                self.shape.absent.insert(place);
            }
            if column.taken_by & operation.bit() == 0 {
                continue;
            }
            if !absent {
                self.push(mapped, column, value, row)?;
            } else if column.compared && operation.finds_by_new() {
                return Err(key_not_sent(mapped, place));
            }
        }
        Ok(())
    }

    /// Writes the parameters of the lookup.
    fn old_row(&mut self, mapped: &Mapped, old: &OldTuple) -> Result<(), BuildError> {
        let columns = mapped.columns();
        for (place, value) in Reader::new(mapped.table(), &old.row).enumerate() {
            let value = value.map_err(|error| unreadable(mapped, error))?;
            let Some(column) = columns.get(place).filter(|column| column.compared) else {
                continue;
            };
            let value = match value {
                Value::NotSent if mapped.omits_nulls() => Value::Null,
                Value::Unchanged | Value::NotSent => return Err(key_not_sent(mapped, place)),
                Value::Null if old.kind == OldKind::Key => {
                    return Err(BuildError::KeyNotLogged {
                        relation: mapped.relation().sql(),
                        column: published_name(mapped, place),
                    });
                }
                value => value,
            };
            if column.nulls_apart && matches!(value, Value::Null) {
                self.shape.nulls.insert(place);
                continue;
            }
            self.push(mapped, column, value, &old.row)?;
        }
        Ok(())
    }

    #[inline]
    fn push(
        &mut self,
        mapped: &Mapped,
        column: &MappedColumn,
        value: Value<'_>,
        row: &Bytes,
    ) -> Result<(), BuildError> {
        let binary = column.binary && !self.text_only;
        if self.for_14
            && let Value::Text(text) = value
        {
            let held = &mapped.relation().columns[column.column];
            let told = chars::for_14(held.type_oid, text).map_err(|chars::Unspeakable| {
                let (column, carrier) = (held.name.clone(), column.carrier);
                unreadable(mapped, ReadError::Column { column, carrier })
            })?;
            if let Some(told) = told {
                self.parameters.push(Value::Text(&told), false);
                return Ok(());
            }
        }
        match value {
            Value::Text(text) if text.len() >= SHARED_BYTES_MIN => {
                self.parameters.share(row.slice_ref(text.as_bytes()));
            }
            Value::Bytes(bytes) if binary && bytes.len() >= SHARED_BYTES_MIN => {
                self.parameters.share(row.slice_ref(bytes));
            }
            value => self.parameters.push(value, binary),
        }
        Ok(())
    }
}

fn mapped(targets: &[Target], table: u32) -> Result<&Arc<Mapped>, BuildError> {
    match targets.get(table as usize) {
        Some(Ok(mapped)) => Ok(mapped),
        Some(Err(error)) => Err(BuildError::Mapping(Arc::clone(error))),
        None => Err(BuildError::NoSuchTable(table)),
    }
}

fn unreadable(mapped: &Mapped, error: ReadError) -> BuildError {
    BuildError::Row {
        relation: mapped.relation().sql(),
        error,
    }
}

fn no_identity(mapped: &Mapped) -> BuildError {
    let relation = mapped.relation();
    let left_out = left_out(mapped.columns(), relation);
    if left_out.is_empty() {
        return BuildError::NoIdentity {
            relation: relation.sql(),
        };
    }
    let name = |place: &usize| quote::identifier(&relation.columns[*place].name);
    BuildError::KeyLeftOut {
        relation: relation.sql(),
        columns: left_out.iter().map(name).collect::<Vec<_>>().join(", "),
    }
}

fn key_not_sent(mapped: &Mapped, place: usize) -> BuildError {
    BuildError::KeyNotSent {
        relation: mapped.relation().sql(),
        column: published_name(mapped, place),
    }
}

fn published_name(mapped: &Mapped, place: usize) -> String {
    let column = mapped.table().columns.get(place);
    column.map_or_else(String::new, |column| quote::identifier(&column.name))
}

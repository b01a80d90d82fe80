//! The multi-row statement forms that a table allows, and the cache of their SQL.
//!
//! `change::batch` explains the rules and groups the changes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use walbraid_schemas::table::Identity;

use crate::sql::batch_text::{self, keyless, pruning};
use crate::sql::statement::{Mask, Statement};
use crate::table::column::{MappedColumn, Operation};
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Lookup;
use crate::table::relation::RelationKind;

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

/// Which forms a table may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allowed {
    copy: bool,
    update: bool,
    delete: bool,
    /// Nothing on the subscriber can observe a row's intermediate versions.
    pub(crate) fold: bool,
    /// The table has no key, and a fold compares its whole rows.
    pub(crate) is_keyless: bool,
    /// The table is keyless, and no index can find its rows.
    pub(crate) needs_scan: bool,
    /// Only a function in a CHECK or a default keeps other tables' changes from passing its own.
    pub(crate) postpone: bool,
    pub(crate) reach: BatchReach,
    /// The most rows in a join, if the table has many partitions.
    pub(crate) pruned_rows_max: Option<usize>,
}

/// How far a change of a table's rows reaches, or may look. Changes of different tables that do not
/// meet may trade places inside a target transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BatchReach {
    /// Anywhere: something fires or is called that may look at other tables.
    #[default]
    Anything,
    /// The rows of its partitions. It is not a partition itself.
    Root,
    /// The rows of its partitions, which are also those of the tables above it.
    Branch,
    /// Its own rows, which are also those of the tables above it.
    Leaf,
    /// Its own rows, which nothing else reaches.
    Own,
}

impl BatchReach {
    /// True if changes of two different tables may meet.
    pub(crate) fn meets(self, other: Self) -> bool {
        match (self, other) {
            (Self::Anything, _) | (_, Self::Anything) => true,
            (Self::Own, _) | (_, Self::Own) => false,
            // Neither can be above the other.
            (Self::Root, Self::Root) | (Self::Leaf, Self::Leaf) => false,
            _ => true,
        }
    }
}

impl Allowed {
    pub(crate) fn of(map: &ColumnMap) -> Self {
        let (relation, columns, lookup) = (map.relation(), map.columns(), map.lookup());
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
        let by_key = matches!(lookup, Lookup::Unique(_));
        let is_partitioned = relation.kind == RelationKind::Partitioned;
        let joins = |operation: Operation| {
            let taken = |mapped: &&MappedColumn| match operation {
                Operation::Delete => mapped.compared,
                _ => operation.takes(mapped),
            };
            by_key && columns.iter().filter(taken).all(in_array)
        };
        let is_replaceable =
            |(place, column): (usize, &crate::table::relation::Column)| match published(place) {
                true => column.array_oid.is_some() || batch_text::parsed_type(column).is_some(),
                false => column.generated,
            };
        let rounds_key = columns
            .iter()
            .any(|mapped| mapped.compared && mapped.rounds);
        let is_keyless = matches!(lookup, Lookup::Row(_))
            && !is_partitioned
            && !hindrances.several_unique
            && map.table().identity == Identity::Full
            && columns.iter().all(|one| one.compared && in_array(one));
        Self {
            is_keyless,
            needs_scan: is_keyless && !columns.iter().any(|mapped| mapped.nulls_apart),
            postpone: looks(true) && !generates,
            fold: !generates
                && assigns
                && !looks(true)
                && !may_move
                && !rounds_key
                && (is_keyless || joins(Operation::Delete))
                && relation.columns.iter().enumerate().all(is_replaceable),
            copy: !generates && !fills_a_domain && !looks(true) && !columns.is_empty(),
            update: !generates
                && assigns
                && !looks(false)
                && !may_move
                && joins(Operation::UpdateByNew),
            delete: joins(Operation::Delete),
            pruned_rows_max: pruning::limit_rows(map),
            reach: match (is_partitioned, hindrances.is_partition) {
                _ if looks(true) => BatchReach::Anything,
                (true, false) => BatchReach::Root,
                (true, true) => BatchReach::Branch,
                (false, true) => BatchReach::Leaf,
                (false, false) => BatchReach::Own,
            },
        }
    }

    /// True if the table may have that form.
    pub(crate) fn allows(&self, form: Form) -> bool {
        match form {
            Form::Copy => self.copy,
            Form::Update => self.update,
            Form::Delete => self.delete,
        }
    }
}

/// What a mapped table keeps for its batches.
#[derive(Debug, Default)]
pub(crate) struct BatchCache {
    pub(crate) allowed: Allowed,
    copy: OnceLock<Arc<Statement>>,
    delete: OnceLock<Arc<Statement>>,
    scanning_delete: OnceLock<Arc<Statement>>,
    absence: OnceLock<Box<Statement>>,
    update: Mutex<HashMap<Mask, Arc<Statement>>>,
}

impl BatchCache {
    pub(crate) fn new(allowed: Allowed) -> Self {
        Self {
            allowed,
            ..Self::default()
        }
    }

    /// The statement that fails unless all of its keys are absent.
    pub(crate) fn check_absence(&self, map: &ColumnMap) -> &Statement {
        let build = || Box::new(batch_text::check_absence(map));
        self.absence.get_or_init(build).as_ref()
    }

    /// The DELETE whose rows share one scan of a keyless table.
    pub(crate) fn delete_by_scan(&self, map: &ColumnMap) -> Arc<Statement> {
        let build = || Arc::new(keyless::delete(map, true));
        Arc::clone(self.scanning_delete.get_or_init(build))
    }

    /// The statement of that form, for rows these columns of which are not sent.
    pub(crate) fn statement(&self, map: &ColumnMap, form: Form, absent: &Mask) -> Arc<Statement> {
        match form {
            Form::Copy => Arc::clone(self.copy.get_or_init(|| Arc::new(batch_text::copy(map)))),
            Form::Delete => Arc::clone(
                self.delete
                    .get_or_init(|| Arc::new(batch_text::delete(map))),
            ),
            Form::Update => {
                let mut made = self.update.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(statement) = made.get(absent) {
                    return Arc::clone(statement);
                }
                if made.len() >= TEXTS_MAX {
                    made.clear();
                }
                let statement = Arc::new(batch_text::update(map, absent));
                made.insert(absent.clone(), Arc::clone(&statement));
                statement
            }
        }
    }
}

/// The positions of the key among the parameters of one row.
pub(crate) fn key(map: &ColumnMap, form: Form, absent: &Mask) -> Vec<usize> {
    let operation = match form {
        Form::Copy => return Vec::new(),
        Form::Delete => return (0..map.lookup().columns().len()).collect(),
        Form::Update => Operation::UpdateByNew,
    };
    let columns = map.columns().iter().enumerate();
    let taken =
        columns.filter(|(place, mapped)| !absent.contains(*place) && operation.takes(mapped));
    taken
        .enumerate()
        .filter(|(_, (_, mapped))| mapped.compared)
        .map(|(parameter, _)| parameter)
        .collect()
}

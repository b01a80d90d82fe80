//! Matches the published columns of a table to the subscriber's columns, by name.
//!
//! A [`ColumnMap`] is immutable. SQL statements and conflict keys are derived from it.

use std::sync::Arc;

use walbraid_schemas::table::{Carrier, Table};

use crate::table::column::{MappedColumn, Moves, Operation};
use crate::table::keys::Keys;
use crate::table::lookup::{Lookup, Nulls};
use crate::table::relation::{Hindrances, IdentityColumn, Relation, RelationKind, Triggers};

/// Both definitions of a table, where each published column goes, and how a row is found.
#[derive(Debug)]
pub(crate) struct ColumnMap {
    table: Arc<Table>,
    relation: Arc<Relation>,
    columns: Vec<MappedColumn>,
    lookup: Lookup,
    key_order: Vec<usize>,
    overrides_identity: bool,
    moves: Moves,
}

impl ColumnMap {
    /// Fails with the names of the published columns that `relation` lacks.
    pub(crate) fn new(table: Arc<Table>, relation: Arc<Relation>) -> Result<Self, Vec<String>> {
        let mut columns = map_columns(&table, &relation)?;
        let lookup = Lookup::choose(table.identity, &columns, &relation);
        for compared in lookup.columns() {
            columns[compared.source].compared = true;
            columns[compared.source].nulls_apart = compared.nulls == Nulls::Apart;
        }
        for column in &mut columns {
            column.taken_by = Operation::ALL
                .into_iter()
                .filter(|operation| operation.takes(column))
                .fold(0, |bits, operation| bits | operation.bit());
        }
        let overrides_identity = columns
            .iter()
            .any(|mapped| relation.columns[mapped.column].identity == IdentityColumn::Always);
        let moves = if !columns.iter().any(|mapped| mapped.always) {
            Moves::Never
        } else if columns.iter().all(|mapped| !mapped.always || mapped.key) {
            Moves::WhenChanged
        } else {
            Moves::Unknown
        };
        Ok(Self {
            table,
            relation,
            columns,
            lookup,
            key_order: Vec::new(),
            overrides_identity,
            moves,
        })
    }

    /// Maps none of the table's columns, to a relation that has only its name.
    pub(crate) fn empty(table: &Table) -> Self {
        let relation = Relation {
            oid: 0,
            schema: table.schema.clone(),
            name: table.name.clone(),
            kind: RelationKind::Childless,
            columns: Vec::new(),
            primary_key: None,
            replica_identity: None,
            wholes: Vec::new(),
            triggers: Triggers::default(),
            rule: None,
            hindrances: Hindrances::default(),
            keys: Keys::default(),
        };
        Self {
            table: Arc::new(table.clone()),
            relation: Arc::new(relation),
            columns: Vec::new(),
            lookup: Lookup::Nothing,
            key_order: Vec::new(),
            overrides_identity: false,
            moves: Moves::Never,
        }
    }

    pub(crate) fn table(&self) -> &Arc<Table> {
        &self.table
    }

    pub(crate) fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    /// The relation, unless it is shared.
    pub(crate) fn relation_mut(&mut self) -> Option<&mut Relation> {
        Arc::get_mut(&mut self.relation)
    }

    pub(crate) fn columns(&self) -> &[MappedColumn] {
        &self.columns
    }

    pub(crate) fn lookup(&self) -> &Lookup {
        &self.lookup
    }

    /// Makes statements check that their plans use the key. That is impossible if a key column has
    /// no array type, and would lock all of many partitions.
    pub(crate) fn check_plans(&mut self) {
        let relation = &self.relation;
        let mut key = self.lookup.columns().iter();
        let has_arrays = key.all(|one| relation.columns[one.column].array_oid.is_some());
        if has_arrays && !relation.hindrances.many_partitions {
            self.key_order = self.lookup.index_order(relation).unwrap_or_default();
        }
    }

    pub(crate) fn checks_plans(&self) -> bool {
        !self.key_order.is_empty()
    }

    /// The places of the lookup's columns in the order of their index, if plans are checked.
    pub(crate) fn key_order(&self) -> &[usize] {
        &self.key_order
    }

    pub(crate) fn overrides_identity(&self) -> bool {
        self.overrides_identity
    }

    pub(crate) fn moves(&self) -> Moves {
        self.moves
    }
}

fn map_columns(table: &Table, relation: &Relation) -> Result<Vec<MappedColumn>, Vec<String>> {
    let mut columns = Vec::with_capacity(table.columns.len());
    let mut missing = Vec::new();
    for published in &table.columns {
        let Some(place) = relation.column(&published.name) else {
            missing.push(published.name.clone());
            continue;
        };
        let column = &relation.columns[place];
        columns.push(MappedColumn {
            column: place,
            carrier: published.carrier,
            writable: !column.generated,
            always: column.identity == IdentityColumn::Always,
            binary: published.carrier == Carrier::Bytea && column.bytea,
            key: published.key,
            compared: false,
            nulls_apart: false,
            rounds: column.type_modifier >= 0 && column.type_modifier != published.type_modifier,
            taken_by: 0,
        });
    }
    if missing.is_empty() {
        Ok(columns)
    } else {
        Err(missing)
    }
}

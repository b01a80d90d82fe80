//! Maps one definition of a publisher's table to one definition of the subscriber's relation.
//!
//! Columns are matched by name, so the subscriber may have its own order, extra columns and
//! defaults. A [`Mapped`] is immutable: a new definition on either side creates another one. Its
//! lookup and statement texts can therefore be cached for as long as it lives.
//!
//! A failed mapping is a [`MappingError`] value that travels with the transaction that needs it.
//! It stops the lane only when that transaction is the oldest uncommitted one, so all earlier
//! transactions are still applied.

pub(crate) mod parking;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use walbraid_schemas::envelope::Change;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::row::Reader;
use walbraid_schemas::table::{Identity, Table};

use crate::keyplan::plan::Plan;
use crate::resolution::Handling;
use crate::sql::batch_form::{self, Allowed, BatchCache, BatchReach, Form};
use crate::sql::statement::{Mask, Shape, Statement, TableStatements};
pub(crate) use crate::table::column::{MappedColumn, Moves};
use crate::table::column_map::ColumnMap;
use crate::table::former_labels::{self, FormerLabels};
use crate::table::lookup::Lookup;
pub use crate::table::narrowing::Narrowing;
pub use crate::table::partition_identity::LeafIdentity;
use crate::table::relation::{IdentityColumn, Relation, RelationKind};
pub use crate::table::value_type::ValueType;
use crate::text::quote;

/// What a change's table is on the subscriber.
pub type Target = Result<Arc<Mapped>, Arc<MappingError>>;

/// The table with this index in a transaction, if it is mapped.
pub(crate) fn target(targets: &[Target], table: u32) -> Option<&Arc<Mapped>> {
    targets.get(table as usize)?.as_ref().ok()
}

/// The table of a row change, if it is mapped.
pub(crate) fn table_of<'a>(change: &Change, targets: &'a [Target]) -> Option<&'a Arc<Mapped>> {
    match change {
        Change::Insert { table, .. }
        | Change::Update { table, .. }
        | Change::Delete { table, .. } => target(targets, *table),
        Change::Truncate { .. } | Change::Message { .. } => None,
    }
}

/// A table of the publisher on its relation of the subscriber.
#[derive(Debug)]
pub struct Mapped {
    id: u64,
    map: ColumnMap,
    insert_error: Option<Arc<MappingError>>,
    conflict: Plan,
    cache: TableStatements,
    handling: OnceLock<Box<Handling>>,
    skipped_in: Option<String>,
    batch: BatchCache,
    narrowings: Vec<(usize, Narrowing)>,
    former_labels: Vec<(usize, FormerLabels)>,
    excluded: bool,
    parking: Option<parking::ParkingKey>,
    omits_nulls: bool,
    truncate_guard: Mutex<Option<String>>,
    /// An SQL condition that holds if a slot decodes the subscriber's changes.
    pub(crate) reader_condition: Option<Arc<str>>,
    has_reader: AtomicBool,
}

/// Why a table of the publisher cannot be applied to the subscriber.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// The subscriber has no relation of that name.
    #[error("relation {} does not exist on the subscriber", quote::qualified(.schema, .name))]
    RelationMissing {
        /// Schema of the table.
        schema: String,
        /// Its name.
        name: String,
    },
    /// The relation is a view, a foreign table, a sequence…
    #[error("relation {relation} of the subscriber is not a table (relkind \"{kind}\")")]
    NotATable {
        /// The relation, quoted.
        relation: String,
        /// Its `relkind`.
        kind: char,
    },
    /// The subscriber's relation lacks published columns.
    #[error(
        "relation {relation} of the subscriber is missing published columns: {}",
        list(.columns)
    )]
    ColumnsMissing {
        /// The relation, quoted.
        relation: String,
        /// The columns, in the publisher's order.
        columns: Vec<String>,
    },
    /// The subscriber has columns that an INSERT would have to fill and nobody can.
    #[error(
        "relation {relation} of the subscriber has columns that are not published, NOT NULL and \
         without a default: {}",
        list(.columns)
    )]
    NotNullWithoutDefault {
        /// The relation, quoted.
        relation: String,
        /// The columns, in the subscriber's order.
        columns: Vec<String>,
    },
    /// A rule fires for changes that are applied, and may put anything in their place.
    #[error(
        "relation {relation} of the subscriber has a rule that fires: {}",
        quote::identifier(.rule)
    )]
    RuleFires {
        /// The relation, quoted.
        relation: String,
        /// The rule.
        rule: String,
    },
    /// The publisher's shape itself cannot be had: the registry gives another schema than the one
    /// that the change was written with, or none. Or the schema map cannot translate it.
    #[error("{}", .0.message)]
    SchemaUnavailable(Box<Stop>),
}

/// The remedy for a column whose values name objects, in a stream with a schema map.
pub const OBJECT_REFERENCE_HINT: &str = "Change the column's type to text on the subscriber, or \
                                         list the table in consumer.exclude_tables.";

impl MappingError {
    /// The stop that this error is once the transaction that needs the mapping is the head.
    pub fn stop(&self) -> Stop {
        let hint = match self {
            Self::SchemaUnavailable(stop) => return Stop::clone(stop),
            Self::RelationMissing { .. } => {
                "Run `walbraid schema apply` to create it, or list it in consumer.exclude_tables. \
                 If the table was renamed or moved to another schema on the publisher, do the \
                 same on the subscriber instead. If you already did, undo that until the older \
                 changes in the topic are applied."
            }
            Self::NotATable { .. } => "Changes are applied to tables and partitioned tables only.",
            Self::ColumnsMissing { .. } => {
                "Run `walbraid schema apply` to add the columns. If a column was renamed on the \
                 publisher, rename it on the subscriber instead. If you already did, undo that \
                 until the older changes in the topic are applied."
            }
            Self::RuleFires { relation, rule } => {
                let rule = quote::identifier(rule);
                let hint = format!(
                    "Native replication runs no rules either: ALTER TABLE {relation} ENABLE RULE \
                     {rule} lets it fire for other sessions only."
                );
                return Stop::new(StopKind::SubscriberShape, self.to_string()).hint(hint);
            }
            Self::NotNullWithoutDefault { .. } => {
                "If the publisher was migrated first, run `walbraid schema apply`. Otherwise give \
                 the columns a default on the subscriber, or drop their NOT NULL constraint: \
                 changes already in the topic have no value for them."
            }
        };
        Stop::new(StopKind::SubscriberShape, self.to_string()).hint(hint)
    }
}

fn list(columns: &[String]) -> String {
    columns
        .iter()
        .map(|column| quote::identifier(column))
        .collect::<Vec<_>>()
        .join(", ")
}

impl Mapped {
    /// Maps `table` to `relation`; `None` when the subscriber has no relation of its name.
    pub fn new(table: Arc<Table>, relation: Option<Arc<Relation>>) -> Result<Self, MappingError> {
        let Some(relation) = relation else {
            return Err(MappingError::RelationMissing {
                schema: table.schema.clone(),
                name: table.name.clone(),
            });
        };
        if let RelationKind::Other(kind) = relation.kind {
            return Err(MappingError::NotATable {
                relation: relation.sql(),
                kind,
            });
        }
        if let Some(rule) = &relation.rule {
            return Err(MappingError::RuleFires {
                relation: relation.sql(),
                rule: rule.clone(),
            });
        }
        let map = ColumnMap::new(table, Arc::clone(&relation)).map_err(|columns| {
            let relation = relation.sql();
            MappingError::ColumnsMissing { relation, columns }
        })?;
        Ok(Self::from_map(map))
    }

    /// Like [`Mapped::new`]. If `table` has no replica identity, it gets the one that `leaves`, the
    /// leaf partitions of `relation`, share.
    pub fn with_leaves(
        table: Arc<Table>,
        relation: Option<Arc<Relation>>,
        leaves: &[LeafIdentity],
    ) -> Result<Self, MappingError> {
        let Some(inferred) = LeafIdentity::infer(&table, leaves) else {
            return Self::new(table, relation);
        };
        Ok(Self {
            omits_nulls: inferred.identity == Identity::Full,
            ..Self::new(Arc::new(inferred), relation)?
        })
    }

    /// A mapping to no relation. The table's changes are dropped when they enter a `Piece`.
    pub fn excluded(table: &Table) -> Self {
        Self {
            excluded: true,
            ..Self::from_map(ColumnMap::empty(table))
        }
    }

    fn from_map(map: ColumnMap) -> Self {
        let relation = map.relation();
        let published = |place: usize| map.columns().iter().any(|mapped| mapped.column == place);
        let insert_error = unfilled(relation, published).map(Arc::new);
        let conflict = Plan::new(map.table(), relation, map.columns(), map.lookup());
        let allowed = Allowed::of(&map);
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            map,
            insert_error,
            conflict,
            cache: TableStatements::default(),
            handling: OnceLock::new(),
            skipped_in: None,
            batch: BatchCache::new(allowed),
            narrowings: Vec::new(),
            former_labels: Vec::new(),
            excluded: false,
            parking: None,
            omits_nulls: false,
            truncate_guard: Mutex::default(),
            reader_condition: None,
            has_reader: AtomicBool::new(false),
        }
    }

    /// Frees the parts of the relation from which only the lookup and the plan were made, unless
    /// the relation is shared. No other mapping may be made from it afterwards.
    pub fn trim_relation(&mut self) {
        let Some(relation) = self.map.relation_mut() else {
            return;
        };
        for column in &mut relation.columns {
            column.equality = None;
        }
        let keys = &mut relation.keys;
        (keys.indexes, keys.numbered) = (Vec::new(), Vec::new());
        // `schedule::cross_lane::coverage` reads the types of the key columns.
        let ends = self.conflict.slots.iter().map(|slot| slot.column + 1);
        keys.columns.truncate(ends.max().unwrap_or(0));
        keys.columns.shrink_to_fit();
    }

    /// Makes the statements call `walbraid.plans_by_key` if the planner `may_misplan` a lookup.
    #[must_use]
    pub fn with_plan_checks(mut self, may_misplan: bool) -> Self {
        if may_misplan {
            self.map.check_plans();
        }
        self
    }

    /// Sets the published columns, by their place, that the subscriber can narrow.
    #[must_use]
    pub fn with_narrowings(mut self, mut narrowings: Vec<(usize, Narrowing)>) -> Self {
        narrowings.sort_by_key(|(place, _)| *place);
        self.narrowings = narrowings;
        self
    }

    /// The published columns, by their place, that the subscriber can narrow.
    pub fn narrowings(&self) -> &[(usize, Narrowing)] {
        &self.narrowings
    }

    /// The places of the columns whose value in `row` the subscriber would change.
    pub fn narrowed(&self, row: &[u8]) -> impl Iterator<Item = usize> {
        let mut values = Reader::new(self.table(), row).enumerate();
        self.narrowings
            .iter()
            .filter_map(move |(place, narrowing)| {
                // An unreadable row fails when it is applied.
                let (_, value) = values.find(|(at, _)| at == place)?;
                narrowing.changes(value.ok()?).then_some(*place)
            })
    }

    /// Sets the published columns, in the order of their places, that can hold a former label.
    #[must_use]
    pub fn with_former_labels(mut self, columns: Vec<(usize, FormerLabels)>) -> Self {
        self.former_labels = columns;
        self
    }

    pub(crate) fn has_former_labels(&self) -> bool {
        !self.former_labels.is_empty()
    }

    /// Gives the enum values in `row` their present labels.
    pub(crate) fn replace_labels(&self, row: &mut Bytes) {
        if let Some(new) = former_labels::replace_in_row(self.table(), &self.former_labels, row) {
            *row = new;
        }
    }

    /// Sets the statement that runs before a TRUNCATE of the table, and fails if that would remove
    /// another writer's rows. Other writers come and go while the mapping lives.
    pub fn set_truncate_guard(&self, sql: Option<String>) {
        let guard = self.truncate_guard.lock();
        *guard.unwrap_or_else(PoisonError::into_inner) = sql;
    }

    pub(crate) fn truncate_guard(&self) -> Option<String> {
        let guard = self.truncate_guard.lock();
        guard.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the SQL condition under which a folded unit fails, because a reader would miss changes.
    #[must_use]
    pub fn with_reader_condition(mut self, condition: Arc<str>) -> Self {
        self.reader_condition = Some(condition);
        self
    }

    /// Sets the last known value of that condition. Readers come and go while the mapping lives.
    pub fn set_has_reader(&self, has_reader: bool) {
        self.has_reader.store(has_reader, Ordering::Relaxed);
    }

    pub(crate) fn has_reader(&self) -> bool {
        self.has_reader.load(Ordering::Relaxed)
    }

    /// Whether the table's changes are dropped.
    pub fn is_excluded(&self) -> bool {
        self.excluded
    }

    /// Whole old rows arrive as keys of a root without an identity, so NULL arrives as "not sent".
    pub(crate) fn omits_nulls(&self) -> bool {
        self.omits_nulls
    }

    /// A number that no other mapping of this process has.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The publisher's shape.
    pub fn table(&self) -> &Arc<Table> {
        self.map.table()
    }

    /// The subscriber's shape.
    pub fn relation(&self) -> &Arc<Relation> {
        self.map.relation()
    }

    /// The subscriber generates some published column itself.
    pub fn generates(&self) -> bool {
        self.map.columns().iter().any(|mapped| !mapped.writable)
    }

    /// Published columns that the subscriber generates itself, quoted, for a message.
    pub fn generated(&self) -> String {
        let generated = self.map.columns().iter().filter(|mapped| !mapped.writable);
        let name = |mapped: &MappedColumn| self.map.relation().columns[mapped.column].name.clone();
        list(&generated.map(name).collect::<Vec<_>>())
    }

    /// Where each published column goes, in the publisher's order.
    pub fn columns(&self) -> &[MappedColumn] {
        self.map.columns()
    }

    /// How the row of an UPDATE or a DELETE is found.
    pub fn lookup(&self) -> &Lookup {
        self.map.lookup()
    }

    /// Why an INSERT cannot work, if it cannot.
    pub fn insert_error(&self) -> Option<&Arc<MappingError>> {
        self.insert_error.as_ref()
    }

    /// Whether an UPDATE may have to change an identity column.
    pub fn moves(&self) -> Moves {
        self.map.moves()
    }

    /// What changes of the table touch.
    pub fn conflict(&self) -> &Plan {
        &self.conflict
    }

    /// A mapping for a transaction of `stream` that is skipped: its changes are only stored.
    pub fn skipped(table: &Table, stream: &str) -> Self {
        Self {
            skipped_in: Some(stream.to_owned()),
            ..Self::from_map(ColumnMap::empty(table))
        }
    }

    pub(crate) fn skipped_in(&self) -> Option<&str> {
        self.skipped_in.as_deref()
    }

    /// Enables conflict handling, before the mapping is used. Only the first call has an effect.
    pub fn set_handling(&self, handling: Handling) {
        self.handling.get_or_init(|| Box::new(handling));
    }

    pub(crate) fn handling(&self) -> Option<&Handling> {
        self.handling.get().map(|handling| &**handling)
    }

    /// The statement of that shape.
    pub fn statement(&self, shape: &Shape) -> Arc<Statement> {
        self.cache.statement(&self.map, shape)
    }

    /// The statement of that form, for rows these columns of which are not sent.
    pub fn batch_statement(&self, form: Form, absent: &Mask) -> Arc<Statement> {
        self.batch.statement(&self.map, form, absent)
    }

    /// Where the key stands among the parameters of a row in a statement of that form; nowhere in a
    /// COPY.
    pub fn batch_key(&self, form: Form, absent: &Mask) -> Vec<usize> {
        batch_form::key(&self.map, form, absent)
    }

    pub(crate) fn column_map(&self) -> &ColumnMap {
        &self.map
    }

    pub(crate) fn reach(&self) -> BatchReach {
        self.batch.allowed.reach
    }

    /// What it keeps for many rows in one statement.
    pub(crate) fn batch(&self) -> &BatchCache {
        &self.batch
    }
}

fn unfilled(relation: &Relation, published: impl Fn(usize) -> bool) -> Option<MappingError> {
    if relation.triggers.before_insert {
        return None;
    }
    let columns: Vec<String> = relation
        .columns
        .iter()
        .enumerate()
        .filter(|(place, column)| {
            let filled = column.has_default
                || column.generated
                || column.identity != IdentityColumn::No
                || published(*place);
            column.not_null && !filled
        })
        .map(|(_, column)| column.name.clone())
        .collect();
    (!columns.is_empty()).then(|| MappingError::NotNullWithoutDefault {
        relation: relation.sql(),
        columns,
    })
}

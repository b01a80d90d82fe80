//! The description of a database: its objects, their facts, and what each one needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use walbraid_schemas::inventory::TableName;

/// The name of the fact that holds the order of a table's columns.
pub(crate) const COLUMN_ORDER: &str = "column order";

/// The name of the fact that lists an object's `=` operators, apart from the built-in ones.
pub(crate) const OPERATORS: &str = "operators";

/// The facts that PostgreSQL prints from a stored expression.
pub(crate) const EXPRESSION_FACTS: [&str; 5] = [
    "definition",
    "generated",
    "default",
    "partition key",
    "query",
];

/// The kind of an object. Objects that do not need each other are created in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    /// A schema.
    Schema,
    /// An extension, which stands for all its members.
    Extension,
    /// An object whose name begins with its type, such as `COLLATION public.c`.
    Other,
    /// An enum type.
    Enum,
    /// A domain.
    Domain,
    /// A CHECK constraint of a domain.
    DomainConstraint,
    /// A composite type.
    Composite,
    /// A function or procedure.
    Routine,
    /// A sequence that is not an identity column's.
    Sequence,
    /// An ordinary or partitioned table.
    Table,
    /// A column of a table or view.
    Column,
    /// The default of a column.
    Default,
    /// The identity of a column, with its sequence.
    Identity,
    /// A primary key, or a unique, exclusion or CHECK constraint.
    Constraint,
    /// A view.
    View,
    /// A materialized view.
    MaterializedView,
    /// An index that belongs to no constraint.
    Index,
    /// A foreign key.
    ForeignKey,
    /// A trigger.
    Trigger,
    /// A rule.
    Rule,
    /// A row-level security policy.
    Policy,
    /// Extended statistics.
    Statistics,
    /// The privileges of a role's future objects.
    DefaultPrivileges,
}

impl ObjectKind {
    /// Each kind with its stable name and its keyword in SQL.
    const ALL: [(Self, &'static str, &'static str); 23] = [
        (Self::Schema, "schema", "SCHEMA"),
        (Self::Extension, "extension", "EXTENSION"),
        (Self::Other, "object", ""),
        (Self::Enum, "enum", "TYPE"),
        (Self::Domain, "domain", "DOMAIN"),
        (Self::DomainConstraint, "domain constraint", "CONSTRAINT"),
        (Self::Composite, "composite type", "TYPE"),
        (Self::Routine, "function", "ROUTINE"),
        (Self::Sequence, "sequence", "SEQUENCE"),
        (Self::Table, "table", "TABLE"),
        (Self::Column, "column", "COLUMN"),
        (Self::Default, "default", ""),
        (Self::Identity, "identity", "SEQUENCE"),
        (Self::Constraint, "constraint", "CONSTRAINT"),
        (Self::View, "view", "VIEW"),
        (
            Self::MaterializedView,
            "materialized view",
            "MATERIALIZED VIEW",
        ),
        (Self::Index, "index", "INDEX"),
        (Self::ForeignKey, "foreign key", "CONSTRAINT"),
        (Self::Trigger, "trigger", "TRIGGER"),
        (Self::Rule, "rule", "RULE"),
        (Self::Policy, "policy", "POLICY"),
        (Self::Statistics, "statistics", "STATISTICS"),
        (Self::DefaultPrivileges, "default privileges", ""),
    ];

    /// Whether an object of this kind is code, rather than structure that rows need.
    pub fn is_code(self) -> bool {
        use ObjectKind::{Extension, MaterializedView, Policy, Routine, Trigger, View};
        matches!(
            self,
            Extension | MaterializedView | Policy | Routine | Trigger | View
        )
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|one| one.1 == name).map(|one| one.0)
    }

    pub(crate) fn keyword(self) -> &'static str {
        Self::ALL[self as usize].2
    }
}

/// The kind and name that identify an object on every server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// The kind.
    pub kind: ObjectKind,
    /// The name as SQL writes it after the kind's keyword, such as `t_pkey ON public.t`.
    pub name: String,
}

impl ObjectId {
    /// The object of this kind and name.
    pub fn new(kind: ObjectKind, name: impl Into<String>) -> Self {
        let name = name.into();
        Self { kind, name }
    }

    /// The name without quotes, for people.
    pub fn label(&self) -> String {
        self.name.replace('"', "")
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind.name(), self.label())
    }
}

/// One privilege of a role that does not own the object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrivilegeGrant {
    /// The quoted role, or `PUBLIC`.
    pub grantee: String,
    /// Such as `SELECT`.
    pub privilege: String,
    /// Whether the role may pass it on.
    pub is_grantable: bool,
}

impl PrivilegeGrant {
    /// The privilege of this grantee.
    pub fn new(
        grantee: impl Into<String>,
        privilege: impl Into<String>,
        is_grantable: bool,
    ) -> Self {
        Self {
            grantee: grantee.into(),
            privilege: privilege.into(),
            is_grantable,
        }
    }
}

/// One object. Facts and notes are SQL fragments, and an absent one has its default value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogObject {
    /// The identity.
    pub id: ObjectId,
    /// The unquoted schema; empty if it has none.
    pub schema: String,
    /// The table, view, column or domain that it is part of.
    pub parent: Option<ObjectId>,
    /// The properties that are compared.
    pub facts: BTreeMap<String, String>,
    /// The properties that the planner uses but that are not compared.
    pub notes: BTreeMap<String, String>,
    /// Its privileges.
    pub grants: BTreeSet<PrivilegeGrant>,
    /// The objects that must exist before it, including its parent.
    pub needs: BTreeSet<ObjectId>,
    /// The objects that a routine's text names. They need to exist only when it runs.
    pub mentions: BTreeSet<ObjectId>,
}

impl CatalogObject {
    /// An object with nothing but its name.
    pub fn new(id: ObjectId, schema: impl Into<String>) -> Self {
        Self {
            id,
            schema: schema.into(),
            parent: None,
            facts: BTreeMap::new(),
            notes: BTreeMap::new(),
            grants: BTreeSet::new(),
            needs: BTreeSet::new(),
            mentions: BTreeSet::new(),
        }
    }

    /// The value of a fact.
    pub fn fact(&self, name: &str) -> Option<&str> {
        self.facts.get(name).map(String::as_str)
    }

    /// The value of a note, or an empty string.
    pub fn note(&self, name: &str) -> &str {
        self.notes.get(name).map_or("", String::as_str)
    }

    /// Whether both have the same definition, whatever their owners and comments are.
    pub fn is_defined_as(&self, other: &Self) -> bool {
        let mut facts = self.facts.keys().chain(other.facts.keys());
        facts.all(|fact| {
            matches!(fact.as_str(), "owner" | "comment") || self.fact(fact) == other.fact(fact)
        })
    }

    /// The objects that come with it into a stream's scope. A sequence that is only mentioned does
    /// not, because it would lack the publisher's value.
    pub fn list_required(&self) -> impl Iterator<Item = &ObjectId> {
        let is_sequence =
            |id: &ObjectId| matches!(id.kind, ObjectKind::Sequence | ObjectKind::Identity);
        let mentioned = self.mentions.iter().filter(move |id| !is_sequence(id));
        self.needs.iter().chain(mentioned)
    }

    /// The unquoted name of a table.
    pub fn table_name(&self) -> Option<TableName> {
        let is_table = self.id.kind == ObjectKind::Table;
        is_table.then(|| TableName::new(self.schema.as_str(), self.note("unquoted")))
    }

    /// The table of which this one is a partition.
    pub(crate) fn partition_parent(&self) -> Option<ObjectId> {
        let parent = self.fact("partition of")?;
        Some(ObjectId::new(ObjectKind::Table, parent))
    }

    /// For a kind that only pg_dump can create: the OIDs of its system catalog and of the object.
    pub fn dump_address(&self) -> Option<(u32, u32)> {
        let (class, oid) = self.note("address").split_once(' ')?;
        class.parse().ok().zip(oid.parse().ok())
    }

    pub(crate) fn kind(&self) -> ObjectKind {
        self.id.kind
    }

    /// Whether it comes and goes with its counterpart in a parent table, or with its view.
    pub(crate) fn is_inherited(&self) -> bool {
        self.notes.contains_key("inherited")
    }

    /// The place of a column in its table, or the depth of an index in its partition tree.
    pub(crate) fn position(&self) -> i32 {
        self.note("position").parse().unwrap_or_default()
    }

    /// The role that owns it or its table.
    pub(crate) fn owner(&self) -> &str {
        self.fact("owner").unwrap_or_else(|| self.note("owner"))
    }

    /// The privileges that PostgreSQL gives a new object of this kind.
    pub(crate) fn initial_grants(&self) -> BTreeSet<PrivilegeGrant> {
        let privilege = self.notes.get("public").into_iter();
        privilege
            .map(|privilege| PrivilegeGrant::new("PUBLIC", privilege, false))
            .collect()
    }
}

/// The objects of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogSchema {
    /// The objects by identity.
    pub objects: BTreeMap<ObjectId, CatalogObject>,
}

impl CatalogSchema {
    /// The object with this identity.
    pub fn get(&self, id: &ObjectId) -> Option<&CatalogObject> {
        self.objects.get(id)
    }

    /// A column's default or identity, which has the column's name.
    pub(crate) fn get_part(&self, column: &ObjectId, kind: ObjectKind) -> Option<&CatalogObject> {
        self.get(&ObjectId::new(kind, &column.name))
    }

    /// The object followed by the tables of which it is a partition.
    pub fn ancestors<'a>(
        &'a self,
        id: &ObjectId,
    ) -> impl Iterator<Item = &'a CatalogObject> + use<'a> {
        std::iter::successors(self.get(id), |table| self.get(&table.partition_parent()?))
    }

    /// The tables that hold the rows of `table`: itself, or its partitions that have none below.
    pub(crate) fn list_leaves(&self, table: &ObjectId) -> Vec<&CatalogObject> {
        let is_leaf = |one: &&CatalogObject| one.fact("partition key").is_none();
        if let Some(plain) = self.get(table).filter(is_leaf) {
            return vec![plain];
        }
        let is_below = |leaf: &&CatalogObject| self.ancestors(&leaf.id).any(|one| one.id == *table);
        let leaves = self.of_kind(ObjectKind::Table).filter(is_leaf);
        leaves.filter(is_below).collect()
    }

    /// The objects of one kind.
    pub fn of_kind(&self, kind: ObjectKind) -> impl Iterator<Item = &CatalogObject> {
        let from = self.objects.range(ObjectId::new(kind, "")..);
        from.map(|(_, object)| object)
            .take_while(move |object| object.kind() == kind)
    }

    /// For each object, the objects that are part of it.
    pub fn parts(&self) -> BTreeMap<&ObjectId, Vec<&CatalogObject>> {
        let mut parts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for object in self.objects.values() {
            if let Some(parent) = &object.parent {
                parts.entry(parent).or_default().push(object);
            }
        }
        parts
    }

    /// For each object, the objects that need it.
    pub(crate) fn dependents(&self) -> BTreeMap<&ObjectId, Vec<&CatalogObject>> {
        let mut dependents: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for object in self.objects.values() {
            for need in &object.needs {
                dependents.entry(need).or_default().push(object);
            }
        }
        dependents
    }
}

/// The columns among an entry of [`CatalogSchema::parts`], in order.
pub(crate) fn select_columns<'a>(parts: Option<&Vec<&'a CatalogObject>>) -> Vec<&'a CatalogObject> {
    let parts = parts.into_iter().flatten().copied();
    let mut columns = Vec::from_iter(parts.filter(|one| one.kind() == ObjectKind::Column));
    columns.sort_by_key(|column| column.position());
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_found_by_its_name() {
        for (kind, name, _) in ObjectKind::ALL {
            assert_eq!((kind.name(), ObjectKind::named(name)), (name, Some(kind)));
        }
    }
}

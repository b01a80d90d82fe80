//! Turns differences into statements.
//!
//! Rows in the old shape may still be on their way. The early steps therefore only let the target
//! accept more, and the late steps restrict and drop once those rows have arrived. No statement
//! uses CASCADE.
//!
//! A statement on a partitioned table also changes its partitions, and default privileges change
//! new objects. A caller that needs an exact result describes the target and plans again.

pub(crate) mod confinement;
mod existing_rows;
pub(crate) mod grants;
mod planner;
mod properties;
mod selection;
pub(crate) mod statements;

use std::collections::BTreeSet;

use walbraid_schemas::sandbox::StatementSandbox;

use crate::object::{CatalogSchema, ObjectId};

/// When a step may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepTiming {
    /// At once, and it must commit before the next step: an enum label cannot be used earlier.
    First,
    /// At once.
    Early,
    /// When the target has the source's rows.
    Late,
    /// When replication has ended, because a trigger or rule would fire on replicated rows.
    Cutover,
}

/// The effect of a step on its object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepAction {
    /// Creates it.
    Create,
    /// Drops it.
    Drop,
    /// Gives it the source's name.
    Rename,
    /// Changes the fact of this name, such as `type`, `comment` or `row security`.
    Alter(String),
    /// SET NOT NULL if true, or else DROP NOT NULL, on a column and on those that inherit it.
    Require(bool),
    /// Gives a role privileges on it.
    Grant,
    /// Takes privileges on it from a role.
    Revoke,
}

impl StepAction {
    pub(crate) fn alter(fact: &str) -> Self {
        Self::Alter(fact.to_owned())
    }

    /// Whether replication can continue correctly if the subscriber refuses the step.
    pub(crate) fn is_optional(&self) -> bool {
        matches!(self, Self::Alter(fact) if properties::FACTS.contains(&fact.as_str()))
    }
}

/// Why a step leaves rows that only a copy of the table can make equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyNeed {
    /// The table is new, so it lacks any rows that the source has.
    NewTable(ObjectId),
    /// The values of a column are unknown.
    UnknownValues(ObjectId),
    /// The values of this quoted column are unknown, unless all are NULL on the source.
    UnlessNull(ObjectId, String),
}

/// One statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigrationStep {
    /// The object that it concerns.
    pub object: ObjectId,
    /// Its effect. Callers decide on this, and never on the SQL.
    pub action: StepAction,
    /// The SQL, without a final semicolon.
    pub sql: String,
    /// When it may run.
    pub timing: StepTiming,
    /// The copy that must be requested in the same transaction.
    pub copy: Option<CopyNeed>,
    /// If the values cannot be cast: the statement that works once the table is empty.
    pub on_empty_table: Option<String>,
    /// Set if reading the SQL can run a role's code, or depends on the search path.
    pub sandbox: Option<StatementSandbox>,
}

impl MigrationStep {
    /// The SQL to run, in its sandbox if it has one.
    pub fn confine(&self) -> String {
        (self.sandbox.as_ref()).map_or_else(|| self.sql.clone(), |one| one.wrap(&self.sql))
    }
}

/// The statements that make the target like the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationPlan {
    /// The statements, in order.
    pub steps: Vec<MigrationStep>,
    /// The differences that no step removes, each with its remedy.
    pub left: Vec<(ObjectId, String)>,
    /// The quoted roles that the steps name.
    pub roles: BTreeSet<String>,
}

impl MigrationPlan {
    /// Plans the statements. Without `allows_drop`, no extra object is dropped, and no table or
    /// column is created that may be a renamed one.
    pub fn new(source: &CatalogSchema, target: &CatalogSchema, allows_drop: bool) -> Self {
        let selection = selection::ObjectSelection::new(source, target, allows_drop);
        planner::MigrationPlanner::new(source, target, selection).plan()
    }
}

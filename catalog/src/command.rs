//! Plans the statements that repeat one of the publisher's DDL commands on the subscriber.
//!
//! A command is repeated in two stages. [`CommandPlanner::plan_names`] drops and renames. The
//! caller then describes the subscriber's subjects, and [`CommandPlanner::plan_objects`] plans the
//! way from there to the publisher's descriptions. What is already done therefore needs no step.
//! Policies, privileges and comments follow.
//!
//! Structure is changed by the apply role, and code by its owner, in a sandbox. Only an expression
//! that runs while rows are applied needs a trusted owner. No structure may name walbraid's own
//! schemas. In a cascade, an owner also creates its structure itself.

mod access;
mod admission;
mod label;
mod merging;
mod names;
mod overlay;
mod owners;
mod policies;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::Stop;
use walbraid_schemas::ddl::{CAPTURE_SCHEMA, ChangeSubject, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sandbox::{SANDBOX_SCHEMA_PREFIX, StatementSandbox};
use walbraid_schemas::sql::quote::{identifier, qualified, readable};

pub use self::access::{AccessHolder, AccessHolders, AccessPlanner, HolderName};
pub use self::admission::TRUST_HINT;
pub use self::label::ObjectLabel;
use crate::deferred::DeferredStatement;
use crate::name::{former_name, split_identifier, unquote_table};
use crate::object::{CatalogObject, ObjectId, ObjectKind};

/// The subscriber's version, apply role and trust settings.
#[derive(Clone, Debug, Default)]
pub struct SubscriberRules {
    /// Its major version.
    pub major: u32,
    /// The unquoted apply role.
    pub role: String,
    /// The roles whose code may run as the apply role, apart from the publisher's superusers.
    pub trusted_roles: Vec<String>,
    /// Its own writes are replicated back, so it has its own ranges of sequence values.
    pub is_two_way: bool,
    /// Grants are applied instead of reported.
    pub replicates_grants: bool,
    /// The unquoted roles as which the apply role can act, if the subscriber captures its own DDL.
    pub acting_roles: BTreeSet<String>,
}

/// The consequence of a failed step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StepFailure {
    /// The stream stops.
    Stop,
    /// The stream stops, unless the object does not exist.
    StopIfPresent,
    /// It is reported.
    Report,
    /// It is reported, unless the object does not exist.
    ReportIfPresent,
    /// Nothing.
    Ignore,
}

/// One statement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CommandStep {
    /// The object, for an error or a report.
    pub object: ObjectLabel,
    /// The statement, followed by those to try if it fails.
    pub statements: Vec<String>,
    /// The statement that works once the table is empty, if that is another one.
    pub on_empty_table: Option<String>,
    /// The table whose rows can make it fail.
    pub table: Option<TableName>,
    /// For a step that checks the rows against a constraint or a unique index: its quoted name.
    pub constraint: Option<String>,
    /// For such a step that also adds it: the statement to store if it has to wait for a copy.
    pub addition: Option<DeferredStatement>,
    /// For a step that drops a column's default or changes its type: the quoted column.
    pub column: Option<String>,
    /// The quoted table or type, if the step has PostgreSQL check its dependents again.
    pub rechecked: Option<String>,
    /// Whether the statement drops something, and could end with CASCADE.
    pub is_drop: bool,
    /// For a step that creates an index which the publisher built concurrently: that index.
    pub concurrent_index: Option<CatalogObject>,
    /// A query that must return a row, or the step is skipped.
    pub condition: Option<String>,
    /// For a statement that can run no code: the quoted role whose privileges the server checks.
    pub role: Option<String>,
    /// Set if the statements run in a sandbox.
    pub sandbox: Option<StatementSandbox>,
    /// Set if the apply role may run them instead: the SQL that must then follow, if any.
    pub bypass: Option<String>,
    /// The consequence if it fails.
    pub failure: StepFailure,
}

impl CommandStep {
    fn new(object: impl Into<ObjectLabel>, sql: String, failure: StepFailure) -> Self {
        Self {
            object: object.into(),
            statements: vec![sql],
            on_empty_table: None,
            table: None,
            constraint: None,
            addition: None,
            column: None,
            rechecked: None,
            is_drop: false,
            concurrent_index: None,
            condition: None,
            role: None,
            sandbox: None,
            bypass: None,
            failure,
        }
    }
}

/// The outcome of one stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommandPlan {
    /// Queries that must return no row before the steps run, each with its error.
    pub guards: Vec<(String, Stop)>,
    /// The statements, in order.
    pub steps: Vec<CommandStep>,
    /// The objects that are not carried, each with the reason.
    pub reports: Vec<(ObjectLabel, String)>,
    /// Like `reports`, for code that would run as the apply role without being trusted.
    pub untrusted_reports: Vec<(ObjectLabel, String)>,
    /// Like `reports`, for what a comparison of the schemas does not show.
    pub uncompared_reports: Vec<(String, String)>,
    /// The tables whose existing rows have unknown values afterwards.
    pub copies: BTreeSet<TableName>,
    /// The tables that the steps create.
    pub created: BTreeSet<TableName>,
    /// The subscriber must be described again after the steps, for a further plan.
    pub has_more: bool,
}

impl CommandPlan {
    fn report(&mut self, object: impl Into<ObjectLabel>, reason: String) {
        self.reports.push((object.into(), reason));
    }
}

/// Plans one schema change.
#[derive(Debug)]
pub struct CommandPlanner<'a> {
    change: &'a SchemaChange,
    rules: &'a SubscriberRules,
    merged_tables: &'a [TableName],
    /// For each called function that leads to an untrusted owner's code: that owner.
    untrusted_calls: BTreeMap<String, String>,
}

impl<'a> CommandPlanner<'a> {
    /// A planner for `change`, from which [`omit_tables`] has removed what the consumer skips.
    pub fn new(change: &'a SchemaChange, rules: &'a SubscriberRules) -> Self {
        Self {
            change,
            rules,
            merged_tables: &[],
            untrusted_calls: BTreeMap::new(),
        }
    }

    /// Names those of the command's new tables that another stream already fills.
    pub fn with_merged_tables(mut self, tables: &'a [TableName]) -> Self {
        self.merged_tables = tables;
        self
    }

    /// The functions that trusted owners' tables and domains call.
    pub fn list_trusted_calls(&self) -> BTreeSet<&'a String> {
        let trusted = self.subjects().filter(|one| self.trusts(one));
        let with_rows = trusted.filter(|one| admission::has_row_code(one));
        let described = with_rows.flat_map(|subject| &subject.objects);
        described.flat_map(|one| &one.calls).collect()
    }

    /// Notes that one of those functions leads to the code of an untrusted `owner`.
    pub fn distrust_call(&mut self, function: &str, owner: String) {
        self.untrusted_calls.insert(function.to_owned(), owner);
    }

    /// The views and routines that the command defines, and whose owners are not trusted.
    pub fn list_untrusted_code(&self) -> Vec<&'a ChangeSubject> {
        let is_code = |one: &ChangeSubject| !admission::has_row_code(one);
        let present = self.subjects().filter(|one| !one.is_dropped());
        Vec::from_iter(present.filter(|one| is_code(one) && !self.trusts(one)))
    }

    /// The quoted tables, other than the subjects, that the subscriber's description must include.
    pub fn related_tables(&self) -> Vec<String> {
        let mut tables = BTreeSet::new();
        for object in self.subjects().flat_map(|subject| &subject.objects) {
            tables.extend(object.facts.get("partition of").cloned());
            if object.facts.contains_key("owned by") {
                tables.extend(object.notes.get("table").cloned());
            }
        }
        tables.into_iter().collect()
    }

    fn subjects(&self) -> impl Iterator<Item = &'a ChangeSubject> + use<'a> {
        self.change.subjects.iter().filter(|one| is_carried(one))
    }

    fn trusts(&self, subject: &ChangeSubject) -> bool {
        subject.is_superuser || self.rules.trusted_roles.contains(&subject.owner)
    }
}

/// Removes the tables that `is_skipped` names, and the foreign keys that reference them. A table
/// that is renamed from or to such a name stays.
pub fn omit_tables(change: &mut SchemaChange, is_skipped: impl Fn(&TableName) -> bool) {
    change.subjects.retain_mut(|subject| {
        subject.objects.retain(|object| {
            let referenced = object.notes.get("references");
            !referenced
                .and_then(|name| unquote_table(name))
                .is_some_and(|table| is_skipped(&table))
        });
        let name = subject.target.clone().unwrap_or(subject.table_name());
        let was_skipped = former_name(subject).is_none_or(|former| is_skipped(&former));
        !(subject.is_table() && is_skipped(&name) && was_skipped)
    });
    if let Some(access) = &mut change.access {
        access.retain(|one| !(one.subject.is_table() && is_skipped(&one.subject.table_name())));
    }
}

/// The subject as a message names it.
pub fn label_subject(subject: &ChangeSubject) -> String {
    let kind = match subject.kind.as_str() {
        "ROUTINE" => "function".to_owned(),
        kind => kind.to_lowercase(),
    };
    match subject.kind.as_str() {
        "SCHEMA" | "EXTENSION" => format!("{kind} {}", subject.name),
        access::DEFAULT_PRIVILEGES => {
            let (owner, objects) = (&subject.owner, subject.name.to_lowercase());
            match subject.schema.as_str() {
                "" => format!("future {objects} of {owner}"),
                schema => format!("future {objects} of {owner} in schema {schema}"),
            }
        }
        _ => format!("{kind} {}", readable(&subject.schema, &subject.name)),
    }
}

/// False for an object in a schema of PostgreSQL or of walbraid.
fn is_carried(subject: &ChangeSubject) -> bool {
    let is_system = subject.schema.starts_with("pg_") && subject.kind != "EXTENSION";
    let mut former = subject.renames.iter().filter_map(|one| one.schema.as_ref());
    !(is_system || is_own_schema(&subject.schema) || former.any(|one| is_own_schema(one)))
}

fn is_own_schema(name: &str) -> bool {
    [
        "walbraid",
        CAPTURE_SCHEMA,
        "walbraid_gate",
        "walbraid_setup",
        "walbraid_views",
        "information_schema",
    ]
    .contains(&name)
        || name.starts_with(SANDBOX_SCHEMA_PREFIX)
}

/// The subject as SQL writes it after its keyword, under this schema and name.
fn reference(subject: &ChangeSubject, schema: &str, name: &str) -> String {
    match (subject.kind.as_str(), &subject.arguments) {
        ("SCHEMA" | "EXTENSION", _) => identifier(name),
        (_, Some(arguments)) => format!("{}({arguments})", qualified(schema, name)),
        _ => qualified(schema, name),
    }
}

/// The identity of a subject that can have parts.
fn whole_id(subject: &ChangeSubject) -> ObjectId {
    let kind = match subject.kind.as_str() {
        "DOMAIN" => ObjectKind::Domain,
        "VIEW" => ObjectKind::View,
        "MATERIALIZED VIEW" => ObjectKind::MaterializedView,
        _ => ObjectKind::Table,
    };
    ObjectId::new(kind, qualified(&subject.schema, &subject.name))
}

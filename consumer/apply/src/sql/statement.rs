//! The SQL text of one kind of change on one mapped table, made once and kept.
//!
//! A [`Shape`] says all that the text depends on: the operation, which columns of the new row are
//! not sent (unchanged TOAST, column lists), where the lookup's values come from, and which of them
//! are NULL where an index could tell. Texts are kept by shape inside the `Mapped` they belong
//! to, shared by all workers; each has a number that is unique in the process, by which a worker
//! knows what it has prepared on its connection.
//!
//! All names are qualified and quoted, operators too. Parameters are typed by the subscriber's
//! column, so that the server infers nothing. Their order is the contract with
//! [`crate::change::binding`]: the sent columns of the new row that the statement assigns or
//! compares (a generated column), in the publisher's order, then the lookup's columns in its own
//! order where they come from the old row. Where no key finds the row, the lookup's are those of
//! another statement (`sql::locator`).

pub(crate) mod guarded;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crate::sql::condition::{condition, followed};
use crate::sql::count_check::{ExpectedCount, checking_sql};
use crate::sql::generated::GeneratedChecks;
use crate::sql::locator::Locator;
use crate::sql::missed_update::noting_sql;
use crate::sql::parameters::Parameters;
use crate::table::column::{MappedColumn, Operation};
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Lookup;
use crate::table::relation::Relation;
use crate::text::quote;

/// Most shapes kept for a table; above it all are forgotten and made anew (and prepared anew).
const SHAPES_MAX: usize = 512;

/// A set of places among a table's columns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mask {
    // No table of up to 64 columns costs an allocation or a call.
    low: u64,
    rest: Vec<u64>,
}

impl Mask {
    /// Empties the set, keeping its memory.
    pub fn clear(&mut self) {
        self.low = 0;
        self.rest.clear();
    }

    /// Adds a place.
    pub fn insert(&mut self, place: usize) {
        if place < 64 {
            self.low |= 1 << place;
            return;
        }
        let word = place / 64 - 1;
        if self.rest.len() <= word {
            self.rest.resize(word + 1, 0);
        }
        self.rest[word] |= 1 << (place % 64);
    }

    /// True if the place is in the set.
    pub fn contains(&self, place: usize) -> bool {
        if place < 64 {
            return self.low & (1 << place) != 0;
        }
        self.rest
            .get(place / 64 - 1)
            .is_some_and(|word| word & (1 << (place % 64)) != 0)
    }

    /// The first 64 places as bits, if there are no others.
    pub(crate) fn bits(&self) -> Option<u64> {
        self.rest.is_empty().then_some(self.low)
    }

    /// True if nothing is in the set.
    pub fn is_empty(&self) -> bool {
        self.low == 0 && self.rest.is_empty()
    }
}

/// All that a statement's text depends on, besides the mapped table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shape {
    /// The operation.
    pub operation: Operation,
    /// Columns of the new row, in the publisher's order, that are not sent.
    pub absent: Mask,
    /// Those of the old row that are NULL, where that is told apart
    /// ([`Nulls::Apart`](crate::table::lookup::Nulls)).
    pub nulls: Mask,
}

/// How many rows the statement must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// Nothing is expected of its count.
    Anything,
    /// One row; none means that the row to be updated was not found (`missing::Answer`).
    UpdatedRow,
    /// One row; none means that the row to be deleted was not found, likewise.
    DeletedRow,
}

/// True if a trigger of the subscriber may keep a row from being changed: that none was changed
/// does not tell that none is there. So the statement looks for the row as well, and counts it once
/// more.
pub(crate) fn may_be_kept(expect: Expect, relation: &Relation) -> bool {
    let triggers = relation.triggers;
    match expect {
        Expect::Anything => false,
        Expect::UpdatedRow => triggers.before_update,
        Expect::DeletedRow => triggers.before_delete,
    }
}

/// A statement's text, and how its parameters are given.
#[derive(Debug)]
pub struct Statement {
    id: u64,
    sql: String,
    parameter_types: Vec<u32>,
    parameter_columns: Vec<usize>,
    binary: Vec<bool>,
    expect: Expect,
    locator: Option<Locator>,
    noting_form: OnceLock<Option<Box<Statement>>>,
    checking_forms: [OnceLock<Box<Statement>>; 3],
}

impl Statement {
    pub(crate) fn new(text: StatementText, expect: Expect) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        let StatementText {
            mut sql,
            parameter_types,
            parameter_columns,
            binary,
            locator,
        } = text;
        sql.shrink_to_fit();
        Self {
            id,
            sql,
            parameter_types,
            parameter_columns,
            binary,
            expect,
            locator,
            noting_form: OnceLock::new(),
            checking_forms: Default::default(),
        }
    }

    /// The form of this UPDATE that notes a missing row itself, if there is one.
    pub(crate) fn noting_form(&self, mapped: &ColumnMap) -> Option<&Self> {
        let build = || {
            let returns_rows = mapped.columns().iter().any(|column| !column.writable);
            noting_sql(&self.sql, returns_rows, mapped.relation().oid).map(|sql| self.with_sql(sql))
        };
        self.noting_form.get_or_init(build).as_deref()
    }

    /// The form of this batched or folded UPDATE or DELETE that checks its row count itself.
    pub(crate) fn checking_form(&self, expected: ExpectedCount) -> &Self {
        self.checking_forms[expected as usize]
            .get_or_init(|| self.with_sql(checking_sql(&self.sql, expected)))
    }

    fn with_sql(&self, sql: String) -> Box<Self> {
        let text = StatementText {
            sql,
            parameter_types: self.parameter_types.clone(),
            parameter_columns: self.parameter_columns.clone(),
            binary: self.binary.clone(),
            locator: None,
        };
        Box::new(Self::new(text, self.expect))
    }

    /// A number that no other statement of this process has.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The text.
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// Type of each parameter, to be named in Parse.
    pub fn parameter_types(&self) -> &[u32] {
        &self.parameter_types
    }

    /// The relation's column that parameter `$number` is for.
    pub(crate) fn parameter_column(&self, number: usize) -> Option<usize> {
        let place = number.checked_sub(1)?;
        self.parameter_columns.get(place).copied()
    }

    /// Whether each parameter is given in binary form.
    pub fn binary(&self) -> &[bool] {
        &self.binary
    }

    /// What finds its row before it, where no key does.
    pub fn locator(&self) -> Option<&Locator> {
        self.locator.as_ref()
    }

    /// Its own parameters, of all that were built for the change: those that only find the row are
    /// the last ones.
    pub fn parameters<'a>(&self, all: &'a Parameters) -> impl Iterator<Item = Option<&'a [u8]>> {
        all.values().take(self.parameter_types.len())
    }

    /// What its CommandComplete must say.
    pub fn expect(&self) -> Expect {
        self.expect
    }
}

/// The statements of one mapped table, by shape. The whole-row forms cost no lock.
#[derive(Debug, Default)]
pub(crate) struct TableStatements {
    whole: [OnceLock<Arc<Statement>>; 6],
    partial: Mutex<HashMap<Shape, Arc<Statement>>>,
}

impl TableStatements {
    /// The statement of that shape.
    pub(crate) fn statement(&self, mapped: &ColumnMap, shape: &Shape) -> Arc<Statement> {
        if shape.absent.is_empty() && shape.nulls.is_empty() {
            let made =
                self.whole[shape.operation as usize].get_or_init(|| Arc::new(write(mapped, shape)));
            return Arc::clone(made);
        }
        let mut partial = self.partial.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(made) = partial.get(shape) {
            return Arc::clone(made);
        }
        if partial.len() >= SHAPES_MAX {
            partial.clear();
        }
        let made = Arc::new(write(mapped, shape));
        partial.insert(shape.clone(), Arc::clone(&made));
        made
    }
}

/// A text in the making: SQL and its parameters.
#[derive(Debug, Default)]
pub(crate) struct StatementText {
    pub(crate) sql: String,
    parameter_types: Vec<u32>,
    /// Places among the relation's columns.
    parameter_columns: Vec<usize>,
    binary: Vec<bool>,
    locator: Option<Locator>,
}

impl StatementText {
    /// A text without parameters.
    pub(crate) fn new(sql: String) -> Self {
        Self {
            sql,
            ..Self::default()
        }
    }

    /// A text whose parameters have these types, all given as text; each is for many rows, and
    /// none for a column by itself.
    pub(crate) fn of_types(sql: String, parameter_types: Vec<u32>) -> Self {
        Self {
            sql,
            binary: vec![false; parameter_types.len()],
            parameter_types,
            ..Self::default()
        }
    }

    /// A new parameter of that column's type; answers `$n`.
    pub(crate) fn parameter(&mut self, relation: &Relation, target: &MappedColumn) -> String {
        let type_oid = relation.columns[target.column].type_oid;
        self.parameter_types.push(type_oid);
        self.parameter_columns.push(target.column);
        self.binary.push(target.binary);
        format!("${}", self.parameter_types.len())
    }

    /// Has the statement fail where a value that the subscriber made differs.
    fn returning(&mut self, generated: GeneratedChecks) {
        if let Some(guard) = generated.guard() {
            self.sql += " RETURNING ";
            self.sql += &guard;
        }
    }
}

fn write(mapped: &ColumnMap, shape: &Shape) -> Statement {
    let mut text = StatementText::default();
    let expect = match shape.operation {
        Operation::Insert => {
            insert(mapped, &shape.absent, &mut text);
            Expect::Anything
        }
        Operation::UpdateByNew | Operation::UpdateByOld => {
            update(mapped, shape, &mut text);
            Expect::UpdatedRow
        }
        Operation::MoveByNew | Operation::MoveByOld => {
            move_row(mapped, shape, &mut text);
            Expect::UpdatedRow
        }
        Operation::Delete => {
            let condition = found_by(mapped, shape, &[], &mut text);
            let target = mapped.relation().target_sql();
            text.sql = format!("DELETE FROM {target} AS t WHERE {condition}");
            if may_be_kept(Expect::DeletedRow, mapped.relation()) {
                let (sql, found) = (&text.sql, found(mapped, &condition));
                text.sql =
                    format!("WITH gone AS ({sql} RETURNING 1) SELECT FROM gone UNION ALL {found}");
            }
            Expect::DeletedRow
        }
    };
    Statement::new(text, expect)
}

fn insert(mapped: &ColumnMap, absent: &Mask, text: &mut StatementText) {
    let relation = mapped.relation();
    let mut names = Vec::new();
    let mut values = Vec::new();
    let mut generated = GeneratedChecks::default();
    for (place, target) in mapped.columns().iter().enumerate() {
        if absent.contains(place) {
            continue;
        }
        let column = &relation.columns[target.column];
        let parameter = text.parameter(relation, target);
        if target.writable {
            names.push(quote::identifier(&column.name));
            values.push(parameter);
        } else {
            generated.must_equal(column, &parameter);
        }
    }
    let target = relation.sql();
    text.sql = if names.is_empty() {
        format!("INSERT INTO {target} DEFAULT VALUES")
    } else {
        let overriding = if mapped.overrides_identity() {
            " OVERRIDING SYSTEM VALUE"
        } else {
            ""
        };
        let (names, values) = (names.join(", "), values.join(", "));
        format!("INSERT INTO {target} ({names}){overriding} VALUES ({values})")
    };
    text.returning(generated);
}

fn update(mapped: &ColumnMap, shape: &Shape, text: &mut StatementText) {
    let (parameters, generated) = new_parameters(mapped, shape, text);
    let condition = found_by(mapped, shape, &parameters, text);
    let guard = generated.guard();
    let looks = may_be_kept(Expect::UpdatedRow, mapped.relation());
    let returned = guard.or_else(|| looks.then(|| "1".to_owned()));
    text.sql = assign(mapped, shape.operation, &parameters, &condition, returned);
    if looks {
        let (sql, found) = (&text.sql, found(mapped, &condition));
        text.sql = format!("WITH stays AS ({sql}) SELECT FROM stays UNION ALL {found}");
    }
}

/// The row that meets the condition, as it was before the statement.
fn found(mapped: &ColumnMap, condition: &str) -> String {
    let target = mapped.relation().target_sql();
    format!("SELECT FROM {target} AS t WHERE {condition}")
}

/// Parameters for what the operation takes from the new row, by column, and what must come out.
fn new_parameters(
    mapped: &ColumnMap,
    shape: &Shape,
    text: &mut StatementText,
) -> (Vec<String>, GeneratedChecks) {
    let relation = mapped.relation();
    let mut generated = GeneratedChecks::default();
    let mut parameters = vec![String::new(); mapped.columns().len()];
    for (place, target) in mapped.columns().iter().enumerate() {
        if shape.absent.contains(place) || !shape.operation.takes(target) {
            continue;
        }
        parameters[place] = text.parameter(relation, target);
        if !target.writable {
            generated.must_equal(&relation.columns[target.column], &parameters[place]);
        }
    }
    (parameters, generated)
}

/// The UPDATE of the row that meets the condition.
fn assign(
    mapped: &ColumnMap,
    operation: Operation,
    parameters: &[String],
    condition: &str,
    returned: Option<String>,
) -> String {
    let relation = mapped.relation();
    let sent = mapped.columns().iter().zip(parameters);
    let assigned =
        sent.filter(|(target, parameter)| operation.assigns(target) && !parameter.is_empty());
    let mut assignments: Vec<String> = assigned
        .map(|(target, parameter)| {
            let name = quote::identifier(&relation.columns[target.column].name);
            format!("{name} = {parameter}")
        })
        .collect();
    if assignments.is_empty() {
        assignments.extend(touch(mapped));
    }
    let target = relation.target_sql();
    if assignments.is_empty() {
        // Nothing of it can be assigned: the row must be there, and that is all.
        let returned = returned.map_or_else(String::new, |value| format!(" {value}"));
        return format!("SELECT{returned} FROM {target} AS t WHERE {condition} FOR NO KEY UPDATE");
    }
    let returning = returned.map_or_else(String::new, |value| format!(" RETURNING {value}"));
    let assignments = assignments.join(", ");
    format!("UPDATE {target} AS t SET {assignments} WHERE {condition}{returning}")
}

/// An assignment that changes nothing, for an UPDATE none of whose columns is sent or assignable.
pub(crate) fn touch(mapped: &ColumnMap) -> Option<String> {
    let target = mapped
        .columns()
        .iter()
        .find(|target| target.writable && !target.always)?;
    let name = quote::identifier(&mapped.relation().columns[target.column].name);
    Some(format!("{name} = t.{name}"))
}

/// An UPDATE where the identity columns that no UPDATE may name stay as they are, and DELETE and
/// INSERT where one differs: the row itself tells. What is not sent, and what only the subscriber
/// has, is taken over from the row that goes.
fn move_row(mapped: &ColumnMap, shape: &Shape, text: &mut StatementText) {
    let (parameters, generated) = new_parameters(mapped, shape, text);
    let condition = found_by(mapped, shape, &parameters, text);
    text.sql = move_sql(mapped, shape.operation, &parameters, &condition, &generated);
    if may_be_kept(Expect::UpdatedRow, mapped.relation()) {
        text.sql += " UNION ALL ";
        text.sql += &found(mapped, &condition);
    }
}

fn move_sql(
    mapped: &ColumnMap,
    operation: Operation,
    parameters: &[String],
    condition: &str,
    generated: &GeneratedChecks,
) -> String {
    let relation = mapped.relation();
    let mut names = Vec::new();
    let mut values = Vec::new();
    for (place, column) in relation.columns.iter().enumerate() {
        if column.generated {
            continue;
        }
        let name = quote::identifier(&column.name);
        let source = mapped
            .columns()
            .iter()
            .position(|target| target.column == place);
        let sent = source
            .map(|source| parameters[source].as_str())
            .filter(|sent| !sent.is_empty());
        values.push(sent.map_or_else(|| format!("gone.{name}"), str::to_owned));
        names.push(name);
    }
    let same = same_identity(mapped, parameters);
    let returned = generated.guard().unwrap_or_else(|| "1".to_owned());
    let stays = assign(
        mapped,
        operation,
        parameters,
        &format!("{condition} AND {same}"),
        Some(returned.clone()),
    );
    format!(
        "WITH stays AS ({stays}), \
         gone AS (DELETE FROM {} AS t WHERE {condition} AND NOT ({same}) RETURNING t.*), \
         came AS (INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM gone \
         RETURNING {returned}) \
         SELECT FROM stays UNION ALL SELECT FROM came",
        relation.target_sql(),
        relation.sql(),
        names.join(", "),
        values.join(", "),
    )
}

/// The row has the values that are sent for its `GENERATED ALWAYS AS IDENTITY` columns; these are
/// integers, and never NULL.
fn same_identity(mapped: &ColumnMap, parameters: &[String]) -> String {
    let sent = mapped.columns().iter().zip(parameters);
    let fixed = sent.filter(|(target, parameter)| target.always && !parameter.is_empty());
    let terms: Vec<String> = fixed
        .map(|(target, parameter)| {
            let name = quote::identifier(&mapped.relation().columns[target.column].name);
            format!("t.{name} OPERATOR(pg_catalog.=) {parameter}")
        })
        .collect();
    match terms.is_empty() {
        true => "true".to_owned(),
        false => terms.join(" AND "),
    }
}

/// The condition that finds the row: by the parameters of the new row, or by new ones for the old
/// row. Where no key finds it, what finds it before.
fn found_by(mapped: &ColumnMap, shape: &Shape, new: &[String], text: &mut StatementText) -> String {
    if matches!(mapped.lookup(), Lookup::Row(_)) {
        text.locator = Some(Locator::new(mapped, shape, new));
        return condition(mapped, &[]);
    }
    let columns = mapped.lookup().columns();
    let by_new = columns.iter().map(|column| new[column.source].clone());
    if shape.operation.finds_by_new() {
        return condition(mapped, &by_new.collect::<Vec<_>>());
    }
    let relation = mapped.relation();
    let before = columns
        .iter()
        .map(|column| text.parameter(relation, &mapped.columns()[column.source]));
    let before: Vec<String> = before.collect();
    if shape.operation == Operation::Delete || !relation.triggers.follows {
        return condition(mapped, &before);
    }
    // What is not sent, or may not be assigned, is as it was.
    let after = by_new.zip(&before).map(|(new, old)| match new.is_empty() {
        true => old.clone(),
        false => new,
    });
    followed(mapped, &before, &after.collect::<Vec<_>>())
}

//! Guarded statements, which detect and resolve conflicts without a round trip.
//!
//! A guarded statement first tries the plain change, restricted to the case without a conflict. If
//! that changes no row, it calls `walbraid.apply_change` with a plan: the table's settings, and the
//! statements that the function may need. It returns one row if it changed one.
//!
//! Its parameters are the sent values of the new row, the lookup's values, and the transaction's
//! xid, commit LSN and commit time.

pub(crate) mod group;

use serde_json::{Map, Value, json};

use super::{Expect, Mask, Statement, StatementText, assign, move_sql};
use crate::resolution::{ConflictType, Handling, Resolution, Uniqueness, VALUE_CHARS_MAX};
use crate::sql::condition::{condition, conjunction, equal, followed, unprepared_condition};
use crate::sql::conversion::{from_text, to_text, type_without_length};
use crate::sql::generated::GeneratedChecks;
use crate::sql::locator;
use crate::table::column::{Moves, Operation};
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Lookup;
use crate::table::relation::{Column, Relation};
use crate::text::quote;

/// int8, pg_lsn and timestamptz.
const SOURCE_TYPES: [u32; 3] = [20, 3220, 1184];

/// int8, int2, int4, text, varchar and uuid, whose text depends on no setting.
const PLAIN_TYPES: [u32; 6] = [20, 21, 23, 25, 1043, 2950];

/// int8, int2, int4 and uuid, whose equal values have the same text.
const EXACT_TYPES: [u32; 4] = [20, 21, 23, 2950];

const BPCHAR: u32 = 1042;

/// Finds the row that `walbraid.apply_change` has locked.
const LOCKED: &str = "t.tableoid = $2 AND t.ctid = $3";

/// The kind of a row change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ChangeVerb {
    Insert,
    Update,
    Delete,
}

/// Everything that a guarded statement depends on, besides its table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GuardedShape {
    pub(crate) verb: ChangeVerb,
    /// The columns of the new row that have no value.
    pub(crate) absent: Mask,
    /// The change can violate a unique index.
    pub(crate) may_collide: bool,
    /// The plain change is not tried first.
    pub(crate) is_direct: bool,
    /// The change fails with a unique violation on any conflict, which is cheaper without one.
    pub(crate) is_optimistic: bool,
    /// The worker reads the row count before COMMIT. An optimistic UPDATE or DELETE then reports a
    /// conflict only by changing no row, which is cheaper still.
    pub(crate) is_counted: bool,
}

/// A table as it was mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TableShape {
    oid: u32,
    /// The number of its columns that are not generated.
    columns: usize,
}

impl TableShape {
    pub(crate) fn of(relation: &Relation) -> Self {
        let columns = relation.columns.iter().filter(|one| !one.generated);
        Self {
            oid: relation.oid,
            columns: columns.count(),
        }
    }

    /// A condition that is always true, and marks the table if it has gained a column.
    fn check_sql(&self) -> String {
        format!("walbraid.check_shape('{}', {})", self.oid, self.columns)
    }
}

/// The SQL expressions for a change's values.
#[derive(Default)]
struct GuardOperands {
    /// By published column; empty if the column has no value.
    new: Vec<String>,
    /// By lookup column.
    key: Vec<String>,
}

struct GuardedBuilder<'a> {
    map: &'a ColumnMap,
    handling: &'a Handling,
    shape: &'a GuardedShape,
    /// The statement's parameters.
    outer: GuardOperands,
    /// The same values within the function, which receives them as an array of text.
    inner: GuardOperands,
    /// The elements of that array.
    texts: Vec<String>,
    /// The names of those elements, quoted for an array literal: the new row's, then the key's.
    names: [Vec<String>; 2],
}

/// The guarded statement for changes of this shape.
pub(crate) fn guarded(map: &ColumnMap, handling: &Handling, shape: &GuardedShape) -> Statement {
    let mut text = StatementText::default();
    let mut guarded = GuardedBuilder::new(map, handling, shape);
    for place in 0..map.columns().len() {
        let (outer, inner) = match shape.verb == ChangeVerb::Delete || shape.absent.contains(place)
        {
            true => Default::default(),
            false => guarded.parameter(place, false, &mut text),
        };
        guarded.outer.new.push(outer);
        guarded.inner.new.push(inner);
    }
    for column in map.lookup().columns() {
        let (outer, inner) = guarded.parameter(column.source, true, &mut text);
        guarded.outer.key.push(outer);
        guarded.inner.key.push(inner);
    }
    add_source(&mut text);
    text.sql = guarded.sql();
    let expect = match shape.verb {
        ChangeVerb::Update if guarded.reports_by_count() => Expect::UpdatedRow,
        ChangeVerb::Delete if guarded.reports_by_count() => Expect::DeletedRow,
        _ => Expect::Anything,
    };
    Statement::new(text, expect)
}

/// A TRUNCATE of tables of which some must converge. Those keep the rows written after it.
pub(crate) fn guarded_truncate(map: &ColumnMap, handling: Option<&Handling>) -> Statement {
    let relation = map.relation();
    let target = quote::literal(&relation.target_sql());
    let mut text = StatementText::new(match handling.filter(|one| one.rules.is_convergent()) {
        None => format!("SELECT walbraid.truncate_older('', {target}, 'infinity')"),
        Some(handling) => format!(
            "SELECT walbraid.await_clock($3, {}), walbraid.truncate_older({stream}, {target}, $3), \
             walbraid.add_tombstone({stream}, '{}', '', $1, $2, $3)",
            handling.clock_skew_ms,
            relation.oid,
            stream = quote::literal(&handling.stream),
        ),
    });
    add_source(&mut text);
    Statement::new(text, Expect::Anything)
}

/// Stores a change of a skipped transaction. Its parameters are the stream, the commit LSN and the
/// change.
pub(crate) fn store_skipped() -> Statement {
    let sql = "INSERT INTO walbraid.skipped_changes_writer (stream, commit_lsn, change) \
               VALUES ($1, $2, $3)";
    Statement::new(
        StatementText::of_types(sql.to_owned(), vec![0; 3]),
        Expect::Anything,
    )
}

/// Ends a transaction whose INSERTs were plain. It requests a rerun if one of their tables has, or
/// may have had, a later delete, or if another stream could be deleting concurrently. Its
/// parameters are the source.
pub(crate) fn check_inserts(handling: &Handling, tables: &[TableShape]) -> Statement {
    let (stream, skew_ms) = (quote::literal(&handling.stream), handling.clock_skew_ms);
    // A constant of type regclass makes the plan depend on its table, and so on the triggers.
    let oids = Vec::from_iter(tables.iter().map(|one| format!("'{}'::regclass", one.oid)));
    let oids = oids.join(", ");
    let mut text = StatementText::new(format!(
        "SELECT FROM walbraid.check_inserts({stream}, ARRAY[{oids}]::oid[], {skew_ms}, $3)"
    ));
    if handling.checks_shape {
        let checks = Vec::from_iter(tables.iter().map(TableShape::check_sql)).join(" AND ");
        text.sql += &format!(" UNION ALL SELECT WHERE NOT ({checks})");
    }
    add_source(&mut text);
    Statement::new(text, Expect::Anything)
}

fn add_source(text: &mut StatementText) {
    text.parameter_types.extend(SOURCE_TYPES);
    text.binary.extend([true; 3]);
}

impl<'a> GuardedBuilder<'a> {
    fn new(map: &'a ColumnMap, handling: &'a Handling, shape: &'a GuardedShape) -> Self {
        Self {
            map,
            handling,
            shape,
            outer: GuardOperands::default(),
            inner: GuardOperands::default(),
            texts: Vec::new(),
            names: Default::default(),
        }
    }

    fn column(&self, place: usize) -> &Column {
        &self.map.relation().columns[self.map.columns()[place].column]
    }

    /// Adds a parameter for a published column, and returns its outer and inner expression.
    fn parameter(
        &mut self,
        place: usize,
        is_key: bool,
        text: &mut StatementText,
    ) -> (String, String) {
        let outer = text.parameter(self.map.relation(), &self.map.columns()[place]);
        let inner = self.operand(place, is_key, &outer);
        (outer, inner)
    }

    /// Passes the value `outer` to the function, and returns its inner expression.
    fn operand(&mut self, place: usize, is_key: bool, outer: &str) -> String {
        let column = &self.map.relation().columns[self.map.columns()[place].column];
        self.texts.push(match column.type_oid {
            // The cast would drop trailing spaces.
            BPCHAR => format!("textin(bpcharout({outer}))"),
            _ => format!("({}) COLLATE \"default\"", to_text(column, outer)),
        });
        let position = self.texts.len();
        let name = column.name.replace('\\', "\\\\").replace('"', "\\\"");
        self.names[usize::from(is_key)].push(format!("\"{name}\""));
        let element = format!("$1[{position}]");
        from_text(column, type_without_length(column), &element)
    }

    /// The tombstone keys of the old and the new row.
    fn hashes(&self) -> (String, String) {
        let has_key = matches!(self.map.lookup(), Lookup::Unique(_));
        let hash = |key: &[String], is_needed: bool| {
            let hash = self
                .key_hash(key)
                .filter(|_| is_needed && !self.hashes_on_demand());
            hash.unwrap_or_else(|| "NULL".to_owned())
        };
        let verb = self.shape.verb;
        let old_hash = hash(&self.outer.key, verb != ChangeVerb::Insert);
        let new_hash = hash(
            &self.new_key(&self.outer),
            has_key && verb != ChangeVerb::Delete,
        );
        (old_hash, new_hash)
    }

    fn call(&self, source: &str) -> String {
        let (old_hash, new_hash) = self.hashes();
        format!(
            "walbraid.apply_change({}, ARRAY[{}]::text[], {old_hash}, {new_hash}, {source})",
            quote::literal(&self.plan().to_string()),
            self.texts.join(", "),
        )
    }

    fn sql(&self) -> String {
        let (first, verb) = (self.texts.len() + 1, self.shape.verb);
        let time = format!("${}", first + 2);
        let source = format!("${first}, ${}, {time}", first + 1);
        let (call, (old_hash, new_hash)) = (self.call(&source), self.hashes());
        if !self.can_try_first() {
            return format!("SELECT WHERE {call}");
        }
        let rules = &self.handling.rules;
        let (stream, oid) = (
            quote::literal(&self.handling.stream),
            self.map.relation().oid,
        );
        if verb == ChangeVerb::Insert && self.shape.is_optimistic && rules.deletes_compete() {
            return format!(
                "{} RETURNING {time} < clock_timestamp() OR walbraid.await_clock({time}, {}), \
                 walbraid.recheck_deletes({stream}, '{oid}', {new_hash}, {time}, '23505')",
                self.insert(&self.outer),
                self.handling.clock_skew_ms
            );
        }
        let mut guards = vec!["true".to_owned()];
        let mut returned = "1".to_owned();
        guards.extend(
            rules
                .compares_times()
                .then(|| format!("{time} < clock_timestamp()")),
        );
        if verb != ChangeVerb::Insert {
            guards.push(condition(self.map, &self.outer.key));
            let is_own = format!("walbraid.is_own_row(t.xmin, {stream})");
            guards.extend(rules.reads_origins().then_some(is_own));
        } else if rules.deletes_compete() {
            guards.push(format!(
                "(walbraid.last_delete('{oid}', {new_hash})).commit_time IS NULL"
            ));
            returned = format!("walbraid.recheck_deletes({stream}, '{oid}', {new_hash}, {time})");
        }
        let guards = guards.join(" AND ");
        let plain = match verb {
            ChangeVerb::Insert => format!(
                "{} WHERE {guards} ON CONFLICT DO NOTHING RETURNING {returned}",
                self.insert(&self.outer)
            ),
            ChangeVerb::Update => assign(
                self.map,
                Operation::UpdateByNew,
                &self.outer.new,
                &guards,
                (!self.reports_by_count()).then_some(returned),
            ),
            ChangeVerb::Delete => format!(
                "DELETE FROM {} AS t WHERE {guards} \
                 RETURNING walbraid.add_tombstone({stream}, '{oid}', {old_hash}, {source})",
                self.map.relation().target_sql()
            ),
        };
        if self.reports_by_count() {
            return plain;
        }
        // The server copies a statement's text for each execution, and the plan is long.
        let call = match verb != ChangeVerb::Insert && self.shape.is_optimistic {
            true => "walbraid.request_rerun()",
            false => call.as_str(),
        };
        format!(
            "WITH plain AS ({plain}) \
             SELECT WHERE CASE WHEN EXISTS (SELECT FROM plain) THEN true ELSE {call} END"
        )
    }

    /// Whether a plain change that finds a conflict has no effect, and needs no other statement.
    fn can_try_first(&self) -> bool {
        let hindrances = &self.map.relation().hindrances;
        let has_key = matches!(self.map.lookup(), Lookup::Unique(_));
        let is_simple = match self.shape.verb {
            ChangeVerb::Insert => {
                self.handling.uniqueness != Uniqueness::Deferrable && !self.handling.has_update_rule
            }
            ChangeVerb::Update => has_key && !self.map.columns().iter().any(|one| one.may_move()),
            ChangeVerb::Delete => has_key,
        };
        let may_diverge = !self.shape.absent.is_empty()
            || self.shape.verb != ChangeVerb::Insert && self.is_keyless();
        let breaks_convergence = self.handling.rules.is_convergent() && may_diverge;
        is_simple
            && !self.shape.is_direct
            && !hindrances.trigger
            && !breaks_convergence
            && self.map.columns().iter().all(|column| column.writable)
    }

    fn reports_by_count(&self) -> bool {
        self.shape.is_optimistic && self.shape.is_counted && self.can_try_first()
    }

    /// An UPDATE that keeps its key needs the key's hash only if the row is missing.
    fn hashes_on_demand(&self) -> bool {
        self.shape.verb == ChangeVerb::Update && self.can_try_first()
    }

    fn is_keyless(&self) -> bool {
        !matches!(self.map.lookup(), Lookup::Unique(_)) || self.key_hash(&self.outer.key).is_none()
    }

    /// The lookup's values after the change.
    fn new_key(&self, operands: &GuardOperands) -> Vec<String> {
        let columns = self.map.lookup().columns().iter().zip(&operands.key);
        columns
            .map(|(column, old)| match &operands.new[column.source] {
                new if new.is_empty() => old.clone(),
                new => new.clone(),
            })
            .collect()
    }

    /// The tombstone key for these lookup values. Must agree with `walbraid.key_columns`.
    fn key_hash(&self, key: &[String]) -> Option<String> {
        if !self.handling.rules.tracks_deletes() {
            return None;
        }
        let relation = self.map.relation();
        let mut places: Vec<usize> = match relation
            .primary_key
            .as_ref()
            .or(relation.replica_identity.as_ref())
        {
            Some(index) => index.columns.iter().map(|one| one.column).collect(),
            None => (0..relation.columns.len()).collect(),
        };
        places.sort_unstable();
        let lookup = self.map.lookup().columns();
        let value = |place: &usize| {
            let at = lookup.iter().position(|one| one.column == *place)?;
            Some(self.canonical(&relation.columns[*place], &key[at]))
        };
        let row = places
            .iter()
            .map(value)
            .collect::<Option<Vec<_>>>()?
            .join(", ");
        let is_plain = |place: &usize| PLAIN_TYPES.contains(&relation.columns[*place].type_oid);
        Some(match places.iter().all(is_plain) {
            true => format!("sha256(convert_to(ROW({row})::text, getdatabaseencoding()))"),
            false => format!("walbraid.key_hash(ROW({row}))"),
        })
    }

    /// A key value in the form that all values equal to it share.
    fn canonical(&self, column: &Column, value: &str) -> String {
        let value = column.held(value);
        if EXACT_TYPES.contains(&column.type_oid) {
            return value;
        }
        // CASE yields the base type of a domain. The unused branch supplies the column's collation.
        let collation = match &column.collation {
            Some(collation) => format!("COLLATE {collation}"),
            None => format!(
                "WHEN false THEN (NULL::{}).{}",
                self.map.relation().sql(),
                quote::identifier(&column.name)
            ),
        };
        format!("walbraid.canonical(CASE WHEN true THEN {value} {collation} END)")
    }

    /// The published columns that have a value, and are or are not writable.
    fn sent<'s>(
        &'s self,
        operands: &'s GuardOperands,
        writable: bool,
    ) -> impl Iterator<Item = (&'s Column, &'s str)> {
        let values = operands.new.iter().enumerate();
        values
            .filter(move |(at, value)| {
                !value.is_empty() && self.map.columns()[*at].writable == writable
            })
            .map(|(at, value)| (self.column(at), value.as_str()))
    }

    fn insert(&self, operands: &GuardOperands) -> String {
        let (names, values): (Vec<String>, Vec<&str>) = self
            .sent(operands, true)
            .map(|(column, value)| (quote::identifier(&column.name), value))
            .unzip();
        let target = self.map.relation().sql();
        let mut from = String::new();
        if self.handling.checks_shape {
            let check = TableShape::of(self.map.relation()).check_sql();
            from = format!(" FROM (SELECT WHERE {check}) AS shape");
        }
        if names.is_empty() {
            return format!("INSERT INTO {target} SELECT{from}");
        }
        let (names, values) = (names.join(", "), values.join(", "));
        format!("INSERT INTO {target} ({names}) OVERRIDING SYSTEM VALUE SELECT {values}{from}")
    }

    fn plan(&self) -> Value {
        let (relation, handling) = (self.map.relation(), self.handling);
        let rules = &handling.rules;
        let resolution = |conflict: &ConflictType| {
            let resolution = rules.resolution(*conflict, handling.on_missing);
            (conflict.name().to_owned(), Value::from(resolution.name()))
        };
        let operation = match self.shape.verb {
            ChangeVerb::Insert => "insert",
            ChangeVerb::Update => "update",
            ChangeVerb::Delete => "delete",
        };
        let mut plan = json!({
            "stream": handling.stream,
            "relation": relation.oid,
            "schema": relation.schema,
            "table": relation.name,
            "operation": operation,
            "row": format!("{{{}}}", self.names[0].join(",")),
            "key": format!("{{{}}}", self.names[1].join(",")),
            "resolutions": ConflictType::ALL.iter().map(resolution).collect::<Map<_, _>>(),
            "converges": rules.is_convergent(),
            "reads_origins": rules.reads_origins(),
            "tracks_deletes": rules.tracks_deletes(),
            "deletes_compete": rules.deletes_compete(),
            "may_collide": self.shape.may_collide,
            "version": self.version(),
            "delete": format!("DELETE FROM {} AS t WHERE {LOCKED}", relation.target_sql()),
        });
        if rules.compares_times() {
            plan["skew_ms"] = handling.clock_skew_ms.into();
        }
        if !self.shape.absent.is_empty() {
            plan["incomplete"] =
                "unchanged TOAST values were not sent, which needs REPLICA IDENTITY FULL".into();
        }
        if self.is_keyless() {
            plan["keyless"] = "its replica identity does not include a primary key".into();
        }
        if self.shape.verb != ChangeVerb::Insert {
            self.add_lookup(&mut plan);
        } else if self.resolves_by_key() {
            let found = unprepared_condition(self.map, &self.inner.key);
            plan["occupant"] = self.find(&found).into();
        }
        if self.shape.verb != ChangeVerb::Delete {
            self.add_writes(&mut plan);
        }
        plan
    }

    /// The select list that yields a `walbraid.row_version` of the row `t`.
    fn version(&self) -> String {
        let pair = |column: &Column| {
            let (key, name) = (
                quote::literal(&column.name),
                quote::identifier(&column.name),
            );
            let text = to_text(column, &format!("t.{name}"));
            format!("{key}, left({text}, {VALUE_CHARS_MAX})")
        };
        let pairs: Vec<String> = self.map.relation().columns.iter().map(pair).collect();
        let has_new_key = match self.map.lookup().columns() {
            [] => "false".to_owned(),
            columns => conjunction(columns, &self.new_key(&self.inner), |column, value| {
                equal(self.map, column, "t", value)
            }),
        };
        format!(
            "t.tableoid, t.ctid, t.xmin, jsonb_object(ARRAY[{}]::text[]), {has_new_key}, \
             NULL::text, NULL::timestamptz",
            pairs.join(", ")
        )
    }

    fn add_lookup(&self, plan: &mut Value) {
        let (relation, key) = (self.map.relation(), &self.inner.key);
        if matches!(self.map.lookup(), Lookup::Row(_)) {
            plan["locate"] = locator::locate_sql(self.map, key).into();
        }
        if self.hashes_on_demand()
            && let Some(hash) = self.key_hash(key)
        {
            plan["hash"] = format!("SELECT {hash}").into();
        }
        let found = match relation.triggers.follows {
            true => followed(self.map, key, &self.new_key(&self.inner)),
            false => unprepared_condition(self.map, key),
        };
        plan["find"] = self.find(&found).into();
    }

    /// Locks the row that meets the condition, and yields its version.
    fn find(&self, condition: &str) -> String {
        let (version, target) = (self.version(), self.map.relation().target_sql());
        format!("SELECT {version} FROM {target} AS t WHERE {condition} FOR NO KEY UPDATE")
    }

    /// Whether an INSERT can collide only with the row that has its key, and that is no error.
    fn resolves_by_key(&self) -> bool {
        let hindrances = &self.map.relation().hindrances;
        let chosen = self.handling.rules.chosen(ConflictType::InsertExists);
        matches!(self.map.lookup(), Lookup::Unique(_))
            && !hindrances.several_unique
            && !hindrances.trigger
            && chosen.is_some_and(|resolution| resolution != Resolution::Error)
    }

    fn add_writes(&self, plan: &mut Value) {
        let (map, relation, new) = (self.map, self.map.relation(), &self.inner.new);
        let mut generated = GeneratedChecks::default();
        for (column, value) in self.sent(&self.inner, false) {
            generated.must_equal(column, value);
        }
        let returning = generated.guard().map(|guard| format!(" RETURNING {guard}"));
        plan["insert"] = (self.insert(&self.inner) + &returning.unwrap_or_default()).into();
        plan["update"] = Value::from(match map.moves() {
            Moves::Never => assign(map, Operation::UpdateByOld, new, LOCKED, generated.guard()),
            _ => move_sql(map, Operation::MoveByOld, new, LOCKED, &generated),
        });
        let value = |(place, column): (usize, &Column)| {
            let name = quote::identifier(&column.name);
            let source = map.columns().iter().position(|one| one.column == place);
            match source
                .map(|source| &new[source])
                .filter(|value| !value.is_empty())
            {
                Some(value) => format!("{value} AS {name}"),
                None => format!("t.{name}"),
            }
        };
        let values: Vec<String> = relation.columns.iter().enumerate().map(value).collect();
        plan["candidate"] = Value::from(format!(
            "SELECT {} FROM (SELECT) AS one LEFT JOIN {} AS t ON {LOCKED}",
            values.join(", "),
            relation.target_sql()
        ));
    }
}

//! The statements of a *guarded group*: several transactions of a stream that compares commit
//! times, applied as one.
//!
//! A statement for net changes reads its rows from arrays. The arrays of a row's values are
//! followed by four more: a number that identifies the row, and the xid, commit LSN and commit time
//! of its last change.

use super::{ChangeVerb, GuardedBuilder, GuardedShape, TableShape, add_source};
use crate::resolution::{Handling, Uniqueness};
use crate::sql::batch_text::{JoinArrays, delete_sql, update_sql};
use crate::sql::statement::{Expect, Mask, Statement, StatementText};
use crate::table::column_map::ColumnMap;
use crate::text::quote;

/// The SQLSTATE with which `walbraid.begin_group` reports another stream.
pub(crate) const OTHER_STREAM_SQLSTATE: &str = "WB013";

const INT8_ARRAY_OID: u32 = 1016;
const PG_LSN_ARRAY_OID: u32 = 3221;

/// Begins a group. Its parameters are the source of the group's latest transaction.
pub(crate) fn begin_group(clock_skew_ms: u64) -> Statement {
    call_with_source(format!("SELECT walbraid.begin_group($3, {clock_skew_ms})"))
}

/// Waits for local commits that are older than the source in its parameters, but not visible yet.
pub(crate) fn await_commits() -> Statement {
    call_with_source("SELECT walbraid.await_commits($3)".to_owned())
}

/// Fails a group for which another session has waited long. It ignores its parameters.
pub(crate) fn yield_to_waiters() -> Statement {
    call_with_source("SELECT walbraid.yield_to_waiters()".to_owned())
}

fn call_with_source(sql: String) -> Statement {
    let mut text = StatementText::new(sql);
    add_source(&mut text);
    Statement::new(text, Expect::Anything)
}

/// Whether a table that can be folded without conflict detection can also be folded with it.
pub(crate) fn can_guard_folds(map: &ColumnMap, handling: &Handling) -> bool {
    let (relation, lookup) = (map.relation(), map.lookup().columns());
    let key = (relation.primary_key.as_ref()).or(relation.replica_identity.as_ref());
    let is_looked_up = |column: usize| lookup.iter().any(|one| one.column == column);
    handling.rules.is_policy_alone()
        && handling.uniqueness == Uniqueness::Immediate
        && !handling.has_update_rule
        && key.is_some_and(|key| key.columns.iter().all(|one| is_looked_up(one.column)))
}

/// The statement for net changes that have all their values.
///
/// An UPDATE or DELETE changes the stream's own rows, and calls `walbraid.apply_change` for each of
/// the others. For INSERTs, which COPY has written, it takes the keys, and fails with a unique
/// violation if one has a later delete.
pub(crate) fn guarded_fold(map: &ColumnMap, handling: &Handling, verb: ChangeVerb) -> Statement {
    let shape = GuardedShape {
        verb,
        absent: Mask::default(),
        may_collide: false,
        is_direct: false,
        is_optimistic: false,
        is_counted: false,
    };
    let mut guarded = GuardedBuilder::new(map, handling, &shape);
    let mut arrays = JoinArrays::default();
    let values = guarded.add_arrays(&mut arrays);
    let [number, xid, lsn, micros] = [
        INT8_ARRAY_OID,
        INT8_ARRAY_OID,
        PG_LSN_ARRAY_OID,
        INT8_ARRAY_OID,
    ]
    .map(|oid| arrays.add(Some(oid)));
    let time = time_sql(&micros);
    let (stream, oid) = (quote::literal(&handling.stream), map.relation().oid);
    let earliest = time_sql(&format!(
        "(SELECT min(micros) FROM unnest(${}) AS micros)",
        arrays.count()
    ));
    arrays.statement(Expect::Anything, |from| {
        let mut sql = if verb == ChangeVerb::Insert {
            let hash = guarded.key_hash(&guarded.outer.key);
            let hash = hash.as_deref().unwrap_or("NULL");
            // A constant of type regclass makes the plan depend on the table's triggers.
            format!(
                "SELECT FROM {from} \
                 WHERE ({earliest} <= walbraid.tracked_since(ARRAY['{oid}'::regclass]::oid[]) \
                 OR walbraid.may_have_later_deletes({stream}, '{oid}'::regclass, {earliest})) \
                 AND walbraid.recheck_deletes({stream}, '{oid}', {hash}, {time}, '23505') IS NULL"
            )
        } else {
            let plain = match verb {
                ChangeVerb::Delete => delete_sql(map, &values, from),
                _ => update_sql(map, &values, from),
            };
            let call = guarded.call(&format!("{xid}, {lsn}, {time}"));
            format!(
                "WITH plain AS ({plain} AND walbraid.is_own_row(t.xmin, {stream}) \
                 RETURNING {number}) \
                 SELECT FROM {from} WHERE (SELECT count(*) FROM plain) < cardinality($1) \
                 AND CASE WHEN {number} IN (TABLE plain) THEN false ELSE {call} END"
            )
        };
        // A net UPDATE can stand for a DELETE and an INSERT.
        if handling.checks_shape && verb != ChangeVerb::Delete {
            let check = TableShape::of(map.relation()).check_sql();
            sql += &format!(" UNION ALL SELECT WHERE NOT {check}");
        }
        sql
    })
}

/// The time for a number of microseconds since 1970. The product is exact until the year 2255.
fn time_sql(micros: &str) -> String {
    format!("(timestamptz 'epoch' + {micros} * interval '1 microsecond')")
}

impl GuardedBuilder<'_> {
    /// Adds an array for each value of an UPDATE, or else for each column of the key. Returns the
    /// expressions by published column.
    fn add_arrays(&mut self, arrays: &mut JoinArrays) -> Vec<String> {
        let map = self.map;
        let is_update = self.shape.verb == ChangeVerb::Update;
        let mut values = vec![String::new(); map.columns().len()];
        for (place, value) in values.iter_mut().enumerate() {
            let mut inner = String::new();
            if is_update {
                *value = arrays.add_column(self.column(place));
                inner = self.operand(place, false, value);
            }
            self.outer.new.push(value.clone());
            self.inner.new.push(inner);
        }
        for column in map.lookup().columns() {
            let value = &mut values[column.source];
            if !is_update {
                *value = arrays.add_column(self.column(column.source));
            }
            let inner = self.operand(column.source, true, value);
            self.outer.key.push(value.clone());
            self.inner.key.push(inner);
        }
        values
    }
}

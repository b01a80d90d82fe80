//! Reads sequences and sets them, for `cutover` and `promote`.
//!
//! A sequence moves backwards only if it cycles or has run out, so setting it is safe to repeat.
//! Its next value must be one that an INSERT can use.

use std::cell::Cell;
use std::collections::HashSet;

use futures_util::future::try_join_all;
use tokio_postgres::types::{Oid, Type};
use tokio_postgres::{Error, Row};
use walbraid_schemas::Stop;
use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::envelope::sequences::SEQUENCE_USES;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::sequences::definition::SequenceDefinition;
use walbraid_subscriber::sequences::next_value::{SequenceUses, ValueFit};

use super::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::published::ForeignSchemas;
use crate::servers::session::{OrStop, Session};

/// `serves_scope` is NULL if no table owns the sequence or names it in a default. In the schemas
/// `$3`, only the sequences of the scope's tables are listed.
const SEQUENCES: &str = "
WITH uses AS (
    SELECT sequence, bool_or(relation = ANY ($2)) AS serves_scope FROM {uses} u GROUP BY 1)
SELECT n.nspname, c.relname, c.oid, s.seqincrement, s.seqcycle, s.seqstart, s.seqmin, s.seqmax,
       has_sequence_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE') AS readable,
       has_sequence_privilege(c.oid, 'UPDATE') AS writable, u.serves_scope,
       t.relname AS owner_table, a.attname AS owner_column
FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid
JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN uses u ON u.sequence = c.oid
LEFT JOIN (pg_depend d JOIN pg_class t ON t.oid = d.refobjid
           JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid))
    ON d.classid = 'pg_class'::regclass AND d.refclassid = d.classid AND d.objid = c.oid
    AND d.deptype IN ('a', 'i')
WHERE c.relpersistence <> 't' AND n.nspname NOT IN ($1, 'walbraid_ddl')
  AND (u.serves_scope OR n.nspname::text <> ALL ($3::text[])) ORDER BY 1, 2";

/// NULL stands for a sequence whose `is_called` is false.
const LAST_VALUES: &str =
    "SELECT pg_sequence_last_value(s) FROM unnest($1) WITH ORDINALITY u (s, n) ORDER BY n";

/// One statement locks this many sequences, which the default lock table allows every session.
const SEQUENCES_PER_STATEMENT: usize = 50;

pub(crate) const NEEDS_PRIVILEGES: &str = "cannot be set. Grant SELECT and UPDATE on it, and \
    USAGE on its schema, to walbraid's role on the subscriber.";

const EXHAUSTED: &str = "has no usable value left, so the next INSERT would fail. Give it or its \
    column a wider type, or restart it at unused values.";

/// A taken value is passed in the lower part of a range, in its ordinary part, and at its end.
const ADVANCES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SequenceState {
    pub(crate) last_value: i64,
    pub(crate) is_called: bool,
    pub(crate) definition: SequenceDefinition,
}

impl SequenceState {
    pub(crate) fn is_used(self) -> bool {
        self.is_called || self.last_value != self.definition.start
    }

    /// The `last_value` and `is_called` with which this sequence continues after `source`. `None`
    /// if it needs no change.
    fn continuation(self, source: Self, is_two_way: bool) -> Option<(i128, bool)> {
        let direction = i128::from(self.definition.increment.signum());
        let position = |one: Self| (i128::from(one.last_value) * direction, one.is_called);
        let (own, other) = (position(self), position(source));
        if own == other || own > other && !source.definition.cycles {
            return None;
        }
        // The nodes of a two-way pair can each own every n-th number. They then have different
        // remainders, which a large increment alone does not imply.
        let step = i128::from(self.definition.increment).abs();
        let offset = (own.0 - other.0).rem_euclid(step);
        if is_two_way && offset != 0 {
            if (i128::from(self.definition.start) - i128::from(source.definition.start)) % step != 0
            {
                return None;
            } else if self.is_used() {
                // RESTART may have set it apart. Keeping the remainder is safe either way.
                return Some(((other.0 + offset) * direction, true));
            }
        }
        Some((source.last_value.into(), source.is_called))
    }
}

/// A sequence in the catalog.
#[derive(Clone)]
pub(crate) struct CatalogSequence {
    pub(crate) oid: Oid,
    /// The schema's name on the subscriber, and on the server that has this sequence.
    pub(crate) schema: String,
    server_schema: String,
    pub(crate) name: String,
    /// The table and column that own it. They are in the same schema.
    pub(crate) owner: Option<(String, String)>,
    /// Whether a table in scope uses it; `None` if the catalog shows no use.
    pub(crate) serves_scope: Option<bool>,
    is_writable: bool,
    /// `None` if the role may not read it.
    pub(crate) state: Option<SequenceState>,
}

impl CatalogSequence {
    pub(crate) fn obstacle(&self, problem: &str) -> CutoverObstacle {
        let name = quote::readable(&self.schema, &self.name);
        CutoverObstacle::new(
            ObstacleKind::Sequence,
            &name,
            format!("sequence {name} {problem}"),
        )
    }

    /// Brings the state up to date, if the role may read it.
    pub(super) async fn read_again(&mut self, server: &Session) -> Result<(), Stop> {
        if let Some(state) = &mut self.state {
            let reading = read_state(server, (&self.server_schema, &self.name), state.definition);
            *state = reading.await.or_stop(server.server())?;
        }
        Ok(())
    }
}

async fn read_state(
    sql: &Session,
    (schema, name): (&str, &str),
    definition: SequenceDefinition,
) -> Result<SequenceState, Error> {
    let name = quote::qualified(schema, name);
    let select = format!("SELECT last_value, is_called FROM {name}");
    let row = sql.query_typed_one(&select, &[]).await?;
    Ok(SequenceState {
        last_value: row.try_get(0)?,
        is_called: row.try_get(1)?,
        definition,
    })
}

/// The readable sequences whose state is no longer the one that was read.
pub(super) async fn find_moved(
    server: &Session,
    sequences: &[&CatalogSequence],
) -> Result<HashSet<Oid>, Stop> {
    let has_moved = async |sequence: &CatalogSequence, last_value: Option<i64>| {
        let Some(known) = sequence.state else {
            return Ok::<_, Error>(None);
        };
        let name = (sequence.server_schema.as_str(), sequence.name.as_str());
        let is_same = match last_value {
            Some(value) => (value, true) == (known.last_value, known.is_called),
            None => read_state(server, name, known.definition).await? == known,
        };
        Ok((!is_same).then_some(sequence.oid))
    };
    let examine = async |chunk: &[&CatalogSequence]| {
        let oids = Vec::from_iter(chunk.iter().map(|one| one.oid));
        let rows = server
            .query_typed(LAST_VALUES, &[(&oids, Type::OID_ARRAY)])
            .await?;
        let values = rows.iter().map(|row| row.get(0));
        try_join_all((chunk.iter().zip(values)).map(|(one, value)| has_moved(one, value))).await
    };
    let readable = Vec::from_iter(sequences.iter().copied().filter(|one| one.state.is_some()));
    let moved = try_join_all(readable.chunks(SEQUENCES_PER_STATEMENT).map(examine)).await;
    let moved = moved.or_stop(server.server())?;
    Ok(moved.into_iter().flatten().flatten().collect())
}

/// The publisher's sequences, under the subscriber's names.
pub(super) async fn read_sources(
    publisher: &Session,
    relations: &[Oid],
    map: &SchemaMap,
) -> Result<Vec<CatalogSequence>, Stop> {
    let mut sequences = (read_sequences(publisher, relations, &[]).await).or_stop("publisher")?;
    for one in &mut sequences {
        one.schema = map.rename_schema(&one.server_schema).into_owned();
    }
    Ok(sequences)
}

/// The subscriber's sequences. Those of other streams are not even locked.
pub(crate) async fn read_targets(
    subscriber: &Session,
    relations: &[Oid],
    foreign: &ForeignSchemas,
) -> Result<Vec<CatalogSequence>, Stop> {
    (read_sequences(subscriber, relations, foreign.names()).await).or_stop("subscriber")
}

async fn read_sequences(
    sql: &Session,
    relations: &[Oid],
    ignored_schemas: &[String],
) -> Result<Vec<CatalogSequence>, Error> {
    let sequence = async |row: &Row| -> Result<_, Error> {
        let name = (row.get("nspname"), row.get("relname"));
        let state = match row.get("readable") {
            true => Some(read_state(sql, name, SequenceDefinition::from_row(row)?).await?),
            false => None,
        };
        Ok(CatalogSequence {
            oid: row.get("oid"),
            schema: row.get("nspname"),
            server_schema: row.get("nspname"),
            name: row.get("relname"),
            owner: Option::zip(row.get("owner_table"), row.get("owner_column")),
            serves_scope: row.get("serves_scope"),
            is_writable: row.get("writable"),
            state,
        })
    };
    let select = SEQUENCES.replace("{uses}", SEQUENCE_USES);
    let rows = sql
        .query(&select, &[&OWN_SCHEMA, &relations, &ignored_schemas])
        .await?;
    try_join_all(rows.iter().map(sequence)).await
}

/// Sets sequences, or in a rehearsal only tests that it could. The caller makes that durable.
pub(crate) struct SequenceWriter<'a> {
    pub(crate) subscriber: &'a Session,
    pub(crate) uses: &'a SequenceUses,
    pub(crate) is_two_way: bool,
    pub(crate) is_rehearsal: bool,
    /// Whether the stream may still apply rows, which can take one next value after another.
    pub(crate) rows_arrive: bool,
    pub(crate) statements: Cell<usize>,
}

impl SequenceWriter<'_> {
    /// Makes `target` continue after `source`. Returns why it cannot, if so.
    pub(crate) async fn follow(
        &self,
        target: &CatalogSequence,
        source: SequenceState,
    ) -> Result<Option<String>, Stop> {
        let Some(state) = target.state else {
            let is_needed = source.is_used() || self.is_rehearsal;
            return Ok(is_needed.then(|| NEEDS_PRIVILEGES.to_owned()));
        };
        let own = (state.last_value.into(), state.is_called);
        let mut wanted = state.continuation(source, self.is_two_way).unwrap_or(own);
        // Each node of a two-way pair has its own range.
        if wanted == own
            && !self.is_two_way
            && (state
                .definition
                .is_from_earlier_pass(state.last_value, source.last_value)
                || self.test_next(target, state, own).await? == ValueFit::OutOfRange)
        {
            wanted = (source.last_value.into(), source.is_called);
        }
        if !state.definition.contains(wanted.0) {
            return Ok(Some(format!(
                "cannot be set to {}, which is outside its limits on the subscriber. Run \
                 `walbraid schema apply`.",
                wanted.0
            )));
        }
        let Some((value, is_called)) = self.pass_rows(target, state, wanted).await? else {
            return Ok(Some(EXHAUSTED.to_owned()));
        };
        let name = quote::literal(&quote::qualified(&target.schema, &target.name));
        let statement = format!("SELECT setval({name}, {value}, {is_called});");
        let statement = ((value, is_called) != own).then_some(statement);
        self.set(target, statement.as_deref()).await
    }

    async fn test_next(
        &self,
        target: &CatalogSequence,
        state: SequenceState,
        position: (i128, bool),
    ) -> Result<ValueFit, Stop> {
        match state.definition.find_next(position) {
            Some(next) => Ok(self
                .uses
                .test_value(self.subscriber, target.oid, next)
                .await?),
            None if state.definition.cycles => Ok(ValueFit::Usable),
            None => Ok(ValueFit::OutOfRange),
        }
    }

    /// `position`, or a later one if a row has its next value. `None` if no value is left.
    async fn pass_rows(
        &self,
        target: &CatalogSequence,
        state: SequenceState,
        mut position: (i128, bool),
    ) -> Result<Option<(i128, bool)>, Stop> {
        for _ in 0..=ADVANCES_MAX {
            let fit = self.test_next(target, state, position).await?;
            let (ValueFit::Taken, Some(next)) = (fit, state.definition.find_next(position)) else {
                return Ok((fit == ValueFit::Usable).then_some(position));
            };
            let last = self.uses.find_last_row(self.subscriber, target.oid, next);
            let (last, next) = (i128::from(last.await?), i128::from(next));
            // Whole steps keep the remainder of an interleaved sequence.
            position = (
                last - (last - next) % i128::from(state.definition.increment),
                true,
            );
        }
        Ok(self.rows_arrive.then_some(position))
    }

    /// Returns why the sequence cannot be set, if so.
    pub(crate) async fn set(
        &self,
        target: &CatalogSequence,
        statement: Option<&str>,
    ) -> Result<Option<String>, Stop> {
        // While the publisher takes writes, any sequence can still come to need a change.
        let has_privileges = target.is_writable && target.state.is_some();
        if !has_privileges && (self.is_rehearsal || statement.is_some()) {
            return Ok(Some(NEEDS_PRIVILEGES.to_owned()));
        }
        let Some(statement) = statement.filter(|_| !self.is_rehearsal) else {
            return Ok(None);
        };
        let result = self.subscriber.batch_execute(statement).await;
        if let Some(error) = result.as_ref().err().and_then(Error::as_db_error) {
            return Ok(Some(format!(
                "could not be set: {}. Fix the cause, or run this on the subscriber: {statement}",
                error.message()
            )));
        }
        self.statements.update(|count| count + 1);
        result.or_stop("subscriber").map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_remainders_are_interleaving() {
        let state = |start, last_value, is_called| SequenceState {
            last_value,
            is_called,
            definition: SequenceDefinition {
                start,
                increment: 50,
                min: 1,
                max: i64::MAX,
                cycles: false,
            },
        };
        for (target, source, expected) in [
            (state(1, 1, false), state(1, 501, true), Some((501, true))),
            (state(1, 1, false), state(1, 777, true), Some((777, true))),
            (state(2, 52, true), state(1, 501, true), None),
            (state(1, 2, false), state(1, 501, true), Some((502, true))),
            (state(1, 551, true), state(1, 501, true), None),
        ] {
            assert_eq!(target.continuation(source, true), expected, "{target:?}");
        }
    }
}

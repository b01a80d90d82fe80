//! Advances the subscriber's sequences past the publisher's, and past the replicated rows.
//!
//! Sequences correspond by their owning column, or else by name. A sequence never moves backwards
//! unless it cycles, so the step is safe to repeat.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use tokio_postgres::{Error, Row};
use walbraid_consumer::inspect::{self, Published};
use walbraid_schemas::finding::Statement;
use walbraid_schemas::names::OWN_SCHEMA;
use walbraid_schemas::{Stop, Table, quote};

use crate::config::Config;
use crate::report::output::{line, printable};
use crate::servers::session::{OrStop, Session};

const SEQUENCES: &str = "
SELECT n.nspname, c.relname, s.seqincrement, s.seqcycle,
       has_sequence_privilege(s.seqrelid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE'),
       t.relname, a.attname
FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid
JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN (pg_depend d JOIN pg_class t ON t.oid = d.refobjid
           JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid))
    ON d.classid = 'pg_class'::regclass AND d.refclassid = d.classid AND d.objid = c.oid
    AND d.deptype IN ('a', 'i')
WHERE c.relpersistence <> 't' AND n.nspname <> $1";

#[derive(Clone, Copy)]
struct CutoverSequence {
    last_value: i64,
    is_called: bool,
    increment: i64,
    cycles: bool,
}

impl CutoverSequence {
    /// Whether `other` has handed out numbers that this sequence has yet to pass.
    fn lags(self, other: Self) -> bool {
        let direction = i128::from(self.increment.signum());
        let position = |one: Self| (i128::from(one.last_value) * direction, one.is_called);
        position(self) < position(other) || other.cycles && position(self) != position(other)
    }
}

/// A sequence in the catalog.
struct CatalogSequence {
    schema: String,
    /// The table and column that own it. They are in the same schema.
    owner: Option<(String, String)>,
    /// `None` if the role may not read it.
    state: Option<CutoverSequence>,
}

impl CatalogSequence {
    /// Whether it has handed out numbers that applications of these tables may rely on.
    fn serves(&self, tables: &[Published]) -> bool {
        let is_related = |table: &Table| {
            let is_owner = |(name, _): &(String, String)| *name == table.name;
            table.schema == self.schema && self.owner.as_ref().is_none_or(is_owner)
        };
        self.state.is_none_or(|state| state.is_called)
            && tables.iter().map(Published::table).any(is_related)
    }
}

/// All sequences by quoted name.
async fn read(sql: &Session) -> Result<BTreeMap<String, CatalogSequence>, Error> {
    let state = async |row: &Row| -> Result<_, Error> {
        let name = quote::qualified(row.get(0), row.get(1));
        let states = match row.get(4) {
            true => {
                sql.query_typed(&format!("SELECT last_value, is_called FROM {name}"), &[])
                    .await?
            }
            false => Vec::new(),
        };
        let sequence = states.first().map(|state| CutoverSequence {
            last_value: state.get(0),
            is_called: state.get(1),
            increment: row.get(2),
            cycles: row.get(3),
        });
        let entry = CatalogSequence {
            schema: row.get(0),
            owner: Option::zip(row.get(5), row.get(6)),
            state: sequence,
        };
        Ok((name, entry))
    };
    let rows = sql.query(SEQUENCES, &[&OWN_SCHEMA]).await?;
    Ok(try_join_all(rows.iter().map(state))
        .await?
        .into_iter()
        .collect())
}

/// Returns what could not be set, and how to fix that.
pub(super) async fn advance(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
    tables: &[Published],
) -> Result<Vec<String>, Stop> {
    let sources = read(publisher).await.or_stop("publisher")?;
    let targets = read(subscriber).await.or_stop("subscriber")?;
    let mut statements = Vec::new();
    let mut unreadable = Vec::new();
    let mut has_interleaved = false;
    let mut unmatched = Vec::new();
    let by_owner: BTreeMap<_, _> = targets
        .iter()
        .filter_map(|(name, one)| Some(((&one.schema, one.owner.as_ref()?), (name, one))))
        .collect();
    for (name, source) in &sources {
        let owner = source.owner.as_ref();
        let owned = owner.and_then(|owner| by_owner.get(&(&source.schema, owner)).copied());
        let Some((name, target)) = owned.or_else(|| targets.get_key_value(name)) else {
            unmatched.extend(source.serves(tables).then_some(name.as_str()));
            continue;
        };
        let (Some(source), Some(target)) = (source.state, target.state) else {
            unreadable.push(name.as_str());
            continue;
        };
        // The nodes of a two-way pair can each own every n-th number.
        if config.consumer_options.require_origins && target.increment.unsigned_abs() > 1 {
            has_interleaved = true;
        } else if target.lags(source) {
            let CutoverSequence {
                last_value,
                is_called,
                ..
            } = source;
            statements.push(format!(
                "SELECT setval({}, {last_value}, {is_called});",
                quote::literal(name)
            ));
        }
    }
    let mut obstacles = execute(subscriber, &statements).await?;
    if obstacles.is_empty() && !has_interleaved {
        let lagging = inspect::sequences::check(subscriber, &config.consumer_options, tables).await;
        let lagging = lagging.or_stop("subscriber")?;
        let more = Statement::merge(lagging.iter().flat_map(|finding| &finding.statements));
        obstacles = execute(subscriber, &more).await?;
        statements.extend(more);
    }
    if !unreadable.is_empty() {
        line(printable(&format!(
            "warning   without SELECT on both servers, these sequences are only advanced past the \
             rows that use them: {}",
            unreadable.join(", ")
        )));
    }
    if !unmatched.is_empty() {
        line(printable(&format!(
            "warning   these sequences exist only on the publisher: {}",
            unmatched.join(", ")
        )));
    }
    line(format_args!(
        "sequences {} advanced",
        statements.len() - obstacles.len()
    ));
    Ok(obstacles)
}

/// Runs the statements, and describes those that the server refuses.
async fn execute(subscriber: &Session, statements: &[String]) -> Result<Vec<String>, Stop> {
    let mut refused = Vec::new();
    for statement in statements {
        let result = subscriber
            .batch_execute(&format!("SET synchronous_commit = on; {statement}"))
            .await;
        match result.as_ref().err().and_then(Error::as_db_error) {
            Some(error) => refused.push(format!(
                "{}. Run this on the subscriber as the sequence's owner: {statement}",
                error.message()
            )),
            None => result.or_stop("subscriber")?,
        }
    }
    Ok(refused)
}

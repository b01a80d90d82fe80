//! Sequences of the subscriber that lag behind the rows that were applied.
//!
//! By default, sequences are not replicated: rows come with their numbers. Once the subscriber
//! takes writes of its own, an INSERT would then find a duplicate key. Each lagging sequence is
//! therefore reported, with a statement that advances it.
//!
//! Only columns of numbers are looked at: what else a default makes of a sequence is the user's. Of
//! a partition the root is looked at too, under whose name rows are inserted as a rule: the
//! sequence is the root's, and a partition that was a table before may not know it.

use crate::config::ReplicationSettings;
use futures_util::future::try_join_all;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Oid;
use tokio_postgres::{Client, Error};
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::sql::quote;

use super::published::Published;
use super::replicated_sequences::applied_tables;
use crate::sequences::catalog::{fed_columns, query_columns, read_column_definition};

/// How long the largest number of a column is looked for: an index gives it at once.
const LOOK: &str = "SET statement_timeout = '1s'";

/// The columns whose queries share a round trip.
const PIPELINED_MAX: usize = 64;

/// Columns that take their numbers from a sequence: their own, or one that a default names. Where a
/// root and its partitions share one, the root.
const NUMBERED: &str = "
SELECT DISTINCT ON (sequence_name, u.root, column_name) f.*,
       format('%I.%I', o.nspname, t.relname) AS table_name, quote_ident(f.attname) AS column_name,
       format('%I.%I', f.nspname, f.relname) AS sequence_name,
       CASE WHEN has_sequence_privilege(f.oid, 'SELECT, USAGE')
            THEN coalesce(pg_sequence_last_value(f.oid)::numeric + f.seqincrement,
                          f.seqstart)::text END AS next_value
FROM ({columns}) AS f
CROSS JOIN LATERAL (SELECT coalesce(pg_partition_root(f.relation)::oid, f.relation)) AS u (root)
JOIN pg_class t ON t.oid = f.attrelid
JOIN pg_namespace o ON o.oid = t.relnamespace
ORDER BY sequence_name, u.root, column_name, t.oid = u.root DESC, table_name";

/// A column and its sequence; names are quoted where they must be.
struct SequenceColumn {
    table: String,
    column: String,
    sequence: String,
    ascending: bool,
    /// The number that the sequence gives next, where the role may know.
    next: Option<String>,
    oid: Oid,
    start: i64,
    /// The last number that both the sequence and the column allow.
    limit: i64,
    /// Whether it lags; `None` if the table cannot be read.
    lags: Option<bool>,
    /// Values beyond this one are sentinels, which did not come from the sequence.
    bound: i128,
}

/// A warning for each lagging sequence of the tables that are not excluded.
pub async fn check(
    subscriber: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Result<Vec<Finding>, Error> {
    let mut replicated = None;
    if replication.replicates_sequences {
        let fed = fed_columns(subscriber, &applied_tables(replication, tables)).await?;
        replicated = Some(Vec::from_iter(fed.iter().map(|one| one.sequence.oid)));
    }
    let mut columns = examine(subscriber, replication, tables, replicated.as_deref()).await?;
    columns.retain(|column| column.lags == Some(true));
    // A replicated sequence that the role cannot read is an error of its own.
    columns.retain(|column| column.next.is_some() || replicated.is_none());
    Ok(columns
        .iter()
        .map(|one| finding(one, replication))
        .collect())
}

/// For each readable column that one of `sequences` fills: the sequence, and the statement that
/// advances it past the column's values if it lags.
pub async fn catch_up(
    subscriber: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
    sequences: &[Oid],
) -> Result<Vec<(Oid, Option<String>)>, Error> {
    if sequences.is_empty() {
        return Ok(Vec::new());
    }
    let columns = examine(subscriber, replication, tables, Some(sequences)).await?;
    let statement = |one: &SequenceColumn| Some((one.oid, one.lags?.then(|| one.remedy())));
    Ok(columns.iter().filter_map(statement).collect())
}

async fn examine(
    subscriber: &Client,
    replication: &ReplicationSettings,
    tables: &[Published],
    sequences: Option<&[Oid]>,
) -> Result<Vec<SequenceColumn>, Error> {
    let rows = query_columns(subscriber, NUMBERED, &applied_tables(replication, tables)).await?;
    subscriber.batch_execute(LOOK).await?;
    let mut columns = Vec::new();
    for row in rows {
        let definition = read_column_definition(&row)?;
        let mut column = SequenceColumn {
            table: row.try_get("table_name")?,
            column: row.try_get("column_name")?,
            sequence: row.try_get("sequence_name")?,
            ascending: definition.is_ascending(),
            next: row.try_get("next_value")?,
            oid: row.try_get("oid")?,
            start: definition.start,
            limit: definition.end(),
            lags: None,
            bound: 0,
        };
        // After a restart from below, the rows of the earlier pass are not ahead of the sequence.
        if let Some(next) = column.next.as_ref().and_then(|next| next.parse().ok())
            && let Some(limit) = definition.range().lower_limit(next)
        {
            (column.start, column.limit) = (next, limit);
        }
        if sequences.is_none_or(|wanted| wanted.contains(&column.oid)) {
            columns.push(column);
        }
    }
    for group in columns.chunks_mut(PIPELINED_MAX) {
        try_join_all(group.iter_mut().map(|column| column.measure(subscriber))).await?;
    }
    subscriber
        .batch_execute("SET statement_timeout = 0")
        .await?;
    columns.sort_by(|one, other| (&one.table, &one.column).cmp(&(&other.table, &other.column)));
    Ok(columns)
}

impl SequenceColumn {
    /// Finds out whether a row has reached the next number. A timeout counts as a lag, because the
    /// remedy does not change a sequence that is far enough.
    ///
    /// Values in the last hundredth of the range are sentinels, unless other rows have passed its
    /// middle.
    async fn measure(&mut self, subscriber: &Client) -> Result<(), Error> {
        let (table, column) = (&self.table, &self.column);
        let (last, reaches, within, direction) = match self.ascending {
            true => ("max", ">=", "<=", 1),
            false => ("min", "<=", ">=", -1),
        };
        let limit = i128::from(self.limit);
        let range = limit - i128::from(self.start);
        let (middle, bound) = (limit - range / 2, limit - range / 100 - direction);
        let lags = match &self.next {
            // The consumer may have raised the sequence since, for rows that this query sees.
            Some(next) => format!(
                "{reaches} ALL (ARRAY[{next}, coalesce(pg_sequence_last_value({})::numeric \
                 + {direction}, {next})])",
                self.oid
            ),
            None => "IS NOT NULL".to_owned(),
        };
        let last_within = |end: i128| {
            format!("SELECT {last}({column}) FROM {table} WHERE {column} {within} {end}")
        };
        let sql = format!(
            "SELECT coalesce(CASE WHEN value {reaches} {middle} THEN ({}) ELSE value END {lags},
                             false), coalesce(value {reaches} {middle}, false)
             FROM ({}) AS ordinary (value)",
            last_within(limit),
            last_within(bound)
        );
        (self.lags, self.bound) = match subscriber.query_typed_one(&sql, &[]).await {
            Ok(row) => (Some(row.get(0)), if row.get(1) { limit } else { bound }),
            Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => (Some(true), bound),
            // The table's own check reports this.
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => (None, bound),
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Moves the sequence to the last number of the table, and never back: several tables may have
    /// one sequence.
    fn remedy(&self) -> String {
        let Self {
            table,
            column,
            sequence,
            bound,
            ..
        } = self;
        let (last, farther, within) = match self.ascending {
            true => ("max", "greatest", "<="),
            false => ("min", "least", ">="),
        };
        let literal = quote::literal(sequence);
        format!(
            "SELECT setval({literal}, {farther}({last}({column}), \
             (SELECT last_value FROM {sequence}))::bigint) FROM {table} \
             WHERE {column} {within} {bound};"
        )
    }
}

fn finding(lagging: &SequenceColumn, replication: &ReplicationSettings) -> Finding {
    const SUBJECT: &str = "subscriber: sequences";
    let summary = if replication.replicates_sequences {
        "sequences lag behind the rows"
    } else {
        "sequences are not replicated and lag behind the rows"
    };
    let name = format!(
        "{} of {}.{}",
        lagging.sequence, lagging.table, lagging.column
    );
    let hint = "Advance the sequences before the subscriber accepts writes.";
    Finding::warning(SUBJECT, format!("{summary}: {name}"), hint)
        .grouped(SUBJECT, summary, name)
        .sql(lagging.remedy())
        .with_check(CheckId::SequenceLag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statement_moves_a_sequence_forward_only() {
        let numbered = |sequence: &str, ascending| SequenceColumn {
            table: "shop.t".to_owned(),
            column: "id".to_owned(),
            sequence: sequence.to_owned(),
            ascending,
            next: None,
            oid: 0,
            start: 1,
            limit: 100,
            lags: Some(true),
            bound: 98,
        };
        let check = |sequence: &str, ascending, expected: &str| {
            assert_eq!(numbered(sequence, ascending).remedy(), expected);
        };
        check(
            "shop.s",
            true,
            "SELECT setval('shop.s', greatest(max(id), (SELECT last_value FROM shop.s))::bigint) \
             FROM shop.t WHERE id <= 98;",
        );
        check(
            "shop.\"it's\"",
            false,
            "SELECT setval('shop.\"it''s\"', least(min(id), \
             (SELECT last_value FROM shop.\"it's\"))::bigint) FROM shop.t WHERE id >= 98;",
        );
    }
}

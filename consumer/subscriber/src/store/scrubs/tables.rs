//! Reads and writes `walbraid.scrub_tables`: the scrub's position in each table.
//!
//! A command that judges a table raises its revision. The result of a slice that began earlier is
//! then not stored, so it can neither restore a cleared mark nor clear a new one.

use std::collections::HashMap;
use std::time::SystemTime;

use tokio_postgres::Statement;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use crate::database::encoding::{escaped, legible};

/// The numbers of extra, changed and missing rows, or limits for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DifferenceCounts(pub [i64; 3]);

impl DifferenceCounts {
    pub const NONE: Self = Self([0; 3]);
    pub const EXTRA: Self = Self([i64::MAX, 0, 0]);
    pub const ALL: Self = Self([i64::MAX; 3]);

    pub fn contains(self, other: Self) -> bool {
        self.combine(other, i64::max) == self
    }

    #[must_use]
    pub fn combine(self, other: Self, operation: fn(i64, i64) -> i64) -> Self {
        Self([0, 1, 2].map(|kind| operation(self.0[kind], other.0[kind])))
    }

    fn from_column(counts: Vec<i64>) -> Self {
        Self(counts.try_into().unwrap_or_default())
    }
}

/// The differences of a table that the user has accepted.
pub struct AcceptedDifferences {
    pub counts: DifferenceCounts,
    /// A number for the key and the kind of each. `None` if there are too many.
    pub rows: Option<Vec<i64>>,
}

impl AcceptedDifferences {
    pub const NONE: Self = Self {
        counts: DifferenceCounts::NONE,
        rows: Some(Vec::new()),
    };
}

/// An unfinished comparison of a table. It holds row values.
#[derive(Clone, Default)]
pub struct ScrubPosition {
    pub started_at: Option<SystemTime>,
    /// The name and type of each column of the two keys.
    pub key_columns: Vec<String>,
    /// The last key that was compared; empty at the start.
    pub last_key: Vec<String>,
    /// The publisher's highest key at the start.
    pub end_key: Vec<String>,
    pub rows: i64,
    /// The tolerated differences so far.
    pub seen: DifferenceCounts,
}

/// The scrub's state for one table.
#[derive(Clone, Default)]
pub struct ScrubTableRecord {
    revision: i64,
    /// The last pass that has finished the table.
    pub pass: i64,
    /// When it last had a turn. Without a time, it is next.
    pub turn_at: Option<SystemTime>,
    /// When its comparison last advanced, or rested by design.
    pub advanced_at: Option<SystemTime>,
    /// The start of its last comparison, if that covered all rows.
    pub compared_at: Option<SystemTime>,
    pub position: ScrubPosition,
    pub accepted: DifferenceCounts,
    /// Why its last comparison does not show that it is equal.
    pub note: Option<String>,
}

/// The records by the table's OID on the subscriber.
pub async fn read(sql: &Sql, stream: &str) -> Result<HashMap<u32, ScrubTableRecord>, Failure> {
    let select = "
        SELECT relation, revision, pass, turn_at, advanced_at, compared_at, started_at, key_columns,
               last_key, end_key, rows, seen, accepted, note
        FROM walbraid.scrub_tables_writer WHERE stream = $1";
    let mut records = HashMap::new();
    for row in sql.query(select, &[&stream]).await? {
        let record = ScrubTableRecord {
            revision: row.try_get("revision")?,
            pass: row.try_get("pass")?,
            turn_at: row.try_get("turn_at")?,
            advanced_at: row.try_get("advanced_at")?,
            compared_at: row.try_get("compared_at")?,
            position: ScrubPosition {
                started_at: row.try_get("started_at")?,
                key_columns: row.try_get("key_columns")?,
                last_key: row.try_get("last_key")?,
                end_key: row.try_get("end_key")?,
                rows: row.try_get("rows")?,
                seen: DifferenceCounts::from_column(row.try_get("seen")?),
            },
            accepted: DifferenceCounts::from_column(row.try_get("accepted")?),
            note: row.try_get("note")?,
        };
        records.insert(row.try_get("relation")?, record);
    }
    Ok(records)
}

/// The [`AcceptedDifferences::rows`] of a table.
pub async fn read_accepted_rows(
    sql: &Sql,
    stream: &str,
    relation: u32,
) -> Result<Option<Vec<i64>>, Failure> {
    let select = "SELECT accepted_rows FROM walbraid.scrub_tables_writer
                  WHERE stream = $1 AND relation = $2";
    let row = sql.query_opt(select, &[&stream, &relation]).await?;
    Ok(row.map_or(Ok(None), |row| row.try_get("accepted_rows"))?)
}

const STORE: &str = "
INSERT INTO walbraid.scrub_tables_writer AS t
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15)
ON CONFLICT (stream, relation) DO UPDATE
SET pass = $4, turn_at = $5, started_at = $6, compared_at = $7, key_columns = $8, last_key = $9,
    end_key = $10, rows = $11, seen = $12, accepted = $13, note = $14, advanced_at = $15
WHERE t.revision = $3";

/// Stores the records of one stream.
pub struct ScrubTableWriter<'a> {
    sql: &'a Sql,
    stream: &'a str,
    statement: Statement,
}

impl<'a> ScrubTableWriter<'a> {
    pub async fn prepare(sql: &'a Sql, stream: &'a str) -> Result<Self, Failure> {
        let statement = sql.prepare(STORE).await?;
        Ok(Self {
            sql,
            stream,
            statement,
        })
    }

    /// Returns false if a command has judged the table since the record was read.
    pub async fn store_record(
        &self,
        relation: u32,
        record: &ScrubTableRecord,
    ) -> Result<bool, Failure> {
        let position = &record.position;
        let note = record
            .note
            .clone()
            .map(|text| legible(self.sql.server_encoding(), text));
        let values = [
            &self.stream as _,
            &relation as _,
            &record.revision as _,
            &record.pass as _,
            &record.turn_at as _,
            &position.started_at as _,
            &record.compared_at as _,
            &position.key_columns as _,
            &position.last_key as _,
            &position.end_key as _,
            &position.rows as _,
            &position.seen.0.as_slice() as _,
            &record.accepted.0.as_slice() as _,
            &note as _,
            &record.advanced_at as _,
        ];
        Ok(self.sql.execute(&self.statement, &values).await? == 1)
    }
}

/// Lets the scrub begin the table again, with these accepted differences.
pub async fn restart_table(
    sql: &Sql,
    stream: &str,
    table: &TableName,
    accepted: &AcceptedDifferences,
) -> Result<(), Failure> {
    let insert = "
        INSERT INTO walbraid.scrub_tables_writer AS t (stream, relation, accepted, accepted_rows)
        SELECT $1, c.oid, $4, $5 FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE nspname = $2::text::name AND relname = $3::text::name
        ON CONFLICT (stream, relation) DO UPDATE
        SET revision = t.revision + 1, accepted = $4, accepted_rows = $5, pass = 0, turn_at = NULL,
            started_at = NULL, last_key = '{}', end_key = '{}', rows = 0, seen = '{0,0,0}',
            note = NULL";
    let schema = escaped(sql.server_encoding(), &table.schema);
    let name = escaped(sql.server_encoding(), &table.name);
    let counts = accepted.counts.0.as_slice();
    sql.execute(insert, &[&stream, &schema, &name, &counts, &accepted.rows])
        .await?;
    Ok(())
}

//! Compares the rows and tombstones of a user's table with the horizon of its copy.
//!
//! The statements read or delete users' rows, so the server's errors can hold values. They are
//! returned as they are, and the caller must redact them.

use std::time::SystemTime;

use tokio_postgres::Error;
use walbraid_schemas::sql::quote;
use walbraid_wire::Sql;

/// The table whose rows a stream's copy is merged with.
#[derive(Clone, Copy, Debug)]
pub struct RowVersions<'a> {
    pub stream: &'a str,
    /// The table's quoted name.
    pub name: &'a str,
    /// A FROM item for its rows.
    pub own_rows: &'a str,
}

/// The writes of other nodes to a table.
pub struct OtherWrites {
    /// Whether a row or tombstone is newer than the copy.
    pub has_newer: bool,
    /// The keys of those, for [`exclude_keys_sql`].
    pub keys: Option<String>,
    /// Whether an older write exists that the copy may lack.
    pub has_unsure: bool,
    /// Whether the newer rows come from a rewrite of the table.
    pub is_rewritten: bool,
}

impl<'a> RowVersions<'a> {
    /// Reads the writes of other nodes from `newer_since` on, and those between `unsure_since` and
    /// `newer_since`. `key_hash` comes from [`key_hash_sql`].
    pub async fn survey(
        self,
        sql: &Sql,
        key_hash: Option<&str>,
        newer_since: SystemTime,
        unsure_since: Option<SystemTime>,
    ) -> Result<OtherWrites, Error> {
        let (rows, hash) = (self.own_rows, key_hash.unwrap_or("NULL::bytea"));
        let select = format!(
            "WITH own AS (SELECT roident FROM walbraid.stream_origins WHERE stream = $1),
             versions AS NOT MATERIALIZED (
                 SELECT (SELECT coalesce(c.timestamp, 'epoch')
                         FROM pg_xact_commit_timestamp_origin(t.xmin) c
                         WHERE coalesce(c.roident, 0) NOT IN (TABLE own)) AS time,
                     {hash} AS hash, t.tableoid AS part, t.xmin AS writer
                 FROM {rows} AS t
                 UNION ALL
                 SELECT coalesce(commit_time, pg_xact_commit_timestamp(writer), created_at),
                     key_hash, NULL, NULL
                 FROM walbraid.tombstones_writer
                 WHERE relation = $4::text::regclass AND origin IS DISTINCT FROM $1)
             SELECT count(*) > 0,
                 (jsonb_object_agg({}, 0) FILTER (WHERE hash IS NOT NULL))::text,
                 $3::timestamptz IS NOT NULL AND (
                     EXISTS (SELECT FROM versions WHERE time >= $3 AND time < $2
                                                     OR time >= $3 AND $2 = 'epoch')
                     OR EXISTS (SELECT FROM walbraid.expiry_times WHERE expired_through >= $3)),
                 coalesce(bool_or(writer = (SELECT xmin FROM pg_class WHERE oid = part)), false)
             FROM versions WHERE time >= $2::timestamptz",
            abbreviated("hash")
        );
        let found = sql
            .query_one(
                &select,
                &[&self.stream, &newer_since, &unsure_since, &self.name],
            )
            .await?;
        Ok(OtherWrites {
            has_newer: found.try_get(0)?,
            keys: found.try_get(1)?,
            has_unsure: found.try_get(2)?,
            is_rewritten: found.try_get(3)?,
        })
    }

    /// The stream's own rows and, unless the copy `is_addition`, those of others from before
    /// `kept_since`. `is_repeated` says that it is not a first copy.
    pub fn select_replaced(
        self,
        is_addition: bool,
        kept_since: Option<SystemTime>,
        is_repeated: bool,
    ) -> ReplacedRows<'a> {
        let rows = self.own_rows;
        // A first copy leaves the rows of one-way streams and subscriptions alone.
        let clause = format!(
            "FROM {rows} AS t WHERE (
                 SELECT c.roident IN (SELECT roident FROM walbraid.stream_origins WHERE stream = $1)
                     OR NOT $2 AND (c.timestamp >= $3) IS NOT TRUE
                         AND ($4 OR coalesce(c.roident, 0) = 0 OR c.roident IN (
                             SELECT roident FROM walbraid.stream_origins
                             JOIN walbraid.tracking_writer USING (stream)))
                 FROM pg_xact_commit_timestamp_origin(t.xmin) c)"
        );
        ReplacedRows {
            clause,
            stream: self.stream,
            is_addition,
            kept_since,
            is_repeated,
        }
    }
}

/// The rows that a copy replaces.
#[derive(Debug)]
pub struct ReplacedRows<'a> {
    /// A FROM clause, whose parameters are the other fields.
    clause: String,
    stream: &'a str,
    is_addition: bool,
    kept_since: Option<SystemTime>,
    is_repeated: bool,
}

impl ReplacedRows<'_> {
    pub async fn exist(&self, sql: &Sql) -> Result<bool, Error> {
        let select = format!("SELECT {} LIMIT 1", self.clause);
        Ok(self.execute(sql, &select).await? > 0)
    }

    pub async fn delete(&self, sql: &Sql) -> Result<(), Error> {
        let delete = format!("DELETE {}", self.clause);
        self.execute(sql, &delete).await.map(drop)
    }

    async fn execute(&self, sql: &Sql, statement: &str) -> Result<u64, Error> {
        sql.execute(
            statement,
            &[
                &self.stream,
                &self.is_addition,
                &self.kept_since,
                &self.is_repeated,
            ],
        )
        .await
    }
}

/// A condition on a copied row: its key, hashed by `key_hash`, is not among `keys`.
pub fn exclude_keys_sql(key_hash: &str, keys: &str) -> String {
    // The empty key stands for a TRUNCATE.
    let keys = quote::literal(keys);
    format!("NOT {keys}::jsonb ?| ARRAY['', {}]", abbreviated(key_hash))
}

/// The hash that the tombstone of a row with these quoted key columns has.
pub fn key_hash_sql(key: &[String]) -> String {
    let canonical = |column| format!("walbraid.canonical(CASE WHEN true THEN {column} END)");
    let fields = Vec::from_iter(key.iter().map(canonical)).join(", ");
    format!("walbraid.key_hash(ROW({fields}))")
}

fn abbreviated(hash: &str) -> String {
    format!("encode(substr({hash}, 1, 16), 'hex')")
}

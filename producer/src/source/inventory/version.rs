//! The queries that show whether the catalog has changed since the last inventory.

use std::time::SystemTime;

use tokio_postgres::Statement;
use walbraid_wire::{Error, Sql};

use crate::source::connect::ServerInstance;

const COUNT_WRITES: &str = "
    select sum(pg_stat_get_tuples_inserted(c) + pg_stat_get_tuples_updated(c)
               + pg_stat_get_tuples_deleted(c))::int8
      from unnest('{pg_class, pg_attribute, pg_namespace, pg_constraint, pg_enum,
                    pg_event_trigger, pg_inherits, pg_publication, pg_publication_rel,
                    pg_publication_namespace}'::regclass[]) c";

/// A session with both queries prepared. Planning them takes longer than running them on a small
/// catalog, and delays the application's transactions on a server with few cores.
pub(super) struct VersionReader {
    pub(super) sql: Sql,
    /// `None` on PostgreSQL 14, where reading one counter loads those of all tables.
    count_writes: Option<Statement>,
    version: Statement,
}

impl VersionReader {
    pub(super) async fn prepare(sql: Sql) -> Result<Self, Error> {
        let major = sql.server_version().major;
        let count_writes = match major >= 15 {
            true => Some(sql.prepare(COUNT_WRITES).await?),
            false => None,
        };
        let version = sql.prepare(&write_version_query(major >= 15)).await?;
        Ok(Self {
            sql,
            count_writes,
            version,
        })
    }

    /// The rows that the server's statistics count as written to the catalogs of the version.
    pub(super) async fn count_writes(&self) -> Result<Option<i64>, Error> {
        let Some(statement) = &self.count_writes else {
            return Ok(None);
        };
        Ok(self.sql.query_one(statement, &[]).await?.try_get(0)?)
    }

    /// A value that changes whenever a catalog snapshot would. A session that has reached another
    /// server than `server` counts as closed.
    pub(super) async fn read_version(&self, server: ServerInstance) -> Result<String, Error> {
        let row = self.sql.query_one(&self.version, &[]).await?;
        if server.started_at != row.try_get::<_, SystemTime>(1)? {
            return Err(Error::Closed { source: None });
        }
        Ok(row.try_get(0)?)
    }
}

/// The query has no parameter, so the server plans it only once.
fn write_version_query(has_schema_publications: bool) -> String {
    let mut catalogs = vec![
        "pg_class where relkind in ('r', 'p') and relpersistence <> 't'",
        // Renaming or dropping a column does not update the table's row.
        "pg_attribute where attrelid >= 16384 and attnum > 0 and attrelid in (
            select oid from pg_class where relkind in ('r', 'c') and relpersistence = 'p')",
        "pg_namespace",
        "pg_constraint where contype = 'p'",
        "pg_enum",
        "pg_event_trigger",
        "pg_inherits",
        "pg_publication",
        "pg_publication_rel",
    ];
    if has_schema_publications {
        catalogs.push("pg_publication_namespace");
    }
    let sum = |from| format!("(select sum(hashtextextended(xmin::text, 0)) from {from})");
    let sums: Vec<String> = catalogs.into_iter().map(sum).collect();
    let sums = sums.join(", ");
    let has_large_objects = "exists (select from pg_largeobject_metadata)";
    format!("select row({sums}, {has_large_objects})::text, pg_postmaster_start_time()")
}

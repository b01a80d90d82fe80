//! The start of a subscriber that began as a clone of the publisher, and its marks.

use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_wire::Sql;

use super::marks::{self, Mark};
use super::schema;
use super::streams::{self, Stream};
use crate::database::extensions::omit_scheduler_tables;

/// The source of a clone's LSN.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CloneLsnSource {
    /// The place where the clone's timeline left the publisher's.
    TimelineFork,
    /// The value of `--from-clone`.
    Option,
    /// A function of a managed service.
    Provider,
    /// The end of the clone's last recovery.
    ReplayPosition,
}

impl CloneLsnSource {
    /// The stored name.
    pub fn name(self) -> &'static str {
        match self {
            Self::TimelineFork => "timeline_fork",
            Self::Option => "option",
            Self::Provider => "provider",
            Self::ReplayPosition => "replay_position",
        }
    }

    /// A source that a newer release stored counts as a given value.
    fn parse(name: &str) -> Self {
        let known = [Self::TimelineFork, Self::Provider, Self::ReplayPosition];
        let found = known.into_iter().find(|source| source.name() == name);
        found.unwrap_or(Self::Option)
    }
}

/// The publisher's position at which a clone was taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CloneStart {
    pub lsn: Lsn,
    pub source: CloneLsnSource,
    pub is_proven: bool,
}

/// Stores the start of an announced stream.
pub async fn record(sql: &Sql, stream: &str, start: &CloneStart) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams
                  SET clone_lsn = $2, clone_lsn_source = $3, clone_is_proven = $4
                  WHERE stream = $1";
    let (lsn, source) = (PgLsn::from(start.lsn.0), start.source.name());
    sql.execute(update, &[&stream, &lsn, &source, &start.is_proven])
        .await?;
    Ok(())
}

/// The stream's start, if its subscriber began as a clone. The database may lack the schema.
pub async fn read(sql: &Sql, stream: &str) -> Result<Option<CloneStart>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(None);
    }
    let select = "SELECT clone_lsn, clone_lsn_source, clone_is_proven FROM walbraid.streams
                  WHERE stream = $1 AND clone_lsn IS NOT NULL";
    let Some(row) = sql.query_opt(select, &[&stream]).await? else {
        return Ok(None);
    };
    Ok(Some(CloneStart {
        lsn: Lsn(row.try_get::<_, PgLsn>("clone_lsn")?.into()),
        source: CloneLsnSource::parse(row.try_get("clone_lsn_source")?),
        is_proven: row.try_get("clone_is_proven")?,
    }))
}

/// Whether a consumer has reported an applied transaction of the stream.
pub async fn has_applied(sql: &Sql, stream: &str) -> Result<bool, Failure> {
    let select = "SELECT FROM walbraid.lanes WHERE stream = $1 AND transactions_applied > 0";
    Ok(sql.execute(select, &[&stream]).await? > 0)
}

/// Marks tables whose rows may differ from the publisher's at the clone's start. A table that has
/// such a mark keeps its reason.
pub async fn mark_tables(
    sql: &Sql,
    stream: &str,
    tables: &[TableName],
    reason: &str,
) -> Result<(), Failure> {
    let tables = omit_scheduler_tables(sql, tables.to_vec()).await?;
    let mark =
        |table: &TableName| Mark::with_cause(table.clone(), MarkCause::UnprovenClone, reason);
    marks::insert_all(sql, stream, &Vec::from_iter(tables.iter().map(mark))).await
}

/// All streams of a database that has schema `walbraid`, including unfinished ones. `None` if the
/// schema lacks their table, or if the role may not read it.
pub async fn list_streams(sql: &Sql) -> Result<Option<Vec<Stream>>, Failure> {
    if streams::may_read(sql, "streams").await? != Some(true) {
        return Ok(None);
    }
    let mut found = Vec::new();
    let select = "SELECT stream FROM walbraid.streams ORDER BY 1";
    for row in sql.query(select, &[]).await? {
        let stream = streams::find_any(sql, row.try_get(0)?).await?;
        found.extend(stream.map(|(stream, _)| stream));
    }
    Ok(Some(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_is_read_back_from_its_stored_name() {
        for (name, source) in [
            ("timeline_fork", CloneLsnSource::TimelineFork),
            ("option", CloneLsnSource::Option),
            ("provider", CloneLsnSource::Provider),
            ("replay_position", CloneLsnSource::ReplayPosition),
        ] {
            assert_eq!((source.name(), CloneLsnSource::parse(name)), (name, source));
        }
        assert_eq!(CloneLsnSource::parse("future"), CloneLsnSource::Option);
    }
}

//! Reads and writes `walbraid.ddl_reports` and `walbraid.ddl_state`.

use std::fmt;
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_subscriber::control::schema::{self, SchemaFeature};
use walbraid_subscriber::database::encoding::legible;
use walbraid_wire::Sql;

/// The object's name is part of an index key, so it is cut to this many characters.
const OBJECT_CHARS_MAX: usize = 500;

/// A command of the publisher, or a part of one, that was not carried to the subscriber.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DdlReport {
    /// The command tag, such as `CREATE POLICY`.
    pub command: String,
    /// The object.
    pub object: String,
    /// Why it was not carried.
    pub reason: String,
    /// Whether `walbraid schema diff` shows the effect. If so, equal schemas settle the report.
    pub is_compared: bool,
    /// The publisher's last transaction that had this command for this object.
    pub commit_lsn: Lsn,
    /// When that transaction was applied.
    pub reported_at: SystemTime,
}

impl DdlReport {
    pub(super) fn new(command: &str, object: &str, reason: &str, commit_lsn: Lsn) -> Self {
        Self {
            command: command.to_owned(),
            object: object.chars().take(OBJECT_CHARS_MAX).collect(),
            reason: reason.to_owned(),
            is_compared: true,
            commit_lsn,
            reported_at: SystemTime::now(),
        }
    }

    pub(super) async fn store(&self, sql: &Sql, stream: &str) -> Result<(), Failure> {
        let insert = "
            INSERT INTO walbraid.ddl_reports_writer VALUES ($1, $2, $3, $4, $5, $6)
            ON CONFLICT (stream, command, object) DO UPDATE
            SET reason = $4, is_compared = $5, commit_lsn = $6, reported_at = clock_timestamp()";
        let [object, reason] =
            [&self.object, &self.reason].map(|one| legible(sql.server_encoding(), one.clone()));
        let (command, lsn) = (&self.command, PgLsn::from(self.commit_lsn.0));
        sql.execute(
            insert,
            &[&stream, command, &object, &reason, &self.is_compared, &lsn],
        )
        .await?;
        Ok(())
    }
}

impl fmt::Display for DdlReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (command, object, reason) = (&self.command, &self.object, &self.reason);
        write!(
            formatter,
            "{command} ({object}) was not replicated: {reason}"
        )
    }
}

/// The stream's reports, oldest first.
pub async fn read_reports(sql: &Sql, stream: &str) -> Result<Vec<DdlReport>, Failure> {
    if !schema::supports(sql, SchemaFeature::Ddl).await? {
        return Ok(Vec::new());
    }
    let select = "SELECT command, object, reason, is_compared, commit_lsn, reported_at
                  FROM walbraid.ddl_reports WHERE stream = $1 ORDER BY commit_lsn, reported_at";
    let report = |row: &Row| {
        Ok(DdlReport {
            command: row.try_get(0)?,
            object: row.try_get(1)?,
            reason: row.try_get(2)?,
            is_compared: row.try_get(3)?,
            commit_lsn: Lsn(row.try_get::<_, PgLsn>(4)?.into()),
            reported_at: row.try_get(5)?,
        })
    };
    sql.query(select, &[&stream])
        .await?
        .iter()
        .map(report)
        .collect()
}

/// Deletes reports that [`read_reports`] returned, except those that have recurred since.
pub async fn clear_reports(sql: &Sql, stream: &str, reports: &[DdlReport]) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.ddl_reports_writer
                  WHERE (stream, command, object, commit_lsn) = ($1, $2, $3, $4)";
    for report in reports {
        let lsn = PgLsn::from(report.commit_lsn.0);
        sql.execute(delete, &[&stream, &report.command, &report.object, &lsn])
            .await?;
    }
    Ok(())
}

/// Reports the schema changes of a transaction that `walbraid skip` passes over.
pub(crate) async fn report_skipped(
    sql: &Sql,
    stream: &str,
    xid: u32,
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    let object = format!("transaction {xid}");
    let report = DdlReport::new("DDL", &object, "it was skipped on request", commit_lsn);
    report.store(sql, stream).await
}

/// The commit LSN of the last transaction with schema changes that was applied, or `0/0`.
pub(crate) async fn last_applied(sql: &Sql, stream: &str) -> Result<Lsn, Failure> {
    if !schema::supports(sql, SchemaFeature::Ddl).await? {
        return Ok(Lsn::INVALID);
    }
    let select = "SELECT commit_lsn FROM walbraid.ddl_state_writer WHERE stream = $1";
    let found = sql.query_opt(select, &[&stream]).await?;
    let lsn: Option<PgLsn> = found.map(|row| row.try_get(0)).transpose()?;
    Ok(lsn.map_or(Lsn::INVALID, |lsn| Lsn(lsn.into())))
}

pub(super) async fn set_last_applied(sql: &Sql, stream: &str, lsn: Lsn) -> Result<(), Failure> {
    let upsert = "INSERT INTO walbraid.ddl_state_writer VALUES ($1, $2)
                  ON CONFLICT (stream) DO UPDATE SET commit_lsn = $2, applied_at = now()";
    sql.execute(upsert, &[&stream, &PgLsn::from(lsn.0)]).await?;
    Ok(())
}

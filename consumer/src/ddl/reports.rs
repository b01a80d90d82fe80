//! Reads and writes `walbraid.ddl_reports` and `walbraid.ddl_state`.

use std::fmt;
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_subscriber::database::encoding::legible;
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

/// The object's name is part of an index key, so it is cut to this many characters.
const OBJECT_CHARS_MAX: usize = 500;

/// The command of a difference that a comparison of the schemas found.
const DRIFT: &str = "DRIFT";

/// The command with which the capture reports a change that fired no event trigger.
const UNSEEN: &str = "UNSEEN DDL";

/// The command of a row that is no report. It says why the consumer cannot compare the schemas.
const DRIFT_FAILURE: &str = "DRIFT CHECK";

/// The command of a row that is no report. It names what a comparison has left out or tolerated.
const NOTE: &str = "DRIFT NOTE";

/// The command that fills a materialized view. It changes no definition.
const REFRESH: &str = "REFRESH MATERIALIZED VIEW";

/// The command of a report whose real one is not known.
const UNKNOWN: &str = "DDL";

/// A command of the publisher, or a part of one, that was not carried to the subscriber; or drift.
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

    #[doc(hidden)]
    pub async fn store(&self, sql: &Sql, stream: &str) -> Result<(), Failure> {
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

/// Drift: a difference between the schemas that replicated DDL does not explain.
#[doc(hidden)]
impl DdlReport {
    /// `reason` is the predicate of a sentence about the object.
    pub fn of_drift(object: &str, reason: &str) -> Self {
        Self::new(DRIFT, object, reason, Lsn::INVALID)
    }

    /// A finding of a comparison that is no drift. `reason` is a predicate too.
    pub fn of_note(object: &str, reason: &str) -> Self {
        Self::new(NOTE, object, reason, Lsn::INVALID)
    }

    /// The notes of the last comparison, which [`read_reports`] omits.
    pub async fn read_notes(sql: &Sql, stream: &str) -> Result<Vec<Self>, Failure> {
        let mut rows = read_rows(sql, stream).await?;
        rows.retain(|row| row.command == NOTE);
        Ok(rows)
    }

    /// Whether a comparison of the schemas found it.
    pub fn is_found_drift(&self) -> bool {
        self.command == DRIFT
    }

    /// Whether it is about a change that fired no event trigger.
    pub fn is_unseen(&self) -> bool {
        self.command == UNSEEN
    }

    /// Whether it is either kind of drift.
    pub fn is_drift(&self) -> bool {
        self.is_found_drift() || self.is_unseen()
    }

    /// Whether the command is a REFRESH MATERIALIZED VIEW.
    #[doc(hidden)]
    pub fn is_refresh(&self) -> bool {
        self.command == REFRESH
    }

    /// Whether a known command has left its object different.
    pub fn explains_difference(&self) -> bool {
        !self.is_drift() && self.command != UNKNOWN && self.command != REFRESH
    }

    /// The ordinary report for an unseen change that has left only acceptable differences.
    #[must_use]
    pub fn without_drift(&self) -> Self {
        Self::new(UNKNOWN, &self.object, &self.reason, self.commit_lsn)
    }

    /// Stores why the consumer cannot compare the schemas, or that it can.
    pub async fn store_drift_failure(
        sql: &Sql,
        stream: &str,
        reason: Option<&str>,
    ) -> Result<(), Failure> {
        let row = Self::new(
            DRIFT_FAILURE,
            "all objects",
            reason.unwrap_or(""),
            Lsn::INVALID,
        );
        if reason.is_some() {
            return row.store(sql, stream).await;
        }
        clear_reports(sql, stream, &[row]).await
    }

    /// Why the consumer cannot compare the schemas, if it has stored that.
    pub async fn read_drift_failure(sql: &Sql, stream: &str) -> Result<Option<String>, Failure> {
        if !schema::supports(sql, SchemaFeature::Ddl).await? {
            return Ok(None);
        }
        let select = "SELECT reason FROM walbraid.ddl_reports WHERE (stream, command) = ($1, $2)";
        let row = sql.query_opt(select, &[&stream, &DRIFT_FAILURE]).await?;
        Ok(row.map(|row| row.try_get(0)).transpose()?)
    }
}

impl fmt::Display for DdlReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (command, object, reason) = (&self.command, &self.object, &self.reason);
        if self.is_found_drift() {
            return write!(formatter, "drift: {object} {reason}");
        } else if command == NOTE {
            return write!(formatter, "note: {object} {reason}");
        }
        write!(
            formatter,
            "{command} ({object}) was not replicated: {reason}"
        )
    }
}

/// The stream's reports, oldest first.
pub async fn read_reports(sql: &Sql, stream: &str) -> Result<Vec<DdlReport>, Failure> {
    let mut rows = read_rows(sql, stream).await?;
    rows.retain(|row| row.command != NOTE && row.command != DRIFT_FAILURE);
    Ok(rows)
}

async fn read_rows(sql: &Sql, stream: &str) -> Result<Vec<DdlReport>, Failure> {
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
    let report = DdlReport::new(UNKNOWN, &object, "it was skipped on request", commit_lsn);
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

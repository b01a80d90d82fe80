//! Reads and writes `walbraid.ddl_reports`.
//!
//! Every decision depends on a report's kind. A row that has none was written before
//! version 6 of the schema, or by an earlier release, and gets the kind of its command here.
//!
//! A report's object is its label and a part of its key. Its subject says which object that is now.

mod cleanup;
mod kind;
mod subject;

use std::fmt;
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{CommandReport, ReportedName};
use walbraid_schemas::{Lsn, StopKind};
use walbraid_wire::Sql;

pub use self::cleanup::{find_absent, follow_change, forget_absent};
use self::kind::ReportKind;
pub use self::subject::ReportSubject;
use crate::database::encoding::legible;
use crate::store::schema;

/// A condition: a materialized view of stream `$1` awaits a refresh.
pub(crate) const HAS_REFRESHES: &str =
    "EXISTS (SELECT FROM walbraid.ddl_reports_writer WHERE stream = $1 AND kind = 'refresh')";

/// The object's name is part of an index key, so it is cut to this many characters.
const OBJECT_CHARS_MAX: usize = 500;

/// A command of the publisher, or a part of one, that was not carried to the subscriber; or drift.
#[derive(Clone, Debug, PartialEq)]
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
    kind: ReportKind,
    subject: Option<ReportSubject>,
    /// False for a row of an earlier release, whose subject may have been renamed since.
    has_stored_subject: bool,
}

impl DdlReport {
    /// A report of the command that has this tag in the topic.
    pub fn new(command: &str, object: &str, reason: &str, commit_lsn: Lsn) -> Self {
        Self {
            command: command.to_owned(),
            object: object.chars().take(OBJECT_CHARS_MAX).collect(),
            reason: reason.to_owned(),
            is_compared: true,
            commit_lsn,
            reported_at: SystemTime::now(),
            kind: ReportKind::from_command(command),
            subject: None,
            has_stored_subject: true,
        }
    }

    /// The report with this object as its subject.
    #[must_use]
    pub fn with_name(self, name: Option<&ReportedName>) -> Self {
        let subject = name.and_then(ReportSubject::from_name);
        Self { subject, ..self }
    }

    /// A report in the document of the command that has this tag.
    pub fn of_command(tag: &str, command: &CommandReport, commit_lsn: Lsn) -> Self {
        let reason = command.reason.as_deref();
        let reason = reason.unwrap_or("this kind of command is not carried");
        Self {
            is_compared: command.is_compared,
            subject: match &command.name {
                Some(name) => ReportSubject::from_name(name),
                None => ReportSubject::from_old_label(&command.object),
            },
            ..Self::new(tag, &command.object, reason, commit_lsn)
        }
    }

    /// A report that no command of the publisher stands behind.
    fn of_kind(kind: ReportKind, object: &str, reason: &str, commit_lsn: Lsn) -> Self {
        let command = kind.fixed_command().unwrap_or_default();
        Self {
            kind,
            ..Self::new(command, object, reason, commit_lsn)
        }
    }

    /// The report of a view or routine that is not the publisher's, and has been closed. The lines
    /// of `reason` after the first hold its former definition.
    pub fn of_stale(label: &str, reason: &str, commit_lsn: Lsn) -> Self {
        Self::of_kind(ReportKind::Stale, label, reason, commit_lsn)
    }

    /// The request to refresh the materialized view that has this unquoted schema and name.
    pub fn of_refresh(schema: &str, name: &str, commit_lsn: Lsn) -> Self {
        let object = format!("materialized view {schema}.{name}").replace('"', "");
        let report = Self::of_kind(ReportKind::Refresh, &object, "it is pending", commit_lsn);
        report.with_name(Some(&ReportedName::new("materialized view", schema, name)))
    }

    /// The report of the failure of this refresh. Only another refresh settles it.
    #[must_use]
    pub fn to_failed_refresh(&self, cause: &str) -> Self {
        let reason = format!("it is unpopulated, because its refresh failed: {cause}");
        Self {
            is_compared: false,
            subject: self.subject.clone(),
            ..Self::of_stale(&self.object, &reason, self.commit_lsn)
        }
    }

    /// The report as one of code that would run as the apply role without being trusted.
    #[must_use]
    pub fn into_untrusted(self) -> Self {
        let kind = ReportKind::Untrusted;
        Self { kind, ..self }
    }

    /// The report of a dropped local view, or of its rows. Its reason is one line, and then SQL.
    /// No comparison or later command settles it, because it is the only record of the view.
    pub(crate) fn of_set_aside(what: &str, oid: u32, reason: &str, sql: &str, lsn: Lsn) -> Self {
        // The object is part of the key, and a later view can have the same name.
        let object = format!("{} (OID {oid})", what.replace('"', ""));
        let reason = format!("{reason}\n{sql};");
        Self {
            is_compared: false,
            ..Self::of_kind(ReportKind::SetAside, &object, &reason, lsn)
        }
    }

    /// Whether the stream cannot be healthy while it has this report. Drift and pending refreshes
    /// are judged separately.
    pub fn is_harmful(&self) -> bool {
        match self.kind {
            ReportKind::Stale | ReportKind::Untrusted | ReportKind::UnknownCommand => true,
            ReportKind::NotReplicated => match self.command.as_str() {
                "COMMENT" | "GRANT" | "SECURITY LABEL" => false,
                "REVOKE" => true,
                _ => {
                    (self.subject.as_ref()).map_or(self.is_compared, ReportSubject::affects_answers)
                }
            },
            _ => false,
        }
    }

    /// Whether it says that the view which `refresh` is about could not be refreshed.
    pub fn is_failure_of(&self, refresh: &Self) -> bool {
        self.kind == ReportKind::Stale && !self.is_compared && self.subject == refresh.subject
    }

    /// The object under its present name, if the report is about a single one.
    pub fn subject(&self) -> Option<&ReportSubject> {
        self.subject.as_ref()
    }

    /// Adds the report, or replaces an earlier one.
    pub async fn store(&self, sql: &Sql, stream: &str) -> Result<(), Failure> {
        let insert = "
            INSERT INTO walbraid.ddl_reports_writer
                (stream, command, object, reason, is_compared, commit_lsn, kind, subject)
            VALUES ($1, $2, $3, $4, $5, $6, $7, $8::text::jsonb)
            ON CONFLICT (stream, command, object) DO UPDATE
            SET reason = $4, is_compared = $5, commit_lsn = $6, kind = $7,
                subject = excluded.subject, reported_at = clock_timestamp()";
        let kind = self.kind.name();
        let [object, reason] =
            [&self.object, &self.reason].map(|one| legible(sql.server_encoding(), one.clone()));
        let (command, lsn) = (&self.command, PgLsn::from(self.commit_lsn.0));
        sql.execute(
            insert,
            &[
                &stream,
                command,
                &object,
                &reason,
                &self.is_compared,
                &lsn,
                &kind,
                &encode_subject(sql, self.subject()),
            ],
        )
        .await?;
        Ok(())
    }
}

/// Drift: a difference between the schemas that replicated DDL does not explain.
impl DdlReport {
    /// `reason` is the predicate of a sentence about the object.
    pub fn of_drift(object: &str, reason: &str) -> Self {
        Self::of_kind(ReportKind::Drift, object, reason, Lsn::INVALID)
    }

    /// A finding of a comparison that is no drift. `reason` is a predicate too.
    pub fn of_note(object: &str, reason: &str) -> Self {
        Self::of_kind(ReportKind::Note, object, reason, Lsn::INVALID)
    }

    /// The notes of the last comparison, which [`read_reports`] omits.
    pub async fn read_notes(sql: &Sql, stream: &str) -> Result<Vec<Self>, Failure> {
        let mut rows = read_rows(sql, stream).await?;
        rows.retain(|row| row.kind == ReportKind::Note);
        Ok(rows)
    }

    /// Whether a comparison of the schemas found it.
    pub fn is_found_drift(&self) -> bool {
        self.kind == ReportKind::Drift
    }

    /// Whether it is about a change that fired no event trigger.
    pub fn is_unseen(&self) -> bool {
        self.kind == ReportKind::Unseen
    }

    /// Whether it is either kind of drift.
    pub fn is_drift(&self) -> bool {
        self.kind.is_drift()
    }

    /// Whether it holds the definition of a local view.
    pub fn is_set_aside(&self) -> bool {
        self.kind == ReportKind::SetAside
    }

    /// The statements that finish the work on a view that was set aside.
    pub fn find_statements(&self) -> Option<&str> {
        let (_, sql) = self.reason.split_once('\n')?;
        self.is_set_aside().then_some(sql)
    }

    /// Whether it is a request to refresh a materialized view.
    pub fn is_refresh(&self) -> bool {
        self.kind == ReportKind::Refresh
    }

    /// Whether a known command has left its object different.
    pub fn explains_difference(&self) -> bool {
        self.kind.explains_difference()
    }

    /// The ordinary report for an unseen change that has left only acceptable differences.
    #[must_use]
    pub fn without_drift(&self) -> Self {
        let kind = ReportKind::UnknownCommand;
        Self {
            subject: self.subject.clone(),
            ..Self::of_kind(kind, &self.object, &self.reason, self.commit_lsn)
        }
    }

    /// Stores why the consumer cannot compare the schemas, or that it can.
    pub async fn store_drift_failure(
        sql: &Sql,
        stream: &str,
        reason: Option<&str>,
    ) -> Result<(), Failure> {
        let kind = ReportKind::FailedComparison;
        if let Some(reason) = reason {
            let row = Self::of_kind(kind, "all objects", reason, Lsn::INVALID);
            return row.store(sql, stream).await;
        }
        let delete = "DELETE FROM walbraid.ddl_reports_writer
                      WHERE stream = $1 AND coalesce(kind = $2, command = $3)";
        sql.execute(delete, &[&stream, &kind.name(), &kind.fixed_command()])
            .await?;
        Ok(())
    }

    /// Why the consumer cannot compare the schemas, if it has stored that.
    pub async fn read_drift_failure(sql: &Sql, stream: &str) -> Result<Option<String>, Failure> {
        if !schema::is_installed(sql).await? {
            return Ok(None);
        }
        let select = "SELECT reason FROM walbraid.ddl_reports r
                      WHERE stream = $1 AND coalesce(kind = $2, command = $3)
                      ORDER BY reported_at DESC LIMIT 1";
        let kind = ReportKind::FailedComparison;
        let (name, command) = (kind.name(), kind.fixed_command());
        let row = sql.query_opt(select, &[&stream, &name, &command]).await?;
        Ok(row.map(|row| row.try_get(0)).transpose()?)
    }
}

impl fmt::Display for DdlReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (command, object, reason) = (&self.command, &self.object, &self.reason);
        let reason = reason.lines().next().unwrap_or_default();
        if self.is_refresh() {
            return write!(formatter, "{object} awaits its refresh");
        } else if self.is_found_drift() {
            return write!(formatter, "drift: {object} {reason}");
        } else if self.kind == ReportKind::Note {
            return write!(formatter, "note: {object} {reason}");
        } else if self.is_set_aside() {
            return write!(formatter, "{object} was set aside: {reason}");
        }
        write!(
            formatter,
            "{command} ({object}) was not replicated: {reason}"
        )?;
        match (convert_old_object(object, self.kind), &self.subject) {
            (Some(old), Some(new)) if old != *new => {
                write!(formatter, "; the object is now {}", new.to_label())
            }
            _ => Ok(()),
        }
    }
}

/// The stream's reports, oldest first.
pub async fn read_reports(sql: &Sql, stream: &str) -> Result<Vec<DdlReport>, Failure> {
    let mut rows = read_rows(sql, stream).await?;
    rows.retain(|row| row.kind.is_listed());
    Ok(rows)
}

/// The number of the stream's materialized views that await a refresh. It is 0 for a role that may
/// not read the reports.
pub async fn count_refreshes(sql: &Sql, stream: &str) -> Result<usize, Failure> {
    match read_rows(sql, stream).await {
        Err(Failure::Definite(stop)) if stop.kind == StopKind::MissingRight => Ok(0),
        rows => Ok(rows?.iter().filter(|one| one.is_refresh()).count()),
    }
}

async fn read_rows(sql: &Sql, stream: &str) -> Result<Vec<DdlReport>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    select_rows(sql, stream, None).await
}

/// With `schemas`, it omits the rows whose stored subject is in another schema.
async fn select_rows(
    sql: &Sql,
    stream: &str,
    schemas: Option<&[String]>,
) -> Result<Vec<DdlReport>, Failure> {
    let view = schemas.map_or("", |_| "_writer");
    let select = format!(
        "SELECT command, object, reason, is_compared, commit_lsn, reported_at,
                kind, subject::text
         FROM walbraid.ddl_reports{view}
         WHERE stream = $1 AND (subject ->> 'schema' = ANY ($2) OR $2 IS NULL OR subject IS NULL)
         ORDER BY commit_lsn, reported_at"
    );
    let storable = |name: &String| legible(sql.server_encoding(), name.clone());
    let schemas = schemas.map(|all| Vec::from_iter(all.iter().map(storable)));
    let rows = sql.query(&select, &[&stream, &schemas]).await?;
    rows.iter().map(decode_row).collect()
}

fn decode_row(row: &Row) -> Result<DdlReport, Failure> {
    let (command, object): (String, String) = (row.try_get(0)?, row.try_get(1)?);
    let stored_kind: Option<&str> = row.try_get("kind")?;
    let kind = stored_kind.and_then(ReportKind::from_name);
    let kind = kind.unwrap_or_else(|| ReportKind::from_command(&command));
    let stored: Option<&str> = row.try_get("subject")?;
    let subject = match stored {
        Some(stored) => serde_json::from_str(stored).ok(),
        None => convert_old_object(&object, kind),
    };
    Ok(DdlReport {
        subject,
        has_stored_subject: stored.is_some(),
        command,
        object,
        reason: row.try_get(2)?,
        is_compared: row.try_get(3)?,
        commit_lsn: Lsn(row.try_get::<_, PgLsn>(4)?.into()),
        reported_at: row.try_get(5)?,
        kind,
    })
}

/// The JSON of a subject, in characters that the server can store.
fn encode_subject(sql: &Sql, subject: Option<&ReportSubject>) -> Option<String> {
    let json = serde_json::to_string(subject?).ok()?;
    Some(legible(sql.server_encoding(), json))
}

/// The subject of a row that has none stored.
fn convert_old_object(object: &str, kind: ReportKind) -> Option<ReportSubject> {
    let label = match kind {
        _ if object.chars().count() >= OBJECT_CHARS_MAX => return None,
        ReportKind::SetAside => return None,
        ReportKind::Stale => object.rsplit_once(", version ")?.0,
        _ => object,
    };
    ReportSubject::from_old_label(label)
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
pub async fn report_skipped(
    sql: &Sql,
    stream: &str,
    xid: u32,
    commit_lsn: Lsn,
) -> Result<(), Failure> {
    let object = format!("transaction {xid}");
    let report = DdlReport::of_kind(
        ReportKind::UnknownCommand,
        &object,
        "it was skipped on request",
        commit_lsn,
    );
    report.store(sql, stream).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_its_renamed_object() {
        let mut report = DdlReport::new("CREATE RULE", "rule r on s.t", "x", Lsn(1));
        let text = "CREATE RULE (rule r on s.t) was not replicated: x";
        assert_eq!(report.to_string(), text);
        report.subject = ReportSubject::from_old_label("rule r on s.u");
        let renamed = format!("{text}; the object is now rule r on s.u");
        assert_eq!(report.to_string(), renamed);
    }

    #[test]
    fn an_earlier_release_reads_each_new_row_as_the_same_kind() {
        let stale = DdlReport::of_stale("view public.v", "differs", Lsn(1));
        let unseen = DdlReport::new("UNSEEN DDL", "table public.t", "changed", Lsn(1));
        for (report, kind) in [
            (DdlReport::of_drift("a b", "differs"), ReportKind::Drift),
            (DdlReport::of_note("a b", "is skipped"), ReportKind::Note),
            (unseen.without_drift(), ReportKind::UnknownCommand),
            (unseen, ReportKind::Unseen),
            (stale, ReportKind::Stale),
        ] {
            assert_eq!(report.kind, kind);
            assert_eq!(ReportKind::from_command(&report.command), kind);
        }
    }

    #[test]
    fn a_report_is_harmful_if_a_reader_can_get_another_answer() {
        for (command, kind, is_aspect, expected) in [
            ("CREATE VIEW", "view", false, true),
            ("CREATE VIEW", "view", true, false),
            ("CREATE FUNCTION", "function", false, true),
            ("ALTER POLICY", "policy", false, true),
            ("CREATE OPERATOR", "operator", false, true),
            ("CREATE EXTENSION", "extension", false, true),
            ("REVOKE", "view", true, true),
            ("DDL", "index", false, true),
            ("GRANT", "function", false, false),
            ("SECURITY LABEL", "table", false, false),
            ("CREATE INDEX", "index", false, false),
            ("ALTER TABLE", "trigger", false, false),
            ("CREATE RULE", "rule", false, false),
            (
                "REFRESH MATERIALIZED VIEW",
                "materialized view",
                false,
                false,
            ),
        ] {
            let mut name = ReportedName::new(kind, "s", "n");
            name.is_aspect = is_aspect;
            let report = DdlReport::new(command, "", "", Lsn(1)).with_name(Some(&name));
            assert_eq!(report.is_harmful(), expected, "{command} {kind}");
            assert!(report.into_untrusted().is_harmful());
        }
    }
}

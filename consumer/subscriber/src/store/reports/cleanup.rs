//! Keeps the reports in step with the drops and renames of their subjects.
//!
//! Invariant: a report is forgotten only if neither server has its subject.

use std::collections::HashSet;

use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_wire::Sql;

use super::kind::ReportKind;
use super::subject::{ReportSubject, SubjectClass, unquote};
use super::{DdlReport, encode_subject, select_rows};

/// The places of the subjects that exist. A subject's names have no quotes. A part counts if its
/// table has any part of that name, and a routine if it has any overload.
const PRESENT: &str = r#"
WITH wanted AS (
    SELECT place, one ->> 'class' AS class, one ->> 'schema' AS schema, one ->> 'name' AS name,
        one ->> 'part' AS part
    FROM unnest($1::text[]) WITH ORDINALITY u (value, place), CAST(value AS jsonb) one
), found AS MATERIALIZED (
    SELECT place, class, part, o.oid
    FROM wanted JOIN pg_namespace n ON replace(nspname, '"', '') = schema JOIN (
        SELECT 'schema', oid, oid, '' FROM pg_namespace
        UNION ALL SELECT 'object', oid, relnamespace, relname::text FROM pg_class
        UNION ALL SELECT 'object', oid, typnamespace, typname::text FROM pg_type
        UNION ALL SELECT 'object', oid, collnamespace, collname::text FROM pg_collation
        UNION ALL SELECT 'object', oid, stxnamespace, stxname::text FROM pg_statistic_ext
        UNION ALL SELECT 'routine', oid, pronamespace, proname::text FROM pg_proc
    ) o (catalog, oid, space, own)
    ON (catalog, space, replace(own, '"', '')) = (class, n.oid, name))
SELECT place - 1 FROM found f
WHERE part IS NULL OR class <> 'object' OR EXISTS (
    SELECT FROM (
        SELECT attname FROM pg_attribute WHERE attrelid = f.oid
        UNION ALL SELECT attname FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
        WHERE t.oid = f.oid
        UNION ALL SELECT conname FROM pg_constraint WHERE conrelid = f.oid OR contypid = f.oid
        UNION ALL SELECT tgname FROM pg_trigger WHERE tgrelid = f.oid
        UNION ALL SELECT rulename FROM pg_rewrite WHERE ev_class = f.oid
        UNION ALL SELECT polname FROM pg_policy WHERE polrelid = f.oid
        UNION ALL SELECT stxname FROM pg_statistic_ext WHERE stxrelid = f.oid
        UNION ALL SELECT relname FROM pg_index JOIN pg_class c ON c.oid = indexrelid
        WHERE indrelid = f.oid) parts (own)
    WHERE replace(own, '"', '') = part)"#;

/// The row of a report, unless it has been written or renamed since it was read.
const IS_UNCHANGED: &str = "(stream, command, object, commit_lsn) = ($1, $2, $3, $4)
    AND coalesce(subject = $5::text::jsonb, true)";

/// Removes the reports whose subject the server has, or that have none.
async fn retain_absent(sql: &Sql, reports: &mut Vec<DdlReport>) -> Result<(), Failure> {
    retain_absent_sources(sql, &SchemaMap::default(), reports).await
}

/// Like [`retain_absent`], but looks for a subject of a target in the source of that target.
async fn retain_absent_sources(
    sql: &Sql,
    map: &SchemaMap,
    reports: &mut Vec<DdlReport>,
) -> Result<(), Failure> {
    reports.retain(|one| one.subject.is_some());
    if reports.is_empty() {
        return Ok(());
    }
    let locate = |mut subject: ReportSubject| {
        let mut pairs = map.pairs();
        if let Some((source, _)) = pairs.find(|(_, target)| unquote(target) == subject.schema) {
            subject.schema = unquote(source);
        }
        subject
    };
    let subjects = reports.iter().map(|one| one.subject().cloned().map(locate));
    let subjects = Vec::from_iter(subjects.map(|one| encode_subject(sql, one.as_ref())));
    let rows = sql.query(PRESENT, &[&subjects]).await?;
    let present = rows.iter().map(|row| row.try_get::<_, i64>(0));
    let present: HashSet<i64> = present.collect::<Result<_, _>>()?;
    let mut places = 0_i64..;
    reports.retain(|_| places.next().is_some_and(|place| !present.contains(&place)));
    Ok(())
}

/// Gives a stored report another subject, or deletes it.
async fn replace_subject(
    sql: &Sql,
    stream: &str,
    report: &DdlReport,
    new: Option<&ReportSubject>,
) -> Result<(), Failure> {
    let (command, object) = (&report.command, &report.object);
    let lsn = PgLsn::from(report.commit_lsn.0);
    let old = encode_subject(sql, report.subject());
    if let Some(new) = encode_subject(sql, new) {
        let update = format!(
            "UPDATE walbraid.ddl_reports_writer SET subject = $6::text::jsonb WHERE {IS_UNCHANGED}"
        );
        sql.execute(&update, &[&stream, command, object, &lsn, &old, &new])
            .await?;
    } else {
        let delete = format!("DELETE FROM walbraid.ddl_reports_writer WHERE {IS_UNCHANGED}");
        sql.execute(&delete, &[&stream, command, object, &lsn, &old])
            .await?;
    }
    Ok(())
}

/// Follows a schema change that has just been applied. `pending` holds the reports that its
/// transaction has yet to store, of which the first `earlier` precede the change.
pub async fn follow_change(
    sql: &Sql,
    stream: &str,
    change: &SchemaChange,
    pending: &mut Vec<DdlReport>,
    earlier: usize,
) -> Result<(), Failure> {
    let changed = change.subjects.iter();
    let changed = Vec::from_iter(changed.filter(|one| one.drops.len() + one.renames.len() > 0));
    if changed.is_empty() {
        return Ok(());
    }
    let mut schemas = vec![String::new()];
    for one in &changed {
        let former = one
            .renames
            .iter()
            .flat_map(|one| one.schema.iter().chain([&one.from]));
        schemas.extend(
            former
                .chain([&one.schema, &one.name])
                .map(|name| unquote(name)),
        );
    }
    // The comparison renews its own findings.
    let mut reports = select_rows(sql, stream, Some(&schemas)).await?;
    reports.retain(|one| one.kind.is_listed() && !one.is_found_drift());
    reports.extend_from_slice(&pending[..earlier]);
    let find_new = |old: &ReportSubject| changed.iter().find_map(|one| old.rename(one));
    reports.retain(|report| {
        report.subject().is_some_and(|old| {
            changed.iter().any(|one| old.is_dropped_with(one)) || find_new(old).is_some()
        })
    });
    retain_absent(sql, &mut reports).await?;
    for report in reports {
        let new = report.subject().and_then(find_new);
        match (pending.iter().position(|one| *one == report), new) {
            (Some(place), None) => drop(pending.remove(place)),
            (Some(place), new) => pending[place].subject = new,
            (None, new) => replace_subject(sql, stream, &report, new.as_ref()).await?,
        }
    }
    Ok(())
}

/// Those of `reports` whose subject neither server has. This covers the objects that went with
/// another one or by hand, and the drops that an earlier release applied.
pub async fn find_absent(
    (publisher, subscriber): (&Sql, &Sql),
    map: &SchemaMap,
    reports: &[DdlReport],
) -> Result<Vec<DdlReport>, Failure> {
    // An earlier release followed no rename. A comparison still shows the others' differences.
    let may_forget = |one: &&DdlReport| {
        one.subject()
            .is_some_and(|subject| subject.class != SubjectClass::Other)
            && !one.is_found_drift()
            && one.kind != ReportKind::Stale
            && (one.is_compared || one.has_stored_subject)
    };
    let mut reports = Vec::from_iter(reports.iter().filter(may_forget).cloned());
    retain_absent_sources(publisher, map, &mut reports).await?;
    if !map.is_empty() {
        // A report about a schema whose name a target has taken keeps the publisher's names.
        retain_absent(publisher, &mut reports).await?;
    }
    retain_absent(subscriber, &mut reports).await?;
    Ok(reports)
}

/// Deletes the result of [`find_absent`]. The stream must have passed the moment of that call, so
/// that a report whose subject was only renamed has followed it, and stays.
pub async fn forget_absent(
    subscriber: &Sql,
    stream: &str,
    mut reports: Vec<DdlReport>,
) -> Result<(), Failure> {
    retain_absent(subscriber, &mut reports).await?;
    for report in &reports {
        replace_subject(subscriber, stream, report, None).await?;
    }
    Ok(())
}

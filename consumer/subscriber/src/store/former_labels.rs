//! The table `walbraid.former_labels`: the enum labels that replicated DDL has renamed.

use tokio_postgres::Client;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;

use crate::database::catalog::former_labels::KEPT_DAYS;

/// How long after a rename a transaction from before it is expected.
const OPEN_HOURS_MAX: i32 = 24;

const RECORD: &str = "
INSERT INTO walbraid.former_labels_writer (enum_value, label)
SELECT oid, $2 FROM pg_enum WHERE enumtypid = to_regtype($1) AND enumlabel = $3::text::name";

/// Deletes the former labels that have expired or name their value again, and flags those that name
/// another value.
const RELEASE: &str = "
WITH forgotten AS (
    DELETE FROM walbraid.former_labels_writer f
    WHERE renamed_at < now() - make_interval(days => $1) OR NOT is_reused AND EXISTS (
        SELECT FROM pg_enum e WHERE e.oid = f.enum_value AND e.enumlabel::text = f.label)
), reused AS (
    UPDATE walbraid.former_labels_writer f SET is_reused = true
    FROM pg_enum e JOIN pg_enum other USING (enumtypid)
    WHERE e.oid = f.enum_value AND other.oid <> e.oid AND other.enumlabel::text = f.label
        AND NOT is_reused AND renamed_at >= now() - make_interval(days => $1)
    RETURNING e.enumtypid, renamed_at)
SELECT DISTINCT enumtypid FROM reused WHERE renamed_at > now() - make_interval(hours => $2)";

const PRESENT: &str = "
SELECT json_agg(enumlabel ORDER BY enumsortorder)::text, bool_or(oid IN (
    SELECT enum_value FROM walbraid.former_labels_writer
    WHERE is_reused AND renamed_at > now() - make_interval(days => $2)))
FROM pg_enum WHERE enumtypid = to_regtype($1) HAVING count(*) > 0";

/// An enum on the subscriber.
pub struct PresentEnum {
    /// Its labels in order, as the catalog query spells that fact.
    pub labels: String,
    /// Whether a former label has since named another value.
    pub has_reused_label: bool,
}

/// The quoted enum, if the subscriber has it with at least one label.
pub async fn find_enum(client: &Client, name: &str) -> Result<Option<PresentEnum>, Failure> {
    let Some(row) = client.query_opt(PRESENT, &[&name, &KEPT_DAYS]).await? else {
        return Ok(None);
    };
    Ok(Some(PresentEnum {
        labels: row.try_get(0)?,
        has_reused_label: row.try_get(1)?,
    }))
}

/// Records that the label `to` of the quoted enum was `from`.
pub async fn record(client: &Client, name: &str, from: &str, to: &str) -> Result<(), Failure> {
    client.execute(RECORD, &[&name, &from, &to]).await?;
    Ok(())
}

/// Stops replacing the former labels that are in use again. Returns the enums in which a recent one
/// now names another value, so that rows with that label are ambiguous.
pub async fn release_reused(client: &Client) -> Result<Vec<Oid>, Failure> {
    let rows = client
        .query(RELEASE, &[&KEPT_DAYS, &OPEN_HOURS_MAX])
        .await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The enums in which a recent former label names another value.
pub async fn list_reused(client: &Client) -> Result<Vec<Oid>, Failure> {
    let select = "SELECT DISTINCT enumtypid
                  FROM walbraid.former_labels_writer JOIN pg_enum e ON e.oid = enum_value
                  WHERE is_reused AND renamed_at > now() - make_interval(hours => $1)";
    let rows = client.query(select, &[&OPEN_HOURS_MAX]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

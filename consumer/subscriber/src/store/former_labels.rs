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

/// Deletes the former labels that are in use again, or have expired.
const RELEASE: &str = "
WITH released AS (
    DELETE FROM walbraid.former_labels_writer f
    WHERE renamed_at < now() - make_interval(days => $1) OR EXISTS (
        SELECT FROM pg_enum e JOIN pg_enum other USING (enumtypid)
        WHERE e.oid = f.enum_value AND other.enumlabel::text = f.label)
    RETURNING *)
SELECT DISTINCT enumtypid FROM released JOIN pg_enum e ON e.oid = enum_value
WHERE enumlabel::text <> label AND renamed_at > now() - make_interval(hours => $2)";

/// Records that the label `to` of the quoted enum was `from`.
pub async fn record(client: &Client, name: &str, from: &str, to: &str) -> Result<(), Failure> {
    client.execute(RECORD, &[&name, &from, &to]).await?;
    Ok(())
}

/// Forgets the former labels that their enums have again. Returns the enums in which a recent one
/// now names another value, so that rows with that label are ambiguous.
pub async fn release_reused(client: &Client) -> Result<Vec<Oid>, Failure> {
    let rows = client
        .query(RELEASE, &[&KEPT_DAYS, &OPEN_HOURS_MAX])
        .await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

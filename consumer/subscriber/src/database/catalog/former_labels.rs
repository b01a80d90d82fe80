//! Reads the former labels of the subscriber's enums, which rows on their way may still have.

use std::collections::HashMap;

use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;

use super::session::Session;

/// How long a former label is replaced. That must outlast an outage of the consumer.
pub(crate) const KEPT_DAYS: i32 = 7;

const HAS_TABLE: &str = "
SELECT FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid
WHERE nspname = 'walbraid' AND relname = 'former_labels_writer'
    AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')";

const LABELS: &str = "
SELECT e.enumtypid, f.label, e.enumlabel::text
FROM walbraid.former_labels_writer f JOIN pg_catalog.pg_enum e ON e.oid = f.enum_value
WHERE f.renamed_at > pg_catalog.now() - pg_catalog.make_interval(days => $1)
    AND f.is_reused IS NOT TRUE AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_enum WHERE enumtypid = e.enumtypid AND enumlabel::text = f.label)";

/// For each enum, the present label for each former one.
pub(crate) type RenamedLabels = HashMap<Oid, HashMap<String, String>>;

/// `check` also maps tables before the schema is installed.
async fn has_table(session: &Session) -> Result<bool, Failure> {
    Ok(!session.query(HAS_TABLE, &[]).await?.is_empty())
}

pub(crate) async fn read(session: &Session) -> Result<RenamedLabels, Failure> {
    match has_table(session).await? {
        true => read_installed(session).await,
        false => Ok(RenamedLabels::new()),
    }
}

/// Like [`read`], for a running consumer, whose schema has the table.
pub(super) async fn read_installed(session: &Session) -> Result<RenamedLabels, Failure> {
    let mut enums = RenamedLabels::new();
    for row in session.query(LABELS, &[&KEPT_DAYS]).await? {
        let labels = enums.entry(row.try_get(0)?).or_default();
        labels.insert(row.try_get(1)?, row.try_get(2)?);
    }
    Ok(enums)
}

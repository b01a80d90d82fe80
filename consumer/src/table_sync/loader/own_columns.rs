//! Keeps the values of the columns that only the subscriber has while a resync replaces the rows.
//!
//! They wait in a temporary table, and return to the rows that have the same key. Without a key,
//! the values of each row return to one row with the same published values.

use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::database::catalog::Session;

use super::plan::LoadPlan;
use super::sessions::redact;

/// For table `$1`: a key among the published columns `$2` or NULL, and the other columns that an
/// UPDATE can set. There is no row if the role may not create temporary tables.
pub(super) const KEY_AND_COLUMNS: &str = "
WITH a AS (SELECT *, attname = ANY ($2::name[]) AS is_published FROM pg_attribute
           WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped)
SELECT
    (SELECT ARRAY(SELECT attname::text FROM a WHERE attnum = ANY (key))
     FROM pg_index, LATERAL (SELECT indkey[0:indnkeyatts - 1]) k (key)
     WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid AND indpred IS NULL
         AND key <@ ARRAY(SELECT attnum FROM a WHERE is_published AND attnotnull)
     ORDER BY indisprimary DESC, indexrelid LIMIT 1) AS key,
    ARRAY(SELECT attname::text FROM a
          WHERE NOT is_published AND attgenerated = '' AND attidentity <> 'a') AS own
WHERE has_database_privilege(current_database(), 'TEMPORARY')";

/// Values that were saved in the open transaction.
pub(super) struct SavedColumns {
    update: String,
}

impl SavedColumns {
    /// Saves the values, if the table has such columns.
    pub(super) async fn save(session: &Session, plan: &LoadPlan) -> Result<Option<Self>, Failure> {
        let parameters = [&plan.name as _, &plan.column_names as _];
        let Some(row) = session.query(KEY_AND_COLUMNS, &parameters).await?.pop() else {
            return Ok(None);
        };
        let unique_key: Option<Vec<&str>> = row.try_get("key")?;
        let published = Vec::from_iter(plan.column_names.iter().map(String::as_str));
        let columns: Vec<&str> = row.try_get("own")?;
        if columns.is_empty() {
            return Ok(None);
        }
        let join = |names: &[&str], prefix: &str| {
            let quoted = names
                .iter()
                .map(|name| format!("{prefix}{}", quote::identifier(name)));
            Vec::from_iter(quoted).join(", ")
        };
        let table = &plan.own_rows;
        let key_columns = join(unique_key.as_ref().unwrap_or(&published), "t.");
        // As text, the keys need no operator from outside pg_catalog.
        let mut key = format!("ROW({key_columns})::text COLLATE \"C\"");
        let matching = if unique_key.is_some() {
            format!("WHERE s.key = {key}")
        } else {
            key = format!("{key} || (row_number() OVER (PARTITION BY {key}))::text");
            format!(
                "JOIN (SELECT tableoid, ctid, {key} FROM {table} t) n (part, place, key) USING (key)
                 WHERE t.tableoid = n.part AND t.ctid = n.place"
            )
        };
        let slots = Vec::from_iter((0..columns.len()).map(|place| format!("c{place}")));
        let slots = Vec::from_iter(slots.iter().map(String::as_str));
        let save = format!(
            "CREATE TEMPORARY TABLE saved (key, {}) ON COMMIT DROP
             AS SELECT {key}, {} FROM {table} t",
            slots.join(", "),
            join(&columns, "t.")
        );
        session.batch_execute(&save).await.map_err(redact)?;
        // Neither table has statistics for its rows.
        let update = format!(
            "SET LOCAL enable_nestloop = off;
             UPDATE {table} t SET ({}) = ROW({}) FROM pg_temp.saved s {matching}",
            join(&columns, ""),
            join(&slots, "s.")
        );
        Ok(Some(Self { update }))
    }

    pub(super) async fn restore(self, session: &Session) -> Result<(), Failure> {
        session.batch_execute(&self.update).await.map_err(redact)
    }
}

//! Prepares for the rows of transactions that were open while an enum label was renamed.
//!
//! Such a row can arrive with either label. The former one is recorded, and mappings replace it. If
//! it soon names another value, as after a swap, nothing tells the two apart. The tables are then
//! copied, because a copy's snapshot waits for the open transactions.

use std::collections::BTreeSet;

use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::out_of_sync;
use walbraid_subscriber::store::former_labels;

use super::describe::quote_table;
use super::schema_change::ChangeApplier;
use super::steps::attempt;

/// The tables with a column that can hold a value of one of the types `$1`.
pub(super) const USERS: &str = "
WITH RECURSIVE holder (oid) AS (
    SELECT unnest($1::oid[])
    UNION SELECT above.oid FROM holder, LATERAL (
        SELECT oid FROM pg_type WHERE holder.oid IN (typbasetype, typelem)
        UNION ALL SELECT unnest(ARRAY[rngtypid, rngmultitypid]) FROM pg_range
        WHERE rngsubtype = holder.oid
        UNION ALL SELECT reltype FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE atttypid = holder.oid AND reltype <> 0) above)
SELECT nspname::text, relname::text FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'p') AND reltype IN (TABLE holder)";

impl ChangeApplier<'_> {
    /// Records the labels that the change has renamed, and has ambiguous tables copied.
    pub(super) async fn follow_labels(&mut self) -> Result<(), Failure> {
        let session = self.session;
        let types = self.change.subjects.iter();
        let types = Vec::from_iter(types.filter(|one| one.kind == "TYPE" && !one.is_new));
        let mut renames = Vec::new();
        for subject in &types {
            let labels = subject.renames.iter().filter(|one| one.kind == "VALUE");
            renames.extend(labels.map(|label| (quote_table(&subject.table_name()), label)));
        }
        let is_recorded = !types.is_empty() && former_labels::is_available(session).await?
            || !renames.is_empty() && attempt(session, former_labels::CREATE_SQL).await?.is_none();
        if is_recorded {
            for (name, label) in &renames {
                former_labels::record(session, name, &label.from, &label.to).await?;
            }
            let reused = former_labels::release_reused(session).await?;
            let reason = "a former label of an enum now names another value";
            return self.copy_users(&reused, reason).await;
        }
        for (name, _) in &renames {
            let select = "SELECT to_regtype($1)::oid";
            let found: Option<Oid> = session.query_one(select, &[name]).await?.try_get(0)?;
            let reason = "an enum label was renamed, and `walbraid setup` has not yet created \
                          walbraid.former_labels";
            self.copy_users(found.as_slice(), reason).await?;
        }
        Ok(())
    }

    async fn copy_users(&mut self, enums: &[Oid], reason: &'static str) -> Result<(), Failure> {
        if enums.is_empty() {
            return Ok(());
        }
        let (session, context) = (self.session, self.context);
        let published = out_of_sync::published_tables(session, &context.config.stream).await?;
        let published = BTreeSet::from_iter(published.unwrap_or_default());
        for row in session.query(USERS, &[&enums]).await? {
            let (schema, name): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
            let table = TableName::new(schema, name);
            if published.contains(&table) && !context.options.excludes(schema, name) {
                self.copies
                    .request(session, context, &table, reason)
                    .await?;
            }
        }
        Ok(())
    }
}

//! Prepares for the rows of transactions that were open while an enum label was renamed.
//!
//! Such a row can arrive with either label. The former one is recorded, and mappings replace it. If
//! it soon names another value, as after a swap, nothing tells the two apart. The tables are then
//! copied, because a copy's snapshot waits for the open transactions.
//!
//! Their schema changes can have former labels too, as in a default. Those are replaced before the
//! change is planned.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::types::Oid;
use walbraid_catalog::{ConstantType, replace_constants};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, DescriptionReason, ObjectDescription, SchemaChange};
use walbraid_subscriber::database::catalog::{LabelResolver, Session};
use walbraid_subscriber::marks;
use walbraid_subscriber::store::former_labels;
use walbraid_subscriber::store::table_sync::cause::ChangedColumns;

use super::describe::{quote_table, read_table_name};
use super::schema_change::ChangeApplier;

/// The tables with a column that can hold a value of one of the types `$1`, and those columns.
pub(super) const USERS: &str = "
WITH RECURSIVE holder (oid) AS (
    SELECT unnest($1::oid[])
    UNION SELECT above.oid FROM holder, LATERAL (
        SELECT oid FROM pg_type WHERE holder.oid IN (typbasetype, typelem)
        UNION ALL SELECT unnest(ARRAY[rngtypid, rngmultitypid]) FROM pg_range
        WHERE rngsubtype = holder.oid
        UNION ALL SELECT reltype FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE atttypid = holder.oid AND reltype <> 0) above)
SELECT nspname::text, relname::text, ARRAY(
    SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND atttypid IN (TABLE holder))
    AS columns
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'p') AND reltype IN (TABLE holder)";

const REUSED: &str = "a former label of an enum now names another value";

/// Puts the present label in place of each former one.
pub(super) async fn replace_former_labels(
    session: &Session,
    change: &mut SchemaChange,
) -> Result<(), Failure> {
    if change.subjects.iter().all(|one| one.objects.is_empty()) {
        return Ok(());
    }
    let Some(resolver) = LabelResolver::read(session).await? else {
        return Ok(());
    };
    let mut types = BTreeSet::new();
    replace_constants(change, |of, _| {
        types.insert(of.clone());
        None
    });
    let mut labels = BTreeMap::new();
    for of in types {
        let found = match &of {
            ConstantType::Named { name, is_array } => {
                resolver.find_in_type(name, *is_array).await?
            }
            ConstantType::PartitionKey { table, place } => {
                resolver.find_in_partition_key(table, *place).await?
            }
        };
        if let Some(found) = found {
            labels.insert(of, found);
        }
    }
    replace_constants(change, |of, text| labels.get(of)?.replace(text));
    Ok(())
}

/// The columns that the command has added to the subject.
pub(super) fn list_new_columns(
    subject: &ChangeSubject,
) -> impl Iterator<Item = &ObjectDescription> {
    let objects = subject.objects.iter();
    objects.filter(|one| one.kind == "column" && one.reason == DescriptionReason::New)
}

impl ChangeApplier<'_> {
    /// Records the labels that the change has renamed, and has ambiguous tables copied.
    pub(super) async fn follow_labels(&mut self) -> Result<(), Failure> {
        let session = self.session;
        let types = self.change.subjects.iter();
        let types = Vec::from_iter(types.filter(|one| one.kind == "TYPE" && !one.is_new));
        if types.is_empty() {
            return Ok(());
        }
        for subject in types {
            let name = quote_table(&subject.table_name());
            for label in subject.renames.iter().filter(|one| one.kind == "VALUE") {
                former_labels::record(session, &name, &label.from, &label.to).await?;
            }
        }
        let reused = former_labels::release_reused(session).await?;
        self.copy_users(&reused).await
    }

    /// Copies the tables that get a column of an enum with a recently reused label. The command may
    /// have run before the rename, which then could not know that these tables need a copy.
    pub(super) async fn copy_new_users(&mut self) -> Result<(), Failure> {
        let (session, subjects) = (self.session, &self.change.subjects);
        if subjects.iter().flat_map(list_new_columns).next().is_none() {
            return Ok(());
        }
        let enums = former_labels::list_reused(session).await?;
        if enums.is_empty() {
            return Ok(());
        }
        for row in session.query(USERS, &[&enums]).await? {
            let table = read_table_name(&row)?;
            let columns: Vec<String> = row.try_get("columns")?;
            let is_it = |one: &&ChangeSubject| one.table_name() == table;
            for subject in Vec::from_iter(subjects.iter().filter(is_it)) {
                let is_affected = list_new_columns(subject)
                    .any(|added| added.columns.iter().any(|one| columns.contains(one)));
                if let Some(target) = subject.target.as_ref().filter(|_| is_affected) {
                    self.copy_values(target, REUSED).await?;
                }
            }
        }
        Ok(())
    }

    async fn copy_users(&mut self, enums: &[Oid]) -> Result<(), Failure> {
        if enums.is_empty() {
            return Ok(());
        }
        let (session, context) = (self.session, self.context);
        let published = marks::published_tables(session, &context.config.stream).await?;
        let published = BTreeSet::from_iter(published.unwrap_or_default());
        for row in session.query(USERS, &[&enums]).await? {
            let table = read_table_name(&row)?;
            if published.contains(&table) && !context.config.excludes(&table) {
                self.copy_values(&table, REUSED).await?;
                let columns = ChangedColumns {
                    cast: row.try_get("columns")?,
                    ..ChangedColumns::default()
                };
                self.note_columns(&table, &columns).await?;
            }
        }
        Ok(())
    }
}

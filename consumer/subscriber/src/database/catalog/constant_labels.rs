//! Finds where the constants of a schema change can have a former label of an enum.

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_apply::table::former_labels::FormerLabels;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;

use super::former_labels::{self, RenamedLabels};
use super::session::Session;
use super::value_types::ValueTypes;

/// Unlike `to_regtype`, this needs no privilege on the type's schema.
const NAMED_TYPE: &str = "
SELECT CASE WHEN $3 THEN t.typarray ELSE t.oid END
FROM pg_catalog.pg_type t WHERE t.typname = $2::text::name
  AND t.typnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = $1::text::name)";

/// Returns no row for a key that is an expression.
const KEY_TYPE: &str = "
SELECT a.atttypid
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_partitioned_table p ON p.partrelid = c.oid
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum = p.partattrs[$3::int4]
WHERE c.relname = $2::text::name
  AND c.relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = $1::text::name)";

/// The former labels of the subscriber's enums, and a session that looks up types.
pub struct LabelResolver<'a> {
    session: &'a Session,
    renamed: RenamedLabels,
}

impl<'a> LabelResolver<'a> {
    /// `None` if no enum has a former label.
    pub async fn read(session: &'a Session) -> Result<Option<Self>, Failure> {
        let renamed = former_labels::read_installed(session).await?;
        Ok((!renamed.is_empty()).then_some(Self { session, renamed }))
    }

    /// The places of former labels in a type, or in an array of it.
    pub async fn find_in_type(
        &self,
        of: &TableName,
        is_array: bool,
    ) -> Result<Option<FormerLabels>, Failure> {
        let rows = (self.session)
            .query(NAMED_TYPE, &[&of.schema, &of.name, &is_array])
            .await?;
        self.find_labels(rows.first()).await
    }

    /// The places of former labels in a column of a table's partition key, counted from 0.
    pub async fn find_in_partition_key(
        &self,
        table: &TableName,
        place: i32,
    ) -> Result<Option<FormerLabels>, Failure> {
        let rows = (self.session)
            .query(KEY_TYPE, &[&table.schema, &table.name, &place])
            .await?;
        self.find_labels(rows.first()).await
    }

    async fn find_labels(&self, found: Option<&Row>) -> Result<Option<FormerLabels>, Failure> {
        let Some(row) = found else {
            return Ok(None);
        };
        let oid: Oid = row.try_get(0)?;
        let types = ValueTypes::read(self.session, vec![oid]).await?;
        Ok(types.find_labels(oid, &self.renamed))
    }
}

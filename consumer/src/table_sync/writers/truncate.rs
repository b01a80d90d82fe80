//! Keeps a replicated TRUNCATE from removing another writer's rows.
//!
//! The mapper decides whether a table has other writers. The worker looks for rows, under the lock
//! that the TRUNCATE needs anyway. So a table that the user has emptied lets the stream continue.

use std::collections::BTreeSet;

use tokio_postgres::types::Type;
use walbraid_apply::mapping::Mapped;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Change, Table};
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_wire::Sql;

use super::content::test_rows_outside;
use super::{OtherWriter, OtherWriters};

/// Table `$1` and, if `$2`, the tables that TRUNCATE CASCADE reaches from it.
const REACHED: &str = "
WITH RECURSIVE reached (oid) AS (
    SELECT to_regclass($1)::oid
    UNION SELECT conrelid FROM pg_constraint JOIN reached ON confrelid = reached.oid WHERE $2)
SELECT nspname::text, relname::text, CASE relkind WHEN 'p' THEN '' ELSE 'ONLY' END
FROM reached JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace";

/// Holds for a row that the transaction itself has written before its TRUNCATE. No other
/// uncommitted row is visible.
const IS_NEW_ROW: &str = "walbraid.is_own_write(xmin)";

const HINT: &str = "To keep the other rows, skip the transaction and delete this publisher's rows \
    yourself. If all rows may go, empty the table on the subscriber. See \
    `walbraid help shared-tables`.";

/// The numbers of the tables that the changes truncate.
pub(crate) fn list_truncated(changes: &[Change]) -> BTreeSet<u32> {
    let mut truncated = BTreeSet::new();
    for change in changes {
        if let Change::Truncate { tables, .. } = change {
            truncated.extend(tables);
        }
    }
    truncated
}

impl OtherWriters {
    /// Makes the next TRUNCATE of `table`, through `mapped`, fail if it would remove rows that may
    /// be another writer's.
    pub(crate) async fn guard_truncate(
        &self,
        sql: &Sql,
        replication: &ReplicationSettings,
        (table, mapped): (&Table, &Mapped),
        cascades: bool,
    ) -> Result<(), Failure> {
        // The other writer, and a condition that holds for the rows which are the stream's.
        let find = |name: &TableName| match self.find(name, replication) {
            Some(writer) if writer.forbids_removal() => Some((writer, IS_NEW_ROW)),
            _ => Some((
                OtherWriter::OutsideFilter,
                self.find_filter(name, replication)?,
            )),
        };
        let mut checks = String::new();
        if cascades || find(&TableName::new(&*table.schema, &*table.name)).is_some() {
            let name = quote::qualified(&table.schema, &table.name);
            let parameters = [(&name as _, Type::TEXT), (&cascades as _, Type::BOOL)];
            for row in sql.query_typed(REACHED, &parameters).await? {
                let name = TableName::new(row.try_get::<_, &str>(0)?, row.try_get::<_, &str>(1)?);
                if let Some((writer, is_own)) = find(&name) {
                    checks += &require_own_rows(&name, row.try_get(2)?, &writer, is_own);
                }
            }
        }
        let block =
            format!("DECLARE has_rows boolean; BEGIN PERFORM pg_current_xact_id(); {checks} END");
        let guard = (!checks.is_empty()).then(|| format!("DO {}", quote::literal(&block)));
        mapped.set_truncate_guard(guard);
        Ok(())
    }
}

/// An error of class 42 makes the lane read the other writers again before it stops.
fn require_own_rows(table: &TableName, only: &str, writer: &OtherWriter, is_own: &str) -> String {
    let name = quote::qualified(&table.schema, &table.name);
    format!(
        "LOCK {only} {name};
         {}
         IF has_rows OR row_security_active({}) THEN
             RAISE syntax_error_or_access_rule_violation USING MESSAGE = {}, HINT = {};
         END IF;",
        test_rows_outside(&format!("{only} {name}"), is_own),
        quote::literal(&name),
        quote::literal(&format!("cannot truncate table {table}, because {writer}")),
        quote::literal(HINT)
    )
}

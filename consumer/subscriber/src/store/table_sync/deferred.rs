//! The tables whose copy holds back an index build.

use std::collections::BTreeSet;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::table_name;

/// The stream's tables that are not ready.
pub async fn read_unready(sql: &Sql, stream: &str) -> Result<BTreeSet<TableName>, Failure> {
    let select = "SELECT table_schema, table_name FROM walbraid.table_sync
                  WHERE stream = $1 AND state <> 'ready'";
    let rows = sql.query(select, &[&stream]).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

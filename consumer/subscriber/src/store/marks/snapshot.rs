//! Clears the marks that are older than a comparison of their table.

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use crate::database::encoding::escaped;

/// The marks of a stream at one moment. A mark whose cause recurs is written again, which gives its
/// row another `xmin`.
#[derive(Debug)]
pub struct MarkSnapshot {
    stream: String,
    /// The stored schema and name of the table, and the `xmin`, of each mark.
    versions: Vec<(String, String, String)>,
}

/// Locks the marks first, so that `xmin` is read after a concurrent write.
const LOCK: &str = "SELECT FROM walbraid.out_of_sync_writer
                    WHERE (stream, table_schema, table_name) = ($1, $2, $3) FOR UPDATE";

const CLEAR: &str = "
DELETE FROM walbraid.out_of_sync_writer
WHERE (stream, table_schema, table_name, cause, subject) IN (
    SELECT stream, table_schema, table_name, cause, subject FROM walbraid.out_of_sync
    WHERE (stream, table_schema, table_name) = ($1, $2, $3) AND concat(xmin) = ANY ($4))";

impl MarkSnapshot {
    /// Reads the present marks.
    pub async fn read(sql: &Sql, stream: &str) -> Result<Self, Failure> {
        let mut versions = Vec::new();
        let select = "SELECT table_schema, table_name, concat(xmin)
                          FROM walbraid.out_of_sync WHERE stream = $1";
        for row in sql.query(select, &[&stream]).await? {
            versions.push((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
        }
        let stream = stream.to_owned();
        Ok(Self { stream, versions })
    }

    /// Whether the stream had no marks.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    /// Removes the table's marks that have not been written since. Returns true if it had such
    /// marks. The session must not be in a transaction, and must be closed after an error.
    pub async fn clear(&self, sql: &Sql, table: &TableName) -> Result<bool, Failure> {
        let [schema, name] =
            [&table.schema, &table.name].map(|name| escaped(sql.server_encoding(), name));
        let own = self.versions.iter();
        let own = own.filter(|version| version.0 == schema && version.1 == name);
        let writers = Vec::from_iter(own.map(|version| version.2.as_str()));
        if writers.is_empty() {
            return Ok(false);
        }
        sql.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED")
            .await?;
        sql.execute(LOCK, &[&self.stream, &schema, &name]).await?;
        let cleared = sql
            .execute(CLEAR, &[&self.stream, &schema, &name, &writers])
            .await?;
        sql.batch_execute("COMMIT").await?;
        Ok(cleared > 0)
    }
}

//! Which rows and columns of each table are published, without their types.
//!
//! The scrub keeps this list in the consumer, so it must stay small with thousands of tables.

use tokio_postgres::{Client, Error, Row};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};

use super::published::{list_operations, query_published};

const OUTLINES: &str = "
SELECT t.schemaname, t.tablename, t.inserts, t.updates, t.deletes, t.truncates, t.mirrored,
       CASE WHEN t.filtered THEN t.row_filter END AS row_filter,
       ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE {is_published_column}
             ORDER BY a.attnum) AS columns
FROM published t JOIN pg_class c ON c.oid = t.target
ORDER BY 1, 2";

/// The part of [`Published`](super::Published) that a comparison of rows needs.
#[derive(Clone, Debug)]
pub struct PublishedOutline {
    /// The name on the subscriber.
    pub name: TableName,
    pub publisher_name: OnPublisher<TableName>,
    pub columns: Vec<String>,
    /// The SQL condition that a row must meet to be published.
    pub row_filter: Option<String>,
    /// INSERT, UPDATE and DELETE are published for every partition and every inserted row.
    pub is_mirrored: bool,
    operations: Vec<&'static str>,
}

impl PublishedOutline {
    /// Reads the tables of `publications`, ordered by name, without walbraid's and pg_cron's.
    pub async fn read(
        publisher: &Client,
        publications: &[String],
        map: &SchemaMap,
    ) -> Result<Vec<Self>, Error> {
        let rows = query_published(publisher, publications, OUTLINES).await?;
        let mut tables = Vec::from_iter(rows.iter().map(|row| Self::from_row(row, map)));
        // The sort is stable, so each schema's tables stay in order.
        tables.sort_by(|one, other| one.name.schema.cmp(&other.name.schema));
        Ok(tables)
    }

    fn from_row(row: &Row, map: &SchemaMap) -> Self {
        let schema: &str = row.get("schemaname");
        let name: &str = row.get("tablename");
        Self {
            name: TableName::new(map.rename_schema(schema), name),
            publisher_name: OnPublisher::new(TableName::new(schema, name)),
            columns: row.get("columns"),
            row_filter: row.get("row_filter"),
            is_mirrored: row.get("mirrored"),
            operations: list_operations(row),
        }
    }

    /// Whether a publication has this statement, such as `DELETE`, for the table or a partition.
    pub fn publishes(&self, operation: &str) -> bool {
        self.operations.contains(&operation)
    }
}

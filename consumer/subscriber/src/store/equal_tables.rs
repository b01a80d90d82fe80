//! Reads and writes `walbraid.equal_tables`: the tables that a comparison has recently found equal.
//!
//! A cutover relies on these records while the applications are stopped. The next comparison of a
//! table replaces its record, or deletes it.

use std::collections::HashMap;
use std::time::SystemTime;

use futures_util::future::try_join_all;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

/// A record counts for this long after the end of its comparison.
const IS_RECENT: &str = "stored_at > now() - interval '24 hours'";

const INSERT: &str = "
INSERT INTO walbraid.equal_tables_writer
    (stream, relation, compared_at, files, publisher_writes, subscriber_writes)
VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING";

/// The facts about a table that change when it is written to.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TableActivity {
    /// The file nodes of the table and its partitions: the subscriber's, then the publisher's.
    pub files: Vec<Oid>,
    /// The rows inserted, updated and deleted, according to the server's statistics.
    pub publisher_writes: i64,
    pub subscriber_writes: i64,
}

/// A table whose rows were equal.
#[derive(Clone, Debug)]
pub struct EqualTable {
    /// The subscriber's time at the snapshot.
    pub compared_at: SystemTime,
    pub activity: TableActivity,
}

/// The recent records, by the table's OID on the subscriber.
pub async fn read_recent(sql: &Sql, stream: &str) -> Result<HashMap<Oid, EqualTable>, Failure> {
    let mut records = HashMap::new();
    let select =
        format!("SELECT * FROM walbraid.equal_tables_writer WHERE stream = $1 AND {IS_RECENT}");
    for row in sql.query(&select, &[&stream]).await? {
        let record = EqualTable {
            compared_at: row.try_get("compared_at")?,
            activity: TableActivity {
                files: row.try_get("files")?,
                publisher_writes: row.try_get("publisher_writes")?,
                subscriber_writes: row.try_get("subscriber_writes")?,
            },
        };
        records.insert(row.try_get("relation")?, record);
    }
    Ok(records)
}

/// Deletes the records of the `compared` tables and the outdated ones, and stores the `equal` ones.
pub async fn replace_records(
    sql: &Sql,
    stream: &str,
    compared: &[Oid],
    equal: &HashMap<Oid, EqualTable>,
) -> Result<(), Failure> {
    let delete = format!(
        "DELETE FROM walbraid.equal_tables_writer
         WHERE stream = $1 AND (relation = ANY ($2) OR NOT {IS_RECENT})"
    );
    sql.execute(&delete, &[&stream, &compared]).await?;
    let insert = sql.prepare(INSERT).await?;
    let store = async |relation: &Oid| {
        let record = &equal[relation];
        let values = [
            &stream as _,
            relation as _,
            &record.compared_at as _,
            &record.activity.files as _,
            &record.activity.publisher_writes as _,
            &record.activity.subscriber_writes as _,
        ];
        sql.execute(&insert, &values).await
    };
    try_join_all(equal.keys().map(store)).await?;
    Ok(())
}

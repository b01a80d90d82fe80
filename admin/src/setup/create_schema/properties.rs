//! Gives new tables the properties that the planner does not describe, such as an access method.

use walbraid_schemas::Stop;

use crate::servers::schema::SchemaComparer;
use crate::servers::session::OrStop;

/// One statement for each property of the tables in $1.
const STATEMENTS: &str = "
WITH t AS (SELECT oid::regclass AS name, reloftype, relam FROM pg_class
           WHERE relkind IN ('r', 'p') AND oid::regclass::text IN (SELECT unnest($1::text[])))
SELECT format('ALTER TABLE %s OF %s', name, reloftype::regtype) FROM t WHERE reloftype <> 0
UNION ALL
SELECT format('ALTER TABLE %s SET ACCESS METHOD %I', name, amname)
FROM t JOIN pg_am m ON m.oid = relam WHERE amname <> 'heap'
UNION ALL
SELECT format('ALTER TABLE ONLY %s ALTER %I SET (%s)', name, attname,
              (SELECT string_agg(format('%I = %L', option_name, option_value), ', ')
               FROM pg_options_to_table(attoptions)))
FROM t JOIN pg_attribute ON attrelid = name WHERE attoptions IS NOT NULL AND NOT attisdropped
UNION ALL
SELECT format('ALTER SEQUENCE %s SET %s', s.oid::regclass,
              CASE s.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END)
FROM t JOIN pg_class c ON c.oid = name
JOIN pg_depend ON (refclassid, refobjid, classid, deptype) = (c.tableoid, c.oid, c.tableoid, 'i')
JOIN pg_class s ON s.oid = objid AND s.relkind = 'S' AND s.relpersistence <> c.relpersistence
WHERE current_setting('server_version_num')::int >= 150000
UNION ALL
SELECT format('ALTER TABLE %s CLUSTER ON %I', name, i.relname)
FROM t JOIN pg_index ON indrelid = name AND indisclustered JOIN pg_class i ON i.oid = indexrelid
UNION ALL
SELECT format('ALTER INDEX %s ALTER %s SET STATISTICS %s', attrelid::regclass, attnum,
              attstattarget)
FROM t JOIN pg_index ON indrelid = name
JOIN pg_attribute ON attrelid = indexrelid AND attstattarget >= 0";

/// Sets the properties of `tables`, and warns of each one that the subscriber refuses. That happens
/// if it lacks the access method, or if the index waits for the copy.
pub(super) async fn copy(servers: &SchemaComparer, tables: &[&str]) -> Result<(), Stop> {
    let rows = servers.publisher.query(STATEMENTS, &[&tables]).await;
    for row in rows.or_stop("publisher")? {
        let sql: &str = row.get(0);
        let outcome = servers.subscriber.batch_execute(sql).await;
        match outcome.as_ref().err().and_then(|error| error.as_db_error()) {
            Some(refusal) => tracing::warn!(
                event = "property_not_set",
                hint = format_args!("Once the subscriber has that object, run: {sql};"),
                "did not set a property of a new table: {}",
                refusal.message()
            ),
            None => outcome.or_stop("subscriber")?,
        }
    }
    Ok(())
}

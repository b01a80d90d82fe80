//! Warns of routing settings that match no column, since they would silently route by table.

use walbraid_schemas::error::finding::Finding;

use crate::config::Config;
use crate::servers::session;

const SUBJECT: &str = "publisher: routing key";

/// An empty table or column matches any.
const EXISTS: &str = "
SELECT EXISTS (
  SELECT FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
  WHERE c.relkind IN ('r', 'p') AND c.oid >= 16384
    AND $1::text IN ('', c.relname::text, n.nspname || '.' || c.relname)
    AND $2::text IN ('', a.attname::text))";

pub(super) async fn findings(config: &Config) -> Vec<Finding> {
    let routing = config.producer.routing.clone();
    let general = (!routing.key.is_empty()).then_some((String::new(), routing.key));
    let keys: Vec<_> = general.into_iter().chain(routing.table_keys).collect();
    if keys.is_empty() {
        return Vec::new();
    }
    // Another finding reports a publisher that cannot be reached.
    let Ok(publisher) = session::primary(config, "walbraid check").await else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for (table, column) in keys {
        let message = match publisher.fetch_one(EXISTS, &[&table, &column]).await {
            Err(cause) => return vec![super::unchecked(SUBJECT, &cause)],
            Ok(row) if row.get(0) => continue,
            Ok(_) if table.is_empty() => {
                format!("no table has the \"lanes.key\" column \"{column}\"")
            }
            Ok(_) => format!("entry \"{table}={column}\" of \"lanes.table_keys\" matches nothing"),
        };
        let hint = "Check the spelling. Names are case-sensitive and unquoted.";
        findings.push(Finding::warning(SUBJECT, message, hint));
    }
    if findings.is_empty() {
        findings.push(Finding::good(SUBJECT, ""));
    }
    findings
}

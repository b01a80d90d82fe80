//! Finds publications under which the nodes of a two-way pair would stay different.

use std::collections::{BTreeSet, HashMap};

use tokio_postgres::Client;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::finding::Finding;

use crate::inspect::published::Published;

const SUBJECT: &str = "conflicts: publications";

/// Compares the stream's tables with what any publication of the subscriber sends back.
pub(super) async fn differences(
    subscriber: &Client,
    tables: &[&Published],
) -> Result<Vec<Finding>, Failure> {
    let all = "SELECT ARRAY(SELECT pubname::text FROM pg_publication)";
    let names: Vec<String> = subscriber.query_one(all, &[]).await?.try_get(0)?;
    let returned = Published::read(subscriber, &names).await?;
    let returned: HashMap<String, &Published> =
        returned.iter().map(|table| (table.sql(), table)).collect();
    let warning = |table: &&Published| {
        let problem = problem(table, returned.get(&table.sql()).copied())?;
        let message = format!("table {} can differ between nodes: {problem}", table.name());
        let hint = "If both nodes write to the table, publish all of its rows, columns and \
                    operations on each.";
        let finding = Finding::warning(SUBJECT, message, hint);
        Some(finding.grouped(SUBJECT, "tables are not fully published", table.name()))
    };
    Ok(tables.iter().filter_map(warning).collect())
}

/// The opposite stream's own check reports its row filters and operations.
fn problem(sent: &Published, returned: Option<&Published>) -> Option<&'static str> {
    let columns = |table: &Published| -> BTreeSet<String> {
        let columns = table.table.columns.iter();
        columns.map(|column| column.name.clone()).collect()
    };
    match returned {
        _ if sent.operations.len() < 4 => {
            Some("the publication omits INSERT, UPDATE, DELETE or TRUNCATE")
        }
        _ if sent.is_filtered => Some("the publication has a row filter"),
        None => Some("the subscriber does not publish it under this name"),
        Some(returned) if columns(returned) != columns(sent) => {
            Some("the nodes publish different columns")
        }
        Some(_) => None,
    }
}

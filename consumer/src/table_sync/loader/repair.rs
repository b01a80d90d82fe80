//! Requests automatic copies of marked tables, unless they could delete other writers' rows.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::streams;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use crate::table_sync::writers::{self, OtherWriter, OtherWriters, RowHistory, TableContent};
use crate::table_sync::{self, Reason};

/// How long a mark may wait for the DDL on the subscriber that would clear it without a copy.
const DDL_GRACE: Duration = Duration::from_secs(10);

/// Handles the marks of tables other than `active`. Returns true if more are to follow.
pub(super) async fn request(
    sql: &Sql,
    context: &LoaderContext,
    active: HashSet<&TableName>,
) -> Result<bool, Failure> {
    let (stream, replication) = (&context.stream.name, &context.config.replication);
    let mut marks = marks::read(sql, stream).await?;
    let history = RowHistory::of(&marks);
    marks.retain(|mark| {
        table_sync::is_copied_automatically(mark, replication) && !active.contains(&mark.table)
    });
    if marks.is_empty() {
        return Ok(false);
    }
    let (now, has_own_copy) = streams::copies::read_own_copy(sql, stream).await?;
    let mut due: BTreeMap<TableName, Vec<Mark>> = BTreeMap::new();
    for mark in marks.extract_if(.., |mark| {
        !mark.awaits_ddl() || mark.since + DDL_GRACE <= now
    }) {
        due.entry(mark.table.clone()).or_default().push(mark);
    }
    let mut has_more = !marks.is_empty();
    let others = OtherWriters::read(sql, stream, replication).await?;
    let filled = writers::filled_by(sql, stream).await?;
    let (mut safe, mut doubtful) = (Vec::new(), Vec::new());
    for (table, marks) in due {
        let is_ours = history.is_filled_by_stream(&table, &filled, has_own_copy);
        let Some(why) = others
            .find(&table, replication)
            .or((!is_ours).then_some(OtherWriter::EarlierRows))
        else {
            safe.push(table);
            continue;
        };
        match writers::content(sql, &table).await? {
            TableContent::Missing | TableContent::Empty { .. } => safe.push(table),
            TableContent::Rows => doubtful.push((table, marks, why)),
            TableContent::Locked => {
                has_more = true;
                break;
            }
        }
    }
    // A lane may have found a table empty, and written to it, since the first read.
    let filled = writers::filled_by(sql, stream).await?;
    for (table, marks, why) in doubtful {
        if why == OtherWriter::EarlierRows && filled.contains(&table) {
            safe.push(table);
            continue;
        }
        tracing::warn!(
            event = "table_out_of_sync",
            hint = Mark::choose_hint(&marks),
            "table {table} is out of sync, but is not copied automatically, because {why}"
        );
        for mark in &marks {
            marks::withhold(sql, stream, mark, &why.to_string()).await?;
        }
    }
    table_sync::request(sql, stream, &safe, Reason::OutOfSync).await?;
    Ok(has_more)
}

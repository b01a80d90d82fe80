//! Finds the tables that a command must not overwrite, because not all of their data is the
//! stream's.
//!
//! The consumer's [`OtherWriters`] answers from the subscriber alone. A command also has the
//! publisher, which knows the present row filters and the column lists.

use std::collections::HashMap;

use walbraid_consumer::table_sync::{OtherWriter, OtherWriters, has_rows_outside};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::inspect::Published;

use crate::config::Config;
use crate::schema::schema_diff::read_tables;
use crate::servers::published::read_applied;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;

/// A table of the subscriber, and the writer whose rows it has.
pub(crate) type SharedTable = (TableName, OtherWriter);

/// Those of `tables` whose rows must not be replaced, even with a confirmation.
pub(crate) async fn find_shared(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: &Session,
    tables: &[TableName],
) -> Result<Vec<SharedTable>, Stop> {
    let options = &config.consumer.replication;
    if tables.is_empty() || options.is_two_way() {
        return Ok(Vec::new());
    }
    let mut writers = OtherWriters::read(subscriber, &config.stream, options).await?;
    if let Some(publisher) = publisher {
        writers.set_filters(read_filters(config, publisher).await?);
    }
    let mut shared = Vec::new();
    for table in tables {
        let writer = writers.examine(subscriber, table, options).await?;
        if let Some(writer) = writer.filter(OtherWriter::forbids_replacement)
            && has_rows_outside(subscriber, table, "false").await?
        {
            shared.push((table.clone(), writer));
        }
    }
    Ok(shared)
}

/// The error for an `action`, such as "copy", that would remove another writer's rows.
pub(crate) fn refuse_shared(action: &str, (table, writer): &SharedTable) -> Stop {
    let message = format!("cannot {action} table {table}, because {writer}");
    Stop::new(StopKind::Usage, message)
        .detail("That would delete rows that did not come from this publisher.")
        .hint(
            "`walbraid verify --repair --ignore-extra` restores the publisher's rows and deletes \
             none. If the other rows may go, delete them yourself and repeat the command. See \
             `walbraid help shared-tables`.",
        )
}

/// Fails unless each table is whole on both servers. A stream in the other direction takes all rows
/// and columns of the subscriber's tables for all that the publisher's should have.
pub(crate) async fn require_whole_tables(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<(), Stop> {
    let writers =
        OtherWriters::read(subscriber, &config.stream, &config.consumer.replication).await?;
    let partial = list_partial(config, publisher, Some(&writers)).await?;
    if partial.is_empty() {
        return Ok(());
    }
    let message = format!("the servers share only a part of {}", list(&partial));
    Err(Stop::new(StopKind::Publication, message)
        .detail("Replicating back would overwrite or delete the rest on the publisher.")
        .hint("Cut over without --reverse."))
}

/// The tables of which the stream has only a part, each with the cause. With `writers`, also those
/// that another stream or subscription writes on the subscriber.
pub(crate) async fn list_partial(
    config: &Config,
    publisher: &Session,
    writers: Option<&OtherWriters>,
) -> Result<Vec<String>, Stop> {
    let options = &config.consumer.replication;
    let published = read_applied(config, publisher).await?;
    let mut names = Vec::from_iter(published.iter().map(name_table));
    names.sort();
    let tables = read_tables(config, publisher, &names).await?;
    let mut partial = Vec::new();
    for one in &published {
        let name = name_table(one);
        let table = tables.get(&name);
        let why = if table.is_some_and(|table| table.is_filtered) {
            "it has a row filter".to_owned()
        } else if table.is_some_and(|table| !table.unpublished_columns.is_empty()) {
            "a column list or an exclusion leaves columns out".to_owned()
        } else if !one.is_mirrored() {
            "its publication omits INSERT, UPDATE or DELETE".to_owned()
        } else if let Some(writer) = writers
            .and_then(|writers| writers.find(&name, options))
            .filter(OtherWriter::is_replicated)
        {
            writer.to_string()
        } else {
            continue;
        };
        partial.push(format!("{name} ({why})"));
    }
    Ok(partial)
}

async fn read_filters(
    config: &Config,
    publisher: &Session,
) -> Result<HashMap<TableName, String>, Stop> {
    let published = read_applied(config, publisher).await?;
    let filter = |one: &Published| Some((name_table(one), one.row_filter()?.to_owned()));
    Ok(published.iter().filter_map(filter).collect())
}

pub(super) fn name_table(published: &Published) -> TableName {
    TableName::new(&published.table().schema, &published.table().name)
}

//! `walbraid resync`: requests a new copy of tables and returns. The consumer does the work.
//!
//! With `--all`, it also recovers a broken stream, the subscriber's schema and the export.

mod export;

use walbraid_consumer::table_sync::{self, Reason};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks;
use walbraid_subscriber::store::streams::{Stream, StreamEnd};

use crate::command::schema::restore::{self, SchemaRestorer};
use crate::config::Config;
use crate::operator::options::{ResyncArgs, SqlServer};
use crate::operator::{Operator, confirm};
use crate::schema::row_loss::RowLoss;
use crate::schema::writers::{self, SharedTable};
use crate::servers::published::{explain_publisher_name, locate_tables};
use crate::servers::publisher::capture::{self, CAPTURE_NAME};
use crate::servers::session::{self, Session};
use crate::servers::subscriber::location;
use crate::servers::table_sync::copy_targets::{self, count, list};
use crate::servers::write_gate::WriteGate;
use crate::stream::lifecycle::{self, StreamCommand, StreamPhase};
use crate::stream::recovery::{self, RecoveryAction, export_loss};

const APPLICATION: &str = "walbraid resync";
const DELAYED: &str = "This subscriber is delayed, but a copy brings the publisher's present rows.";

/// The consequence of restarting a stream that has ended.
fn describe_discarded(end: StreamEnd) -> String {
    let event = match end {
        StreamEnd::Promoted => "has been promoted",
        StreamEnd::Reversing => "was stopped by a reversal that has not finished",
        StreamEnd::Reversed => "has taken the publisher's place in a reversal",
        StreamEnd::ReversalFailed => "was stopped by a reversal that failed",
        StreamEnd::Switching | StreamEnd::Switched => "has taken the publisher's place in a switch",
    };
    format!(
        "This subscriber {event}. ALL WRITES THAT IT HAS TAKEN SINCE ARE DISCARDED, and it follows \
         the publisher again."
    )
}

/// Requests all named tables, or none if one of them cannot be copied. Returns false if the schema
/// was to be restored, and has a difference that no statement removes.
pub async fn request_copies(
    config: &Config,
    options: &ResyncArgs,
    operator: &'static dyn Operator,
) -> Result<bool, Stop> {
    let subscriber = session::subscriber(config, APPLICATION).await?;
    let is_whole = options.all && config.sides.publisher;
    let end =
        match lifecycle::admit(config, &subscriber, StreamCommand::Resync { is_whole }).await? {
            StreamPhase::Ended(ending) => Some(ending.record.end),
            _ => None,
        };
    let stream = lifecycle::read_stream(config, &subscriber).await?;
    location::refuse_copy(&subscriber, &stream.name).await?;
    let mut tables = tables(config, options, &subscriber).await?;
    let mut shared = remove_shared(config, options, &subscriber, &mut tables).await?;
    let mut restorer = None;
    if is_whole && restore::is_wanted(config) {
        restorer = Some(SchemaRestorer::open(config, options, &stream, operator).await?);
    }
    let mut recovery = None;
    if options.all {
        recovery = recovery::diagnose(config, &subscriber, &stream, end.is_some()).await?;
    }
    // A migration that is on its way is no reason to restart a sound stream.
    if let Some(restorer) = restorer
        .as_mut()
        .filter(|one| one.has_work && recovery.is_none())
    {
        Box::pin(restorer.await_stream()).await?;
        tables = self::tables(config, options, &subscriber).await?;
        shared = remove_shared(config, options, &subscriber, &mut tables).await?;
    }
    let must_restart = end.is_some() || restorer.as_ref().is_some_and(|one| one.has_work);
    if must_restart && end.is_none() && recovery.is_none() {
        recovery = recovery::diagnose(config, &subscriber, &stream, true).await?;
    }
    // A stream that continues brings its schema changes itself.
    let mut restorer = restorer.filter(|_| recovery.is_some());
    if restorer.is_none() {
        copy_targets::require_existing(&subscriber, &tables).await?;
    }
    let mut consequences = Vec::from_iter(recovery.as_ref().map(|one| one.consequence(&stream)));
    if !matches!(recovery, None | Some(RecoveryAction::Rejoin(_))) {
        consequences.extend(export_loss::describe_outbox_loss(config).map(str::to_owned));
    }
    consequences.extend(end.map(describe_discarded));
    let is_delayed = config.consumer.replication.is_delayed();
    consequences.extend(is_delayed.then(|| DELAYED.to_owned()));
    consequences.push(format!(
        "A new copy replaces all rows of {} on the subscriber: {}. Changes made only on the \
         subscriber are lost.",
        count(tables.len()),
        list(&tables)
    ));
    for warning in Box::pin(list_losses(config, &tables, restorer.as_ref())).await? {
        if options.yes {
            operator.report(&warning);
        }
        consequences.push(warning);
    }
    consequences.extend(restorer.as_ref().map(|one| one.consequence().to_owned()));
    if options.all && config.export.is_some() {
        consequences.push(export::CONSEQUENCE.to_owned());
    }
    confirm(operator, "resync", &consequences.join(" "), options.yes).await?;
    if let Some(action) = &recovery {
        Box::pin(action.require_deletion(config)).await?;
    }
    // A promotion may have closed the publisher.
    if end.is_some()
        && WriteGate::new(config, SqlServer::Publisher)
            .reopen()
            .await?
    {
        operator.report("reopened  the publisher to writes");
    }
    if is_whole {
        repair_capture(config, operator).await?;
    }
    copy_targets::create_side_topics(config).await?;
    if let Some(action) = recovery {
        let prepared = action.prepare(config, &subscriber, &stream, must_restart, operator);
        recovery = prepared.await?;
    }
    let tables = if let Some(action) = recovery {
        let target = (&subscriber, &stream);
        recover(config, action, target, restorer.as_mut(), &shared, operator).await?
    } else {
        restorer = None;
        request(&subscriber, &stream.name, &tables, &shared).await?;
        tables
    };
    report_requests(&tables, &shared, operator);
    if options.all {
        export::reset_if_lost(config, operator).await?;
    }
    if let Some(restorer) = restorer {
        return restorer.conclude();
    } else if is_whole {
        restore::report_differences(config, operator).await;
    }
    Ok(true)
}

/// The warnings about rows and values that the command removes.
async fn list_losses(
    config: &Config,
    tables: &[TableName],
    restorer: Option<&SchemaRestorer<'_>>,
) -> Result<Vec<String>, Stop> {
    let mut loss = RowLoss::open(config).await?;
    if let Some(restorer) = restorer {
        restorer.examine_plan(&mut loss).await?;
    }
    loss.examine_copies(tables).await?;
    Ok(loss.into_warnings())
}

/// Takes the tables with another writer's rows out of `tables`. Fails if the user has named one.
async fn remove_shared(
    config: &Config,
    options: &ResyncArgs,
    subscriber: &Session,
    tables: &mut Vec<TableName>,
) -> Result<Vec<SharedTable>, Stop> {
    let mut publisher = None;
    if config.sides.publisher {
        publisher = Some(session::primary(config, APPLICATION).await?);
    }
    let shared = writers::find_shared(config, publisher.as_ref(), subscriber, tables).await?;
    if let Some(table) = shared.first().filter(|_| !options.all) {
        return Err(writers::refuse_shared("copy", table));
    }
    tables.retain(|table| shared.iter().all(|(one, _)| one != table));
    Ok(shared)
}

fn report_requests(tables: &[TableName], shared: &[SharedTable], operator: &dyn Operator) {
    operator.report(&format!(
        "requested a copy of {}: {}",
        count(tables.len()),
        list(tables)
    ));
    for (table, writer) in shared {
        operator.report(&format!(
            "marked table {table} instead of copying it, because {writer}; see `walbraid help \
             shared-tables`"
        ));
    }
}

/// Restarts the stream, and returns the tables that are copied.
async fn recover(
    config: &Config,
    action: RecoveryAction,
    (subscriber, stream): (&Session, &Stream),
    restorer: Option<&mut SchemaRestorer<'_>>,
    shared: &[SharedTable],
    operator: &dyn Operator,
) -> Result<Vec<TableName>, Stop> {
    let start = action.begin(config, subscriber, stream, operator).await?;
    let mut schema = None;
    if let Some(restorer) = restorer {
        schema = Some(restorer.restore().await.map_err(recovery::unfinished)?);
    }
    (start.restart(
        config,
        subscriber,
        stream,
        schema.as_ref(),
        shared,
        operator,
    ))
    .await
}

/// A restored publisher has no working capture. It must have one before the new slot starts.
async fn repair_capture(config: &Config, operator: &dyn Operator) -> Result<(), Stop> {
    let publisher = session::primary(config, APPLICATION).await?;
    let defect = capture::find_defect(config, &publisher).await?;
    if let Some(defect) = defect.filter(|defect| defect.stops_replication()) {
        capture::install(config, &publisher, defect, operator).await?;
        operator.report(&format!("installed the {CAPTURE_NAME}"));
    }
    Ok(())
}

async fn request(
    subscriber: &Session,
    stream: &str,
    tables: &[TableName],
    shared: &[SharedTable],
) -> Result<(), Stop> {
    subscriber
        .run("BEGIN; SET LOCAL synchronous_commit = on")
        .await?;
    table_sync::request(subscriber, stream, tables, Reason::Resync).await?;
    for (table, writer) in shared {
        table_sync::mark_withheld(subscriber, stream, table, writer).await?;
    }
    subscriber.run("COMMIT").await
}

/// The tables to copy. Without `publisher.url`, names are looked up in the producer's last report.
async fn tables(
    config: &Config,
    options: &ResyncArgs,
    subscriber: &Session,
) -> Result<Vec<TableName>, Stop> {
    let find = |name: &str, tables: &[TableName]| {
        let explain =
            |unknown| explain_publisher_name(config.schema_map(), name).unwrap_or(unknown);
        resolve(name, tables).map_err(explain)
    };
    if config.sides.publisher {
        let publisher = session::primary(config, APPLICATION).await?;
        let replicated = copy_targets::replicated(config, &publisher).await?;
        let mut tables = Vec::new();
        for name in &options.tables {
            tables.extend(match find(name, &replicated) {
                Ok(table) => vec![table],
                Err(unknown) => partitions(config, &publisher, name, &replicated)
                    .await?
                    .ok_or(unknown)?,
            });
        }
        let tables = if options.all {
            replicated
        } else {
            copy_targets::select(config, tables.into_iter())
        };
        copy_targets::require_readable(&publisher, &locate_tables(config, &tables)).await?;
        return Ok(tables);
    }
    let Some(known) = marks::published_tables(subscriber, &config.stream).await? else {
        let message = "the subscriber does not know the published tables yet";
        return Err(Stop::new(StopKind::Usage, message)
            .hint("Set \"publisher.url\", or run the producer and the consumer first."));
    };
    let replicated = copy_targets::select(config, known.into_iter());
    if options.all {
        return Ok(replicated);
    }
    let named = options.tables.iter().map(|name| find(name, &replicated));
    Ok(copy_targets::select(
        config,
        named.collect::<Result<Vec<_>, _>>()?.into_iter(),
    ))
}

/// The replicated partitions of the partitioned table that `name` refers to, if there is one.
async fn partitions(
    config: &Config,
    publisher: &Session,
    name: &str,
    replicated: &[TableName],
) -> Result<Option<Vec<TableName>>, Stop> {
    const ANCESTORS: &str = "
        SELECT an.nspname::text, ac.relname::text, t.schema, t.name
        FROM unnest($1::text[], $2::text[]) AS t (schema, name)
        JOIN pg_namespace n ON n.nspname = t.schema::name
        JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name::name
        JOIN pg_partition_ancestors(c.oid) a ON a.relid <> c.oid
        JOIN pg_class ac ON ac.oid = a.relid
        JOIN pg_namespace an ON an.oid = ac.relnamespace
        ORDER BY 1, 2";
    let sources = locate_tables(config, replicated);
    let rows = copy_targets::query(publisher, ANCESTORS, sources.publisher_names()).await?;
    let table = |row: &tokio_postgres::Row, at: usize| {
        let schema = config.schema_map().rename_schema(row.get(at));
        TableName::new(&*schema, row.get::<_, &str>(at + 1))
    };
    let mut candidates: Vec<TableName> = rows.iter().map(|row| table(row, 0)).collect();
    candidates.dedup();
    candidates.extend_from_slice(replicated);
    Ok(resolve(name, &candidates).ok().map(|parent| {
        rows.iter()
            .filter(|row| table(row, 0) == parent)
            .map(|row| table(row, 2))
            .collect()
    }))
}

/// Finds a table by its name, quoted or not. The schema is optional if the name is unique.
fn resolve(name: &str, tables: &[TableName]) -> Result<TableName, Stop> {
    let is_spelling = |text: &str, part: &str| text == part || text == quote::identifier(part);
    let is_match = |table: &&TableName| {
        is_spelling(name, &table.name)
            || name.match_indices('.').any(|(at, _)| {
                is_spelling(&name[..at], &table.schema) && is_spelling(&name[at + 1..], &table.name)
            })
    };
    let found: Vec<&TableName> = tables.iter().filter(is_match).collect();
    let (message, hint) = match found[..] {
        [table] => return Ok(table.clone()),
        [] => (
            format!("table {name} is not replicated to this subscriber"),
            "Names are case-sensitive. The table must be in the publication and not in \
             \"consumer.exclude_tables\". With publish_via_partition_root, name the root.",
        ),
        _ => (
            format!("table name {name} is ambiguous: {}", list(&found)),
            "Write it as \"schema\".\"table\".",
        ),
    };
    Err(Stop::new(StopKind::Usage, message).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_exactly_one_table() {
        let tables = [
            ("a", "t"),
            ("b", "t"),
            ("a", "U"),
            ("a", "b.c"),
            ("a.b", "c"),
        ];
        let tables = tables.map(|(schema, name)| TableName::new(schema, name));
        for (name, expected) in [
            ("b.t", Some(1)),
            ("t", None),
            ("U", Some(2)),
            ("a.\"U\"", Some(2)),
            ("u", None),
            ("a.b.c", None),
            ("\"a.b\".c", Some(4)),
            ("", None),
        ] {
            let expected = expected.map(|place: usize| tables[place].clone());
            assert_eq!(resolve(name, &tables).ok(), expected, "{name}");
        }
    }
}

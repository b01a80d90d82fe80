//! `walbraid conflicts`: lists the recorded apply conflicts.

use serde_json::{Map, Value, json};
use walbraid_admin::config::Config;
use walbraid_admin::servers::published::explain_publisher_name;
use walbraid_admin::servers::session;
use walbraid_admin::stream::lifecycle::{self, StreamCommand};
use walbraid_schemas::Stop;
use walbraid_subscriber::conflicts::{self, Filter};

use crate::args;
use crate::report::output::{json as print_json, line};

/// Prints the newest records, oldest first, and the number of records of each type.
pub(crate) async fn run(config: &Config, options: &args::ConflictsArgs) -> Result<(), Stop> {
    let table = options.table.as_deref();
    if let Some(stop) = table.and_then(|name| explain_publisher_name(config.schema_map(), name)) {
        return Err(stop);
    }
    let subscriber = session::subscriber(config, "walbraid conflicts").await?;
    let stream = lifecycle::require_stream(config, &subscriber, StreamCommand::Inspect)
        .await?
        .name;
    let begin = "SET TimeZone = 'UTC'; BEGIN ISOLATION LEVEL REPEATABLE READ";
    subscriber.run(begin).await?;
    let mut filter = Filter {
        conflict: options.conflict,
        ..Filter::default()
    };
    filter.table.clone_from(&options.table);
    let records = conflicts::read(&subscriber, &stream, &filter, options.limit).await?;
    let counts = conflicts::counts(&subscriber, &stream, &filter).await?;
    subscriber.run("COMMIT").await?;
    if options.json {
        let counts: Map<_, _> = counts
            .into_iter()
            .map(|(name, n)| (name, json!(n)))
            .collect();
        print_json(&json!({"stream": stream, "counts": counts, "conflicts": records}));
    } else if counts.is_empty() {
        line("no conflicts are recorded");
    } else {
        records.iter().for_each(print);
        let total: i64 = counts.iter().map(|(_, count)| count).sum();
        let types: Vec<String> = counts
            .iter()
            .map(|(name, n)| format!("{n} {name}"))
            .collect();
        line(format_args!(
            "showing {} of {total}: {}",
            records.len(),
            types.join(", ")
        ));
    }
    if !options.json && !config.consumer.replication.conflicts.reads_origins() {
        line(
            "To also detect changes to rows that were written or deleted on the subscriber, set \
             conflicts.track_deletes = true.",
        );
    }
    Ok(())
}

fn print(record: &Value) {
    let field = |name: &str| match &record[name] {
        Value::String(text) => text.clone(),
        Value::Null => "unknown".to_owned(),
        other => other.to_string(),
    };
    let optional = |label: &str, name: &str| {
        if !record[name].is_null() {
            line(format_args!("  {label:<11} {}", field(name)));
        }
    };
    let [time, conflict, schema, table] =
        ["detected_at", "conflict_type", "table_schema", "table_name"].map(field);
    let [outcome, resolution] = ["outcome", "resolution"].map(field);
    line(format_args!(
        "{time}  {conflict} on {schema}.{table}: {outcome} ({resolution})"
    ));
    optional("key", "key");
    let [operation, xid, lsn, time] = [
        "operation",
        "remote_xid",
        "remote_commit_lsn",
        "remote_commit_time",
    ]
    .map(field);
    line(format_args!(
        "  remote      {operation}, xid {xid}, LSN {lsn}, committed {time}"
    ));
    optional("remote row", "remote_row");
    if !record["local_xid"].is_null() {
        let verb = if record["local_row"].is_null() {
            "deleted"
        } else {
            "written"
        };
        let [origin, xid, time] = ["local_origin", "local_xid", "local_commit_time"].map(field);
        line(format_args!(
            "  local       {verb} by origin {origin}, xid {xid}, committed {time}"
        ));
    }
    optional("local row", "local_row");
    optional("other rows", "other_local_rows");
    optional("note", "note");
    line("");
}

//! Checks the export: its tables' events and topics, its Kafka privileges, and its state.

mod compatibility;
mod keys;
mod whole_rows;

use walbraid_debezium::{EventFormat, MaskKind, OutboxEncoder, TableEncoder};
use walbraid_export::{
    ExportConfig, ExportWatch, check_state_topic, check_topic_collisions, check_transactions,
};
use walbraid_kafka::topic::may_join;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table};

use self::compatibility::{COMPATIBILITY, check_levels};
use self::keys::{check_hashed_types, check_key};
pub(super) use self::whole_rows::HAS_TOASTED_VALUES;
use self::whole_rows::check_whole_rows;
use super::{has_passed, unchecked};
use crate::config::Config;
use crate::servers::session;
use crate::servers::table_sync::copy_targets;
use crate::stream::export::{describe_marks, describe_stop, list_tables};

const TABLES: &str = "export: tables";
const STATE: &str = "export: state";
const TRANSACTIONS: &str = "export: Kafka transactions";

/// The findings about the export, if there is one. Other checks report unreachable servers.
/// Returns the exported tables, as far as they are known.
pub(super) async fn check(
    config: &Config,
    has_kafka: bool,
    findings: &mut Vec<Finding>,
) -> Vec<TableName> {
    let Some(export) = &config.export else {
        return Vec::new();
    };
    let mut tables = Vec::new();
    if config.sides.publisher {
        match check_tables(config, export, has_kafka, findings).await {
            Ok(found) => {
                tables = found;
                findings.extend(check_whole_rows(config, export).await);
            }
            Err(stop) if stop.kind == StopKind::TopicMismatch => {
                findings.push(Finding::error(TABLES, stop));
            }
            Err(stop) => findings.push(unchecked(TABLES, &stop)),
        }
    }
    if export.events.format == EventFormat::Avro
        && has_passed(findings, CheckId::RegistryConnection)
    {
        let levels = check_levels(export, &tables).await;
        findings.extend(levels.unwrap_or_else(|stop| vec![unchecked(COMPATIBILITY, &stop)]));
    }
    if has_kafka && let Err(stop) = check_kafka(export, findings).await {
        findings.push(Finding::error(STATE, stop));
    }
    tables
}

/// Returns the exported tables.
async fn check_tables(
    config: &Config,
    export: &ExportConfig,
    has_kafka: bool,
    findings: &mut Vec<Finding>,
) -> Result<Vec<TableName>, Stop> {
    let tables = list_tables(config, export).await?;
    let before = findings.len();
    if export.exports_existing_rows {
        let publisher = session::publisher(config, "walbraid check").await?;
        let tables = OnPublisher::new(tables.clone());
        findings.extend(copy_targets::unreadable(&publisher, &tables).await?);
    }
    let publisher = &config.producer.publisher;
    let described = walbraid_producer::describe_tables(publisher, &tables).await?;
    findings.extend(find_unused_patterns(export, &tables, &described));
    for (table, facts) in described {
        let (events, definition) = (&export.events, (&table, &facts));
        let checked = if let Err(stop) = export.check_patterns(definition) {
            Err(stop)
        } else if events.outbox.includes_table(&table.schema, &table.name) {
            OutboxEncoder::new(&table, &facts, events).map(|_| None)
        } else {
            let encoder = TableEncoder::new(&table, &facts, events);
            encoder.map(|encoder| check_key(definition, &encoder, &events.key_columns))
        };
        findings.extend(check_hashed_types(definition, &events.masks));
        match checked {
            Ok(found) => findings.extend(found),
            Err(stop) => {
                let subject = format!("export: table {}.{}", table.schema, table.name);
                findings.push(Finding::error(&subject, stop));
            }
        }
    }
    if tables.is_empty() && export.events.message_prefixes.is_empty() {
        let hint = "Check \"export.include_tables\" and \"export.exclude_tables\".";
        findings.push(Finding::warning(
            TABLES,
            "no published table is selected",
            hint,
        ));
    } else if findings[before..].iter().all(|one| one.stop().is_none()) {
        findings.push(Finding::good(TABLES, copy_targets::count(tables.len())));
    }
    if has_kafka {
        check_topic_collisions(export, &tables).await?;
    }
    Ok(tables)
}

/// Warns of patterns that select nothing. A mistyped one could expose a column or omit a table.
fn find_unused_patterns(
    export: &ExportConfig,
    tables: &[TableName],
    described: &[(Table, TableFacts)],
) -> Vec<Finding> {
    let selects_table = |pattern: &Pattern| {
        tables
            .iter()
            .any(|table| pattern.matches_table(&table.schema, &table.name))
    };
    let selects_column = |pattern: &Pattern| {
        described.iter().any(|(table, _)| {
            let mut columns = table.columns.iter();
            columns.any(|column| pattern.matches_column(&table.schema, &table.name, &column.name))
        })
    };
    let events = &export.events;
    let routed = Vec::from_iter(events.routes.iter().map(|route| route.tables.clone()));
    let list_masks = |is_wanted: fn(MaskKind) -> bool| {
        let masks = events
            .masks
            .columns
            .iter()
            .filter(|mask| is_wanted(mask.kind));
        Vec::from_iter(masks.map(|mask| mask.columns.clone()))
    };
    let fixed = list_masks(|kind| matches!(kind, MaskKind::Fixed(_)));
    let hashed = list_masks(|kind| kind == MaskKind::Hash);
    let truncated = list_masks(|kind| matches!(kind, MaskKind::Truncated(_)));
    let lists = [
        ("outbox_tables", &events.outbox.tables),
        ("topic_routes", &routed),
        ("mask_columns", &fixed),
        ("hash_columns", &hashed),
        ("truncate_columns", &truncated),
        ("include_tables", &export.include_tables),
        ("include_columns", &events.include_columns),
        ("exclude_columns", &events.exclude_columns),
        ("key_columns", &events.key_columns),
        ("text_columns", &events.text_columns),
    ];
    let mut findings = Vec::new();
    for (key, patterns) in lists {
        let selects = |pattern| match key {
            "include_tables" | "outbox_tables" | "topic_routes" => selects_table(pattern),
            _ => selects_column(pattern),
        };
        for pattern in patterns.iter().filter(|pattern| !selects(pattern)) {
            let message =
                format!("'{pattern}' in \"export.{key}\" matches nothing that is exported");
            let hint = "Check its spelling. Patterns are case-sensitive.";
            findings.push(Finding::warning("export: patterns", message, hint));
        }
    }
    findings
}

async fn check_kafka(export: &ExportConfig, findings: &mut Vec<Finding>) -> Result<(), Stop> {
    let (kafka, group) = (export.kafka.clone(), export.group());
    let message = format!("the Kafka user lacks READ on consumer group \"{group}\"");
    let test = move || may_join(&kafka.properties, &group, &kafka.topic);
    if let Ok(Ok(false)) = tokio::task::spawn_blocking(test).await {
        let hint = "Add that ACL, or set \"export.group_id\".";
        return Err(Stop::new(StopKind::KafkaAuthorization, message).hint(hint));
    }
    findings.extend(check_state_topic(export).await?);
    let mut has_exporter = false;
    if let Some(mut watch) = ExportWatch::open(export).await? {
        has_exporter = watch.has_exporter().await?;
        let status = watch.read_status()?;
        findings.push(Finding::of(STATE, describe_stop(&status)));
        let mark = |(table, stop)| Finding::error(&format!("export: table {table}"), stop);
        findings.extend(describe_marks(&status).map(mark));
    }
    // A running exporter shows that they work, and the test would interrupt it.
    if !has_exporter {
        findings.push(Finding::of(
            TRANSACTIONS,
            check_transactions(export).await.err(),
        ));
    }
    Ok(())
}

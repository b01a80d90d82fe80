//! Judges the properties that give no key.

use walbraid_schemas::sql::pattern::matches_glob;

use super::routes::compile_whole;
use super::translation::ConnectorTranslation;

/// Each property, and the values with which Debezium behaves like walbraid.
const FIXED: &[[&str; 2]] = &[
    ["hstore.handling.mode", "json"],
    ["money.fraction.digits", "2"],
    ["topic.delimiter", "."],
    ["topic.transaction", "transaction"],
    [
        "topic.naming.strategy",
        "io.debezium.schema.SchemaTopicNamingStrategy",
    ],
    ["skip.messages.without.change", "false"],
    ["source.struct.version", "v2"],
    ["xmin.fetch.interval.ms", "0"],
    ["extended.headers.enabled", "false"],
    ["table.ignore.builtin", "true"],
    ["debezium.sink.type", "kafka"],
    [
        "header.converter",
        "org.apache.kafka.connect.storage.SimpleHeaderConverter",
    ],
];

/// Patterns of names, and why the export does without those properties.
const NEEDLESS: &[[&str; 2]] = &[
    [
        "name connector.class tasks.max config.action.reload config.providers* offset.* \
         offsets.storage.topic custom.metric.tags",
        "the export runs without Kafka Connect",
    ],
    [
        "quarkus.* debezium.api.* producer.override.*.serializer",
        "the export runs without Debezium Server",
    ],
    [
        "plugin.name slot.name slot.drop* slot.max.retries slot.retry.delay.ms slot.failover \
         flush.lsn.source lsn.flush.*",
        "the stream has a slot of its own",
    ],
    [
        "exactly.once.support transaction.boundary*",
        "the export always writes each event once",
    ],
    [
        "max.batch.size max.queue.size* poll.interval.ms status.update.interval.ms \
         snapshot.fetch.size snapshot.max.threads snapshot.delay.ms snapshot.lock* \
         snapshot.isolation.mode snapshot.tables.order.by.row.count streaming.delay.ms \
         query.fetch.size schema.refresh.mode topic.cache.size database.tcpKeepAlive \
         database.query.timeout.ms producer.override.acks producer.override.*.ms \
         producer.override.*.size producer.override.buffer.memory producer.override.compression.* \
         producer.override.enable.idempotence producer.override.retries",
        "it only tunes Debezium",
    ],
    [
        "database.history* schema.history* include.schema.changes database.server.id \
         database.include.list database.whitelist",
        "the PostgreSQL connector ignores it",
    ],
];

/// Patterns of names, and what the export does instead.
const OMITTED: &[[&str; 2]] = &[
    [
        "heartbeat.* topic.heartbeat.prefix",
        "the slot advances without changes, and there is no topic of heartbeats",
    ],
    [
        "signal.* incremental.snapshot.* read.only",
        "\"walbraid export --again\" replaces incremental snapshots",
    ],
    [
        "errors.* retriable.restart.connector.wait.ms event.processing.failure.handling.mode",
        "the export retries temporary failures, and skips no event",
    ],
    [
        "debezium.format.header*",
        "headers have the form that they have in Kafka Connect",
    ],
];

/// A heartbeat's statement that only writes WAL, or does nothing.
const IDLE_QUERY: &str =
    r"(?i)select\s+(\d+|now\(\)|pg_logical_emit_message\(([^();]|now\(\))*\))\s*;?";

/// Patterns of names, and why those properties cannot be translated.
const BLOCKERS: &[[&str; 2]] = &[
    [
        "converters",
        "walbraid runs no custom converter. \"export.text_columns\" may replace it",
    ],
    [
        "post.processors",
        "walbraid runs no post-processor. --whole-rows replaces a reselect",
    ],
    [
        "*.propagate.source.type",
        "the export's schemas do not name the columns' types",
    ],
    [
        "snapshot.select.statement.overrides* snapshot.include.collection.list",
        "the export writes all published rows, or none",
    ],
    [
        "database.initial.statements",
        "walbraid runs no statements of yours",
    ],
    [
        "notification.*",
        "the export reports its progress only in its status and metrics",
    ],
    [
        "%*",
        "it belongs to a Quarkus profile. If you run that profile, remove only the prefix",
    ],
    ["*", "walbraid does not know this property"],
];

pub(super) fn judge_remaining(work: &mut ConnectorTranslation) {
    for [name, value] in FIXED {
        work.require_value(name, &[value]);
    }
    const ACTION: &str = "heartbeat.action.query";
    if let Some(query) = work.read(ACTION)
        && !compile_whole(IDLE_QUERY).is_some_and(|idle| idle.is_match(&query))
    {
        let reason = "walbraid runs no statements of yours, and needs none to advance its slot. \
            If this one does other work, schedule it yourself. Then remove it";
        work.block(ACTION, reason);
    }
    for name in work.list_open("") {
        if work.read(&name).is_none() {
            work.dismiss(&name, "it is empty");
        } else if let Some(reason) = find_reason(NEEDLESS, &name) {
            work.dismiss(&name, reason);
        } else if let Some(reason) = find_reason(OMITTED, &name) {
            work.omit(&name, reason);
        } else if let Some(reason) = find_reason(BLOCKERS, &name) {
            work.block(&name, reason);
        }
    }
}

fn find_reason(table: &[[&'static str; 2]], name: &str) -> Option<&'static str> {
    let is_listed = |patterns: &str| patterns.split(' ').any(|glob| matches_glob(glob, name));
    Some(table.iter().find(|[patterns, _]| is_listed(patterns))?[1])
}

//! Validates the export's topic routes, outbox and logical messages.

use walbraid_debezium::{
    OutboxPayload, ROUTE_VARIABLE, RouteKeys, SCHEMA_VARIABLE, TABLE_VARIABLE, TopicRoute,
    is_legal_topic,
};
use walbraid_export::ExportConfig;
use walbraid_schemas::sql::pattern::Pattern;

use super::{ConfigValidator, is_avro_name, read_pairs};

const ROUTES: &str = "export.topic_routes";
const KEY_FIELD: &str = "export.route_key_field";
const TOPIC: &str = "export.outbox_topic";
const FALLBACK: &str = "export.outbox_fallback_topic";
const MESSAGES: &str = "export.messages";

pub(super) fn read_topics(check: &mut ConfigValidator, export: &mut ExportConfig) {
    let read = |topic: &str| is_legal_topic(&fill_route(topic)).then(|| topic.to_owned());
    let routes = read_pairs(check, (ROUTES, "a topic's name"), Pattern::of_tables, read);
    let routes = routes
        .into_iter()
        .map(|(tables, topic)| TopicRoute { tables, topic });
    export.events.routes = routes.collect();
    let field = check.text(KEY_FIELD);
    if !is_avro_name(&field) {
        let message =
            format!("key \"{KEY_FIELD}\" must be a name of letters, digits and underscores");
        check.refuse(Some(KEY_FIELD), message, None);
    }
    export.events.route_key_field = field;
    export.events.route_keys = match check.text("export.route_keys").as_str() {
        "renamed" => RouteKeys::Renamed,
        "unchanged" => RouteKeys::Unchanged,
        _ => RouteKeys::Extended,
    };
    read_outbox(check, export);
    let example = export.events.outbox.topic.replace(ROUTE_VARIABLE, "route");
    let filled = Vec::from_iter(
        export
            .events
            .routes
            .iter()
            .map(|route| fill_route(&route.topic)),
    );
    let routed = filled.iter().map(|topic| (ROUTES, topic));
    let fallback = export.fallback_topic.iter().map(|topic| (FALLBACK, topic));
    for (key, topic) in routed.chain(fallback).chain([(TOPIC, &example)]) {
        let is_taken =
            key == FALLBACK && export.events.routes.iter().any(|one| one.topic == *topic);
        if !is_legal_topic(topic) {
            let hint = "Use letters, digits, periods, underscores and hyphens. In \
                        \"export.outbox_topic\", {route} stands for the routing value.";
            check.refuse(
                Some(key),
                format!("key \"{key}\" is no legal topic name"),
                Some(hint),
            );
        } else if export.is_reserved_topic(topic) || is_taken {
            let message =
                format!("key \"{key}\" names topic \"{topic}\", which has another purpose");
            let hint = "Names that start with \"_\" or \"walbraid.\" are reserved too.";
            check.refuse(Some(key), message, Some(hint));
        }
    }
}

/// A topic that the route can give.
fn fill_route(topic: &str) -> String {
    topic
        .replace(SCHEMA_VARIABLE, "schema")
        .replace(TABLE_VARIABLE, "table")
}

fn read_outbox(check: &mut ConfigValidator, export: &mut ExportConfig) {
    export.events.message_prefixes = check.list("export.message_prefixes");
    let outbox = &mut export.events.outbox;
    outbox.takes_messages = check.text(MESSAGES) == "outbox";
    if outbox.takes_messages && export.events.message_prefixes.is_empty() {
        let message = format!("\"{MESSAGES}\" needs \"export.message_prefixes\"");
        check.refuse(Some(MESSAGES), message, None);
    }
    outbox.tables = check.patterns("export.outbox_tables", Pattern::of_tables);
    outbox.topic = check.text(TOPIC);
    outbox.route_column = check.text("export.outbox_route_column");
    outbox.key_column = check.text("export.outbox_key_column");
    outbox.id_column = check.text("export.outbox_id_column");
    outbox.payload_column = check.text("export.outbox_payload_column");
    for item in check.list("export.outbox_headers") {
        let (column, name) = item.rsplit_once('=').unwrap_or((&item, &item));
        outbox
            .headers
            .push((column.trim().to_owned(), name.trim().to_owned()));
    }
    outbox.has_raw_key = check.text("export.outbox_key") == "raw";
    outbox.payload = match check.text("export.outbox_payload").as_str() {
        "expanded" => OutboxPayload::Expanded,
        "raw" => OutboxPayload::Raw,
        _ => OutboxPayload::Field,
    };
}

//! Checks that each table can have a topic of its own.

use std::collections::BTreeMap;

use walbraid_debezium::{NameAdjustment, name_own_topic, topic_name};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use crate::config::{ExportConfig, fold_name};
use crate::listing::is_in_shared_topic;
use crate::state::RouteState;
use crate::topics::COLLISION_DETAIL;

const HINT: &str = "List the table in \"export.exclude_tables\". To export it, rename it \
    afterwards, or give it a second export with another \"export.topic_prefix\".";
const UNICODE_HINT: &str = " Alternatively, set export.name_adjustment = \"avro_unicode\".";

/// Fails if two tables would share a topic, or a table would use one of the stream's own. Kafka
/// also refuses two names that differ only in `.` and `_`. Tables with a route need distinct names
/// too, because their keys hold them.
pub fn check_topic_names<'a>(
    config: &ExportConfig,
    tables: impl IntoIterator<Item = &'a TableName>,
) -> Result<(), Stop> {
    const NAME_BYTES_MAX: usize = 249;
    let main = &config.kafka.topic;
    let own = ["", ".control", ".snapshot", ".subscribers"].map(|suffix| format!("{main}{suffix}"));
    let own = own.into_iter().chain([config.state_topic()]);
    let mut owners: BTreeMap<String, Option<&TableName>> =
        own.map(|name| (fold_name(&name), None)).collect();
    for table in tables.into_iter().filter(|table| !config.is_outbox(table)) {
        let topic = name_claimed_topic(config, table);
        let is_routed = config
            .events
            .find_route(&table.schema, &table.name)
            .is_some();
        let written = topic_name(&config.events, &table.schema, &table.name);
        let mut routes = config.events.routes.iter();
        let is_route = routes.any(|route| fold_name(&route.topic) == fold_name(&topic));
        let owner = owners.insert(fold_name(&topic), Some(table));
        let problem = match owner {
            Some(Some(other)) if other != table => format!("collides with that of table {other}"),
            Some(None) => "is one of the stream's own".to_owned(),
            _ if is_routed && config.is_reserved_topic(&written) => {
                format!("is routed to the reserved name \"{written}\"")
            }
            _ if is_route && !is_in_shared_topic(config, table) => {
                "is that of other tables in \"export.topic_routes\"".to_owned()
            }
            _ if topic.len() > NAME_BYTES_MAX => "has a name of over 249 characters".to_owned(),
            _ => continue,
        };
        let message = format!("cannot export table {table}: its topic \"{topic}\" {problem}");
        let mut stop = Stop::new(StopKind::TopicMismatch, message);
        stop.detail = (topic.len() <= NAME_BYTES_MAX).then(|| COLLISION_DETAIL.to_owned());
        let is_ascii = |table: &TableName| table.schema.is_ascii() && table.name.is_ascii();
        let can_escape = config.events.name_adjustment != NameAdjustment::AvroUnicode
            && (owner.flatten()).is_some_and(|other| !is_ascii(other) || !is_ascii(table));
        let alternative = if can_escape { UNICODE_HINT } else { "" };
        return Err(stop.hint(format!("{HINT}{alternative}")));
    }
    Ok(())
}

/// The name that no other table may have: that of its topic, or in a shared one that in its keys.
pub(super) fn name_claimed_topic(config: &ExportConfig, table: &TableName) -> String {
    if is_in_shared_topic(config, table) {
        name_own_topic(&config.events, &table.schema, &table.name)
    } else {
        topic_name(&config.events, &table.schema, &table.name)
    }
}

/// Fails if outbox records have been routed to a table's topic before the table had it.
pub(super) fn check_routed_topics(
    config: &ExportConfig,
    table: &TableName,
    routed: &BTreeMap<String, RouteState>,
) -> Result<(), Stop> {
    let topic = topic_name(&config.events, &table.schema, &table.name);
    if !routed.contains_key(&topic) {
        return Ok(());
    }
    let message = format!("cannot export table {table}: its topic \"{topic}\" has outbox records");
    let hint = "Give the table another topic in \"export.topic_routes\", or exclude it.";
    Err(Stop::new(StopKind::TopicMismatch, message).hint(hint))
}

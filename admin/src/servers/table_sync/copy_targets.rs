//! The tables that a copy covers, and what would keep them from being copied.

use std::collections::BTreeSet;

use tokio_postgres::Row;
use walbraid_kafka::table_sync::SideTopics;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::extensions;

use crate::config::Config;
use crate::servers::published::list_tables;
use crate::servers::session::{OrStop, Session};
use crate::text::count_of;

/// How many names a message lists.
const LISTED_MAX: usize = 10;
/// How many tables one query tests for rows. Each takes a few locks.
const PROBED_MAX: usize = 50;

const RELATIONS: &str = "
SELECT c.relkind = 'p' AS partitioned
FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS t (schema, name, place)
LEFT JOIN pg_namespace n ON n.nspname = t.schema::name
LEFT JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name::name
ORDER BY t.place";

/// A join could match the table names first, which many schemas may share.
const UNREADABLE: &str = "
SELECT * FROM (
    SELECT t.schema, t.name, current_user::text AS role, row_security_active(c.oid) AS filtered,
           has_schema_privilege(c.relnamespace, 'USAGE')
               AND has_any_column_privilege(c.oid, 'SELECT') AS granted
    FROM unnest($1::text[], $2::text[]) AS t (schema, name), LATERAL (
        SELECT oid, relnamespace FROM pg_class WHERE relname = t.name::name
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schema::name)
        OFFSET 0) c
) t WHERE filtered OR NOT granted ORDER BY 1, 2";

/// The stream's control and snapshot topics.
pub(crate) fn side_topics(config: &Config) -> SideTopics {
    let kafka = &config.producer.kafka;
    SideTopics::new(&kafka.topic, &kafka.properties)
}

/// Creates the control and snapshot topics. False if they existed.
pub(crate) async fn create_side_topics(config: &Config) -> Result<bool, Stop> {
    let policies = side_topic_policies(config).await;
    if let Some(stop) = policies.iter().find_map(Finding::stop) {
        return Err(stop.clone());
    }
    Ok(side_topics(config)
        .create(&config.producer.snapshot)
        .await?)
}

/// Reports each existing side topic that is compacted, or whose policy cannot be read.
pub(crate) async fn side_topic_policies(config: &Config) -> Vec<Finding> {
    const SUBJECT: &str = "kafka: topics for copies";
    let topics = side_topics(config);
    let finding = async |name: &str| {
        let mut kafka = config.producer.kafka.clone();
        name.clone_into(&mut kafka.topic);
        // Whoever needs the topic reports that it is missing or inaccessible.
        let topic = walbraid_producer::log::topic::inspect(&kafka)
            .await
            .ok()??;
        let Some(policy) = topic.cleanup_policy else {
            let message = format!("cannot read the cleanup.policy of topic \"{name}\"");
            let hint = "It must be \"delete\". Grant the Kafka user DESCRIBE_CONFIGS on the topic.";
            return Some(Finding::warning(SUBJECT, message, hint));
        };
        let message = format!("topic \"{name}\" has cleanup.policy \"{policy}\"");
        let stop = Stop::new(StopKind::TopicMismatch, message)
            .detail("Compaction removes records that table copies need.")
            .hint("Set cleanup.policy of the topic to \"delete\".");
        (policy != "delete").then(|| Finding::error(SUBJECT, stop))
    };
    let (control, snapshot) = tokio::join!(finding(topics.control()), finding(topics.snapshot()));
    control.into_iter().chain(snapshot).collect()
}

/// The tables that this subscriber replicates, in order and without duplicates.
pub(crate) fn select(config: &Config, tables: impl Iterator<Item = TableName>) -> Vec<TableName> {
    let is_skipped = |TableName { schema, name, .. }: &TableName| {
        let options = &config.consumer.replication;
        options.excludes(schema, name) || options.skips_work_table(schema, name)
    };
    let selected: BTreeSet<TableName> = tables.filter(|table| !is_skipped(table)).collect();
    selected.into_iter().collect()
}

/// The published tables that this subscriber replicates.
pub(crate) async fn replicated(
    config: &Config,
    publisher: &Session,
) -> Result<Vec<TableName>, Stop> {
    let published = list_tables(config, publisher).await?;
    Ok(select(config, published.into_iter()))
}

/// The first few names, for a message.
pub fn list(names: &[impl ToString]) -> String {
    let shown: Vec<String> = names
        .iter()
        .take(LISTED_MAX)
        .map(ToString::to_string)
        .collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// "1 table" or "2 tables".
pub fn count(tables: usize) -> String {
    count_of(tables, "table")
}

/// Runs a query that takes the tables' schemas and names as two arrays.
pub(crate) async fn query(
    session: &Session,
    sql: &str,
    tables: &[TableName],
) -> Result<Vec<Row>, Stop> {
    let (schemas, names): (Vec<_>, Vec<_>) =
        tables.iter().map(|one| (&one.schema, &one.name)).unzip();
    session.fetch_all(sql, &[&schemas, &names]).await
}

/// Whether each table is partitioned on the subscriber; `None` if it does not exist.
async fn kinds(subscriber: &Session, tables: &[TableName]) -> Result<Vec<Option<bool>>, Stop> {
    let rows = query(subscriber, RELATIONS, tables).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// The tables that the subscriber lacks.
pub(crate) async fn missing(
    subscriber: &Session,
    tables: &[TableName],
) -> Result<Vec<TableName>, Stop> {
    let found = tables.iter().zip(kinds(subscriber, tables).await?);
    Ok(found
        .filter(|(_, kind)| kind.is_none())
        .map(|(table, _)| table.clone())
        .collect())
}

/// Fails if the subscriber lacks one of the tables.
pub(crate) async fn require_existing(
    subscriber: &Session,
    tables: &[TableName],
) -> Result<(), Stop> {
    let missing = missing(subscriber, tables).await?;
    if missing.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the subscriber lacks {}: {}",
        count(missing.len()),
        list(&missing)
    );
    Err(Stop::new(StopKind::SubscriberShape, message).hint(
        "Run \"walbraid schema apply\" or \"walbraid setup --create-schema\". If the subscriber \
         will never need the tables, even after a cutover, list them in \
         \"consumer.exclude_tables\".",
    ))
}

/// Fails if one of the tables has rows on the subscriber, other than an extension's own.
pub(crate) async fn require_empty(subscriber: &Session, tables: &[TableName]) -> Result<(), Stop> {
    // A policy must not make a table look empty.
    subscriber.run("SET row_security = off").await?;
    let members = extensions::read_tables(subscriber)
        .await
        .or_stop("subscriber")?;
    let probe = |(place, (table, partitioned)): (usize, (&TableName, Option<bool>))| {
        let only = if partitioned? { "" } else { "ONLY" };
        let name = quote::qualified(&table.schema, &table.name);
        let rows = match members.get(table) {
            // The role may get its privileges later. The consumer looks again before it loads.
            Some(member) => member.user_rows.as_deref().filter(|_| member.is_readable)?,
            None => "true",
        };
        Some(format!(
            "(SELECT {place} FROM {only} {name} WHERE {rows} LIMIT 1)"
        ))
    };
    let found = tables.iter().zip(kinds(subscriber, tables).await?);
    let probes: Vec<String> = found.enumerate().filter_map(probe).collect();
    let mut filled = Vec::new();
    for batch in probes.chunks(PROBED_MAX) {
        let rows = subscriber
            .fetch_all(&batch.join(" UNION ALL "), &[])
            .await?;
        filled.extend(
            rows.iter()
                .map(|row| &tables[row.get::<_, i32>(0) as usize]),
        );
    }
    let message = match filled[..] {
        [] => return Ok(()),
        [table] => format!("table {table} already has rows on the subscriber"),
        _ => format!(
            "{} already have rows on the subscriber: {}",
            count(filled.len()),
            list(&filled)
        ),
    };
    Err(Stop::new(StopKind::Usage, message)
        .detail("With snapshot.mode = \"initial\", the target tables must be empty.")
        .hint(
            "If applications have moved to this database, do not set the stream up. If it \
             replicates to the publisher, keep its rows, and see `walbraid help two-way`. To \
             replace the rows with the publisher's, see `walbraid help copy-and-resync \
             requirements`. To keep them, move them to other tables. A table in \
             \"consumer.exclude_tables\" also keeps them, but gets none of the publisher's rows, \
             even at a cutover.",
        ))
}

/// One error for each table whose rows the publisher's role cannot read in full.
pub(crate) async fn unreadable(
    publisher: &Session,
    tables: &OnPublisher<Vec<TableName>>,
) -> Result<Vec<Finding>, Stop> {
    const SUBJECT: &str = "publisher: reading tables";
    let finding = |row: &Row| {
        let (schema, name): (&str, &str) = (row.get("schema"), row.get("name"));
        let (table, role) = (
            TableName::new(schema, name),
            quote::identifier(row.get("role")),
        );
        let error = |problem: &str, hint: &str| {
            let message =
                format!("cannot copy table {table}: role {role} {problem} on the publisher");
            Finding::error(
                SUBJECT,
                Stop::new(StopKind::MissingRight, message).hint(hint),
            )
            .grouped(SUBJECT, &format!("the role {problem}"), table.to_string())
        };
        if row.get("granted") {
            return error(
                "is subject to row-level security",
                "Give the role BYPASSRLS.",
            )
            .sql(format!("ALTER ROLE {role} BYPASSRLS"));
        }
        let grantee = format!("TO {role}");
        error(
            "lacks the SELECT privilege",
            "Grant SELECT on the table and USAGE on its schema.",
        )
        .sql_list(
            "GRANT USAGE ON SCHEMA",
            &quote::identifier(schema),
            &grantee,
        )
        .sql_list("GRANT SELECT ON", &quote::qualified(schema, name), &grantee)
    };
    let rows = query(publisher, UNREADABLE, tables.publisher_names()).await?;
    Ok(rows.iter().map(finding).collect())
}

/// Fails if the publisher's role cannot read one of the tables.
pub(crate) async fn require_readable(
    publisher: &Session,
    tables: &OnPublisher<Vec<TableName>>,
) -> Result<(), Stop> {
    let findings = unreadable(publisher, tables).await?;
    findings
        .iter()
        .find_map(Finding::stop)
        .cloned()
        .map_or(Ok(()), Err)
}

//! Warns if the snapshot topic is smaller than the tables that are copied through it.
//!
//! It is no error: a table's size on disk only approximates its copy, and a subscriber loads the
//! chunks as they arrive.

use indicatif::HumanBytes;
use walbraid_producer::log::topic::{self, Topic};
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use super::APPLICATION;
use crate::config::Config;
use crate::servers::published::locate_tables;
use crate::servers::session;
use crate::servers::table_sync::copy_targets;
use crate::stream::export::list_tables;
use crate::text::warnings::unchecked;

const SUBJECT: &str = "kafka: room for copies";

/// Unlike `pg_partition_tree`, it keeps no lock on each partition.
const SIZE: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT (SELECT oid FROM pg_class WHERE relname = t.name::name
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schema::name))
    FROM unnest($1::text[], $2::text[]) AS t (schema, name)
    UNION ALL SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = tree.oid
    JOIN pg_class c ON c.oid = inhrelid WHERE c.relispartition)
SELECT coalesce(sum(pg_table_size(oid)), 0)::int8 AS bytes FROM tree";

/// Other checks report a topic that is missing, or whose settings are hidden.
pub(super) async fn check_capacity(config: &Config) -> Option<Finding> {
    let mut kafka = config.producer.kafka.clone();
    copy_targets::side_topics(config)
        .snapshot()
        .clone_into(&mut kafka.topic);
    let capacity = measure_capacity(&topic::inspect(&kafka).await.ok()??)?;
    let needed = match measure_tables(config).await {
        Ok(bytes) => bytes,
        Err(cause) => return Some(unchecked(SUBJECT, &cause)),
    };
    let message = format!(
        "topic \"{}\" keeps {}, and the tables to copy have {}",
        kafka.topic,
        HumanBytes(capacity),
        HumanBytes(needed)
    );
    let hint = "A copy can expire before it is read. Set the topic's retention.bytes to -1, or \
                raise it. It applies to each partition.";
    Some(if needed > capacity {
        Finding::warning(SUBJECT, message, hint)
    } else {
        Finding::good(SUBJECT, message)
    })
}

/// `None` if no limit is known.
fn measure_capacity(topic: &Topic) -> Option<u64> {
    let partition_bytes = u64::try_from(topic.retention_bytes?).ok()?;
    Some(partition_bytes.saturating_mul(topic.partitions.unsigned_abs().into()))
}

/// The subscriber and the export each get their own copy of a table.
async fn measure_tables(config: &Config) -> Result<u64, Stop> {
    let publisher = session::publisher(config, APPLICATION).await?;
    let mut tables = Vec::new();
    if config.sides.subscriber && config.consumer.replication.snapshot.initial {
        let replicated = copy_targets::replicated(config, &publisher).await?;
        tables.extend(locate_tables(config, &replicated).into_publisher_names());
    }
    if let Some(export) = &config.export
        && export.exports_existing_rows
    {
        let exported = list_tables(config, export).await?;
        tables.extend(
            exported
                .into_iter()
                .filter(|table| !export.is_outbox(table)),
        );
    }
    let rows = copy_targets::query(&publisher, SIZE, &tables).await?;
    let bytes: i64 = rows.first().map_or(0, |row| row.get("bytes"));
    Ok(bytes.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_is_that_of_all_partitions() {
        for (retention_bytes, expected) in [
            (None, None),
            (Some(-1), None),
            (Some(0), Some(0)),
            (Some(100), Some(400)),
            (Some(i64::MAX), Some(u64::MAX)),
        ] {
            let topic = Topic {
                partitions: 4,
                retention_bytes,
                ..Topic::default()
            };
            assert_eq!(measure_capacity(&topic), expected, "{retention_bytes:?}");
        }
    }
}

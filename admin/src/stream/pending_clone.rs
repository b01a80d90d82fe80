//! Recognizes a stream that waits for a clone, and a clone that has not joined its stream.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use walbraid_producer::log::topic::{self, Topic};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::inspect::conflicts::is_two_way;

use crate::config::Config;
use crate::servers::session::Session;
use crate::servers::startup::same_database;
use crate::servers::subscriber::fan_out;
use crate::servers::table_sync::copy_targets;

/// Servers that were built from one image share the first two values, so the oldest tables are
/// compared too. The row of `ctid` names the transaction that created a table.
const IDENTITY: &str = "
SELECT (SELECT system_identifier::text FROM pg_control_system()),
       (SELECT oid FROM pg_database WHERE datname = current_database()),
       ARRAY(SELECT format('%s %s', c.oid, a.xmin)
             FROM pg_class c JOIN pg_attribute a ON (a.attrelid, a.attnum) = (c.oid, -1)
             WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
             ORDER BY c.oid LIMIT 20),
       pg_is_in_recovery()";

const MAY_IDENTIFY: &str = "SELECT has_function_privilege('pg_control_system()', 'EXECUTE')";

/// A stream that `setup --for-clone` has created, and that no clone has joined.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct AwaitedClone {
    stream: String,
    /// The topic's settings, as far as they can be read.
    topic: Topic,
}

impl AwaitedClone {
    /// Looks for the clone in the list of subscribers.
    pub(crate) async fn read(config: &Config) -> Result<Option<Self>, Stop> {
        let roster = fan_out::roster(config).read().await?;
        let entry = roster.iter().find(|one| fan_out::is_awaited_clone(one));
        if entry.is_none_or(|entry| entry.producer_stream != config.stream) {
            return Ok(None);
        }
        let topic = topic::inspect(&config.producer.kafka).await.ok().flatten();
        Ok(Some(Self {
            stream: config.stream.clone(),
            topic: topic.unwrap_or_default(),
        }))
    }

    /// Removes the awaited clone from the list of subscribers, if it is there.
    pub(crate) async fn end_waiting(config: &Config) -> Result<(), Stop> {
        let roster = fan_out::roster(config);
        let mut entries = roster.read().await?.into_iter();
        if let Some(mut entry) = entries.find(fan_out::is_awaited_clone) {
            entry.has_left = true;
            roster.write(&[entry]).await?;
        }
        Ok(())
    }

    /// Describes the state, with the time that the topic leaves for the restore.
    pub(crate) fn to_stop(&self) -> Stop {
        let message = format!("stream \"{}\" waits for a clone", self.stream);
        let mut stop = Stop::new(StopKind::NotSetUp, message).hint(
            "Keep the producer running, start the clone at \"subscriber.url\", and run \"walbraid \
             setup --from-clone\". To remove the stream instead, run \"walbraid teardown\".",
        );
        stop.detail = describe_limits(&self.topic).map(|limits| format!("The topic {limits}."));
        stop
    }

    /// The value of `awaited_clone` in the JSON form of `status`.
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "retention_ms": self.topic.retention_ms,
            "retention_bytes": self.topic.retention_bytes,
        })
    }
}

/// Says how long the topic keeps a clone's backlog, if its settings can be read.
pub(crate) async fn describe_retention(config: &Config) -> Option<String> {
    let topic = topic::inspect(&config.producer.kafka).await.ok()??;
    Some(format!("the topic {}", describe_limits(&topic)?))
}

fn describe_limits(topic: &Topic) -> Option<String> {
    let time = u64::try_from(topic.retention_ms?).ok();
    let time = time.map(|ms| HumanDuration(Duration::from_millis(ms)).to_string());
    let size = topic
        .retention_bytes
        .and_then(|max| u64::try_from(max).ok());
    let size = size.map(|bytes| format!("{} per lane", HumanBytes(bytes)));
    let limits = Vec::from_iter(time.into_iter().chain(size)).join(" and ");
    Some(match limits.is_empty() {
        true => "keeps its records forever, so the restore has no time limit".to_owned(),
        false => format!(
            "keeps at most {limits} of records, and the clone needs all that are newer than it"
        ),
    })
}

/// Whether the subscriber is a physical copy of the publisher that has published rows. A two-way
/// stream cannot use `--from-clone`, so its subscriber never counts.
pub(crate) async fn has_cloned_rows(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<bool, Stop> {
    if is_two_way(&config.consumer.replication) {
        return Ok(false);
    }
    for server in [publisher, subscriber] {
        if !server.fetch_one(MAY_IDENTIFY, &[]).await?.get::<_, bool>(0) {
            return Ok(false);
        }
    }
    let original = DatabaseIdentity::read(publisher).await?;
    if !original.is_shared_with(&DatabaseIdentity::read(subscriber).await?)
        || same_database::refuse(publisher, subscriber).await.is_err()
    {
        return Ok(false);
    }
    let tables = copy_targets::replicated(config, publisher).await?;
    // A table that this role cannot read may have rows too.
    Ok(copy_targets::require_empty(subscriber, &tables)
        .await
        .is_err())
}

/// The facts that a physical copy shares with its original, and whether it is still a standby.
#[derive(Debug)]
pub(crate) struct DatabaseIdentity {
    pub(crate) system_identifier: String,
    pub(crate) database_oid: u32,
    pub(crate) oldest_tables: Vec<String>,
    pub(crate) is_in_recovery: bool,
}

impl DatabaseIdentity {
    pub(crate) async fn read(server: &Session) -> Result<Self, Stop> {
        let row = server.fetch_one(IDENTITY, &[]).await?;
        Ok(Self {
            system_identifier: row.get(0),
            database_oid: row.get(1),
            oldest_tables: row.get(2),
            is_in_recovery: row.get(3),
        })
    }

    fn is_shared_with(&self, other: &Self) -> bool {
        self.system_identifier == other.system_identifier
            && self.database_oid == other.database_oid
            && (self.oldest_tables.iter()).any(|table| other.oldest_tables.contains(table))
    }
}

/// The error for a command that finds a clone without the stream.
pub(crate) fn describe_clone(kind: StopKind) -> Stop {
    let message = "the subscriber is a clone of the publisher, and has not joined the stream";
    Stop::new(kind, message)
        .detail("From any other position than the clone's, changes would be repeated or lost.")
        .hint(
            "Unless applications write to the clone, run \"walbraid setup --from-clone\". A new \
             stream needs \"walbraid setup --for-clone\" before the clone is taken. To copy the \
             rows instead, use an empty database as the subscriber.",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_the_topic_are_named() {
        for (retention_ms, retention_bytes, expected) in [
            (None, None, None),
            (Some(-1), Some(-1), Some("keeps its records forever")),
            (Some(7_200_000), Some(-1), Some("keeps at most 2 hours of")),
            (Some(-1), Some(1_024), Some("keeps at most 1.00 KiB per")),
            (Some(7_200_000), Some(1), Some("keeps at most 2 hours and")),
        ] {
            let topic = Topic {
                retention_ms,
                retention_bytes,
                ..Topic::default()
            };
            let text = describe_limits(&topic);
            let start = expected.and_then(|start| text.as_ref()?.get(..start.len()));
            assert_eq!((start, text.is_some()), (expected, expected.is_some()));
        }
    }
}

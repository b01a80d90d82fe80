//! Every key of the configuration file that is ours, in one table.
//!
//! Owns names, kinds, limits, defaults and units. docs/reference/configuration.md must list exactly
//! these, with the same defaults and units; a test compares them. What a value means is said there;
//! what is done with it is in [`super`]. Properties of librdkafka are in [`super::kafka`].

mod cutover;
mod export;

/// One key.
pub(crate) struct ConfigKey {
    /// Section and name, as written with `--set`: `publisher.url`.
    pub(crate) name: &'static str,
    /// What may be typed.
    pub(crate) kind: ConfigKeyKind,
    /// What holds when nothing is typed.
    pub(crate) presence: KeyPresence,
    /// The unit of the value, or "" where there is none.
    pub(crate) unit: &'static str,
}

/// What may be typed for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConfigKeyKind {
    /// Any text that is not empty.
    Text,
    /// One text or a list of them.
    List,
    /// `true` or `false`.
    Flag,
    /// The same, or `auto`.
    FlagOrAuto,
    /// A whole number between two limits, both allowed.
    Integer {
        /// The smallest value allowed.
        min: i64,
        /// The largest value allowed.
        max: i64,
    },
    /// A whole number between two limits, or a word that leaves it to walbraid.
    IntegerOr {
        /// The word.
        word: &'static str,
        /// The smallest value allowed.
        min: i64,
        /// The largest value allowed.
        max: i64,
    },
    /// A number with a unit of time; milliseconds if it has none.
    Duration,
    /// The same, or zero.
    DurationOrZero,
    /// One of some words.
    Choice(&'static [&'static str]),
}

/// What holds when nothing is typed for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyPresence {
    /// Nothing: the key must be there.
    Required,
    /// The key has no value; the documentation says what that means.
    Optional,
    /// A name that follows from the publisher's database, or from the stream's name.
    Derived,
    /// This text, as if typed. `validated::defaults` adapts a few to the kind of stream.
    Default(&'static str),
}

use ConfigKeyKind::{Choice, Flag, FlagOrAuto, Integer, List, Text};
use KeyPresence::{Default, Derived, Optional, Required};

const fn key(
    name: &'static str,
    kind: ConfigKeyKind,
    presence: KeyPresence,
    unit: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        presence,
        unit,
    }
}

const fn int(min: i64, max: i64) -> ConfigKeyKind {
    Integer { min, max }
}

const WORKERS_MAX: i64 = 64;
const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const GIB: i64 = 1 << 30;
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 86_400_000;

const REPLICATION_MODE: ConfigKeyKind = Choice(&["off", "replicate"]);

const GRANTS_MODE: ConfigKeyKind = Choice(&["report", "replicate"]);

/// The resolutions that suit each kind of conflict.
const EXISTING_ROW: ConfigKeyKind = Choice(&[
    "error",
    "skip",
    "apply_remote",
    "keep_local",
    "last_update_wins",
]);
const MISSING_ROW: ConfigKeyKind = Choice(&["error", "skip", "apply_or_skip", "apply_or_error"]);
const DELETED_ROW: ConfigKeyKind = Choice(&[
    "error",
    "skip",
    "apply_remote",
    "keep_local",
    "last_update_wins",
    "apply_or_skip",
    "apply_or_error",
]);

/// The sections, in the order of the documentation.
pub(crate) const SECTIONS: &[&str] = &[
    "publisher",
    "kafka",
    "registry",
    "subscriber",
    "snapshot",
    "ddl",
    "sequences",
    "producer",
    "consumer",
    "lanes",
    "conflicts",
    "metrics",
    "cutover",
    "export",
];

/// All keys, in the order of the documentation.
pub(crate) fn list_keys() -> impl Iterator<Item = &'static ConfigKey> + Clone {
    KEYS.iter().chain(cutover::KEYS).chain(export::KEYS)
}

const KEYS: &[ConfigKey] = &[
    key("stream", Text, Derived, ""),
    key("publisher.url", Text, Required, ""),
    key("publisher.standby_url", Text, Optional, ""),
    key("publisher.slot_on_standby", Flag, Default("false"), ""),
    key("publisher.publication", List, Derived, ""),
    key("publisher.slot", Text, Derived, ""),
    key("publisher.two_phase", Flag, Default("false"), ""),
    key(
        "publisher.streaming",
        Choice(&["off", "on", "parallel", "auto"]),
        Default("auto"),
        "",
    ),
    key("publisher.failover", FlagOrAuto, Default("auto"), ""),
    key(
        "publisher.origin",
        Choice(&["any", "none"]),
        Default("any"),
        "",
    ),
    key(
        "publisher.slot_lock_timeout_ms",
        int(0, DAY_MS),
        Default("30000"),
        "ms",
    ),
    key(
        "publisher.keyless_tables",
        Choice(&["refuse", "full"]),
        Default("full"),
        "",
    ),
    key("publisher.exclude_tables", List, Optional, ""),
    key("publisher.exclude_columns", List, Optional, ""),
    key(
        "publisher.on_switch",
        Choice(&["read_only", "refuse_writers"]),
        Default("refuse_writers"),
        "",
    ),
    key("kafka.topic", Text, Derived, ""),
    key("kafka.partitions", int(1, 64), Default("1"), "partitions"),
    key(
        "kafka.replication_factor",
        int(-1, 32_767),
        Default("-1"),
        "replicas",
    ),
    key(
        "kafka.retention_ms",
        int(-1, i64::MAX),
        Default("604800000"),
        "ms",
    ),
    key("registry.url", List, Required, ""),
    key("registry.username", Text, Optional, ""),
    key("registry.password", Text, Optional, ""),
    key("registry.password_file", Text, Optional, ""),
    key("registry.token", Text, Optional, ""),
    key("registry.token_file", Text, Optional, ""),
    key("registry.token_command", Text, Optional, ""),
    key("registry.oidc_token_url", Text, Optional, ""),
    key("registry.oidc_client_id", Text, Optional, ""),
    key("registry.oidc_client_secret", Text, Optional, ""),
    key("registry.oidc_client_secret_file", Text, Optional, ""),
    key("registry.oidc_scope", Text, Optional, ""),
    key("registry.cert_file", Text, Optional, ""),
    key("registry.key_file", Text, Optional, ""),
    key("registry.context", Text, Optional, ""),
    key("registry.headers", List, Optional, ""),
    key("registry.ca_file", Text, Optional, ""),
    key(
        "registry.timeout_ms",
        int(100, 600_000),
        Default("10000"),
        "ms",
    ),
    key("subscriber.url", Text, Required, ""),
    key("subscriber.schemas", List, Optional, ""),
    key(
        "snapshot.mode",
        Choice(&["never", "initial", "as_needed"]),
        Default("initial"),
        "",
    ),
    key("snapshot.workers", int(1, 32), Default("4"), "sessions"),
    key(
        "snapshot.max_bytes_per_second",
        int(0, i64::MAX),
        Default("0"),
        "bytes/s",
    ),
    key(
        "snapshot.partitions",
        int(1, 64),
        Default("4"),
        "partitions",
    ),
    key(
        "snapshot.retention_ms",
        int(60_000, i64::MAX),
        Default("604800000"),
        "ms",
    ),
    key("ddl.mode", REPLICATION_MODE, Default("replicate"), ""),
    key("ddl.grants", GRANTS_MODE, Default("replicate"), ""),
    key("ddl.trusted_roles", List, Optional, ""),
    key(
        "ddl.drift_interval_ms",
        int(0, DAY_MS),
        Default("120000"),
        "ms",
    ),
    key("ddl.accepted_drift", List, Optional, ""),
    key("sequences.mode", REPLICATION_MODE, Default("replicate"), ""),
    key(
        "producer.record_bytes_max",
        int(1, GIB - MIB),
        Optional,
        "bytes",
    ),
    key(
        "producer.publish_memory_bytes",
        int(MIB, 64 * GIB),
        Default("67108864"),
        "bytes",
    ),
    key(
        "producer.transaction_memory_bytes",
        int(64 * KIB, 64 * GIB),
        Default("16777216"),
        "bytes",
    ),
    key(
        "producer.buffer_memory_bytes",
        int(64 * KIB, 64 * GIB),
        Default("67108864"),
        "bytes",
    ),
    key("producer.spool_directory", Text, Optional, ""),
    key(
        "producer.receive_buffer_bytes",
        int(64 * KIB, GIB),
        Default("4194304"),
        "bytes",
    ),
    key(
        "producer.status_interval_ms",
        int(100, 60_000),
        Default("1000"),
        "ms",
    ),
    key(
        "producer.heartbeat_interval_ms",
        int(100, HOUR_MS),
        Default("1000"),
        "ms",
    ),
    key(
        "producer.heartbeat_idle_interval_ms",
        int(1_000, DAY_MS),
        Default("300000"),
        "ms",
    ),
    key(
        "producer.receive_timeout_ms",
        int(1_000, DAY_MS),
        Default("60000"),
        "ms",
    ),
    key(
        "producer.catch_up_bytes",
        int(0, GIB / 2),
        Default("8388608"),
        "bytes",
    ),
    key("producer.standby", Flag, Default("true"), ""),
    key(
        "producer.stall_warning_ms",
        int(100, DAY_MS),
        Default("5000"),
        "ms",
    ),
    key(
        "producer.retry_backoff_max_ms",
        int(100, HOUR_MS),
        Default("10000"),
        "ms",
    ),
    key(
        "producer.shutdown_timeout_ms",
        int(0, HOUR_MS),
        Default("5000"),
        "ms",
    ),
    key(
        "consumer.workers",
        ConfigKeyKind::IntegerOr {
            word: "auto",
            min: 1,
            max: WORKERS_MAX,
        },
        Default("auto"),
        "sessions",
    ),
    key(
        "consumer.workers_total",
        int(1, WORKERS_MAX),
        Optional,
        "sessions",
    ),
    key("consumer.parallel_safe", List, Optional, ""),
    key("consumer.exclude_tables", List, Optional, ""),
    key("consumer.allow_narrowing", List, Optional, ""),
    key("consumer.scrub_percent", int(0, 90), Default("3"), "%"),
    key(
        "consumer.group",
        int(1, 100_000),
        Default("2048"),
        "transactions",
    ),
    key(
        "consumer.on_missing",
        Choice(&["skip", "error"]),
        Default("skip"),
        "",
    ),
    key(
        "consumer.on_error",
        Choice(&["exit", "wait"]),
        Default("wait"),
        "",
    ),
    key(
        "consumer.delay",
        ConfigKeyKind::DurationOrZero,
        Default("0"),
        "",
    ),
    key(
        "consumer.ack",
        Choice(&["flushed", "applied", "replicated"]),
        Default("flushed"),
        "",
    ),
    key("consumer.truncate_cascade", Flag, Default("false"), ""),
    key(
        "consumer.memory_bytes",
        int(8 * MIB, 64 * GIB),
        Default("67108864"),
        "bytes",
    ),
    key(
        "consumer.flush_interval_ms",
        int(1, 10_000),
        Default("1000"),
        "ms",
    ),
    key(
        "consumer.prepared_age_warning_ms",
        int(0, 365 * DAY_MS),
        Default("600000"),
        "ms",
    ),
    key(
        "consumer.lock_timeout_ms",
        int(0, DAY_MS),
        Default("10000"),
        "ms",
    ),
    key(
        "consumer.cancel_readers_after_ms",
        int(0, DAY_MS),
        Default("0"),
        "ms",
    ),
    key(
        "consumer.statement_timeout_ms",
        int(0, DAY_MS),
        Default("0"),
        "ms",
    ),
    key(
        "consumer.answer_timeout_ms",
        int(0, DAY_MS),
        Default("30000"),
        "ms",
    ),
    key(
        "consumer.run_idle_timeout_ms",
        int(1_000, DAY_MS),
        Default("60000"),
        "ms",
    ),
    key(
        "consumer.shutdown_timeout_ms",
        int(0, HOUR_MS),
        Default("5000"),
        "ms",
    ),
    key("lanes.key", Text, Optional, ""),
    key("lanes.table_keys", List, Optional, ""),
    key(
        "lanes.order",
        Choice(&["total", "dependency"]),
        Default("total"),
        "",
    ),
    key(
        "conflicts.policy",
        Choice(&["default", "last_update_wins"]),
        Default("default"),
        "",
    ),
    key("conflicts.insert_exists", EXISTING_ROW, Optional, ""),
    key(
        "conflicts.update_origin_differs",
        EXISTING_ROW,
        Optional,
        "",
    ),
    key("conflicts.update_exists", EXISTING_ROW, Optional, ""),
    key("conflicts.update_missing", MISSING_ROW, Optional, ""),
    key("conflicts.update_deleted", DELETED_ROW, Optional, ""),
    key(
        "conflicts.delete_origin_differs",
        EXISTING_ROW,
        Optional,
        "",
    ),
    key(
        "conflicts.delete_missing",
        Choice(&["error", "skip"]),
        Optional,
        "",
    ),
    key(
        "conflicts.multiple_unique_conflicts",
        EXISTING_ROW,
        Optional,
        "",
    ),
    key("conflicts.track_deletes", Flag, Optional, ""),
    key("conflicts.feedback_slots", List, Optional, ""),
    key(
        "conflicts.max_retention",
        ConfigKeyKind::Duration,
        Default("1d"),
        "",
    ),
    key(
        "conflicts.max_clock_skew",
        ConfigKeyKind::Duration,
        Default("5s"),
        "",
    ),
    key(
        "conflicts.log_retention",
        ConfigKeyKind::Duration,
        Default("7d"),
        "",
    ),
    key(
        "conflicts.log_rows_max",
        int(1, 10_000_000),
        Default("100000"),
        "rows",
    ),
    key("metrics.listen", Text, Optional, ""),
];

/// The key of that name.
pub(crate) fn find(name: &str) -> Option<&'static ConfigKey> {
    let general = list_keys().find(|key| key.name == name);
    general.or_else(|| Some(table_override(name)?.1))
}

/// For `conflicts.tables.PATTERN.KEY`: the pattern, and the key that it overrides.
pub(crate) fn table_override(name: &str) -> Option<(&str, &'static ConfigKey)> {
    let (pattern, last) = name.strip_prefix("conflicts.tables.")?.rsplit_once('.')?;
    let key = find(&format!("conflicts.{last}"))?;
    matches!(key.kind, Choice(_) | Flag).then_some((pattern, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENTATION: &str = include_str!("../../../docs/reference/configuration.md");

    /// The cells of the rows between two markers.
    fn rows(marker: &str) -> Vec<Vec<&'static str>> {
        let (from, to) = (format!("<!-- {marker} -->"), format!("<!-- /{marker} -->"));
        let text = DOCUMENTATION
            .split(&from)
            .nth(1)
            .expect("begins")
            .split(&to)
            .next();
        let lines = text
            .expect("ends")
            .lines()
            .filter(|line| line.starts_with("| `"));
        lines
            .map(|line| line.split('|').map(str::trim).collect())
            .collect()
    }

    #[test]
    fn the_documentation_lists_exactly_the_keys_there_are() {
        let documented: Vec<(String, String, String)> = rows("keys")
            .iter()
            .map(|cells| {
                let [_, name, _, default, unit, effect, _] = cells[..] else {
                    panic!(
                        "a row has other cells than key, value, default, unit, effect: {cells:?}"
                    )
                };
                assert!(
                    effect.len() > 10 && effect.ends_with('.'),
                    "{name}: {effect}"
                );
                (name.replace('`', ""), default.to_owned(), unit.to_owned())
            })
            .collect();
        let known: Vec<(String, String, String)> = list_keys()
            .map(|key| {
                let default = match key.presence {
                    Required => "required",
                    Optional => "none",
                    Derived => "derived",
                    Default(text) => text,
                };
                (key.name.to_owned(), default.to_owned(), key.unit.to_owned())
            })
            .collect();
        assert_eq!(documented, known);
    }

    #[test]
    fn every_key_is_in_a_section_there_is() {
        for key in list_keys() {
            let section = key.name.split_once('.').map(|(section, _)| section);
            assert!(
                section.is_none_or(|name| SECTIONS.contains(&name)),
                "{}",
                key.name
            );
        }
    }
}

//! The keys of the `[export]` section.

use super::ConfigKeyKind::{Choice, Flag, List, Text};
use super::KeyPresence::{Default, Optional};
use super::{ConfigKey, DAY_MS, KIB, MIB, int, key};

/// The keys, in the order of the documentation.
pub(super) const KEYS: &[ConfigKey] = &[
    key("export.topic_prefix", Text, Optional, ""),
    key(
        "export.format",
        Choice(&["avro", "json"]),
        Default("avro"),
        "",
    ),
    key(
        "export.snapshot",
        Choice(&["initial", "never"]),
        Default("initial"),
        "",
    ),
    key("export.start_lsn", Text, Optional, ""),
    key("export.include_tables", List, Optional, ""),
    key("export.exclude_tables", List, Optional, ""),
    key("export.include_columns", List, Optional, ""),
    key("export.exclude_columns", List, Optional, ""),
    key("export.key_columns", List, Optional, ""),
    key("export.text_columns", List, Optional, ""),
    key(
        "export.decimals",
        Choice(&["precise", "double", "string"]),
        Default("precise"),
        "",
    ),
    key(
        "export.unknown_types",
        Choice(&["stop", "omit", "bytes", "text"]),
        Default("stop"),
        "",
    ),
    key(
        "export.name_adjustment",
        Choice(&["avro", "avro_unicode"]),
        Default("avro"),
        "",
    ),
    key("export.transaction_metadata", Flag, Default("false"), ""),
    key("export.truncates", Flag, Default("false"), ""),
    key("export.tombstones", Flag, Default("true"), ""),
    key("export.flatten", Flag, Default("false"), ""),
    key("export.partitions", int(1, 10_000), Default("1"), ""),
    key(
        "export.message_bytes_max",
        int(64 * KIB, 512 * MIB),
        Default("8388608"),
        "bytes",
    ),
    key(
        "export.commit_interval_ms",
        int(1, 10_000),
        Default("25"),
        "ms",
    ),
    key(
        "export.transaction_timeout_ms",
        int(2_000, DAY_MS),
        Default("900000"),
        "ms",
    ),
    key("export.group_id", Text, Optional, ""),
    key(
        "export.on_error",
        Choice(&["exit", "wait"]),
        Default("exit"),
        "",
    ),
    key(
        "export.on_rewrite",
        Choice(&["mark", "again"]),
        Default("mark"),
        "",
    ),
];

//! The settings that shape events. Each field is one key of the `[export]` section.

mod flatten;

use std::fmt;

use walbraid_schemas::sql::pattern::{Pattern, matches_glob};

pub(crate) use self::flatten::EnvelopeField;
pub use self::flatten::{AddedField, FlatDeletes, FlattenSettings};

/// The settings that shape events. `Default` gives empty values, not the keys' defaults.
///
/// Parse the column patterns with [`Pattern::of_columns`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSettings {
    /// `export.topic_prefix`: the first part of each topic's name, and `source.name`.
    pub topic_prefix: String,
    /// `export.format`: the encoding of keys and values.
    pub format: EventFormat,
    /// `export.decimals`: the representation of `numeric` and `money`.
    pub decimals: DecimalMode,
    /// `export.unknown_types`: what to do with a column whose type Debezium does not support.
    pub unknown_types: UnknownTypeMode,
    /// `export.transaction_metadata`: whether to fill each event's `transaction` block, and to
    /// write BEGIN and END events to `<prefix>.transaction`.
    pub has_transaction_metadata: bool,
    /// `export.truncates`: whether TRUNCATE gives an event.
    pub has_truncates: bool,
    /// `export.tombstones`: whether a tombstone follows each delete.
    pub has_tombstones: bool,
    /// `export.flatten`: whether a value is the new row alone, and a delete only a tombstone, as
    /// with Debezium's `ExtractNewRecordState`.
    pub is_flattened: bool,
    /// `export.include_columns`: a table that one of these patterns matches keeps only the matching
    /// columns in its values. Other tables keep all columns. Keys are not affected.
    pub include_columns: Vec<Pattern>,
    /// `export.exclude_columns`: columns to leave out of values. Keys are not affected.
    pub exclude_columns: Vec<Pattern>,
    /// `export.key_columns`: a table with matching columns has them as its key, in the order of
    /// the patterns, instead of its primary key.
    pub key_columns: Vec<Pattern>,
    /// `export.text_columns`: columns to export as strings in PostgreSQL's text form, which can
    /// hold every value of every type.
    pub text_columns: Vec<Pattern>,
    /// `export.name_adjustment`: how characters that Avro does not allow in a name are written.
    pub name_adjustment: NameAdjustment,
    /// `export.json_schemas`: whether JSON has `schema` and `payload`.
    pub has_json_schemas: bool,
    /// `export.times`: the representation of `date`, `time` and `timestamp`.
    pub times: TimeMode,
    /// `export.intervals`: whether an interval is an ISO 8601 string, instead of microseconds.
    pub has_interval_strings: bool,
    /// `export.binary`: the representation of bytes.
    pub binary: BinaryMode,
    /// `export.toast_placeholder`: the text in place of an unchanged TOAST value.
    pub toast_placeholder: String,
    /// The columns whose values are hidden.
    pub masks: MaskSettings,
    /// `export.topic_routes`: the first match gives a table another topic.
    pub routes: Vec<TopicRoute>,
    /// `export.route_key_field`: the last field of a routed table's key.
    pub route_key_field: String,
    /// The outbox tables, and the form of their records.
    pub outbox: OutboxSettings,
    /// `export.message_prefixes`: the logical messages that are exported.
    pub message_prefixes: Vec<String>,
    /// `export.route_keys`: the effect of a route on keys and schemas.
    pub route_keys: RouteKeys,
    /// The options of flattened events.
    pub flatten: FlattenSettings,
    /// `export.positions`: whether `source` has the LSN of the change, instead of the commit's.
    pub has_change_positions: bool,
}

/// Stands for a table's schema in [`TopicRoute::topic`].
pub const SCHEMA_VARIABLE: &str = "{schema}";
/// Stands for a table's name in [`TopicRoute::topic`].
pub const TABLE_VARIABLE: &str = "{table}";

/// The effect of a route on a table's keys and schemas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RouteKeys {
    /// Schemas are named after the topic, and keys get a field that identifies the table.
    #[default]
    Extended,
    /// Schemas are named after the topic.
    Renamed,
    /// Only the topic changes.
    Unchanged,
}

/// A topic that the matching tables share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRoute {
    /// The tables.
    pub tables: Pattern,
    /// The topic's whole name, in which variables can stand for the table's names.
    pub topic: String,
}

impl EventSettings {
    /// Whether the values of the table's events have the column.
    pub fn includes_column(&self, schema: &str, table: &str, column: &str) -> bool {
        let matches = |pattern: &Pattern| pattern.matches_column(schema, table, column);
        let mut included = self.include_columns.iter();
        let is_filtered = included.clone().any(|one| one.matches_table(schema, table));
        (!is_filtered || included.any(matches)) && !self.exclude_columns.iter().any(matches)
    }

    /// The topic of a table's route, with its variables.
    pub fn find_route(&self, schema: &str, table: &str) -> Option<&str> {
        let mut routes = self.routes.iter();
        let found = routes.find(|route| route.tables.matches_table(schema, table));
        found.map(|route| route.topic.as_str())
    }

    /// Whether a route can give other tables the same topic. One that only renames topics is
    /// refused if it does.
    pub fn has_shared_topic(&self, schema: &str, table: &str) -> bool {
        let is_rename = |topic: &str| {
            topic.contains(TABLE_VARIABLE)
                && (topic.contains(SCHEMA_VARIABLE) || self.route_keys == RouteKeys::Unchanged)
        };
        self.find_route(schema, table)
            .is_some_and(|topic| !is_rename(topic))
    }

    /// Whether logical messages with this prefix are exported. Those of walbraid never are.
    pub fn includes_message(&self, prefix: &str) -> bool {
        let mut globs = self.message_prefixes.iter();
        globs.any(|glob| matches_glob(glob, prefix)) && !prefix.starts_with("walbraid.")
    }

    pub(crate) fn is_bare_json(&self) -> bool {
        self.format == EventFormat::Json && !self.has_json_schemas
    }
}

/// The encoding of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventFormat {
    /// `"avro"`: as Confluent's `AvroConverter` writes it, after a zero byte and the schema id.
    #[default]
    Avro,
    /// `"json"`: as Kafka's `JsonConverter` writes it, with `schema` and `payload`.
    Json,
}

/// The representation of `numeric` and `money`, as Debezium's `decimal.handling.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DecimalMode {
    /// `"precise"`: the unscaled value as bytes. It cannot hold NaN or an infinity.
    #[default]
    Precise,
    /// `"double"`: the nearest 64-bit float.
    Double,
    /// `"string"`: decimal digits.
    String,
}

/// The treatment of a column whose type Debezium does not support.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownTypeMode {
    /// `"stop"`: refuse the table.
    #[default]
    Stop,
    /// `"omit"`: leave the column out, as Debezium does by default.
    Omit,
    /// `"bytes"`: PostgreSQL's text form as bytes, as with Debezium's `include.unknown.datatypes`.
    Bytes,
    /// `"text"`: PostgreSQL's text form as a string.
    Text,
}

/// The form of illegal characters in names, as Debezium's `field.name.adjustment.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameAdjustment {
    /// `"avro"`: an underscore.
    #[default]
    Avro,
    /// `"avro_unicode"`: `_u` and the hexadecimal code, also for an underscore, and also in JSON.
    AvroUnicode,
}

/// The representation of dates and times without a zone, as Debezium's `time.precision.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimeMode {
    /// Milliseconds or microseconds, as the column's precision needs.
    #[default]
    Adaptive,
    /// The same, but `time` always in microseconds.
    AdaptiveTimeMicroseconds,
    /// Kafka Connect's types, which drop microseconds.
    Connect,
    /// ISO 8601 strings.
    IsoString,
    /// Always microseconds.
    Microseconds,
    /// Always nanoseconds.
    Nanoseconds,
}

/// The representation of bytes, as Debezium's `binary.handling.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BinaryMode {
    /// The format's own bytes.
    #[default]
    Bytes,
    /// A string in Base64.
    Base64,
    /// A string in Base64's alphabet for URLs.
    Base64UrlSafe,
    /// A string of hexadecimal digits.
    Hex,
}

/// The masked columns, and the hash function.
#[derive(Clone, PartialEq, Eq)]
pub struct MaskSettings {
    /// The first match applies.
    pub columns: Vec<ColumnMask>,
    /// `export.hash_algorithm`.
    pub algorithm: HashAlgorithm,
    /// `export.hash_version` = 1: whether the hash is of Java's serialization of the string.
    pub hashes_serialization: bool,
    /// The secret salt, or why there is none.
    pub salt: Result<String, String>,
}

impl Default for MaskSettings {
    fn default() -> Self {
        Self {
            columns: Vec::new(),
            algorithm: HashAlgorithm::Sha256,
            hashes_serialization: false,
            salt: Err("none is set".to_owned()),
        }
    }
}

impl fmt::Debug for MaskSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut settings = f.debug_struct("MaskSettings");
        settings
            .field("columns", &self.columns)
            .finish_non_exhaustive()
    }
}

/// The mask of the matching columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnMask {
    /// The columns.
    pub columns: Pattern,
    /// Their treatment.
    pub kind: MaskKind,
}

/// A way to hide a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaskKind {
    /// This many asterisks, also for NULL.
    Fixed(usize),
    /// The salted hash, in hexadecimal digits. It is never cut to a column's declared length, so
    /// that equal values of different columns have equal hashes.
    Hash,
    /// At most this many UTF-16 units, or bytes of a `bytea`.
    Truncated(usize),
}

/// A hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashAlgorithm {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
    /// MD5.
    Md5,
}

/// Stands for the routing value in [`OutboxSettings::topic`].
pub const ROUTE_VARIABLE: &str = "{route}";

/// The `export.outbox_*` keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutboxSettings {
    /// The outbox tables.
    pub tables: Vec<Pattern>,
    /// Whether logical messages become outbox records, instead of message events.
    pub takes_messages: bool,
    /// The name of the topics.
    pub topic: String,
    /// The column of the `id` header.
    pub id_column: String,
    /// The column of the key.
    pub key_column: String,
    /// The column of the routing value.
    pub route_column: String,
    /// The column of the value.
    pub payload_column: String,
    /// Further columns, each with its header's name.
    pub headers: Vec<(String, String)>,
    /// Whether the key is plain text, as from Kafka's `StringConverter`.
    pub has_raw_key: bool,
    /// The form of the value.
    pub payload: OutboxPayload,
}

impl OutboxSettings {
    /// Whether this is an outbox table.
    pub fn includes_table(&self, schema: &str, table: &str) -> bool {
        self.tables
            .iter()
            .any(|one| one.matches_table(schema, table))
    }

    /// The column and the name of each header, in their order.
    pub(crate) fn list_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let further = self
            .headers
            .iter()
            .map(|(column, name)| (&**column, &**name));
        [(&*self.id_column, "id")].into_iter().chain(further)
    }
}

/// The form of an outbox record's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutboxPayload {
    /// The column's field, in the export's format.
    #[default]
    Field,
    /// The same, but a JSON object becomes a struct.
    Expanded,
    /// The column's text or bytes, and nothing around them.
    Raw,
}

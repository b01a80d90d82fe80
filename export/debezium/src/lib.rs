//! Turns a table's changes into the keys and values of Debezium's events.
//!
//! The crate is pure: no I/O, clock, randomness or async. The output of Debezium's PostgreSQL
//! connector is its specification, and `docs/reference/export-behavior.md` lists the differences.
//!
//! A [`TableEncoder`] derives a table's Kafka Connect schemas once, and then writes each change
//! directly as Avro or JSON into an [`EventBuffer`]. A value that its field cannot hold is refused.
//! It is never replaced by NULL or by a default.

mod buffer;
mod change;
mod compatibility;
mod convert;
mod default;
mod envelope;
mod field_type;
mod flatten;
mod float_text;
mod key;
mod mask;
mod message;
mod names;
mod outbox;
mod parse;
mod placeholder;
mod refusal;
mod row;
mod schema;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod transaction;
mod writer;

pub use buffer::EventBuffer;
pub use change::{EncodeError, EventSource, OldRow, RowChange, SnapshotMark};
pub use compatibility::{FieldChanges, FieldConflict};
pub use key::form::{KeyForm, KeyLoss};
pub use message::MessageEncoder;
pub use names::topic_name;
pub use names::{is_legal_topic, name_own_topic, name_transaction_topic};
pub use outbox::routed_keys::{RoutedKeyEncoder, RoutedKeyHistory, RoutedKeyLoss};
pub use outbox::{OutboxEncoder, OutboxRecord, RecordPart, route_message};
pub use settings::{
    AddedField, BinaryMode, ColumnMask, FlatDeletes, FlattenSettings, HashAlgorithm, MaskKind,
    MaskSettings, OutboxPayload, ROUTE_VARIABLE, RouteKeys, SCHEMA_VARIABLE, TABLE_VARIABLE,
    TimeMode, TopicRoute,
};
pub use settings::{DecimalMode, EventFormat, EventSettings, NameAdjustment, UnknownTypeMode};
pub use table::TableEncoder;
pub use table::removal::{KeyOwner, RemovalEncoder, RowRemoval};
pub use transaction::TransactionEncoder;

//! The format of the topic: Avro schemas, their Rust types, and the reader of the chain.
//!
//! The producer and the consumer share this crate. It is pure: no I/O, clock, randomness or async.
//! It defines every byte of a lane's records (value, key and headers), the names under which
//! schemas are registered, the encoding of rows, and the rule for reading a lane ([`chain`]). Other
//! crates send records to Kafka, register schemas and apply changes.
//!
//! `docs/reference/formats.md` specifies the same formats for authors of other consumers.

pub mod backoff;
pub mod chain;
pub mod change_lsns;
mod datum;
pub mod ddl;
pub mod envelope;
pub mod extensions;
pub mod finding;
pub mod fingerprint;
pub mod fragments;
pub mod frame;
pub mod headers;
pub mod incarnation;
pub mod inventory;
pub mod lanes;
pub mod login;
pub mod lsn;
pub mod mark_cause;
pub mod merge;
mod metric_set;
pub mod names;
pub mod notice;
pub mod pattern;
pub mod quote;
pub mod recent;
pub mod registry;
pub mod row;
pub mod schema_copy;
pub mod schema_map;
pub mod sequences;
pub mod snapshot;
pub mod snapshot_settings;
mod sql_names;
pub mod stop_text;
pub mod table;
pub mod text;
mod value;
mod varint;

pub use envelope::{
    Body, Change, Claim, Envelope, Fragment, Heartbeat, LinkKind, OldKind, OldTuple, Origin, Part,
    TableRef,
};
pub use incarnation::Incarnation;
pub use login::Login;
pub use lsn::Lsn;
pub use notice::{Notice, RECREATE_STREAM, Stop, StopKind};
pub use registry::Registry;
pub use row::Value;
pub use snapshot_settings::SnapshotSettings;
pub use table::{Carrier, Column, Identity, Table};

//! The format of the topic: Avro schemas, their Rust types, and the reader of the chain.
//!
//! The producer and the consumer share this crate. It is pure: no I/O, clock, randomness or async.
//! It defines every byte of a lane's records (value, key and headers), the names under which
//! schemas are registered, the encoding of rows, and the rule for reading a lane ([`chain`]). Other
//! crates send records to Kafka, register schemas and apply changes.
//!
//! `docs/reference/formats.md` specifies the same formats for authors of other consumers.

pub mod avro;
pub mod chain;
pub mod ddl;
pub mod envelope;
pub mod error;
pub mod exclusion;
pub mod incarnation;
pub mod inventory;
pub mod lsn;
pub mod process;
pub mod row;
pub mod sandbox;
pub mod schema_map;
pub mod sql;
pub mod table;
pub mod table_sync;
pub mod text;
pub mod xid;

pub use envelope::{
    Body, Change, Claim, Envelope, Fragment, Heartbeat, LinkKind, OldKind, OldTuple, Origin, Part,
    TableRef,
};
pub use error::{Notice, RECREATE_STREAM, Stop, StopKind};
pub use incarnation::Incarnation;
pub use lsn::Lsn;
pub use row::Value;
pub use table::{Carrier, Column, Identity, Table};

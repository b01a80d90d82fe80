//! The public items of `walbraid_schemas` in release dfd883b, from `row` to `text`.

use walbraid_schemas as schemas;

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_schemas::row::{
        ReadError, Reader, Value, WriteError, write, write_not_sent, write_null, write_text,
        write_text_head, write_unchanged,
    };
    calls! {
        write(schemas::Carrier, Value, &mut Vec<u8>) -> Result<(), WriteError>;
        write_not_sent(&mut Vec<u8>) -> ();
        write_null(&mut Vec<u8>) -> ();
        write_text(schemas::Carrier, &[u8], &mut Vec<u8>) -> Result<(), schemas::text::TextError>;
        write_text_head(schemas::Carrier, &[u8], &mut Vec<u8>) -> Result<bool,
            schemas::text::TextError>;
        write_unchanged(&mut Vec<u8>) -> ();
    }
    enumerates! {
        ReadError; Column { column: String, carrier: schemas::Carrier }, TrailingBytes(usize)
    }
    implements! { ReadError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    implements! { Reader; Clone, Debug, Iterator, Send, Sync }
    calls! { Reader::new(&schemas::Table, &[u8]) -> Reader; }
    enumerates! {
        Value; Null, Unchanged, NotSent, Bool(bool), Int(i64), Float4(f32), Float8(f64), Text(&str),
            Bytes(&[u8])
    }
    implements! { Value; Clone, Copy, Debug, PartialEq, Send, Sync }
    constructible! { WriteError; carrier: schemas::Carrier }
    implements! {
        WriteError; Clone, Copy, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_schemas::schema_copy::{Collector, HEADER_PREFIX, headers};
    constants! { HEADER_PREFIX: &str; }
    calls! { headers(&str, usize) -> Vec<(String, Vec<u8>)>; }
    implements! { Collector; Debug, Default, Send, Sync }
    calls! {
        Collector::get(&Collector, i64) -> Option<&Arc<schemas::Table>>;
        Collector::add(&mut Collector, &str) -> ();
        Collector::merge(&mut Collector, Collector) -> ();
        Collector::offer(&mut Collector, &str, &[u8]) -> ();
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::str::FromStr;
    use walbraid_schemas::snapshot::{
        Chunk, ChunkHeader, CopyFailure, DamagedChunk, Entry, FailureKind, Id, Joiner, Ledger,
        Manifest, Message, PieceKey, Span, TableCopy,
    };
    readable! { Chunk; header: ChunkHeader, data: Vec<u8>, partition: i32, offset: i64 }
    implements! { Chunk; Debug, Send, Sync }
    readable! { ChunkHeader; request: Id, copy: Id, number: u64, rows: u64, checksum: u64 }
    implements! { ChunkHeader; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        ChunkHeader::new(Id, Id, u64, u64, &[u8]) -> ChunkHeader;
        ChunkHeader::pieces(ChunkHeader, &[u8], usize) -> Vec<(PieceKey, &[u8])>;
    }
    readable! { CopyFailure; kind: FailureKind, message: String, hint: Option<String> }
    implements! {
        CopyFailure; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { CopyFailure::new(FailureKind, String, Option<String>) -> CopyFailure; }
    implements! { DamagedChunk; Debug, Display, Send, Sync, std::error::Error }
    readable! {
        Entry; request: Id, subscriber: String, table: schemas::inventory::TableName,
            copy: Option<TableCopy>, manifest: Option<Manifest>, failure: Option<CopyFailure>
    }
    implements! { Entry; Clone, Debug, PartialEq, Send, Sync }
    enumerates! { FailureKind; NotPublished, Denied, Other; _ }
    implements! {
        FailureKind; Clone, Copy, Debug, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! { Id; 0: [u8; 16] }
    implements! {
        Id; Clone, Copy, Debug, Default, Display, Eq, FromStr, Hash, Ord, PartialEq, PartialOrd,
            Send, Sync
    }
    implements! { Joiner; Debug, Default, Send, Sync }
    calls! {
        Joiner::push(&mut Joiner, PieceKey, &[u8], i32, i64) -> Result<Option<Chunk>, DamagedChunk>;
        Joiner::retain(&mut Joiner, fn(&ChunkHeader) -> bool) -> ();
    }
    implements! { Ledger; Clone, Debug, Default, PartialEq, Send, Sync }
    calls! {
        Ledger::get(&Ledger, Id, &schemas::inventory::TableName) -> Option<&Entry>;
        Ledger::by_copy(&Ledger, Id) -> Option<&Entry>;
        Ledger::entries(&Ledger) -> _;
        Ledger::apply(&mut Ledger, Message) -> ();
        Ledger::needed_from(&Ledger, i32, i64) -> Option<i64>;
    }
    readable! { Manifest; chunks: u64, rows: u64, bytes: u64, checksum: u64, spans: Vec<Span> }
    implements! {
        Manifest; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        Manifest::add_chunk(&mut Manifest, &ChunkHeader, usize) -> ();
        Manifest::add_offset(&mut Manifest, i32, i64) -> ();
    }
    enumerates! {
        Message; Request { request: Id, subscriber: String, table: schemas::inventory::TableName },
            Release { request: Id, table: schemas::inventory::TableName },
            Leave { subscriber: String }, Start { request: Id, copy: TableCopy }, Finish { copy: Id,
            manifest: Manifest }, Fail { request: Id, table: schemas::inventory::TableName,
            failure: CopyFailure }; _
    }
    implements! {
        Message; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    calls! {
        Message::key(schemas::Incarnation) -> String;
        Message::encode(&Message) -> Vec<u8>;
        Message::decode(&[u8]) -> Option<Message>;
    }
    readable! { PieceKey; header: ChunkHeader }
    implements! { PieceKey; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        PieceKey::encode(&PieceKey) -> Vec<u8>;
        PieceKey::decode(&[u8]) -> Option<PieceKey>;
    }
    readable! { Span; partition: i32, first: i64, end: i64 }
    implements! {
        Span; Clone, Copy, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        TableCopy; id: Id, lsn: schemas::Lsn, definition: schemas::Table, estimated_rows: u64,
            estimated_bytes: u64, offsets: Vec<i64>
    }
    implements! {
        TableCopy; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { TableCopy::new(Id, schemas::Lsn, schemas::Table, Vec<i64>) -> TableCopy; }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::snapshot_settings::SnapshotSettings;
    readable! {
        SnapshotSettings; initial: bool, workers: usize, max_bytes_per_second: u64, partitions: i32,
            retention_ms: i64
    }
    implements! { SnapshotSettings; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use walbraid_schemas::table::{Carrier, Column, Identity, SchemaError, Table};
    enumerates! { Carrier; Bool, Int2, Int4, Int8, Float4, Float8, Text, Bytea, Other }
    implements! { Carrier; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    calls! { Carrier::of(&str) -> Carrier; }
    constructible! {
        Column; name: String, type_name: String, type_modifier: i32, key: bool, carrier: Carrier
    }
    implements! { Column; Clone, Debug, Eq, Hash, PartialEq, Send, Sync }
    enumerates! { Identity; Default, Nothing, Full, Index }
    implements! { Identity; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    implements! { SchemaError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    constructible! { Table; schema: String, name: String, identity: Identity, columns: Vec<Column> }
    implements! { Table; Clone, Debug, Eq, Hash, PartialEq, Send, Sync }
    calls! {
        Table::to_avro(&Table) -> String;
        Table::to_avro_with_defaults(&Table) -> String;
        Table::from_avro(&str) -> Result<Table, SchemaError>;
        Table::fingerprint(&Table) -> i64;
        Table::fingerprints(&Table) -> [i64; 2];
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_schemas::text::{
        TextError, parse_bool, parse_float4, parse_float8, parse_int, parse_utf8, write,
    };
    calls! {
        parse_bool(&[u8]) -> Result<bool, TextError>;
        parse_float4(&[u8]) -> Result<f32, TextError>;
        parse_float8(&[u8]) -> Result<f64, TextError>;
        parse_int(&[u8]) -> Result<i64, TextError>;
        parse_utf8(&[u8]) -> Result<&str, TextError>;
        write(schemas::Value, &mut String) -> bool;
    }
    constructible! { TextError; carrier: &'static str }
    implements! {
        TextError; Clone, Copy, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
};

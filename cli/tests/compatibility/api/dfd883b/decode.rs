//! The public items of `walbraid_decode` in release dfd883b.

use walbraid_decode as decode;
use walbraid_schemas as schemas;

const _: () = {
    use walbraid_decode::{
        Assembler, Begin, Change, ChangeKind, Commit, Datum, Decoder, Encoder, Event, Events, Keep,
        Kept, LinkPart, LogicalMessage, Message, OldTuple, Protocol, Relation, Sealed, Settled,
        Streaming, Tuple, Undecodable,
    };
    aliases! {
        Assembler = decode::assembler::Assembler; Begin = decode::event::Begin;
            Change = decode::event::Change; ChangeKind = decode::event::ChangeKind;
            Commit = decode::event::Commit; Datum = decode::tuple::Datum;
            Decoder = decode::decoder::Decoder; Encoder = decode::encoder::Encoder;
            Event = decode::event::Event; Events = decode::event::Events;
            Keep = decode::event::Keep; Kept = decode::kept::Kept;
            LinkPart = decode::encoder::LinkPart; LogicalMessage = decode::event::LogicalMessage;
            Message = decode::message::Message; OldTuple = decode::tuple::OldTuple;
            Protocol = decode::decoder::Protocol; Relation = decode::relation::Relation;
            Sealed = decode::event::Sealed; Settled = decode::event::Settled;
            Streaming = decode::decoder::Streaming; Tuple = decode::tuple::Tuple;
            Undecodable = decode::error::Undecodable;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::assembler::Assembler;
    implements! { Assembler; Debug, Send, Sync }
    calls! {
        Assembler::again(&mut Assembler, &mut decode::Sealed, decode::Kept)
            -> Result<decode::Events, decode::Undecodable>;
        Assembler::seal(&Assembler, decode::Sealed) -> decode::Events;
        Assembler::new(decode::Decoder, schemas::Lsn) -> Assembler;
        Assembler::is_idle(&Assembler) -> bool;
        Assembler::push(&mut Assembler, schemas::Lsn, &[u8]) -> Result<decode::Events,
            decode::Undecodable>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_decode::decoder::{Decoder, Protocol, Streaming};
    implements! { Decoder; Debug, Send, Sync }
    calls! {
        Decoder::new(Protocol) -> Decoder;
        Decoder::decode(&mut Decoder, schemas::Lsn, &[u8]) -> Result<decode::Message,
            decode::Undecodable>;
        Decoder::relation(&Decoder, u32) -> Option<&Arc<decode::Relation>>;
    }
    constructible! { Protocol; version: u8, streaming: Streaming, two_phase: bool }
    implements! { Protocol; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Streaming; Off, On, Parallel }
    implements! { Streaming; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::encoder::{Encoder, LinkPart, RECORD_BYTES_MIN};
    constants! { RECORD_BYTES_MIN: usize; }
    implements! { Encoder; Debug, Send, Sync }
    calls! {
        Encoder::new(usize) -> Encoder;
        Encoder::for_lanes(usize) -> Encoder;
        Encoder::register(&mut Encoder, &decode::Relation, schemas::TableRef) -> ();
        Encoder::hold(&mut Encoder, &bytes::Bytes) -> usize;
        Encoder::release(&mut Encoder) -> ();
        Encoder::push(&mut Encoder, decode::Event, &mut Vec<LinkPart>) -> Result<(),
            decode::Undecodable>;
    }
    constructible! { LinkPart; end_lsn: schemas::Lsn, part: schemas::Part }
    implements! { LinkPart; Clone, Debug, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_decode::error::Undecodable;
    enumerates! {
        Undecodable; Malformed { lsn: schemas::Lsn, tag: u8,
            malformed: decode::message::Malformed }, NotAskedFor { lsn: schemas::Lsn,
            kind: &'static str, option: &'static str }, OutOfOrder { lsn: schemas::Lsn,
            kind: &'static str, state: &'static str }, CommitMismatch { lsn: schemas::Lsn, xid: u32,
            field: &'static str }, UnknownRelation { lsn: schemas::Lsn, kind: &'static str,
            oid: u32 }, UnknownType { lsn: schemas::Lsn, relation: String, column: String,
            oid: u32 }, Columns { lsn: schemas::Lsn, kind: &'static str, relation: String,
            expected: usize, found: usize }, Value { lsn: schemas::Lsn, relation: String,
            column: String, type_name: String, problem: &'static str }, LeftOut { lsn: schemas::Lsn,
            relation: String, column: String }, TooLarge { lsn: schemas::Lsn, what: &'static str,
            needed: usize, limit: usize }, NotRegistered { lsn: schemas::Lsn, relation: String },
            NoTransaction, NotKept, NotForEncoder, NotEncoded { lsn: schemas::Lsn,
            error: schemas::envelope::EncodeError }
    }
    implements! { Undecodable; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
};

const _: () = {
    use std::collections::HashSet;
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_decode::event::{
        Begin, Change, ChangeKind, Commit, Event, Events, Keep, LogicalMessage, Sealed, Settled,
    };
    constructible! {
        Begin; kind: schemas::LinkKind, xid: u32, commit_lsn: schemas::Lsn, commit_time_us: i64,
            gid: Option<String>, origin: Option<schemas::Origin>
    }
    implements! { Begin; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Change; lsn: schemas::Lsn, kind: ChangeKind }
    implements! { Change; Clone, Debug, PartialEq, Send, Sync }
    enumerates! {
        ChangeKind; Insert { relation: Arc<decode::Relation>, new: decode::Tuple },
            Update { relation: Arc<decode::Relation>, old: Option<decode::OldTuple>,
            new: decode::Tuple }, Delete { relation: Arc<decode::Relation>, old: decode::OldTuple },
            Truncate { relations: Vec<Arc<decode::Relation>>, cascade: bool,
            restart_identity: bool }, Message(LogicalMessage)
    }
    implements! { ChangeKind; Clone, Debug, PartialEq, Send, Sync }
    constructible! { Commit; end_lsn: schemas::Lsn }
    implements! { Commit; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Event; Begin(Begin), Relation(Arc<decode::Relation>), Change(Change), Commit(Commit),
            Message(LogicalMessage), Settled(Settled), Empty(Commit), Keep(Keep), Cut { xid: u32,
            length: u64 }, Drop { xid: u32 }, Sealed(Box<Sealed>)
    }
    implements! { Event; Clone, Debug, PartialEq, Send, Sync }
    implements! { Events; Debug, Default, Iterator, Send, Sync }
    constructible! { Keep; xid: u32, kept: decode::Kept }
    implements! { Keep; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        LogicalMessage; lsn: schemas::Lsn, transactional: bool, prefix: &str, content: &[u8]
    }
    implements! { LogicalMessage; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    readable! {
        Sealed; xid: u32, begin: Begin, end: Commit, subtransactions: Vec<u32>,
            rolled_back: HashSet<u32>
    }
    implements! { Sealed; Clone, Debug, PartialEq, Send, Sync }
    constructible! {
        Settled; kind: schemas::LinkKind, xid: u32, gid: String, commit_lsn: schemas::Lsn,
            end_lsn: schemas::Lsn, commit_time_us: i64, prepare_end_lsn: schemas::Lsn
    }
    implements! { Settled; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::kept::{Kept, whole};
    calls! { whole(&[u8]) -> Result<Result<usize, usize>, decode::Undecodable>; }
    enumerates! { Kept; Message { lsn: schemas::Lsn, bytes: &[u8] }, Shape(u32) }
    implements! { Kept; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Kept::size_bytes(&Kept) -> usize;
        Kept::write(&Kept, &mut Vec<u8>) -> ();
        Kept::read(&[u8]) -> Result<Result<(Kept, &[u8]), usize>, decode::Undecodable>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::message::{
        Abort, ColumnBody, Framing, Malformed, Message, Oids, Prepare, RelationBody, kind_name,
    };
    calls! { kind_name(u8) -> &'static str; }
    constructible! { Abort; lsn: schemas::Lsn, time_us: i64 }
    implements! { Abort; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { ColumnBody; key: bool, name: &str, type_oid: u32, type_modifier: i32 }
    implements! { ColumnBody; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Framing; in_stream: bool, parallel: bool }
    implements! { Framing; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { Malformed; field: &'static str, problem: &'static str }
    implements! { Malformed; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Message; Begin { commit_lsn: schemas::Lsn, commit_time_us: i64, xid: u32 },
            Commit { commit_lsn: schemas::Lsn, end_lsn: schemas::Lsn, commit_time_us: i64 },
            Origin { commit_lsn: schemas::Lsn, name: &str }, Relation(RelationBody),
            Type { xid: Option<u32>, oid: u32, schema: &str, name: &str },
            Insert { xid: Option<u32>, relation: u32, new: decode::Tuple },
            Update { xid: Option<u32>, relation: u32, old: Option<decode::OldTuple>,
            new: decode::Tuple }, Delete { xid: Option<u32>, relation: u32, old: decode::OldTuple },
            Truncate { xid: Option<u32>, cascade: bool, restart_identity: bool, relations: Oids },
            Logical { xid: Option<u32>, transactional: bool, lsn: schemas::Lsn, prefix: &str,
            content: &[u8] }, StreamStart { xid: u32, first_segment: bool }, StreamStop,
            StreamCommit { xid: u32, commit_lsn: schemas::Lsn, end_lsn: schemas::Lsn,
            commit_time_us: i64 }, StreamAbort { xid: u32, subxid: u32, abort: Option<Abort> },
            BeginPrepare(Prepare), Prepare(Prepare), StreamPrepare(Prepare),
            CommitPrepared { commit_lsn: schemas::Lsn, end_lsn: schemas::Lsn, commit_time_us: i64,
            xid: u32, gid: &str }, RollbackPrepared { prepare_end_lsn: schemas::Lsn,
            rollback_end_lsn: schemas::Lsn, prepare_time_us: i64, rollback_time_us: i64, xid: u32,
            gid: &str }
    }
    implements! { Message; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Message::kind(&Message) -> &'static str;
        Message::tag(&Message) -> u8;
        Message::parse(&[u8], Framing) -> Result<Message, Malformed>;
        Message::write(&Message, Framing, &mut Vec<u8>) -> ();
    }
    implements! { Oids; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Oids::from_bytes(&[u8]) -> Oids;
        Oids::iter(&Oids) -> _;
    }
    constructible! {
        Prepare; prepare_lsn: schemas::Lsn, end_lsn: schemas::Lsn, prepare_time_us: i64, xid: u32,
            gid: &str
    }
    implements! { Prepare; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    readable! { RelationBody; xid: Option<u32>, oid: u32, schema: &str, name: &str, identity: u8 }
    implements! { RelationBody; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        RelationBody::with_columns(RelationBody, u16, &[u8]) -> Result<RelationBody, Malformed>;
        RelationBody::new(Option<u32>, u32, &str, &str, u8) -> RelationBody;
        RelationBody::columns(&RelationBody) -> _;
        RelationBody::build_columns(&[ColumnBody]) -> Vec<u8>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::relation::Relation;
    constructible! { Relation; shape: u32, oid: u32, table: schemas::Table }
    implements! { Relation; Clone, Debug, PartialEq, Send, Sync }
    calls! { Relation::qualified_name(&Relation) -> String; }
};

const _: () = {
    use std::collections::HashMap;
    use std::fmt::Debug;
    use walbraid_decode::route::{
        ForeignKey, KEYS_MAX_DEFAULT, Router, TableKeys, UniqueKey, lane_of_value,
    };
    constants! { KEYS_MAX_DEFAULT: usize; }
    calls! { lane_of_value(&[u8], u32) -> u32; }
    readable! {
        ForeignKey; parent: (String, String), parent_columns: Vec<String>, columns: Vec<String>,
            is_inexact: bool
    }
    implements! { ForeignKey; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    implements! { Router; Debug, Send, Sync }
    calls! {
        Router::new(schemas::lanes::Layout, schemas::lanes::Rules, schemas::Lsn, usize) -> Router;
        Router::set_catalog(&mut Router, HashMap<u32, TableKeys>) -> ();
        Router::register(&mut Router, &decode::Relation, schemas::TableRef) -> ();
        Router::lane(&Router) -> Option<u32>;
        Router::push(&mut Router, &decode::Event) -> ();
        Router::describe(&mut Router, &decode::LinkPart) -> schemas::lanes::LaneInfo;
    }
    readable! {
        TableKeys; root: Option<(String, String)>, primary: Vec<String>, enums: Vec<String>,
            nondeterministic: Vec<String>, unique: Vec<UniqueKey>, references: Vec<ForeignKey>,
            referenced: Vec<ForeignKey>
    }
    implements! { TableKeys; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! { UniqueKey; columns: Vec<String>, nulls_equal: bool }
    implements! { UniqueKey; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_decode::tuple::{Columns, Datum, OldTuple, Tuple};
    implements! { Columns; Clone, Debug, Iterator, Send, Sync }
    enumerates! { Datum; Null, Unchanged, Text(&[u8]), Binary(&[u8]) }
    implements! { Datum; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { OldTuple; Key(Tuple), Full(Tuple) }
    implements! { OldTuple; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { OldTuple::tuple(&OldTuple) -> Tuple; }
    implements! { Tuple; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Tuple::from_bytes(&[u8]) -> Result<Tuple, decode::message::Malformed>;
        Tuple::len(&Tuple) -> usize;
        Tuple::is_empty(&Tuple) -> bool;
        Tuple::size_bytes(&Tuple) -> usize;
        Tuple::columns(&Tuple) -> Columns;
        Tuple::build(&[Datum]) -> Vec<u8>;
    }
};

//! The public items of `walbraid_schemas` in release dfd883b, from the root to `registry`.

use walbraid_schemas as schemas;

const _: () = {
    use walbraid_schemas::{
        Body, Carrier, Change, Claim, Column, Envelope, Fragment, Heartbeat, Identity, Incarnation,
        LinkKind, Login, Lsn, Notice, OldKind, OldTuple, Origin, Part, RECREATE_STREAM, Registry,
        SnapshotSettings, Stop, StopKind, Table, TableRef, Value,
    };
    aliases! {
        Body = schemas::envelope::Body; Carrier = schemas::table::Carrier;
            Change = schemas::envelope::Change; Claim = schemas::envelope::Claim;
            Column = schemas::table::Column; Envelope = schemas::envelope::Envelope;
            Fragment = schemas::envelope::Fragment; Heartbeat = schemas::envelope::Heartbeat;
            Identity = schemas::table::Identity; Incarnation = schemas::incarnation::Incarnation;
            LinkKind = schemas::envelope::LinkKind; Login = schemas::login::Login;
            Lsn = schemas::lsn::Lsn; Notice = schemas::notice::Notice;
            OldKind = schemas::envelope::OldKind; OldTuple = schemas::envelope::OldTuple;
            Origin = schemas::envelope::Origin; Part = schemas::envelope::Part;
            Registry = schemas::registry::Registry;
            SnapshotSettings = schemas::snapshot_settings::SnapshotSettings;
            Stop = schemas::notice::Stop; StopKind = schemas::notice::StopKind;
            Table = schemas::table::Table; TableRef = schemas::envelope::TableRef;
            Value = schemas::row::Value;
    }
    constants! { RECREATE_STREAM: &str; }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_schemas::backoff::{Attempts, BackOff};
    implements! { Attempts; Clone, Debug, Send, Sync }
    calls! {
        Attempts::new(u64) -> Attempts;
        Attempts::pause(&mut Attempts, f64) -> Duration;
    }
    constructible! { BackOff; first_ms: u64, max_ms: u64 }
    implements! { BackOff; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        BackOff::pause_ms(BackOff, u32) -> u64;
        BackOff::pause(BackOff, u32) -> Duration;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::chain::{
        Nothing, Position, Reader, Side, Start, Step, Tail, TailStep, Verdict, claim_number,
    };
    calls! { claim_number(i64, i64) -> i64; }
    enumerates! { Nothing; Repeat, Void, Foreign }
    implements! { Nothing; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Position; incarnation: schemas::Incarnation, end_lsn: schemas::Lsn, claim_offset: i64,
            options_hash: Option<i64>
    }
    implements! { Position; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Position::start(schemas::Incarnation, schemas::Lsn) -> Position;
        Position::is_beyond(&Position, i64) -> Option<schemas::Stop>;
        Position::has(&Position, &schemas::Envelope) -> bool;
        Position::side_of(&Position, i64, &schemas::Envelope) -> Side;
        Position::side_by_content(&Position, &schemas::Envelope) -> Side;
    }
    implements! { Reader; Clone, Debug, Send, Sync }
    calls! {
        Reader::new(Position, Start) -> Reader;
        Reader::restart(&mut Reader, Start) -> ();
        Reader::position(&Reader) -> Position;
        Reader::quiet_until(&Reader) -> schemas::Lsn;
        Reader::newest_claim_offset(&Reader) -> i64;
        Reader::is_following(&Reader) -> bool;
        Reader::offer(&mut Reader, i64, &schemas::Envelope) -> Step;
    }
    enumerates! { Side; AtOrBefore, After, Unsaid }
    implements! { Side; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Start; Offset, LogStart }
    implements! { Start; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Step; voided: bool, verdict: Verdict }
    implements! { Step; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { Tail; Clone, Copy, Debug, Send, Sync }
    calls! {
        Tail::new(schemas::Incarnation, schemas::Lsn) -> Tail;
        Tail::offer(&Tail, &schemas::Envelope) -> TailStep;
    }
    enumerates! { TailStep; Found(schemas::Lsn), GoOn }
    implements! { TailStep; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Verdict; Part, Link(Position), Quiet(schemas::Lsn), Claim, Notice, Nothing(Nothing),
            SeekBack, Stop(schemas::Stop)
    }
    implements! { Verdict; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use walbraid_schemas::envelope::{
        Body, Change, ChangeDatum, Claim, DecodeError, EncodeError, Envelope, Fragment, Heartbeat,
        LargeChange, LinkKind, NO_CLAIM, OldKind, OldTuple, Origin, Part, SCHEMA, SHARED_BYTES_MIN,
        TableRef, Version, decode, decode_change, decode_with_lanes, encode, encode_with_lanes,
    };
    constants! { NO_CLAIM: i64; SCHEMA: &str; SHARED_BYTES_MIN: usize; }
    calls! {
        decode(&bytes::Bytes) -> Result<Envelope, DecodeError>;
        decode_change(&bytes::Bytes) -> Result<Change, DecodeError>;
        decode_with_lanes(&bytes::Bytes) -> Result<(Envelope, Option<schemas::lanes::LaneInfo>),
            DecodeError>;
        encode(&Envelope, &mut Vec<u8>) -> Result<(), EncodeError>;
        encode_with_lanes(&Envelope, Option<&schemas::lanes::LaneInfo>, &mut Vec<u8>) -> Result<(),
            EncodeError>;
    }
    enumerates! { Body; Claim(Claim), Heartbeat(Heartbeat), Notice(schemas::Notice), Part(Part) }
    implements! { Body; Clone, Debug, PartialEq, Send, Sync }
    enumerates! {
        Change; Insert { table: u32, new: bytes::Bytes }, Update { table: u32,
            old: Option<OldTuple>, new: bytes::Bytes }, Delete { table: u32, old: OldTuple },
            Truncate { tables: Vec<u32>, cascade: bool, restart_identity: bool },
            Message { prefix: String, content: bytes::Bytes, lsn: schemas::Lsn,
            transactional: bool }
    }
    implements! { Change; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { ChangeDatum; Debug, Default, Send, Sync }
    calls! {
        ChangeDatum::of(&Change) -> Result<ChangeDatum, EncodeError>;
        ChangeDatum::push(&mut ChangeDatum, bytes::Bytes) -> ();
        ChangeDatum::len(&ChangeDatum) -> usize;
        ChangeDatum::is_empty(&ChangeDatum) -> bool;
        ChangeDatum::take(&mut ChangeDatum, usize) -> bytes::Bytes;
    }
    constructible! {
        Claim; generation: i64, id: [u8; 16], confirmed_lsn: schemas::Lsn,
            system_identifier: String, database: String, slot: String, publications: Vec<String>,
            protocol: i32, writer: String, two_phase_lsn: schemas::Lsn
    }
    implements! { Claim; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        DecodeError; Datum(String), TrailingBytes(usize), OutOfRange { field: &'static str,
            value: i64 }
    }
    implements! { DecodeError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    implements! { EncodeError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    constructible! {
        Envelope; incarnation: schemas::Incarnation, timeline: u32, claim_offset: i64,
            options_hash: i64, seq: i64, end_lsn: schemas::Lsn, previous_end_lsn: schemas::Lsn,
            body: Body
    }
    implements! { Envelope; Clone, Debug, PartialEq, Send, Sync }
    constructible! { Fragment; bytes: bytes::Bytes, last: bool }
    implements! { Fragment; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { Heartbeat; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! {
        LargeChange; Insert(ChangeDatum), Update(Option<(OldKind, ChangeDatum)>, ChangeDatum),
            Delete(OldKind, ChangeDatum)
    }
    implements! { LargeChange; Debug, Send, Sync }
    calls! { LargeChange::into_datum(LargeChange, u32) -> ChangeDatum; }
    enumerates! { LinkKind; Transaction, Prepare, CommitPrepared, RollbackPrepared, Message, Ddl }
    implements! { LinkKind; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    enumerates! { OldKind; Key, Full }
    implements! { OldKind; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    constructible! { OldTuple; kind: OldKind, row: bytes::Bytes }
    implements! { OldTuple; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Origin; name: String, lsn: schemas::Lsn }
    implements! { Origin; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Part; kind: LinkKind, xid: u32, commit_lsn: schemas::Lsn, commit_time_us: i64,
            prepare_end_lsn: schemas::Lsn, gid: Option<String>, origin: Option<Origin>, number: u32,
            last: bool, tables: Vec<TableRef>, changes: Vec<Change>, fragment: Option<Fragment>
    }
    implements! { Part; Clone, Debug, PartialEq, Send, Sync }
    constructible! { TableRef; schema_id: i32, fingerprint: i64 }
    implements! { TableRef; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    enumerates! { Version; V1, V2; _ }
    implements! { Version; Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Send, Sync }
    constants! { Version::CURRENT: Version; Version::ALL: &[Version]; }
    calls! {
        Version::number(Version) -> u32;
        Version::schema(Version) -> &'static str;
        Version::decode(Version, &bytes::Bytes) -> Result<Envelope, DecodeError>;
        Version::of_schema(&str) -> Option<Version>;
        Version::of_header(Option<&[u8]>, i64) -> Result<Version, schemas::Stop>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::finding::{Finding, Group, Standing, Statement};
    readable! {
        Finding; subject: String, standing: Standing, group: Option<Group>,
            statements: Vec<Statement>
    }
    implements! { Finding; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Finding::new(String, Standing) -> Finding;
        Finding::good(&str, String) -> Finding;
        Finding::warning(&str, String, String) -> Finding;
        Finding::error(&str, schemas::Stop) -> Finding;
        Finding::of(&str, Option<schemas::Stop>) -> Finding;
        Finding::detail(Finding, String) -> Finding;
        Finding::grouped(Finding, &str, &str, String) -> Finding;
        Finding::sql(Finding, String) -> Finding;
        Finding::sql_list(Finding, &str, &str, &str) -> Finding;
        Finding::stop(&Finding) -> Option<&schemas::Stop>;
        Finding::parts(&Finding) -> (&str, Option<&str>, Option<&str>);
        Finding::level(&Finding) -> &'static str;
        Finding::text(&Finding) -> String;
    }
    readable! { Group; subject: String, summary: String, object: String }
    implements! { Group; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Standing; Good(String), Warning { message: String, detail: Option<String>,
            hint: Option<String> }, Error(schemas::Stop)
    }
    implements! { Standing; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { Statement; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { Statement::merge(Vec<&Statement>) -> Vec<String>; }
};

const _: () = {
    use walbraid_schemas::fingerprint::of;
    calls! { of(&str) -> i64; }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_schemas::frame::{FrameError, HEADER_BYTES, split, write};
    constants! { HEADER_BYTES: usize; }
    calls! {
        split(&[u8]) -> Result<(i32, &[u8]), FrameError>;
        write(i32, &mut Vec<u8>) -> ();
    }
    enumerates! { FrameError; Short(usize), Magic(u8) }
    implements! {
        FrameError; Clone, Copy, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
};

const _: () = {
    use walbraid_schemas::headers::{
        CLAIM_OFFSET, END_LSN, KIND, PREVIOUS_END_LSN, SEQ, VERSION, is_key, key, kind_of, of,
        parse_key,
    };
    constants! {
        CLAIM_OFFSET: &str; END_LSN: &str; KIND: &str; PREVIOUS_END_LSN: &str; SEQ: &str;
            VERSION: &str;
    }
    calls! {
        is_key(&[u8]) -> bool;
        key(&str, schemas::Incarnation) -> String;
        kind_of(&schemas::Envelope) -> &'static str;
        of(&schemas::Envelope) -> [(&'static str, String); 5];
        parse_key(&[u8]) -> Option<(&str, schemas::Incarnation)>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::str::FromStr;
    use walbraid_schemas::incarnation::{Incarnation, ParseIncarnationError};
    constructible! { Incarnation; 0: [u8; 16] }
    implements! {
        Incarnation; Clone, Copy, Debug, Default, Display, Eq, FromStr, Hash, Ord, PartialEq,
            PartialOrd, Send, Sync
    }
    implements! {
        ParseIncarnationError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use walbraid_schemas::inventory::{
        Difference, Entry, HEADER, Inventory, Member, Publication, Reassembler, Remedy, Storage,
        TableName, chunks, differences,
    };
    constants! { HEADER: &str; }
    calls! {
        chunks(&Inventory, schemas::Incarnation, usize) -> Vec<Vec<u8>>;
        differences(&Inventory, &Inventory) -> Vec<Difference>;
    }
    readable! {
        Difference; member: &Member, cause: &'static str, event: String, remedy: Option<Remedy>
    }
    implements! { Difference; Clone, Debug, PartialEq, Send, Sync }
    enumerates! { Entry; Created, Empty, FilledLater, ModifiedLater, WithRows, Unknown; _ }
    implements! {
        Entry; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        Inventory; taken: (u32, u64, i64), last_oid: u32, publications: Vec<Publication>,
            members: Vec<Member>, displaced: Vec<(u32, TableName)>
    }
    implements! {
        Inventory; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { Inventory::has_publications(&Inventory, &[String]) -> bool; }
    readable! {
        Member; oid: u32, table: TableName, root: Option<TableName>, routes: Vec<(u32, i64)>,
            definition: i64, entry: Entry, file: u32, truncated_by: u32, storage: Storage
    }
    implements! {
        Member; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { Member::target(&Member) -> &TableName; }
    readable! { Publication; oid: u32, name: String, settings: i64, xid: u32 }
    implements! {
        Publication; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    implements! { Reassembler; Debug, Default, Send, Sync }
    calls! {
        Reassembler::push(&mut Reassembler, schemas::Incarnation, &[u8]) -> Option<Inventory>;
    }
    enumerates! { Remedy; Remove, Adopt; _ }
    implements! { Remedy; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Storage; Rewritten, Truncated, Refilled, Emptied, Other; _ }
    implements! {
        Storage; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! { TableName; schema: String, name: String }
    implements! {
        TableName; Clone, Debug, Default, Display, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync,
            serde::Serialize, serde::de::DeserializeOwned
    }
    calls! { TableName::new(String, String) -> TableName; }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::hash::Hash;
    use walbraid_schemas::lanes::{
        Cause, Dependency, INFO_BYTES_MAX, KeyKind, LANES_MAX, LaneInfo, Layout, Rules,
        TRACKED_MAX, TrackedKey,
    };
    constants! { INFO_BYTES_MAX: usize; LANES_MAX: u32; TRACKED_MAX: usize; }
    enumerates! { Cause; Row, Unique, ForeignKey, Table, Forgotten; _ }
    implements! { Cause; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
    constants! { Cause::ALL: &[Cause]; }
    calls! { Cause::name(Cause) -> &'static str; }
    readable! { Dependency; lane: u32, lsn: schemas::Lsn, table: i64, cause: Cause }
    implements! { Dependency; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { Dependency::new(u32, schemas::Lsn, i64, Cause) -> Dependency; }
    enumerates! { KeyKind; Identity, Unique, UniqueWithNulls, References, Referenced; _ }
    implements! { KeyKind; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    readable! {
        LaneInfo; lane: u32, layout: Layout, wal_previous_lsn: schemas::Lsn,
            floor_lsn: schemas::Lsn, barrier: bool, closed: bool, after: Vec<Dependency>,
            tracked: Vec<TrackedKey>, rules: Option<Box<Rules>>
    }
    implements! { LaneInfo; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        LaneInfo::new(u32, Layout) -> LaneInfo;
        LaneInfo::tracks(&LaneInfo, i64, KeyKind, &[usize]) -> bool;
    }
    readable! {
        Layout; epoch: u32, lanes: u32, prepared_lanes: u32, since_lsn: schemas::Lsn,
            rules_fingerprint: i64
    }
    implements! { Layout; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Layout::first(u32, schemas::Lsn) -> Layout;
        Layout::next(Layout, u32, &Rules, schemas::Lsn) -> Layout;
    }
    readable! {
        Rules; publications: Vec<String>, local_origin_only: bool, key: String,
            table_keys: BTreeMap<String, String>
    }
    implements! { Rules; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Rules::key_of(&Rules, &str, &str) -> Option<&str>;
        Rules::fingerprint(&Rules) -> i64;
    }
    readable! { TrackedKey; table: i64, kind: KeyKind, columns: u64 }
    implements! { TrackedKey; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    calls! { TrackedKey::new(i64, KeyKind, &[usize]) -> Option<TrackedKey>; }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::login::Login;
    enumerates! { Login; Tls, User }
    implements! { Login; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { Login::refused(Login, &str) -> Option<schemas::Stop>; }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::str::FromStr;
    use walbraid_schemas::lsn::{Lsn, ParseLsnError};
    constructible! { Lsn; 0: u64 }
    implements! {
        Lsn; Clone, Copy, Debug, Default, Display, Eq, FromStr, Hash, Ord, PartialEq, PartialOrd,
            Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    constants! { Lsn::INVALID: Lsn; }
    calls! {
        Lsn::is_invalid(Lsn) -> bool;
        Lsn::bytes_since(Lsn, Lsn) -> u64;
    }
    implements! {
        ParseLsnError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::merge::{Merge, Merged, Refused, Source, start_of};
    calls! { start_of(Vec<schemas::chain::Position>) -> schemas::chain::Position; }
    implements! { Merge<()>; Debug, Send, Sync }
    calls! {
        Merge::new(Vec<(schemas::chain::Position, schemas::chain::Start)>) -> Merge<()>;
        Merge::set_input(&mut Merge<()>, usize, schemas::chain::Position, schemas::chain::Start)
            -> ();
        Merge::position(&Merge<()>) -> schemas::chain::Position;
        Merge::wants(&Merge<()>, usize) -> bool;
        Merge::read_until(&Merge<()>, usize) -> schemas::Lsn;
        Merge::repeat_heartbeat(&mut Merge<()>) -> ();
        Merge::offer(&mut Merge<()>, usize, i64, schemas::Envelope, Option<schemas::Lsn>, ())
            -> Result<(), Refused>;
        Merge::restart(&mut Merge<()>, usize, schemas::chain::Start) -> ();
        Merge::pop(&mut Merge<()>) -> Option<Merged<()>>;
    }
    readable! { Merged<()>; offset: i64, envelope: schemas::Envelope, source: Option<Source<()>> }
    implements! { Merged<()>; Clone, Debug, Send, Sync }
    enumerates! { Refused; SeekBack, Stop(schemas::Stop), Reordered }
    implements! { Refused; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! {
        Source<()>; input: usize, offset: i64, position: Option<schemas::chain::Position>, tag: ()
    }
    implements! { Source<()>; Clone, Debug, Send, Sync }
};

const _: () = {
    use walbraid_schemas::names::{
        OWN_SCHEMA, envelope_subject, escape, is_table_subject, table_subject, unescape,
    };
    constants! { OWN_SCHEMA: &str; }
    calls! {
        envelope_subject(&str) -> String;
        escape(&str) -> String;
        is_table_subject(&str, &str) -> bool;
        table_subject(&str, &str, &str) -> String;
        unescape(&str) -> Option<String>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use walbraid_schemas::notice::{Notice, RECREATE_STREAM, SET_UP_OR_RESYNC, Stop, StopKind};
    constants! { RECREATE_STREAM: &str; SET_UP_OR_RESYNC: &str; }
    constructible! {
        Notice; kind: String, message: String, detail: Option<String>, hint: Option<String>
    }
    implements! { Notice; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { Notice::from(&Stop) -> Notice; }
    constructible! {
        Stop; kind: StopKind, message: String, detail: Option<String>, hint: Option<String>
    }
    implements! { Stop; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    calls! {
        Stop::new(StopKind, String) -> Stop;
        Stop::detail(Stop, String) -> Stop;
        Stop::hint(Stop, String) -> Stop;
        Stop::exit_code(&Stop) -> u8;
    }
    enumerates! {
        StopKind; Internal, Usage, WaitTimedOut, PipelineStopped, ServerUnreachable, Authentication,
            MissingRight, WalLevel, NoFreeSlotOrWalsender, Publication, SlotInUse, SlotMissing,
            SlotInvalidated, SlotForeign, TopicMissing, TopicMismatch, KafkaUnreachable,
            RecordTooLarge, RegistryUnreachable, RegistryIncompatible, SubscriberShape, RowRefused,
            ChainBreak, Incarnation, Timeline, LaneOwnedElsewhere, SlotAheadOfLog, Undecodable,
            LogTruncated, SubscriberReadOnly, DiskFull, NotSetUp, KafkaAuthorization, OriginLimit,
            Conflict, SubscriberError, OpenTransactions, Prepared, Spool
    }
    implements! { StopKind; Clone, Copy, Debug, Display, Eq, Hash, PartialEq, Send, Sync }
    constants! { StopKind::ALL: &'static [StopKind]; }
    calls! {
        StopKind::exit_code(StopKind) -> u8;
        StopKind::name(StopKind) -> &'static str;
        StopKind::from_name(&str) -> Option<StopKind>;
    }
};

const _: () = {
    use walbraid_schemas::quote::{identifier, literal, qualified, readable};
    calls! {
        identifier(&str) -> String;
        literal(&str) -> String;
        qualified(&str, &str) -> String;
        readable(&str, &str) -> String;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::path::PathBuf;
    use walbraid_schemas::registry::{Addresses, Registry, Says};
    implements! { Addresses<()>; Clone, Debug, Send, Sync }
    calls! {
        Addresses::of(&Registry, fn(&str) -> Result<(), ()>) -> Result<Option<Addresses<()>>, ()>;
    }
    async_calls! {
        Addresses::ask(&Addresses<()>, fn(&()) -> std::future::Ready<Result<(), ()>>, fn(&())
            -> Says) -> Result<(), ()>;
    }
    constructible! {
        Registry; urls: Vec<String>, user: Option<String>, password: Option<String>,
            ca_file: Option<PathBuf>, timeout_ms: u64
    }
    implements! { Registry; Clone, Debug, Default, Send, Sync }
    calls! { Registry::is_local(&Registry) -> bool; }
    enumerates! { Says; Unknown, Nothing, Refused }
    implements! { Says; Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Send, Sync }
};

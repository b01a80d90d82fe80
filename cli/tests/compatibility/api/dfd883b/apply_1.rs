//! The public items of `walbraid_apply` in release dfd883b, from the root to `generated`.

use walbraid_apply as apply;
use walbraid_consumer as consumer;
use walbraid_schemas as schemas;

const _: () = {
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::{CopyFilter, Parked, ReplayStatements, unpack_parked};
    calls! { unpack_parked(bytes::Bytes) -> Option<Parked>; }
    implements! { CopyFilter; Debug, Send, Sync }
    calls! {
        CopyFilter::new(&Arc<apply::mapping::Mapped>, u32) -> Option<CopyFilter>;
        CopyFilter::mapped(&CopyFilter) -> &apply::mapping::Mapped;
        CopyFilter::apply(&CopyFilter, &[u8], &mut BTreeSet<usize>) -> Result<Vec<u8>,
            apply::binding::BuildError>;
    }
    readable! { Parked; xid: u32, commit_time_us: i64, changes: Vec<schemas::Change> }
    implements! { Parked; Debug, PartialEq, Send, Sync }
    implements! { ReplayStatements; Debug, Default, Send, Sync }
    calls! {
        ReplayStatements::build(&mut ReplayStatements, &mut apply::binding::Builder,
            &schemas::Change, &Arc<apply::mapping::Mapped>, (u32, schemas::Lsn, i64))
            -> Result<Option<Arc<apply::statement::Statement>>, apply::binding::BuildError>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::action::{Action, Report, TakeOver};
    enumerates! {
        Action; Run { worker: apply::scheduler::WorkerId, run: u64, unit: Arc<apply::unit::Unit>,
            commit: apply::coordinator::Commit, singly: bool },
            Extend { worker: apply::scheduler::WorkerId, run: u64, unit: apply::unit::UnitId,
            extension: apply::unit::Extension }, Commit { worker: apply::scheduler::WorkerId,
            run: u64, unit: apply::unit::UnitId }, Abandon { worker: apply::scheduler::WorkerId,
            run: u64, unit: apply::unit::UnitId }, AskBlocked, Connect,
            Disconnect { worker: apply::scheduler::WorkerId },
            ReadOldValues { read: apply::resolver::ReadId, table: Arc<apply::mapping::Mapped>,
            keys: Vec<Vec<String>> }, ReadPrepared(apply::prepared::Wanted),
            CommitOffset { offset: i64 }, SeekBack, PauseFetch, ResumeFetch, WakeAt { at_ms: u64 },
            TakeOver { reason: TakeOver }, Report(Report), Stop(Box<schemas::Stop>)
    }
    implements! { Action; Debug, Send, Sync }
    enumerates! {
        Report; Retrying { cause: apply::rule::Cause, xid: u32, commit_lsn: schemas::Lsn,
            message: String, pause_ms: u64 }, Singly { xid: u32, commit_lsn: schemas::Lsn,
            message: String }, NothingPrepared { gid: String, xid: u32, commit_lsn: schemas::Lsn },
            Recovered { cause: apply::rule::Cause, attempts: u32, for_ms: u64 }
    }
    implements! { Report; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { TakeOver; SessionLost, OutcomeUnknown, ShapeChanged, ReadAgain, StoreInDoubt }
    implements! { TakeOver; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { TakeOver::reason(TakeOver) -> &'static str; }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::batch::{
        Allowed, COPY_ROWS_MIN, Form, Gathering, JOIN_ROWS_MAX, JOIN_ROWS_MIN, Rows, Run, Sharing,
        copy_row,
    };
    constants! { COPY_ROWS_MIN: usize; JOIN_ROWS_MAX: usize; JOIN_ROWS_MIN: usize; }
    calls! { copy_row(apply::binding::Values, &mut Vec<u8>) -> (); }
    implements! { Allowed; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! { Allowed::allows(&Allowed, Form) -> bool; }
    enumerates! { Form; Copy, Update, Delete }
    implements! { Form; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Gathering; Debug, Default, Send, Sync }
    calls! {
        Gathering::clear(&mut Gathering) -> ();
        Gathering::take(&mut Gathering, &schemas::Change, &[apply::mapping::Target], Sharing,
            &mut apply::binding::Builder, apply::failure::Place) -> Result<bool,
            apply::binding::BuildError>;
        Gathering::end(&mut Gathering) -> ();
        Gathering::next_ready(&mut Gathering) -> Option<Run>;
    }
    implements! { Rows; Debug, Default, Send, Sync }
    calls! {
        Rows::push(&mut Rows, &apply::binding::Parameters) -> ();
        Rows::add(&mut Rows, &apply::binding::Parameters, &[usize]) -> bool;
        Rows::len(&Rows) -> usize;
        Rows::is_empty(&Rows) -> bool;
        Rows::size_bytes(&Rows) -> usize;
        Rows::rows(&Rows) -> _;
        Rows::arrays(&Rows, fn(&mut dyn FnMut(&mut Vec<u8>))) -> ();
    }
    implements! { Run; Debug, Send, Sync }
    calls! {
        Run::mapped(&Run) -> &Arc<apply::mapping::Mapped>;
        Run::form(&Run) -> Form;
        Run::rows(&Run) -> &Rows;
        Run::places(&Run) -> &[apply::failure::Place];
        Run::statement(&Run) -> Option<Arc<apply::statement::Statement>>;
        Run::single(&Run) -> &Arc<apply::statement::Statement>;
    }
    enumerates! { Sharing; Nothing, Inserts, All }
    implements! { Sharing; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! { Sharing::of(&apply::unit::Unit, bool) -> Sharing; }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::sync::Arc;
    use walbraid_apply::binding::{BuildError, Builder, Parameters, Values};
    enumerates! {
        BuildError; Mapping(Arc<apply::mapping::MappingError>), Row { relation: String,
            error: schemas::row::ReadError }, KeyNotSent { relation: String, column: String },
            KeyNotLogged { relation: String, column: String }, NoIdentity { relation: String },
            KeyLeftOut { relation: String, columns: String }, OldRowNotSent { relation: String },
            NoSuchTable(u32)
    }
    implements! {
        BuildError; Clone, Debug, Display, Eq, From<Arc<apply::mapping::MappingError>>, PartialEq,
            Send, Sync, std::error::Error
    }
    calls! { BuildError::stop(&BuildError) -> schemas::Stop; }
    implements! { Builder; Debug, Send, Sync }
    calls! {
        Builder::new(bool) -> Builder;
        Builder::for_version(Builder, u32) -> Builder;
        Builder::build(&mut Builder, &schemas::Change, &[apply::mapping::Target])
            -> Result<Option<Arc<apply::statement::Statement>>, BuildError>;
        Builder::build_text(&mut Builder, &schemas::Change, &[apply::mapping::Target])
            -> Result<Option<Arc<apply::statement::Statement>>, BuildError>;
        Builder::absent(&Builder) -> &apply::statement::Mask;
        Builder::parameters(&Builder) -> &Parameters;
        Builder::forget_parameters(&mut Builder) -> ();
    }
    implements! { Parameters; Debug, Default, Send, Sync }
    calls! {
        Parameters::len(&Parameters) -> usize;
        Parameters::is_empty(&Parameters) -> bool;
        Parameters::encoded(&Parameters) -> &[u8];
        Parameters::size_bytes(&Parameters) -> usize;
        Parameters::values(&Parameters) -> Values;
        Parameters::shared(&Parameters, &[u8]) -> Option<&bytes::Bytes>;
    }
    implements! { Values; Clone, Debug, Iterator, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::buffer::{Buffer, Buffered};
    implements! { Buffer; Debug, Send, Sync }
    calls! {
        Buffer::new(schemas::chain::Position, usize) -> Buffer;
        Buffer::restart(&mut Buffer, schemas::chain::Start) -> bool;
        Buffer::record(&mut Buffer, u64, apply::event::Record, &mut Vec<Buffered>) -> ();
        Buffer::wants(&Buffer) -> Option<Arc<str>>;
        Buffer::ask(&mut Buffer) -> Option<apply::prepared::Wanted>;
        Buffer::awaits(&Buffer) -> bool;
        Buffer::awaits_read(&Buffer, u64) -> bool;
        Buffer::awaited(&Buffer) -> Option<&apply::unit::Transaction>;
        Buffer::stored(&mut Buffer, apply::event::Record, bool, &mut Vec<Buffered>) -> ();
        Buffer::nothing(&mut Buffer, &mut Vec<Buffered>) -> bool;
        Buffer::forget_mapped(&mut Buffer) -> bool;
        Buffer::park(&mut Buffer, u64, u64) -> bool;
        Buffer::not_idle(&mut Buffer, u64) -> ();
        Buffer::idle_at_ms(&Buffer, u64) -> Option<u64>;
        Buffer::first_offset(&Buffer) -> Option<i64>;
        Buffer::size_bytes(&Buffer) -> usize;
        Buffer::quiet_until(&Buffer) -> schemas::Lsn;
        Buffer::position(&Buffer) -> schemas::chain::Position;
        Buffer::notice(&Buffer) -> Option<&schemas::Notice>;
    }
    enumerates! {
        Buffered; Transaction(Box<apply::unit::Transaction>), Extension(apply::unit::Extension),
            Void, ReadAgain, SeekBack, Stop(Box<schemas::Stop>)
    }
    implements! { Buffered; Debug, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::conflict::{Analysis, ConflictHash, Dependence, Edge, LANE};
    constants! { LANE: apply::footprint::Touch; }
    constructible! { Analysis; dependence: Dependence, predecessors: Vec<Edge> }
    implements! { Analysis; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { ConflictHash; Debug, Send, Sync }
    calls! {
        ConflictHash::new(usize) -> ConflictHash;
        ConflictHash::analyze(&mut ConflictHash, apply::unit::UnitId, &apply::footprint::Scope,
            &[apply::footprint::Touch]) -> Analysis;
        ConflictHash::committed(&mut ConflictHash, apply::unit::UnitId) -> ();
        ConflictHash::touches(&ConflictHash) -> usize;
        ConflictHash::len(&ConflictHash) -> usize;
        ConflictHash::is_empty(&ConflictHash) -> bool;
        ConflictHash::clear(&mut ConflictHash) -> ();
    }
    enumerates! { Dependence; NoConflict, Conflict, Unknown, Barrier }
    implements! { Dependence; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constants! { Dependence::ALL: [Dependence; 4]; }
    calls! { Dependence::name(Dependence) -> &'static str; }
    constructible! { Edge; unit: apply::unit::UnitId, space: apply::footprint::SpaceId }
    implements! { Edge; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::coordinator::{Commit, OnMissing, Progress, may_commit, mode};
    calls! {
        may_commit(apply::scheduler::WorkerId, Option<Progress>) -> bool;
        mode(bool, OnMissing) -> Commit;
    }
    enumerates! { Commit; InBurst, WhenCounted }
    implements! { Commit; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { OnMissing; Skip, Error }
    implements! { OnMissing; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { Progress; worker: apply::scheduler::WorkerId, commit_sent: bool }
    implements! { Progress; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::dag::Dag;
    implements! { Dag; Debug, Default, Send, Sync }
    calls! {
        Dag::add(&mut Dag, apply::unit::UnitId, &[apply::conflict::Edge]) -> ();
        Dag::predecessors(&Dag, apply::unit::UnitId) -> &[apply::conflict::Edge];
        Dag::committed(&mut Dag, apply::unit::UnitId) -> ();
        Dag::len(&Dag) -> usize;
        Dag::is_empty(&Dag) -> bool;
        Dag::clear(&mut Dag) -> ();
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::sync::Arc;
    use walbraid_apply::engine::{
        Activity, AttemptEnd, Config, Engine, Extent, KeyTally, LaneWait, Large, Named,
        OTHER_SESSION, RecordedAttempt, RecordedEdge, RecordedUnit, Recording, SPARE_MS,
        SerialTally, Status, TRANSACTIONS_MAX, TableTally, Tally, WaitCount, WaitReason, Waiting,
        Watermark,
    };
    constants! {
        OTHER_SESSION: apply::scheduler::WorkerId; SPARE_MS: u64; TRANSACTIONS_MAX: usize;
    }
    enumerates! { Activity; Idle, Applying, NearWait, Waiting; _ }
    implements! {
        Activity; Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Send, Sync
    }
    enumerates! {
        AttemptEnd; Open, Committed, Failed(Arc<str>), Swept, CalledBack(apply::rule::Cause),
            Withdrawn
    }
    implements! { AttemptEnd; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Config; stream: String, workers: apply::pace::Workers, conflict_keys_max: usize,
            resolver: bool, on_missing: consumer::config::OnMissing,
            group: apply::window::GroupLimits, in_flight: apply::scheduler::InFlightLimits,
            transaction_memory_bytes: usize, buffer_bytes_max: usize, run_idle_timeout_ms: u64,
            spare_ms: u64, back_off: apply::rule::BackOff
    }
    implements! { Config; Clone, Debug, Default, Send, Sync }
    implements! { Engine; Debug, Send, Sync }
    calls! {
        Engine::conflict_touches(&Engine) -> usize;
        Engine::detect_conflicts(&mut Engine) -> ();
        Engine::examines(&Engine, &apply::unit::Unit) -> Option<schemas::Lsn>;
        Engine::share_lanes(&mut Engine, &[u32]) -> ();
        Engine::announce(&mut Engine, &apply::event::Record, schemas::lanes::LaneInfo) -> ();
        Engine::learn(&mut Engine, &[Watermark]) -> ();
        Engine::withhold(&mut Engine, schemas::Lsn) -> ();
        Engine::watermark(&Engine) -> Watermark;
        Engine::activity(&Engine) -> Activity;
        Engine::lane_wait(&Engine) -> Option<&LaneWait>;
        Engine::lane_waits(&Engine) -> &BTreeMap<WaitReason, WaitCount>;
        Engine::routed(&Engine) -> &BTreeMap<(u32, Arc<str>), u64>;
        Engine::begin_recording(&mut Engine, u64, usize) -> ();
        Engine::recording_is_complete(&Engine) -> bool;
        Engine::end_recording(&mut Engine) -> Option<Recording>;
        Engine::tally(&Engine) -> &Tally;
        Engine::oldest_commit_time_us(&Engine) -> Option<i64>;
        Engine::status(&Engine) -> Status;
        Engine::set_time(&mut Engine, u64, i64) -> ();
        Engine::new(Config, schemas::chain::Position) -> Engine;
        Engine::resume(&mut Engine, schemas::chain::Position) -> ();
        Engine::begin_with(&mut Engine, u64, usize) -> ();
        Engine::step(&mut Engine, u64, apply::event::Event, &mut Vec<apply::action::Action>) -> ();
    }
    constructible! { Extent; records: u64, changes: u64, bytes: u64 }
    implements! { Extent; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { KeyTally; key: Named, transactions: u64 }
    implements! { KeyTally; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! {
        LaneWait; commit_lsn: schemas::Lsn, lane: u32, lsn: schemas::Lsn, reason: WaitReason,
            since_ms: u64
    }
    implements! { LaneWait; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Large; name: String, is_only_kept: bool, first_offset: Option<i64>, sent: Extent,
            whole: Option<Extent>
    }
    implements! { Large; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Large::percent(&Large) -> Option<u64>;
        Large::percent_at_least(&Large, i64) -> Option<u64>;
    }
    constructible! { Named; name: Arc<str>, table: apply::footprint::SpaceId, table_name: Arc<str> }
    implements! { Named; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! {
        RecordedAttempt; worker: apply::scheduler::WorkerId, sent_ms: u64, counted_ms: Option<u64>,
            turn_ms: Option<u64>, ended_ms: Option<u64>, end: AttemptEnd
    }
    implements! { RecordedAttempt; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { RecordedEdge; unit: apply::unit::UnitId, key: Option<Arc<str>> }
    implements! { RecordedEdge; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        RecordedUnit; id: apply::unit::UnitId, transactions: Vec<(u32, schemas::Lsn)>,
            tables: Vec<Arc<str>>, changes: usize, dependence: Option<apply::conflict::Dependence>,
            edges: Vec<RecordedEdge>, edges_left_out: usize, formed_ms: u64,
            attempts: Vec<RecordedAttempt>, is_split: bool
    }
    implements! { RecordedUnit; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! { Recording; began_ms: u64, units: Vec<RecordedUnit> }
    implements! { Recording; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { SerialTally; of: Option<Named>, transactions: u64 }
    implements! { SerialTally; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Status; applied_lsn: schemas::Lsn, flushed_lsn: schemas::Lsn, quiet_until_lsn: schemas::Lsn,
            is_drained: bool, applied_commit_time_us: Option<i64>, transactions_applied: u64,
            window_transactions: usize, buffered_bytes: usize, units: usize, units_in_flight: usize,
            workers: usize, transaction_us: Option<u64>, old_values: apply::resolver::Cost,
            head: Option<apply::state::State>, notice: Option<schemas::Notice>,
            large: Option<Large>, waiting: Option<Waiting>, retries: [u64; 16]
    }
    implements! { Status; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! { TableTally; name: Arc<str>, transactions: [u64; 4] }
    implements! { TableTally; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! {
        Tally; units: u64, in_order: u64, transactions: [u64; 4], serial_transactions: u64,
            behind_alone: u64, busy_us: u64
    }
    implements! { Tally; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Tally::tables(&Tally) -> _;
        Tally::keys(&Tally) -> _;
        Tally::serial(&Tally) -> _;
    }
    readable! { WaitCount; transactions: u64, waits: u64, waited_ms: u64 }
    implements! { WaitCount; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! { WaitReason; table: Option<Arc<str>>, cause: &'static str }
    implements! {
        WaitReason; Clone, Debug, Display, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync
    }
    constructible! { Waiting; cause: apply::rule::Cause, since_ms: u64, message: String }
    implements! { Waiting; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! { Watermark; applied: schemas::Lsn, reached: schemas::Lsn, timeline: u32 }
    implements! { Watermark; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Watermark::new(schemas::Lsn, schemas::Lsn, u32) -> Watermark;
        Watermark::advance(&mut Watermark, Watermark) -> ();
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::event::{CommitTag, Event, Record, Stored};
    enumerates! { CommitTag; Commit, RollBack }
    implements! { CommitTag; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Event; Record(Box<Record>), ReadFrom(schemas::chain::Start), LogStop(schemas::Stop),
            TablesChanged, Committed { worker: apply::scheduler::WorkerId, run: u64,
            unit: apply::unit::UnitId, tag: CommitTag, busy_us: u64 },
            Counted { worker: apply::scheduler::WorkerId, run: u64, unit: apply::unit::UnitId,
            missing: bool }, Failed { worker: apply::scheduler::WorkerId, run: u64,
            unit: apply::unit::UnitId, failure: Box<apply::failure::Failure> },
            Abandoned { worker: apply::scheduler::WorkerId, run: u64, unit: apply::unit::UnitId },
            Consumed { unit: apply::unit::UnitId, size_bytes: usize },
            SessionLost { worker: apply::scheduler::WorkerId }, Blocked { waits: Vec<(
            apply::scheduler::WorkerId, apply::scheduler::WorkerId)> },
            OldValues { read: apply::resolver::ReadId, rows: Option<Vec<apply::resolver::OldRow>>,
            took_us: u64 }, Stored { read: u64, stored: Stored },
            Joined { worker: apply::scheduler::WorkerId }, Refused, Flushed { lsn: schemas::Lsn },
            Tick
    }
    implements! { Event; Debug, Send, Sync }
    constructible! {
        Record; offset: i64, size_bytes: usize, envelope: schemas::Envelope,
            targets: Vec<apply::mapping::Target>, payload: bytes::Bytes
    }
    implements! { Record; Debug, Send, Sync }
    enumerates! {
        Stored; Record { record: Box<Record>, last: bool }, Unknown(String), Torn(String), Unusable(
            schemas::Stop)
    }
    implements! { Stored; Debug, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::failure::{Failure, Place, ServerFailure};
    enumerates! {
        Failure; Server { error: ServerFailure, place: Option<Place>, relation: Option<String> },
            Missing { missing: apply::missing::Missing, place: Place },
            Batch { error: Option<ServerFailure>, relation: String },
            Build { error: apply::binding::BuildError, place: Place }
    }
    implements! { Failure; Clone, Debug, Send, Sync }
    calls! {
        Failure::message(&Failure) -> String;
        Failure::stop(&Failure, schemas::StopKind, &str, &apply::unit::Transaction)
            -> schemas::Stop;
    }
    constructible! { Place; transaction: usize, change: usize }
    implements! { Place; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        ServerFailure; sqlstate: String, message: String, detail: Option<String>,
            hint: Option<String>, schema: Option<String>, table: Option<String>,
            column: Option<String>, constraint: Option<String>, role: Option<String>
    }
    implements! { ServerFailure; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::sync::Arc;
    use walbraid_apply::footprint::{
        Access, Footprint, NewRow, NoOldValues, Old, OldValues, Plan, Scope, SerialReason, SpaceId,
        Touch, add, add_tables, old_row, space_name,
    };
    calls! {
        add(&apply::unit::Transaction, &mut dyn OldValues, &mut Footprint) -> ();
        add_tables(&apply::unit::Piece, &mut Footprint) -> ();
        old_row(&apply::mapping::Mapped, &[Option<&str>]) -> Option<Box<[Option<u64>]>>;
        space_name(SpaceId, &apply::unit::Transaction) -> Option<Arc<str>>;
    }
    enumerates! { Access; Write, Read, Free, Take }
    implements! { Access; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    readable! {
        Footprint; touches: Vec<Touch>, scope: Scope, alone: SpaceId, serial: Vec<(SpaceId,
            SerialReason)>, serial_transactions: u64
    }
    implements! { Footprint; Debug, Default, Send, Sync }
    calls! { Footprint::clear(&mut Footprint) -> (); }
    enumerates! { NewRow; Unknown, Gone, Hashes(&[Option<u64>]) }
    implements! { NewRow; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    let _ = NoOldValues;
    implements! { NoOldValues; Clone, Copy, Debug, Default, OldValues, Send, Sync }
    enumerates! { Old; Unknown, Gone, Hashes(&[Option<u64>]) }
    implements! { Old; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Plan; Debug, Send, Sync }
    calls! {
        Plan::name(&Plan, SpaceId) -> Option<&Arc<str>>;
        Plan::serial(&Plan) -> _;
        Plan::alone(&Plan) -> _;
    }
    enumerates! { Scope; Keys, Lane(SerialReason), Barrier }
    implements! { Scope; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! {
        SerialReason; Unmapped, Undecodable, NoIdentity, NoKey, IncomparableKey { column: Arc<str>,
            type_name: Arc<str> }, Expression { index: Arc<str> },
            Exclusion { constraint: Arc<str> }, NotPublished { column: Arc<str> },
            UnknownOldValue { readable: bool }, UnknownNewValue, Trigger { name: Arc<str> },
            ForeignTableExpression { function: Arc<str> }, RowSecurity,
            ForeignKeyAction { constraint: Arc<str> }, ForeignKey { constraint: Arc<str> },
            Numbered { column: Arc<str> }, ShapeChanged, Large, KeysLimit; _
    }
    implements! { SerialReason; Clone, Debug, Display, Eq, Hash, PartialEq, Send, Sync }
    calls! {
        SerialReason::name(&SerialReason) -> &'static str;
        SerialReason::remedy(&SerialReason, bool) -> String;
    }
    constructible! { SpaceId; 0: u32 }
    implements! {
        SpaceId; Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync
    }
    constructible! { Touch; key: u64, access: Access, space: SpaceId }
    implements! { Touch; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::frontier::Frontier;
    implements! { Frontier; Debug, Send, Sync }
    calls! {
        Frontier::new(&schemas::chain::Position) -> Frontier;
        Frontier::committed(&mut Frontier, &apply::unit::Unit, &apply::unit::Ending) -> ();
        Frontier::flushed(&mut Frontier, schemas::Lsn) -> ();
        Frontier::applied(&Frontier) -> schemas::Lsn;
        Frontier::durable(&Frontier) -> schemas::Lsn;
        Frontier::is_durable(&Frontier) -> bool;
        Frontier::applied_commit_time_us(&Frontier) -> Option<i64>;
        Frontier::transactions_applied(&Frontier) -> u64;
        Frontier::offset(&Frontier, Option<i64>) -> Option<i64>;
    }
};

const _: () = {
    use walbraid_apply::generated::GUARD_SQLSTATE;
    constants! { GUARD_SQLSTATE: &str; }
};

//! The public items of `walbraid_apply` in release dfd883b, from `keys` to `truncate`.

use walbraid_apply as apply;
use walbraid_schemas as schemas;

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use std::sync::Arc;
    use walbraid_apply::keys::{
        Call, Firing, ForeignKey, KeyColumn, KeyIndex, KeySource, KeyType, Keys, Reference, Root,
        TypeForm,
    };
    constructible! { Call; function: Arc<str>, default_of: Option<usize>, may_look: bool }
    implements! { Call; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Firing; name: Arc<str>, insert: bool, update: bool, delete: bool, truncate: bool
    }
    implements! { Firing; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        ForeignKey; name: Arc<str>, parent: Root, index: u32, index_name: Arc<str>,
            columns: Vec<usize>, key_types: Vec<KeyType>
    }
    implements! { ForeignKey; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { KeyColumn; source: KeySource, key_type: KeyType }
    implements! { KeyColumn; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        KeyIndex; oid: u32, name: Arc<str>, columns: Vec<KeyColumn>, nulls_distinct: bool,
            partial: bool, exclusion: bool, branch: bool
    }
    implements! { KeyIndex; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { KeySource; Column(usize), Lower(usize), Expression }
    implements! { KeySource; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        KeyType; oid: u32, name: Arc<str>, modifier: i32, form: TypeForm, deterministic: bool,
            stock_equality: bool
    }
    implements! { KeyType; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { KeyType::builtin(u32, &str) -> KeyType; }
    constructible! {
        Keys; root: Option<Root>, columns: Vec<KeyType>, indexes: Vec<KeyIndex>,
            foreign_keys: Vec<ForeignKey>, referenced: Vec<Reference>, acts_on: Vec<u32>,
            truncates: Vec<Root>, fires: Vec<Firing>, calls: Vec<Call>, numbered: Vec<usize>,
            row_security: bool, declared_safe: bool
    }
    implements! { Keys; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { Reference; name: Arc<str>, index: u32, cascades: Vec<Root> }
    implements! { Reference; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Root; oid: u32, name: Arc<str> }
    implements! { Root; Clone, Debug, Eq, Hash, PartialEq, Send, Sync }
    enumerates! { TypeForm; Base, Enum, Citext, Array(Box<KeyType>) }
    implements! { TypeForm; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::locator::{ALIKE_SQLSTATE, Locator};
    constants! { ALIKE_SQLSTATE: &str; }
    implements! { Locator; Debug, Send, Sync }
    calls! {
        Locator::statement(&Locator) -> &Arc<apply::statement::Statement>;
        Locator::parameters(&Locator, &apply::binding::Parameters) -> _;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::lookup::{Lookup, LookupColumn, Nulls};
    enumerates! { Lookup; Unique(Vec<LookupColumn>), Row(Vec<LookupColumn>), Nothing }
    implements! { Lookup; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { Lookup::columns(&Lookup) -> &[LookupColumn]; }
    constructible! {
        LookupColumn; source: usize, column: usize, equality: Option<apply::relation::Operator>,
            collation: Option<String>, nulls: Nulls
    }
    implements! { LookupColumn; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Nulls; Never, Apart, Either }
    implements! { Nulls; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::sync::Arc;
    use walbraid_apply::mapping::{
        LeafIdentity, Mapped, MappedColumn, MappingError, Moves, Narrowing, Target, ValueType,
    };
    aliases! { Target = Result<Arc<Mapped>, Arc<MappingError>>; }
    readable! { LeafIdentity; key: Vec<String>, full: bool }
    implements! { LeafIdentity; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        LeafIdentity::is_needed(&schemas::Table) -> bool;
        LeafIdentity::infer(&schemas::Table, &[LeafIdentity]) -> Option<schemas::Table>;
    }
    implements! { Mapped; Debug, Send, Sync }
    calls! {
        Mapped::parked(i32, i64, u32) -> Mapped;
        Mapped::is_parking(&Mapped) -> bool;
        Mapped::new(Arc<schemas::Table>, Option<Arc<apply::relation::Relation>>) -> Result<Mapped,
            MappingError>;
        Mapped::with_leaves(Arc<schemas::Table>, Option<Arc<apply::relation::Relation>>,
            &[LeafIdentity]) -> Result<Mapped, MappingError>;
        Mapped::excluded(&schemas::Table) -> Mapped;
        Mapped::with_narrowings(Mapped, Vec<(usize, Narrowing)>) -> Mapped;
        Mapped::narrowings(&Mapped) -> &[(usize, Narrowing)];
        Mapped::narrowed(&Mapped, &[u8]) -> _;
        Mapped::is_excluded(&Mapped) -> bool;
        Mapped::id(&Mapped) -> u64;
        Mapped::table(&Mapped) -> &Arc<schemas::Table>;
        Mapped::relation(&Mapped) -> &Arc<apply::relation::Relation>;
        Mapped::generates(&Mapped) -> bool;
        Mapped::generated(&Mapped) -> String;
        Mapped::columns(&Mapped) -> &[MappedColumn];
        Mapped::lookup(&Mapped) -> &apply::lookup::Lookup;
        Mapped::insert_error(&Mapped) -> Option<&Arc<MappingError>>;
        Mapped::overrides_identity(&Mapped) -> bool;
        Mapped::moves(&Mapped) -> Moves;
        Mapped::conflict(&Mapped) -> &apply::footprint::Plan;
        Mapped::skipped(&schemas::Table, &str) -> Mapped;
        Mapped::set_handling(&Mapped, apply::resolution::Handling) -> ();
        Mapped::statement(&Mapped, &apply::statement::Shape) -> Arc<apply::statement::Statement>;
        Mapped::batch_statement(&Mapped, apply::batch::Form, &apply::statement::Mask)
            -> Arc<apply::statement::Statement>;
        Mapped::batch_key(&Mapped, apply::batch::Form, &apply::statement::Mask) -> Vec<usize>;
    }
    readable! {
        MappedColumn; column: usize, carrier: schemas::Carrier, writable: bool, always: bool,
            binary: bool, key: bool, compared: bool, nulls_apart: bool, rounds: bool
    }
    implements! { MappedColumn; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        MappingError; RelationMissing { schema: String, name: String },
            NotATable { relation: String, kind: char }, ColumnsMissing { relation: String,
            columns: Vec<String> }, NotNullWithoutDefault { relation: String,
            columns: Vec<String> }, RuleFires { relation: String, rule: String }, SchemaUnavailable(
            Box<schemas::Stop>)
    }
    implements! {
        MappingError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
    calls! { MappingError::stop(&MappingError) -> schemas::Stop; }
    enumerates! { Moves; Never, WhenChanged, Unknown }
    implements! { Moves; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Narrowing; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Narrowing::between(&ValueType, &ValueType) -> Option<Narrowing>;
        Narrowing::changes(&Narrowing, schemas::Value) -> bool;
    }
    enumerates! {
        ValueType; Builtin(String, i32), Array(Box<ValueType>), Range(Box<ValueType>), Composite(
            Vec<ValueType>), Other; _
    }
    implements! { ValueType; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        ValueType::published(&schemas::Column) -> ValueType;
        ValueType::builtin(&str, i32) -> ValueType;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::missing::{Answer, Missing, MissingKind};
    constructible! { Answer; rows: u64, kept: bool }
    implements! { Answer; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Answer::new(apply::statement::Expect, Option<&apply::mapping::Mapped>, u64) -> Answer;
    }
    constructible! {
        Missing; kind: MissingKind, relation: String, columns: Vec<String>, unique: bool
    }
    implements! { Missing; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Missing::new(apply::statement::Expect, &apply::mapping::Mapped) -> Option<Missing>;
        Missing::conflict(&Missing) -> &'static str;
        Missing::message(&Missing, u32) -> String;
        Missing::error_message(&Missing) -> String;
        Missing::detail(&Missing) -> String;
    }
    enumerates! { MissingKind; Update, Delete }
    implements! { MissingKind; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use walbraid_apply::number::{write_float4, write_float8, write_hex, write_integer};
    calls! {
        write_float4(f32, &mut Vec<u8>) -> ();
        write_float8(f64, &mut Vec<u8>) -> ();
        write_hex(&[u8], &mut Vec<u8>) -> ();
        write_integer(i64, &mut Vec<u8>) -> ();
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::pace::{Pace, Workers};
    implements! { Pace; Debug, Send, Sync }
    calls! {
        Pace::new(Workers) -> Pace;
        Pace::worked(&mut Pace, usize, usize, u64, bool) -> ();
        Pace::at_most(&mut Pace, usize) -> ();
        Pace::workers(&Pace) -> usize;
        Pace::group(&Pace, usize, usize) -> usize;
        Pace::transaction_us(&Pace) -> Option<u64>;
    }
    enumerates! { Workers; Fixed(usize), Auto { most: usize } }
    implements! { Workers; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Workers::most(Workers) -> usize;
        Workers::initial(Workers) -> usize;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::prepared::{StoreAct, StoreCall, StoredRecord, Wanted};
    enumerates! {
        StoreAct; Prepare { prepare_lsn: schemas::Lsn, pieces: u32, size_bytes: u64 }, Commit,
            Rollback { prepare_end_lsn: schemas::Lsn }
    }
    implements! { StoreAct; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { StoreCall; gid: Arc<str>, xid: u32, act: StoreAct }
    implements! { StoreCall; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        StoredRecord; gid: Arc<str>, prepare_lsn: schemas::Lsn, number: u32, record: bytes::Bytes
    }
    implements! { StoredRecord; Clone, Debug, Send, Sync }
    constructible! { Wanted; read: u64, gid: Arc<str>, xid: u32, from: u32 }
    implements! { Wanted; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use walbraid_apply::quote::{identifier, qualified};
    calls! {
        identifier(&str) -> String;
        qualified(&str, &str) -> String;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::relation::{
        Column, Hindrances, IdentityColumn, IndexColumn, Operator, Relation, RelationKind,
        Triggers, UniqueIndex, Whole,
    };
    constructible! {
        Column; name: String, type_oid: u32, type_sql: String, type_modifier: i32, not_null: bool,
            has_default: bool, generated: bool, identity: IdentityColumn, bytea: bool,
            operand_sql: Option<String>, equality: Option<Operator>, domain: bool, indexed: bool,
            array_oid: Option<u32>, collation: Option<String>
    }
    implements! { Column; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Hindrances; trigger: bool, row_security: bool, foreign_partition: bool,
            several_unique: bool, is_partition: bool, many_partitions: bool
    }
    implements! { Hindrances; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! { IdentityColumn; No, ByDefault, Always }
    implements! { IdentityColumn; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { IndexColumn; column: usize, equality: Operator, collation: Option<String> }
    implements! { IndexColumn; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Operator; schema: String, name: String }
    implements! { Operator; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Operator::builtin(&str) -> Operator;
        Operator::sql(&Operator) -> String;
    }
    constructible! {
        Relation; oid: u32, schema: String, name: String, kind: RelationKind, columns: Vec<Column>,
            primary_key: Option<UniqueIndex>, replica_identity: Option<UniqueIndex>,
            wholes: Vec<Whole>, triggers: Triggers, rule: Option<String>, hindrances: Hindrances,
            keys: apply::keys::Keys
    }
    implements! { Relation; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Relation::sql(&Relation) -> String;
        Relation::target_sql(&Relation) -> String;
        Relation::column(&Relation, &str) -> Option<usize>;
    }
    enumerates! { RelationKind; Table, Childless, Partitioned, Other(char) }
    implements! { RelationKind; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Triggers; before_insert: bool, before_update: bool, before_delete: bool, deferred: bool,
            follows: bool
    }
    implements! { Triggers; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { UniqueIndex; columns: Vec<IndexColumn> }
    implements! { UniqueIndex; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Whole; oid: u32, sql: String, leaves: usize }
    implements! { Whole; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use walbraid_apply::resolution::{
        ConflictType, FEEDBACK_PREFIX, Handling, Resolution, Resolved, Rules, Uniqueness,
        VALUE_CHARS_MAX, skippable,
    };
    constants! { FEEDBACK_PREFIX: &str; VALUE_CHARS_MAX: usize; }
    calls! { skippable(&schemas::Stop) -> Option<(u32, schemas::Lsn)>; }
    enumerates! {
        ConflictType; InsertExists, UpdateOriginDiffers, UpdateExists, UpdateMissing, UpdateDeleted,
            DeleteOriginDiffers, DeleteMissing, MultipleUniqueConflicts; _
    }
    implements! { ConflictType; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    constants! { ConflictType::ALL: &'static [ConflictType]; }
    calls! {
        ConflictType::name(ConflictType) -> &'static str;
        ConflictType::named(&str) -> Option<ConflictType>;
        ConflictType::is_missing_row(ConflictType) -> bool;
        ConflictType::is_other_origin(ConflictType) -> bool;
    }
    implements! { Handling; Clone, Debug, Send, Sync }
    calls! { Handling::new(&str, Rules, Resolution, u64, Uniqueness) -> Handling; }
    enumerates! {
        Resolution; Error, Skip, ApplyRemote, KeepLocal, LastUpdateWins, ApplyOrSkip, ApplyOrError;
            _
    }
    implements! { Resolution; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Resolution::name(Resolution) -> &'static str;
        Resolution::named(&str) -> Option<Resolution>;
    }
    readable! {
        Resolved; conflict: ConflictType, resolution: Resolution, applied: bool,
            note: Option<String>
    }
    implements! { Resolved; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { Resolved::parse(&str) -> Option<Resolved>; }
    readable! { Rules; converges: Option<bool>, track_deletes: Option<bool> }
    implements! { Rules; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Rules::choose(&mut Rules, ConflictType, Resolution) -> ();
        Rules::overridden_by(Rules, &Rules) -> Rules;
        Rules::chosen(&Rules, ConflictType) -> Option<Resolution>;
        Rules::resolution(&Rules, ConflictType, Resolution) -> Resolution;
        Rules::is_convergent(&Rules) -> bool;
        Rules::tracks_deletes(&Rules) -> bool;
        Rules::compares_times(&Rules) -> bool;
        Rules::reads_origins(&Rules) -> bool;
    }
    enumerates! { Uniqueness; None, Immediate, Deferrable; _ }
    implements! { Uniqueness; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::resolver::{Cost, OldRow, Overlay, Query, ReadId, Resolver, query};
    aliases! { Query = apply::resolver::query::Query; ReadId = u64; }
    calls! { query(&apply::mapping::Mapped) -> Query; }
    constructible! {
        Cost; reads: u64, rows: u64, failed: u64, late: u64, time_us: u64, unknown: u64
    }
    implements! { Cost; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! { OldRow; place: usize, hashes: Option<Box<[Option<u64>]>> }
    implements! { OldRow; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { Overlay; Debug, Send, Sync, apply::footprint::OldValues }
    calls! {
        Overlay::new(schemas::Lsn, usize) -> Overlay;
        Overlay::restart(&mut Overlay, schemas::Lsn) -> ();
        Overlay::want(&mut Overlay, u64) -> bool;
        Overlay::unwant(&mut Overlay, u64) -> ();
        Overlay::give_up(&mut Overlay, u64) -> ();
        Overlay::give_up_all(&mut Overlay) -> ();
        Overlay::is_settled(&Overlay, u64) -> bool;
        Overlay::is_blind(&Overlay) -> bool;
        Overlay::ask(&mut Overlay, ReadId, u64) -> bool;
        Overlay::answer(&mut Overlay, ReadId, u64, apply::footprint::Old) -> ();
        Overlay::applied(&mut Overlay, schemas::Lsn) -> ();
        Overlay::pass(&mut Overlay, schemas::Lsn) -> ();
        Overlay::at(&mut Overlay, schemas::Lsn) -> &mut Overlay;
        Overlay::has_forgotten(&mut Overlay) -> bool;
        Overlay::unknown(&Overlay) -> u64;
        Overlay::len(&Overlay) -> usize;
        Overlay::is_empty(&Overlay) -> bool;
    }
    implements! { Resolver; Debug, Send, Sync }
    calls! {
        Resolver::new(bool, usize, usize) -> Resolver;
        Resolver::restart(&mut Resolver, schemas::Lsn) -> ();
        Resolver::is_enabled(&Resolver) -> bool;
        Resolver::rest(&mut Resolver) -> ();
        Resolver::ready(&mut Resolver, u64, &apply::window::Window, &mut Vec<apply::action::Action>)
            -> usize;
        Resolver::hold(&mut Resolver, u64) -> bool;
        Resolver::until_ms(&Resolver) -> Option<u64>;
        Resolver::at(&mut Resolver, &apply::unit::Transaction)
            -> &mut dyn apply::footprint::OldValues;
        Resolver::pass(&mut Resolver, &apply::unit::Unit, bool) -> ();
        Resolver::taken(&mut Resolver, usize) -> ();
        Resolver::answered(&mut Resolver, u64, ReadId, Option<&[OldRow]>, u64) -> ();
        Resolver::applied(&mut Resolver, schemas::Lsn) -> ();
        Resolver::cost(&Resolver) -> Cost;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::resolver::query::{Query, query};
    calls! { query(&apply::mapping::Mapped) -> Query; }
    constructible! { Query; sql: String, keys: usize, columns: usize }
    implements! { Query; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use walbraid_apply::rule::{BackOff, Cause, Verdict, verdict};
    aliases! { BackOff = schemas::backoff::BackOff; }
    calls! { verdict(&str) -> Verdict; }
    enumerates! {
        Cause; Deadlock, LockTimeout, Serialization, Cancelled, Shutdown, Connection, DiskFull,
            Resources, ReadOnly, System, NotHead, NotFound, Blocked, MadeWay, Shape, Batch
    }
    implements! { Cause; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
    constants! { Cause::ALL: &'static [Cause]; }
    calls! { Cause::name(Cause) -> &'static str; }
    enumerates! { Verdict; Transient(Cause), Desynchronized, Shape, Definite(schemas::StopKind) }
    implements! { Verdict; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use walbraid_apply::scheduler::{Bound, Given, InFlightLimits, Scheduler, Worker, WorkerId};
    enumerates! { Bound; Free, To(WorkerId), Nowhere }
    implements! { Bound; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Given; id: apply::unit::UnitId, size_bytes: usize }
    implements! { Given; Clone, Copy, Debug, Send, Sync }
    constructible! { InFlightLimits; units_max: usize, bytes_max: usize }
    implements! { InFlightLimits; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Scheduler; Debug, Send, Sync }
    calls! {
        Scheduler::new(apply::pace::Workers, InFlightLimits) -> Scheduler;
        Scheduler::place(&Scheduler, Bound, usize) -> Option<WorkerId>;
        Scheduler::is_full(&Scheduler) -> bool;
        Scheduler::is_calling_back(&Scheduler) -> bool;
        Scheduler::most(&Scheduler) -> usize;
        Scheduler::busy(&Scheduler) -> usize;
        Scheduler::dismiss(&mut Scheduler, schemas::Lsn) -> Option<WorkerId>;
        Scheduler::effective(&Scheduler) -> usize;
        Scheduler::set_effective(&mut Scheduler, usize) -> usize;
        Scheduler::open(&mut Scheduler, usize) -> ();
        Scheduler::joined(&Scheduler) -> usize;
        Scheduler::room(&Scheduler, usize) -> usize;
        Scheduler::worker(&mut Scheduler, WorkerId) -> Option<&mut Worker>;
        Scheduler::clear(&mut Scheduler) -> ();
    }
    constructible! {
        Worker; joined: bool, run: u64, units: Vec<Given>, size_bytes: usize,
            holds: Option<apply::unit::UnitId>, committed: schemas::Lsn,
            abandoning: Option<apply::unit::UnitId>
    }
    implements! { Worker; Debug, Default, Send, Sync }
    calls! {
        Worker::takes(&mut Worker, apply::unit::UnitId, usize, bool) -> ();
        Worker::gives_up(&mut Worker, apply::unit::UnitId) -> ();
        Worker::sweep_from(&mut Worker, apply::unit::UnitId) -> Option<Vec<apply::unit::UnitId>>;
    }
    constructible! { WorkerId; 0: usize }
    implements! { WorkerId; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::state::{State, Step};
    enumerates! {
        State; Receiving, Buffered, Analyzing, Unknown, Serial, Ready, Running, CommitWait,
            Committed
    }
    implements! { State; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        State::name(State) -> &'static str;
        State::after(State, Step) -> Option<State>;
    }
    enumerates! {
        Step; Whole, Joined, Analyzed, NothingKnown, MadeSerial, Sent, Executed, Committed, Swept
    }
    implements! { Step; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use walbraid_apply::statement::{Expect, Mask, Operation, Shape, Statement};
    enumerates! { Expect; Anything, UpdatedRow, DeletedRow }
    implements! { Expect; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Mask; Clone, Debug, Default, Eq, Hash, PartialEq, Send, Sync }
    calls! {
        Mask::clear(&mut Mask) -> ();
        Mask::insert(&mut Mask, usize) -> ();
        Mask::contains(&Mask, usize) -> bool;
        Mask::is_empty(&Mask) -> bool;
    }
    enumerates! { Operation; Insert, UpdateByNew, UpdateByOld, MoveByNew, MoveByOld, Delete }
    implements! { Operation; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    constructible! { Shape; operation: Operation, absent: Mask, nulls: Mask }
    implements! { Shape; Clone, Debug, Eq, Hash, PartialEq, Send, Sync }
    implements! { Statement; Debug, Send, Sync }
    calls! {
        Statement::id(&Statement) -> u64;
        Statement::sql(&Statement) -> &str;
        Statement::parameter_types(&Statement) -> &[u32];
        Statement::parameter_column(&Statement, usize) -> Option<usize>;
        Statement::binary(&Statement) -> &[bool];
        Statement::locator(&Statement) -> Option<&apply::locator::Locator>;
        Statement::parameters(&Statement, &apply::binding::Parameters) -> _;
        Statement::expect(&Statement) -> Expect;
    }
};

const _: () = {
    use walbraid_apply::truncate::truncate;
    calls! { truncate(&[&apply::mapping::Mapped], bool, bool) -> apply::statement::Statement; }
};

//! The public items of `walbraid_apply` in release dd11ea2.

const _: () = {
    use walbraid_apply::action::{Action, Report, TakeOver};
    variants!(Action: Run { worker, run, unit, commit, singly }, Extend { worker, run, unit,
        extension }, Commit { worker, run, unit }, Abandon { worker, run, unit }, AskBlocked,
        Connect, Disconnect { worker }, ReadOldValues { read, table, keys }, ReadPrepared(..),
        CommitOffset { offset }, SeekBack, PauseFetch, ResumeFetch, WakeAt { at_ms }, TakeOver {
        reason }, Report(..), Stop(..));
    variants!(TakeOver: SessionLost, OutcomeUnknown, ShapeChanged, ReadAgain, StoreInDoubt);
    methods!(TakeOver: reason);
    variants!(Report: Retrying { cause, xid, commit_lsn, message, pause_ms }, Singly { xid,
        commit_lsn, message }, NothingPrepared { gid, xid, commit_lsn }, Recovered { cause,
        attempts, for_ms });
};

const _: () = {
    use walbraid_apply::batch::{
        Allowed, COPY_ROWS_MIN, Form, Gathering, JOIN_ROWS_MAX, JOIN_ROWS_MIN, Rows, Run, Sharing,
        copy_row,
    };
    variants!(Form: Copy, Update, Delete);
    variants!(Sharing: Nothing, Inserts, All);
    methods!(Sharing: of);
    methods!(Allowed: allows);
    methods!(Gathering: clear take end next_ready);
    methods!(Run: mapped form rows places statement single);
    methods!(Rows: push add len is_empty size_bytes rows);
};

const _: () = {
    use walbraid_apply::binding::{BuildError, Builder, Parameters, Values};
    variants!(BuildError: Mapping(..), Row { relation, error }, KeyNotSent { relation, column },
        KeyNotLogged { relation, column }, NoIdentity { relation }, KeyLeftOut { relation, columns
        }, OldRowNotSent { relation }, NoSuchTable(..));
    methods!(BuildError: stop);
    methods!(Builder: new for_version build build_text absent parameters forget_parameters);
    methods!(Parameters: len is_empty encoded size_bytes values shared);
};

const _: () = {
    use walbraid_apply::buffer::{Buffer, Buffered};
    variants!(Buffered: Transaction(..), Extension(..), Void, ReadAgain, SeekBack, Stop(..));
    methods!(Buffer: new restart record wants ask awaits awaits_read awaited stored nothing
        forget_mapped park not_idle idle_at_ms first_offset size_bytes quiet_until position notice);
};

const _: () = {
    use walbraid_apply::conflict::{Analysis, ConflictHash, Dependence, Edge, LANE};
    variants!(Dependence: NoConflict, Conflict, Unknown, Barrier);
    methods!(Dependence: name);
    fields!(Edge: unit space);
    fields!(Analysis: dependence predecessors);
    methods!(ConflictHash: new analyze committed touches len is_empty clear);
};

const _: () = {
    use walbraid_apply::coordinator::{Commit, OnMissing, Progress, may_commit, mode};
    variants!(OnMissing: Skip, Error);
    variants!(Commit: InBurst, WhenCounted);
    fields!(Progress: worker commit_sent);
};

const _: () = {
    use walbraid_apply::dag::Dag;
    methods!(Dag: add predecessors committed len is_empty clear);
};

const _: () = {
    use walbraid_apply::engine::{
        AttemptEnd, Config, Engine, Extent, KeyTally, Large, Named, RecordedAttempt, RecordedEdge,
        RecordedUnit, Recording, SPARE_MS, SerialTally, Status, TRANSACTIONS_MAX, TableTally,
        Tally, Waiting,
    };
    fields!(Config: stream workers conflict_keys_max resolver on_missing group in_flight
        transaction_memory_bytes buffer_bytes_max run_idle_timeout_ms spare_ms back_off);
    methods!(Engine: new resume begin_with step);
    fields!(Extent: records changes bytes);
    fields!(Large: name is_only_kept first_offset sent whole);
    methods!(Large: percent percent_at_least);
    variants!(AttemptEnd: Open, Committed, Failed(..), Swept, CalledBack(..), Withdrawn);
    fields!(RecordedAttempt: worker sent_ms counted_ms turn_ms ended_ms end ;
        ..);
    fields!(RecordedEdge: unit key);
    fields!(RecordedUnit: id transactions tables changes dependence edges
        edges_left_out formed_ms attempts is_split);
    fields!(Recording: began_ms units ; ..);
    fields!(Status: applied_lsn flushed_lsn quiet_until_lsn is_drained
        applied_commit_time_us transactions_applied window_transactions buffered_bytes units
        units_in_flight workers transaction_us old_values head notice large waiting retries);
    fields!(Waiting: cause since_ms message);
    fields!(KeyTally: key transactions);
    fields!(Named: name table table_name);
    fields!(SerialTally: of transactions);
    fields!(TableTally: name transactions ; ..);
    fields!(Tally: units in_order transactions serial_transactions behind_alone busy_us ;
        ..);
    methods!(Tally: tables keys serial);
};

const _: () = {
    use walbraid_apply::event::{CommitTag, Event, Record, Stored};
    fields!(Record: offset size_bytes envelope targets payload);
    variants!(Stored: Record { record, last }, Unknown(..), Torn(..), Unusable(..));
    variants!(CommitTag: Commit, RollBack);
    variants!(Event: Record(..), ReadFrom(..), LogStop(..), TablesChanged, Committed { worker, run,
        unit, tag, busy_us }, Counted { worker, run, unit, missing }, Failed { worker, run, unit,
        failure }, Abandoned { worker, run, unit }, Consumed { unit, size_bytes }, SessionLost {
        worker }, Blocked { waits }, OldValues { read, rows, took_us }, Stored { read, stored },
        Joined { worker }, Refused, Flushed { lsn }, Tick);
};

const _: () = {
    use walbraid_apply::failure::{Failure, Place, ServerFailure};
    fields!(Place: transaction change);
    fields!(ServerFailure: sqlstate message detail hint schema table column
        constraint role);
    variants!(Failure: Server { error, place, relation }, Missing { missing, place }, Batch { error,
        relation }, Build { error, place });
    methods!(Failure: message stop);
};

const _: () = {
    use walbraid_apply::footprint::{
        Access, Footprint, NewRow, NoOldValues, Old, OldValues, Plan, Scope, SerialReason, SpaceId,
        Touch, add, add_tables, old_row, space_name,
    };
    variants!(Access: Write, Read, Free, Take);
    fields!(Touch: key access space);
    variants!(Scope: Keys, Lane(..), Barrier);
    fields!(Footprint: touches scope alone serial serial_transactions ; ..);
    methods!(Footprint: clear);
    variants!(NewRow: Unknown, Gone, Hashes(..));
    variants!(Old: Unknown, Gone, Hashes(..));
    methods!(Plan: name serial alone);
    variants!(SerialReason: Unmapped, Undecodable, NoIdentity, NoKey, IncomparableKey { column,
        type_name }, Expression { index }, Exclusion { constraint }, NotPublished { column },
        UnknownOldValue { readable }, UnknownNewValue, Trigger { name }, ForeignTableExpression {
        function }, RowSecurity, ForeignKeyAction { constraint }, ForeignKey { constraint },
        Numbered { column }, ShapeChanged, Large, KeysLimit ; _);
    methods!(SerialReason: name remedy);
};

const _: () = {
    use walbraid_apply::frontier::Frontier;
    methods!(Frontier: new committed flushed applied durable is_durable applied_commit_time_us
        transactions_applied offset);
};

const _: () = {
    use walbraid_apply::generated::GUARD_SQLSTATE;
};

const _: () = {
    use walbraid_apply::keys::{
        Call, Firing, ForeignKey, KeyColumn, KeyIndex, KeySource, KeyType, Keys, Reference, Root,
        TypeForm,
    };
    fields!(Keys: root columns indexes foreign_keys referenced acts_on truncates fires calls
        numbered row_security declared_safe);
    fields!(Root: oid name);
    fields!(KeyType: oid name modifier form deterministic stock_equality);
    methods!(KeyType: builtin);
    variants!(TypeForm: Base, Enum, Citext, Array(..));
    fields!(KeyIndex: oid name columns nulls_distinct partial exclusion branch);
    fields!(KeyColumn: source key_type);
    variants!(KeySource: Column(..), Lower(..), Expression);
    fields!(ForeignKey: name parent index index_name columns key_types);
    fields!(Reference: name index cascades);
    fields!(Firing: name insert update delete truncate);
    fields!(Call: function default_of may_look);
};

const _: () = {
    use walbraid_apply::locator::{ALIKE_SQLSTATE, Locator};
    methods!(Locator: statement);
};

const _: () = {
    use walbraid_apply::lookup::{Lookup, LookupColumn, Nulls};
    fields!(LookupColumn: source column equality collation nulls);
    variants!(Nulls: Never, Apart, Either);
    variants!(Lookup: Unique(..), Row(..), Nothing);
    methods!(Lookup: columns);
};

const _: () = {
    use walbraid_apply::mapping::{Mapped, MappedColumn, MappingError, Moves, Target};
    fields!(MappedColumn: column carrier writable always binary key compared
        nulls_apart rounds ; ..);
    methods!(Mapped: new id table relation generates generated columns lookup insert_error
        overrides_identity moves conflict);
    variants!(Moves: Never, WhenChanged, Unknown);
    variants!(MappingError: RelationMissing { schema, name }, NotATable { relation, kind },
        ColumnsMissing { relation, columns }, NotNullWithoutDefault { relation, columns }, RuleFires
        { relation, rule }, SchemaUnavailable(..));
    methods!(MappingError: stop);
};

const _: () = {
    use walbraid_apply::missing::{Answer, Missing, MissingKind};
    variants!(MissingKind: Update, Delete);
    fields!(Missing: kind relation columns unique);
    methods!(Missing: new conflict message error_message detail);
    fields!(Answer: rows kept);
    methods!(Answer: new);
};

const _: () = {
    use walbraid_apply::number::{write_float4, write_float8, write_hex, write_integer};
};

const _: () = {
    use walbraid_apply::pace::{Pace, Workers};
    variants!(Workers: Fixed(..), Auto { most });
    methods!(Workers: most initial);
    methods!(Pace: new worked at_most workers group transaction_us);
};

const _: () = {
    use walbraid_apply::prepared::{StoreAct, StoreCall, StoredRecord, Wanted};
    fields!(StoreCall: gid xid act);
    variants!(StoreAct: Prepare { prepare_lsn, pieces, size_bytes }, Commit, Rollback {
        prepare_end_lsn });
    fields!(StoredRecord: gid prepare_lsn number record);
    fields!(Wanted: read gid xid from);
};

const _: () = {
    use walbraid_apply::quote::{identifier, qualified};
};

const _: () = {
    use walbraid_apply::relation::{
        Column, Hindrances, IdentityColumn, IndexColumn, Operator, Relation, RelationKind,
        Triggers, UniqueIndex, Whole,
    };
    variants!(RelationKind: Table, Childless, Partitioned, Other(..));
    variants!(IdentityColumn: No, ByDefault, Always);
    fields!(Operator: schema name);
    methods!(Operator: builtin sql);
    fields!(Column: name type_oid type_sql type_modifier not_null has_default generated
        identity bytea operand_sql equality domain indexed array_oid collation);
    fields!(IndexColumn: column equality collation);
    fields!(UniqueIndex: columns);
    fields!(Hindrances: trigger row_security foreign_partition several_unique
        is_partition many_partitions);
    fields!(Triggers: before_insert before_update before_delete deferred follows);
    fields!(Whole: oid sql leaves);
    fields!(Relation: oid schema name kind columns primary_key replica_identity wholes
        triggers rule hindrances keys);
    methods!(Relation: sql target_sql column);
};

const _: () = {
    use walbraid_apply::resolver::{Cost, OldRow, Overlay, Query, ReadId, Resolver, query};
    fields!(OldRow: place hashes);
    fields!(Cost: reads rows failed late time_us unknown);
    methods!(Resolver: new restart is_enabled rest ready hold until_ms at pass taken answered
        applied cost);
    methods!(Overlay: new restart want unwant give_up give_up_all is_settled is_blind ask answer
        applied pass at has_forgotten unknown len is_empty);
    fields!(Query: sql keys columns);
};

const _: () = {
    use walbraid_apply::resolver::query::{Query, query};
};

const _: () = {
    use walbraid_apply::rule::{BackOff, Cause, Verdict, verdict};
    variants!(Cause: Deadlock, LockTimeout, Serialization, Cancelled, Shutdown, Connection,
        DiskFull, Resources, ReadOnly, System, NotHead, NotFound, Blocked, MadeWay, Shape, Batch);
    methods!(Cause: name);
    variants!(Verdict: Transient(..), Desynchronized, Shape, Definite(..));
    fields!(BackOff: first_ms max_ms);
    methods!(BackOff: pause_ms);
};

const _: () = {
    use walbraid_apply::scheduler::{Bound, Given, InFlightLimits, Scheduler, Worker, WorkerId};
    fields!(InFlightLimits: units_max bytes_max);
    fields!(Given: id size_bytes);
    fields!(Worker: joined run units size_bytes holds committed abandoning);
    methods!(Worker: takes gives_up sweep_from);
    variants!(Bound: Free, To(..), Nowhere);
    methods!(Scheduler: new place is_full is_calling_back most busy dismiss effective set_effective
        open joined room worker clear);
};

const _: () = {
    use walbraid_apply::state::{State, Step};
    variants!(State: Receiving, Buffered, Analyzing, Unknown, Serial, Ready, Running, CommitWait,
        Committed);
    methods!(State: name after);
    variants!(Step: Whole, Joined, Analyzed, NothingKnown, MadeSerial, Sent, Executed, Committed,
        Swept);
};

const _: () = {
    use walbraid_apply::statement::{Expect, Mask, Operation, Shape, Statement};
    methods!(Mask: clear insert contains is_empty);
    variants!(Operation: Insert, UpdateByNew, UpdateByOld, MoveByNew, MoveByOld, Delete);
    fields!(Shape: operation absent nulls);
    variants!(Expect: Anything, UpdatedRow, DeletedRow);
    methods!(Statement: id sql parameter_types parameter_column binary locator expect);
};

const _: () = {
    use walbraid_apply::truncate::truncate;
};

const _: () = {
    use walbraid_apply::unit::{Ending, Extension, Piece, Transaction, Unit, UnitId};
    methods!(Piece: stored record new targets changes size_bytes truncates defers mapping_error);
    fields!(Transaction: kind xid commit_lsn commit_time_us gid origin pieces
        first_offset ending);
    methods!(Transaction: prepares name is_only_kept size_bytes change_count mapping_error
        is_barrier defers);
    fields!(Ending: end_lsn commit_time_us last_offset position claim_changed store);
    fields!(Unit: id transactions);
    methods!(Unit: ending is_only_kept is_open first_offset claim_changed mapping_error size_bytes
        change_count);
    fields!(Extension: piece ending);
};

const _: () = {
    use walbraid_apply::uproot::uproots;
};

const _: () = {
    use walbraid_apply::window::{GroupLimits, Window};
    fields!(GroupLimits: transactions_max bytes_max);
    methods!(Window: push ends_open extend drop_open clear len is_empty size_bytes next_bytes
        prepares first_offset get take);
};

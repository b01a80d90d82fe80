//! The public items of `walbraid_decode` in release dd11ea2.

const _: () = {
    use walbraid_decode::{
        Assembler, Begin, Change, ChangeKind, Commit, Datum, Decoder, Encoder, Event, Events, Keep,
        Kept, LinkPart, LogicalMessage, Message, OldTuple, Protocol, Relation, Sealed, Settled,
        Streaming, Tuple, Undecodable,
    };
    methods!(Assembler: new is_idle);
    methods!(Decoder: new relation);
    fields!(Protocol: version streaming two_phase);
    variants!(Streaming: Off, On, Parallel);
    methods!(Encoder: new register hold release push);
    variants!(Undecodable: Malformed { lsn, tag, malformed }, NotAskedFor { lsn, kind, option },
        OutOfOrder { lsn, kind, state }, CommitMismatch { lsn, xid, field }, UnknownRelation { lsn,
        kind, oid }, UnknownType { lsn, relation, column, oid }, Columns { lsn, kind, relation,
        expected, found }, Value { lsn, relation, column, type_name, problem }, LeftOut { lsn,
        relation, column }, TooLarge { lsn, what, needed, limit }, NotRegistered { lsn, relation },
        NoTransaction, NotKept, NotForEncoder, NotEncoded { lsn, error });
    fields!(Begin: kind xid commit_lsn commit_time_us gid origin);
    fields!(Change: lsn kind);
    variants!(ChangeKind: Insert { relation, new }, Update { relation, old, new }, Delete {
        relation, old }, Truncate { relations, cascade, restart_identity }, Message(..));
    fields!(Commit: end_lsn);
    variants!(Event: Begin(..), Relation(..), Change(..), Commit(..), Message(..), Settled(..),
        Empty(..), Keep(..), Cut { xid, length }, Drop { xid }, Sealed(..));
    fields!(Keep: xid kept);
    fields!(LogicalMessage: lsn transactional prefix content);
    fields!(Sealed: xid begin end subtransactions rolled_back ; ..);
    fields!(Settled: kind xid gid commit_lsn end_lsn commit_time_us prepare_end_lsn);
    variants!(Kept: Message { lsn, bytes }, Shape(..));
    methods!(Kept: size_bytes write read);
    variants!(Message: Begin { commit_lsn, commit_time_us, xid }, Commit { commit_lsn, end_lsn,
        commit_time_us }, Origin { commit_lsn, name }, Relation(..), Type { xid, oid, schema, name
        }, Insert { xid, relation, new }, Update { xid, relation, old, new }, Delete { xid,
        relation, old }, Truncate { xid, cascade, restart_identity, relations }, Logical { xid,
        transactional, lsn, prefix, content }, StreamStart { xid, first_segment }, StreamStop,
        StreamCommit { xid, commit_lsn, end_lsn, commit_time_us }, StreamAbort { xid, subxid, abort
        }, BeginPrepare(..), Prepare(..), StreamPrepare(..), CommitPrepared { commit_lsn, end_lsn,
        commit_time_us, xid, gid }, RollbackPrepared { prepare_end_lsn, rollback_end_lsn,
        prepare_time_us, rollback_time_us, xid, gid });
    methods!(Message: kind tag);
    fields!(Relation: shape oid table);
    methods!(Relation: qualified_name);
    variants!(Datum: Null, Unchanged, Text(..), Binary(..));
    variants!(OldTuple: Key(..), Full(..));
    methods!(OldTuple: tuple);
    methods!(Tuple: from_bytes len is_empty size_bytes columns);
};

const _: () = {
    use walbraid_decode::assembler::Assembler;
};

const _: () = {
    use walbraid_decode::decoder::{Decoder, Protocol, Streaming};
};

const _: () = {
    use walbraid_decode::encoder::{Encoder, LinkPart, RECORD_BYTES_MIN};
    fields!(LinkPart: end_lsn part);
};

const _: () = {
    use walbraid_decode::error::Undecodable;
};

const _: () = {
    use walbraid_decode::event::{
        Begin, Change, ChangeKind, Commit, Event, Events, Keep, LogicalMessage, Sealed, Settled,
    };
};

const _: () = {
    use walbraid_decode::kept::{Kept, whole};
};

const _: () = {
    use walbraid_decode::message::{
        Abort, ColumnBody, Framing, Malformed, Message, Oids, Prepare, RelationBody, kind_name,
    };
    fields!(Malformed: field problem);
    fields!(Framing: in_stream parallel);
    fields!(Abort: lsn time_us);
    fields!(Prepare: prepare_lsn end_lsn prepare_time_us xid gid);
    fields!(RelationBody: xid oid schema name identity ; ..);
    methods!(RelationBody: with_columns new columns);
    fields!(ColumnBody: key name type_oid type_modifier);
    methods!(Oids: from_bytes iter);
};

const _: () = {
    use walbraid_decode::relation::Relation;
};

const _: () = {
    use walbraid_decode::tuple::{Columns, Datum, OldTuple, Tuple};
};

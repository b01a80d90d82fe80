//! The public items of `walbraid_schemas` in release dd11ea2.

const _: () = {
    use walbraid_schemas::{
        Body, Carrier, Change, Claim, Column, Envelope, Fragment, Heartbeat, Identity, Incarnation,
        LinkKind, Login, Lsn, Notice, OldKind, OldTuple, Origin, Part, Registry, Stop, StopKind,
        Table, TableRef, Value,
    };
    variants!(Body: Claim(..), Heartbeat(..), Notice(..), Part(..));
    variants!(Change: Insert { table, new }, Update { table, old, new }, Delete { table, old },
        Truncate { tables, cascade, restart_identity }, Message { prefix, content, lsn,
        transactional });
    fields!(Claim: generation id confirmed_lsn system_identifier database slot publications
        protocol writer two_phase_lsn);
    fields!(Envelope: incarnation timeline claim_offset options_hash seq end_lsn
        previous_end_lsn body);
    fields!(Fragment: bytes last);
    variants!(LinkKind: Transaction, Prepare, CommitPrepared, RollbackPrepared, Message, Ddl);
    variants!(OldKind: Key, Full);
    fields!(OldTuple: kind row);
    fields!(Origin: name lsn);
    fields!(Part: kind xid commit_lsn commit_time_us prepare_end_lsn gid origin number last
        tables changes fragment);
    fields!(TableRef: schema_id fingerprint);
    variants!(Login: Tls, User);
    methods!(Login: refused);
    methods!(Lsn: is_invalid bytes_since);
    fields!(Notice: kind message detail hint);
    fields!(Stop: kind message detail hint);
    methods!(Stop: exit_code);
    fields!(Registry: urls user password ca_file timeout_ms);
    methods!(Registry: is_local);
    variants!(Value: Null, Unchanged, NotSent, Bool(..), Int(..), Float4(..), Float8(..), Text(..),
        Bytes(..));
    variants!(Carrier: Bool, Int2, Int4, Int8, Float4, Float8, Text, Bytea, Other);
    methods!(Carrier: of);
    fields!(Column: name type_name type_modifier key carrier);
    variants!(Identity: Default, Nothing, Full, Index);
    fields!(Table: schema name identity columns);
};

const _: () = {
    use walbraid_schemas::chain::{
        Nothing, Position, Reader, Side, Start, Step, Tail, TailStep, Verdict,
    };
    fields!(Position: incarnation end_lsn claim_offset options_hash);
    methods!(Position: start is_beyond has side_of);
    variants!(Side: AtOrBefore, After, Unsaid);
    variants!(Nothing: Repeat, Void, Foreign);
    methods!(Reader: new restart position quiet_until newest_claim_offset is_following offer);
    variants!(Start: Offset, LogStart);
    fields!(Step: voided verdict);
    variants!(Verdict: Part, Link(..), Quiet(..), Claim, Notice, Nothing(..), SeekBack, Stop(..));
    methods!(Tail: new offer);
    variants!(TailStep: Found(..), GoOn);
};

const _: () = {
    use walbraid_schemas::envelope::{
        Body, Change, ChangeDatum, Claim, DecodeError, EncodeError, Envelope, Fragment, Heartbeat,
        LargeChange, LinkKind, NO_CLAIM, OldKind, OldTuple, Origin, Part, SCHEMA, SHARED_BYTES_MIN,
        TableRef, decode, decode_change, encode,
    };
    methods!(ChangeDatum: of push len is_empty take);
    variants!(LargeChange: Insert(..), Update(..), Delete(..));
    methods!(LargeChange: into_datum);
    variants!(DecodeError: Datum(..), TrailingBytes(..), OutOfRange { field, value });
};

const _: () = {
    use walbraid_schemas::fingerprint::of;
};

const _: () = {
    use walbraid_schemas::frame::{FrameError, HEADER_BYTES, split, write};
    variants!(FrameError: Short(..), Magic(..));
};

const _: () = {
    use walbraid_schemas::headers::{
        CLAIM_OFFSET, END_LSN, KIND, PREVIOUS_END_LSN, SEQ, is_key, key, kind_of, of,
    };
};

const _: () = {
    use walbraid_schemas::incarnation::{Incarnation, ParseIncarnationError};
};

const _: () = {
    use walbraid_schemas::login::Login;
};

const _: () = {
    use walbraid_schemas::lsn::{Lsn, ParseLsnError};
};

const _: () = {
    use walbraid_schemas::names::{
        OWN_SCHEMA, envelope_subject, escape, is_table_subject, table_subject, unescape,
    };
};

const _: () = {
    use walbraid_schemas::notice::{Notice, Stop, StopKind};
};

const _: () = {
    use walbraid_schemas::registry::{Addresses, Registry, Says};
    variants!(Says: Unknown, Nothing, Refused);
};

const _: () = {
    use walbraid_schemas::row::{
        ReadError, Reader, Value, WriteError, write, write_not_sent, write_null, write_text,
        write_text_head, write_unchanged,
    };
    fields!(WriteError: carrier);
    variants!(ReadError: Column { column, carrier }, TrailingBytes(..));
};

const _: () = {
    use walbraid_schemas::table::{Carrier, Column, Identity, SchemaError, Table};
};

const _: () = {
    use walbraid_schemas::text::{
        TextError, parse_bool, parse_float4, parse_float8, parse_int, parse_utf8, write,
    };
    fields!(TextError: carrier);
};

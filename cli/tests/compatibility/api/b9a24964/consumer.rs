//! What release b9a24964 added to `walbraid_consumer`.

use walbraid_apply as apply;
use walbraid_consumer as consumer;
use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use walbraid_consumer::Options;
    readable! {
        Options; replicates_ddl: bool, trusted_roles: Vec<String>, replicates_sequences: bool,
            waits_on_error: bool
    }
};

const _: () = {
    use walbraid_consumer::client::ReaderContext;
    implements! {
        ReaderContext; rdkafka::client::ClientContext, rdkafka::consumer::ConsumerContext
    }
};

const _: () = {
    use walbraid_consumer::config::Pattern;
    calls! { Pattern::to_like(&Pattern) -> [String; 2]; }
};

const _: () = {
    use walbraid_consumer::conflicts::track_deletes_of;
    async_calls! {
        track_deletes_of(&wire::Sql, &str, &consumer::Options, &[&schemas::Table]) -> Result<usize,
            consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::time::SystemTime;
    use walbraid_consumer::ddl::{DdlReport, SESSION_PURPOSE, clear_reports, read_reports};
    async_calls! {
        clear_reports(&wire::Sql, &str, &[DdlReport]) -> Result<(), consumer::policy::Failure>;
        read_reports(&wire::Sql, &str) -> Result<Vec<DdlReport>, consumer::policy::Failure>;
    }
    constants! { SESSION_PURPOSE: &str; }
    readable! {
        DdlReport; command: String, object: String, reason: String, is_compared: bool,
            commit_lsn: schemas::Lsn, reported_at: SystemTime
    }
    implements! { DdlReport; Clone, Debug, Display, PartialEq, Send, Sync }
};

const _: () = {
    use walbraid_consumer::group::MemberContext;
    implements! {
        MemberContext; rdkafka::client::ClientContext, rdkafka::consumer::ConsumerContext
    }
};

const _: () = {
    use walbraid_consumer::holder::{Holder, waiting_holders};
    async_calls! {
        waiting_holders(&tokio_postgres::Client, &str) -> Result<Vec<Holder>,
            consumer::policy::Failure>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::{Narrowing, Published, ValueType};
    aliases! {
        Narrowing = apply::mapping::Narrowing;
        ValueType = apply::mapping::ValueType;
    }
    calls! { Published::row_filter(&Published) -> Option<&str>; }
};

const _: () = {
    use walbraid_consumer::inspect::conflicts::delete_tracking;
    async_calls! {
        delete_tracking(&wire::Sql, &str, &consumer::Options, &[consumer::inspect::Published])
            -> Result<Vec<schemas::finding::Finding>, consumer::policy::Failure>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::replicated_sequences::check;
    async_calls! {
        check(&tokio_postgres::Client, &consumer::Options, (&[consumer::inspect::Published],
            &[&schemas::sequences::SequenceName]), bool) -> Result<Vec<schemas::finding::Finding>,
            tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::sequences::catch_up;
    async_calls! {
        catch_up(&tokio_postgres::Client, &consumer::Options, &[consumer::inspect::Published],
            &[u32]) -> Result<Vec<(u32, Option<String>)>, tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::tail::Start;
    enumerates! { Start; After(schemas::Lsn), End; _ }
};

const _: () = {
    use walbraid_consumer::inspect::trust::{check_publisher, check_schema, check_subscriber};
    async_calls! {
        check_publisher(&tokio_postgres::Client, &consumer::Options,
            &[consumer::inspect::Published]) -> Result<Vec<schemas::finding::Finding>,
            consumer::policy::Failure>;
        check_schema(&tokio_postgres::Client) -> Result<Option<schemas::finding::Finding>,
            consumer::policy::Failure>;
        check_subscriber(&tokio_postgres::Client, &consumer::Options,
            &[consumer::inspect::Published]) -> Result<Vec<schemas::finding::Finding>,
            consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::marks::{MarkSnapshot, NARROWED};
    constants! { NARROWED: &str; }
    implements! { MarkSnapshot; Debug, Send, Sync }
    async_calls! {
        MarkSnapshot::read(&wire::Sql, &str) -> Result<MarkSnapshot, consumer::policy::Failure>;
        MarkSnapshot::clear(&MarkSnapshot, &wire::Sql, &schemas::inventory::TableName)
            -> Result<bool, consumer::policy::Failure>;
    }
    calls! { MarkSnapshot::is_empty(&MarkSnapshot) -> bool; }
};

const _: () = {
    use walbraid_consumer::metrics::Operation;
    implements! { Operation; prometheus_client::encoding::EncodeLabelValue }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use walbraid_consumer::queries::{
        StoredPosition, applied_lsn, applied_lsn_by_lane, has_pending_prepared,
        is_every_lane_consumed, may_update_lanes, require_lane_update, similar_stream,
        stored_position,
    };
    async_calls! {
        applied_lsn(&tokio_postgres::Client, &str, i32) -> Result<Option<schemas::Lsn>,
            tokio_postgres::Error>;
        applied_lsn_by_lane(&tokio_postgres::Client, &str) -> Result<BTreeMap<u32, schemas::Lsn>,
            tokio_postgres::Error>;
        has_pending_prepared(&tokio_postgres::Client, &str) -> Result<bool, tokio_postgres::Error>;
        is_every_lane_consumed(&tokio_postgres::Client, &str) -> Result<bool,
            tokio_postgres::Error>;
        may_update_lanes(&tokio_postgres::Client) -> Result<bool, tokio_postgres::Error>;
        require_lane_update(&tokio_postgres::Client) -> Result<(), tokio_postgres::Error>;
        similar_stream(&tokio_postgres::Client, &str, &str, &str) -> Result<Option<(String,
            String)>, tokio_postgres::Error>;
        stored_position(&tokio_postgres::Client, &str, i32) -> Result<StoredPosition,
            tokio_postgres::Error>;
    }
    readable! {
        StoredPosition; applied_lsn: Option<schemas::Lsn>, claim_number: Option<i64>,
            quiet_until_lsn: Option<schemas::Lsn>
    }
    implements! { StoredPosition; Clone, Copy, Debug, Send, Sync }
};

const _: () = {
    use walbraid_consumer::reason::Reason;
    implements! { Reason; From<&'static schemas::Notice>, From<&'static schemas::Stop> }
};

const _: () = {
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use walbraid_consumer::table_sync::{
        PeerBarrier, clear_deferred, defer_until, mark_copied_earlier, mark_undrained, peer_streams,
    };
    async_calls! {
        clear_deferred(&wire::Sql, &str) -> Result<(), consumer::policy::Failure>;
        defer_until(&wire::Sql, &str, schemas::Lsn, &[String]) -> Result<(),
            consumer::policy::Failure>;
        mark_copied_earlier(&wire::Sql, &wire::Sql, &str, Vec<schemas::inventory::TableName>)
            -> Result<Vec<schemas::inventory::TableName>, consumer::policy::Failure>;
        mark_undrained(&wire::Sql, &str, &consumer::Options)
            -> Result<BTreeSet<schemas::inventory::TableName>, consumer::policy::Failure>;
        peer_streams(&wire::Sql, &str) -> Result<Vec<String>, consumer::policy::Failure>;
    }
    implements! { PeerBarrier; Debug, Send, Sync }
    async_calls! {
        PeerBarrier::poll(&mut PeerBarrier, &wire::Sql) -> Result<bool, consumer::policy::Failure>;
        PeerBarrier::is_publisher_copying(&PeerBarrier, &wire::Sql, &schemas::inventory::TableName)
            -> Result<bool, consumer::policy::Failure>;
    }
    calls! {
        PeerBarrier::new(&str) -> PeerBarrier;
        PeerBarrier::awaited(&PeerBarrier) -> &str;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::transactions::{Piece, ReadPosition, Start, TransactionReader};
    aliases! {
        Piece = consumer::inspect::tail::Piece;
        Start = consumer::inspect::tail::Start;
    }
    implements! { ReadPosition; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        ReadPosition::end_lsn(&ReadPosition) -> schemas::Lsn;
        ReadPosition::incarnation(&ReadPosition) -> schemas::Incarnation;
        ReadPosition::to_json(&ReadPosition) -> String;
        ReadPosition::from_json(&str) -> Result<ReadPosition, schemas::Stop>;
    }
    implements! { TransactionReader; Send, Sync }
    async_calls! {
        TransactionReader::open(&consumer::Config, &consumer::Options, Start, bool)
            -> Result<Option<TransactionReader>, consumer::policy::Failure>;
        TransactionReader::resume(&consumer::Config, &consumer::Options, &ReadPosition, bool)
            -> Result<TransactionReader, consumer::policy::Failure>;
        TransactionReader::next_piece(&mut TransactionReader) -> Result<Option<Piece>,
            consumer::policy::Failure>;
        TransactionReader::poll_piece(&mut TransactionReader) -> Result<Option<Piece>,
            consumer::policy::Failure>;
    }
    calls! {
        TransactionReader::position(&TransactionReader) -> ReadPosition;
        TransactionReader::covered_lsn(&TransactionReader) -> schemas::Lsn;
        TransactionReader::incarnation(&TransactionReader) -> schemas::Incarnation;
        TransactionReader::take_inventories(&mut TransactionReader)
            -> Vec<schemas::inventory::Inventory>;
    }
};

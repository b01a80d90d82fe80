//! The public items of `walbraid_consumer` in release dfd883b, from `metrics` to `table_sync`.

use walbraid_consumer as consumer;
use walbraid_kafka as kafka;
use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use std::sync::atomic::AtomicI64;
    use std::sync::atomic::AtomicU64;
    use walbraid_consumer::metrics::{DependenceMetrics, LaneMetrics, Metrics, Operation};
    implements! { DependenceMetrics; Debug, Send, Sync }
    readable! {
        LaneMetrics; transactions: prometheus_client::metrics::counter::Counter,
            units: prometheus_client::metrics::counter::Counter,
            group_size: prometheus_client::metrics::histogram::Histogram,
            latency: prometheus_client::metrics::histogram::Histogram,
            inserts: prometheus_client::metrics::counter::Counter,
            updates: prometheus_client::metrics::counter::Counter,
            deletes: prometheus_client::metrics::counter::Counter,
            truncates: prometheus_client::metrics::counter::Counter,
            batched_rows: prometheus_client::metrics::counter::Counter,
            missing_updates: prometheus_client::metrics::counter::Counter,
            missing_deletes: prometheus_client::metrics::counter::Counter,
            lag_ms: prometheus_client::metrics::gauge::Gauge,
            lag_bytes: prometheus_client::metrics::gauge::Gauge,
            applied_lsn: prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>,
            flushed_lsn: prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>,
            committed_offset: prometheus_client::metrics::gauge::Gauge<i64, AtomicI64>,
            buffer_bytes: prometheus_client::metrics::gauge::Gauge,
            large_changes: prometheus_client::metrics::gauge::Gauge,
            large_bytes: prometheus_client::metrics::gauge::Gauge,
            old_values_reads: prometheus_client::metrics::counter::Counter,
            old_values_failed: prometheus_client::metrics::counter::Counter,
            old_values_rows: prometheus_client::metrics::counter::Counter,
            old_values_time: prometheus_client::metrics::counter::Counter,
            old_values_unknown: prometheus_client::metrics::counter::Counter,
            prepared: prometheus_client::metrics::gauge::Gauge,
            prepared_bytes: prometheus_client::metrics::gauge::Gauge,
            prepared_oldest: prometheus_client::metrics::gauge::Gauge,
            running: prometheus_client::metrics::gauge::Gauge,
            tables_out_of_sync: prometheus_client::metrics::gauge::Gauge,
            workers: prometheus_client::metrics::gauge::Gauge
    }
    implements! { LaneMetrics; Clone, Debug, Send, Sync }
    calls! {
        LaneMetrics::retried(&LaneMetrics, consumer::policy::Cause) -> ();
        LaneMetrics::retried_times(&LaneMetrics, &'static str, u64) -> ();
    }
    implements! { Metrics; Clone, Debug, Send, Sync }
    calls! {
        Metrics::new(&str, &mut prometheus_client::registry::Registry) -> Metrics;
        Metrics::lane(&Metrics, u32) -> LaneMetrics;
    }
    enumerates! { Operation; insert, update, delete, truncate }
    implements! { Operation; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::origin::{LaneOrigins, OriginPrivileges, flush_wal};
    async_calls! {
        flush_wal(&tokio_postgres::Client, &str, u32) -> Result<(), consumer::policy::Failure>;
    }
    implements! { LaneOrigins; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        LaneOrigins::new(u32, &str, uuid::Uuid, u32) -> LaneOrigins;
        LaneOrigins::anchor(&LaneOrigins) -> String;
        LaneOrigins::worker(&LaneOrigins, u32) -> String;
    }
    async_calls! {
        LaneOrigins::create_anchor(&LaneOrigins, &tokio_postgres::Client) -> Result<(),
            consumer::policy::Failure>;
        LaneOrigins::require_anchor(&LaneOrigins, &tokio_postgres::Client) -> Result<(),
            consumer::policy::Failure>;
        LaneOrigins::drop_all(&LaneOrigins, &tokio_postgres::Client) -> Result<u64,
            consumer::policy::Failure>;
    }
    implements! { OriginPrivileges; Clone, Debug, Send, Sync }
    calls! {
        OriginPrivileges::are_sufficient(&OriginPrivileges) -> bool;
        OriginPrivileges::warn(&OriginPrivileges) -> ();
        OriginPrivileges::finding(&OriginPrivileges, bool) -> schemas::finding::Finding;
    }
    async_calls! {
        OriginPrivileges::read(&tokio_postgres::Client) -> Result<OriginPrivileges,
            tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::pipeline::{run, run_with, run_with_options};
    async_calls! {
        run(consumer::Config, &mut prometheus_client::registry::Registry,
            tokio_util::sync::CancellationToken) -> Result<(), schemas::Stop>;
        run_with(consumer::Config, consumer::metrics::Metrics, tokio_util::sync::CancellationToken)
            -> Result<(), schemas::Stop>;
        run_with_options(consumer::Config, consumer::Options, consumer::metrics::Metrics,
            tokio_util::sync::CancellationToken) -> Result<(), schemas::Stop>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use std::time::Duration;
    use walbraid_consumer::policy::{
        Cause, Failure, Retry, Transient, Trouble, cause_of, from_server, kind_of,
    };
    calls! {
        cause_of(wire::SqlState) -> Option<(Cause, schemas::StopKind)>;
        from_server(&wire::ServerError) -> Failure;
        kind_of(wire::SqlState) -> schemas::StopKind;
    }
    enumerates! {
        Cause; Connection, Shutdown, Lock, Cancel, ReadOnly, DiskFull, Resources, OriginInUse,
            Kafka, Registry
    }
    implements! { Cause; Clone, Copy, Debug, Eq, Hash, PartialEq, Send, Sync }
    calls! { Cause::name(Cause) -> &'static str; }
    enumerates! { Failure; Transient(Transient), Definite(schemas::Stop), Fenced, Shutdown }
    implements! {
        Failure; Debug, From<kafka::Error>, From<rdkafka::error::KafkaError>,
            From<tokio_postgres::Error>, From<wire::Error>, Send, Sync
    }
    calls! {
        Failure::into_stop(Failure) -> schemas::Stop;
        Failure::is_for_want_of_origins(&Failure) -> bool;
        Failure::is_for_want_of_resources(&Failure) -> bool;
        Failure::transient(Cause, schemas::StopKind, String) -> Failure;
        Failure::definite(schemas::StopKind, String) -> Failure;
    }
    implements! { Retry; Debug, Send, Sync }
    calls! {
        Retry::new(&'static str) -> Retry;
        Retry::seen(&'static str, Trouble) -> Retry;
        Retry::failed(&mut Retry, &Transient) -> Duration;
        Retry::worked(&mut Retry) -> ();
        Retry::reason(&Retry) -> Option<&str>;
    }
    constructible! { Transient; cause: Cause, stop: schemas::Stop }
    implements! { Transient; Debug, Send, Sync }
    implements! { Trouble; Clone, Debug, Default, Send, Sync }
    calls! { Trouble::reason(&Trouble) -> Option<String>; }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::reason::Reason;
    constructible! { Reason; message: String, detail: Option<String>, hint: Option<String> }
    implements! { Reason; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Reason::of(String) -> Reason;
        Reason::parse(&str) -> Reason;
        Reason::text(&Reason) -> String;
        Reason::from(&schemas::Stop) -> Reason;
        Reason::from(&schemas::Notice) -> Reason;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_consumer::recording::{
        Answer, Attempt, Edge, Recording, Request, TRANSACTIONS_MAX, Transaction, Unit, answer,
        ask, withdraw,
    };
    constants! { TRANSACTIONS_MAX: usize; }
    async_calls! {
        answer(&tokio_postgres::Client, &Request) -> Result<Answer, consumer::policy::Failure>;
        ask(&tokio_postgres::Client, &str, usize, Duration) -> Result<Vec<Request>,
            consumer::policy::Failure>;
        withdraw(&tokio_postgres::Client, &Request) -> Result<(), consumer::policy::Failure>;
    }
    enumerates! { Answer; Unseen, Recording, Recorded(Recording), Lost }
    implements! { Answer; Clone, Debug, PartialEq, Send, Sync }
    constructible! {
        Attempt; worker: usize, sent_ms: u64, counted_ms: Option<u64>, turn_ms: Option<u64>,
            ended_ms: Option<u64>, end: String, cause: Option<String>
    }
    implements! {
        Attempt; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    constructible! { Edge; unit: Option<usize>, key: Option<String> }
    implements! {
        Edge; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    constructible! { Recording; duration_ms: u64, units: Vec<Unit> }
    implements! {
        Recording; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! { Request; lane: u32 }
    implements! { Request; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Transaction; xid: u32, commit_lsn: schemas::Lsn }
    implements! {
        Transaction; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! {
        Unit; unit: usize, transactions: Vec<Transaction>, tables: Vec<String>, changes: usize,
            dependence: String, edges: Vec<Edge>, edges_left_out: usize, formed_ms: u64,
            attempts: Vec<Attempt>, split: bool
    }
    implements! {
        Unit; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_consumer::recovery::{
        Coordinator, ErrorKind, Found, Payload, RecoveryError, Scope, Source, Store, Target,
    };
    implements! { Coordinator<super::traits::Probe, super::traits::Probe>; Debug, Send, Sync }
    calls! {
        Coordinator::new(super::traits::Probe, super::traits::Probe)
            -> Coordinator<super::traits::Probe, super::traits::Probe>;
    }
    async_calls! {
        Coordinator::prepare(&mut Coordinator<super::traits::Probe, super::traits::Probe>, &Source,
            &[bytes::Bytes]) -> Result<(), RecoveryError>;
        Coordinator::commit(&mut Coordinator<super::traits::Probe, super::traits::Probe>, &str,
            &str) -> Result<bool, RecoveryError>;
        Coordinator::rollback(&mut Coordinator<super::traits::Probe, super::traits::Probe>, &str,
            &str) -> Result<(), RecoveryError>;
        Coordinator::acknowledge_commit(&mut Coordinator<super::traits::Probe,
            super::traits::Probe>, &str, &str) -> Result<(), RecoveryError>;
    }
    enumerates! { ErrorKind; Constraint, Protocol, Store, Target }
    implements! { ErrorKind; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Found; source: Source, applied: bool }
    implements! { Found; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { Payload; Debug, Send, Sync }
    calls! { Payload::source(&Payload) -> &Source; }
    async_calls! {
        Payload::next(&mut Payload, &mut super::traits::Probe) -> Result<Option<bytes::Bytes>,
            RecoveryError>;
    }
    constructible! { RecoveryError; kind: ErrorKind, message: String, detail: Option<String> }
    implements! {
        RecoveryError; Clone, Debug, Display, Eq, From<tokio_postgres::Error>, PartialEq, Send,
            Sync, std::error::Error
    }
    calls! { RecoveryError::new(ErrorKind, String) -> RecoveryError; }
    constructible! { Source; slot: String, gid: String, xid: u32, prepare_lsn: schemas::Lsn }
    implements! { Source; Clone, Debug, Display, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::path::PathBuf;
    use walbraid_consumer::recovery::directory::{DirectoryScope, DirectoryStore};
    implements! { DirectoryScope; Debug, Send, Sync, consumer::recovery::Scope }
    implements! { DirectoryStore; Clone, Debug, Send, Sync, consumer::recovery::Store }
    calls! { DirectoryStore::new(PathBuf) -> DirectoryStore; }
};

const _: () = {
    use std::sync::Arc;
    use walbraid_consumer::recovery::table::{TableScope, TableStore};
    implements! { TableScope; Send, Sync, consumer::recovery::Scope }
    calls! { TableScope::sql(&TableScope) -> &wire::Sql; }
    implements! { TableStore; Clone, Send, Sync, consumer::recovery::Store }
    calls! { TableStore::new(Arc<wire::Sql>, i32, String) -> TableStore; }
};

const _: () = {
    use std::sync::Arc;
    use walbraid_consumer::registry::Tables;
    implements! { Tables; Send, Sync }
    calls! {
        Tables::new(&schemas::Registry, &str) -> Result<Tables, consumer::policy::Failure>;
        Tables::seen(Tables, consumer::policy::Trouble) -> Tables;
        Tables::is_envelope(&Tables, i32) -> bool;
    }
    async_calls! {
        Tables::get(&mut Tables, &schemas::TableRef, &tokio_util::sync::CancellationToken,
            &consumer::metrics::LaneMetrics) -> Result<Arc<schemas::Table>,
            consumer::policy::Failure>;
        Tables::check_envelope(&mut Tables, i32, bool, &tokio_util::sync::CancellationToken,
            &consumer::metrics::LaneMetrics) -> Result<(), consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::schema::{
        FUNCTIONS, Installed, SETUP_FUNCTIONS, STEPS, VERSION, install, remove, require,
        rights_sql, version,
    };
    constants! { FUNCTIONS: &[&str]; SETUP_FUNCTIONS: &[&str]; VERSION: i32; }
    constants! { STEPS: [&str; VERSION as usize]; }
    calls! { rights_sql(&str, u32) -> Vec<String>; }
    async_calls! {
        install(&tokio_postgres::Client) -> Result<Installed, consumer::policy::Failure>;
        remove(&tokio_postgres::Client) -> Result<bool, consumer::policy::Failure>;
        require(&tokio_postgres::Client) -> Result<(), consumer::policy::Failure>;
        version(&tokio_postgres::Client) -> Result<Option<i32>, consumer::policy::Failure>;
    }
    enumerates! { Installed; Made, Upgraded, Found }
    implements! { Installed; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::seek::{Search, Seen, Start, Wanted};
    implements! { Search; Debug, Send, Sync }
    calls! {
        Search::new(i64, i64, i64, Option<i64>) -> Search;
        Search::wanted(&mut Search) -> Wanted;
        Search::seen(&mut Search, Option<Seen>) -> ();
        Search::back(i64, i64) -> Start;
    }
    constructible! { Seen; offset: i64, side: schemas::chain::Side }
    implements! { Seen; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Start; offset: i64, is_beginning: bool }
    implements! { Start; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Wanted; Look(i64), Start(Start) }
    implements! { Wanted; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::SystemTime;
    use walbraid_consumer::state::{LaneRow, LaneState};
    constructible! {
        LaneRow; state: LaneState, since: SystemTime, applied_lsn: schemas::Lsn,
            applied_commit_time_us: Option<i64>, quiet_until_lsn: Option<schemas::Lsn>,
            transactions_applied: i64, member: String, large: Option<String>
    }
    implements! { LaneRow; Clone, Debug, Send, Sync }
    calls! { LaneRow::enter(&mut LaneRow, LaneState) -> (); }
    async_calls! {
        LaneRow::write(&LaneRow, &wire::Sql, &consumer::fence::Ownership, schemas::Lsn)
            -> Result<(), consumer::policy::Failure>;
    }
    enumerates! {
        LaneState; Idle, Running, Retrying { reason: String }, ProducerStopped(schemas::Notice),
            Stopped(schemas::Stop)
    }
    implements! { LaneState; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        LaneState::name(&LaneState) -> &'static str;
        LaneState::reason(&LaneState) -> Option<consumer::reason::Reason>;
        LaneState::stop_kind(&LaneState) -> Option<&str>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use std::time::SystemTime;
    use walbraid_consumer::status::{
        LaneStatus, PreparedStatus, PreparedTransaction, order, prepared, reached, read,
    };
    async_calls! {
        order(&tokio_postgres::Client, &str) -> Result<consumer::config::LaneOrder,
            consumer::policy::Failure>;
        prepared(&wire::Sql, &str, u32) -> Result<PreparedStatus, consumer::policy::Failure>;
        reached(&tokio_postgres::Client, &str) -> Result<schemas::Lsn, consumer::policy::Failure>;
        read(&tokio_postgres::Client, &str) -> Result<Vec<LaneStatus>, consumer::policy::Failure>;
    }
    constructible! {
        LaneStatus; lane: u32, state: String, since: SystemTime,
            reason: Option<consumer::reason::Reason>, stop_kind: Option<String>,
            applied_lsn: schemas::Lsn, flushed_lsn: schemas::Lsn, quiet_until_lsn: schemas::Lsn,
            applied_commit_time: Option<SystemTime>, transactions_applied: i64,
            member: Option<String>, age: Duration
    }
    implements! { LaneStatus; Clone, Debug, PartialEq, Send, Sync }
    calls! {
        LaneStatus::reached_lsn(&LaneStatus) -> schemas::Lsn;
        LaneStatus::is_of_producer(&LaneStatus) -> bool;
    }
    constructible! {
        PreparedStatus; transactions: i64, bytes: i64, oldest: Vec<PreparedTransaction>
    }
    implements! { PreparedStatus; Clone, Debug, Default, PartialEq, Send, Sync }
    constructible! {
        PreparedTransaction; lane: u32, gid: String, xid: i64, prepare_lsn: schemas::Lsn,
            age: Duration, bytes: i64
    }
    implements! { PreparedTransaction; Clone, Debug, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::stream::{
        Announced, Stream, announce, claim_topic, create, database_oid, find, find_any, lanes,
        made_topic, mark_copy, origins, remove, require,
    };
    calls! { origins(u32, &Stream, u32) -> consumer::origin::LaneOrigins; }
    async_calls! {
        announce(&tokio_postgres::Client, &Stream) -> Result<Announced, consumer::policy::Failure>;
        claim_topic(&tokio_postgres::Client, &str) -> Result<(), consumer::policy::Failure>;
        create(&tokio_postgres::Client, &Stream, u32) -> Result<(), consumer::policy::Failure>;
        database_oid(&tokio_postgres::Client) -> Result<u32, consumer::policy::Failure>;
        find(&tokio_postgres::Client, &str) -> Result<Option<Stream>, consumer::policy::Failure>;
        find_any(&tokio_postgres::Client, &str) -> Result<Option<(Stream, bool)>,
            consumer::policy::Failure>;
        lanes(&tokio_postgres::Client, &str) -> Result<Vec<u32>, consumer::policy::Failure>;
        made_topic(&tokio_postgres::Client, &str) -> Result<bool, consumer::policy::Failure>;
        mark_copy(&tokio_postgres::Client, &str, schemas::Lsn) -> Result<(),
            consumer::policy::Failure>;
        remove(&tokio_postgres::Client, &str) -> Result<bool, consumer::policy::Failure>;
        require(&tokio_postgres::Client, &str) -> Result<Stream, consumer::policy::Failure>;
    }
    enumerates! { Announced; New, Unfinished(schemas::Incarnation), Ready(Box<Stream>) }
    implements! { Announced; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Stream; name: String, incarnation: schemas::Incarnation,
            publisher_system_identifier: String, publisher_database: String, slot: String,
            topic: String, start_lsn: schemas::Lsn
    }
    implements! { Stream; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! { Stream::other_than(&Stream, &Stream) -> Option<schemas::Stop>; }
};

const _: () = {
    use walbraid_consumer::stream_recovery::{begin, restart};
    async_calls! {
        begin(&tokio_postgres::Client, &str) -> Result<(), consumer::policy::Failure>;
        restart(&wire::Sql, &consumer::stream::Stream, &consumer::stream::Stream,
            &[schemas::chain::Position]) -> Result<(), consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use std::time::Duration;
    use std::time::SystemTime;
    use walbraid_consumer::table_sync::{
        Deferred, Progress, Reason, State, defer, deferred, due, is_copied_automatically, read,
        request, reset, settled_holders,
    };
    calls! { is_copied_automatically(&consumer::marks::Mark, &consumer::Options) -> bool; }
    async_calls! {
        defer(&wire::Sql, &str, Option<&schemas::inventory::TableName>, &str) -> Result<(),
            consumer::policy::Failure>;
        deferred(&wire::Sql, &str) -> Result<Vec<Deferred>, consumer::policy::Failure>;
        due(&wire::Sql, &str, &consumer::Options) -> Result<Vec<schemas::inventory::TableName>,
            consumer::policy::Failure>;
        read(&wire::Sql, &str) -> Result<Vec<Progress>, consumer::policy::Failure>;
        request(&wire::Sql, &str, &[schemas::inventory::TableName], Reason) -> Result<(),
            consumer::policy::Failure>;
        reset(&wire::Sql, &str) -> Result<(), consumer::policy::Failure>;
        settled_holders(&wire::Sql, &str) -> Result<Vec<consumer::holder::Holder>,
            consumer::policy::Failure>;
    }
    readable! {
        Deferred; id: i32, table: Option<schemas::inventory::TableName>, statement: String,
            error: Option<String>
    }
    implements! { Deferred; Clone, Debug, PartialEq, Send, Sync }
    readable! {
        Progress; table: schemas::inventory::TableName, state: State, reason: Reason, rows: u64,
            bytes: u64, rows_total: Option<u64>, time_left: Option<Duration>,
            snapshot_lsn: Option<schemas::Lsn>, requested_at: SystemTime,
            finished_at: Option<SystemTime>, error: Option<String>, failures: u32
    }
    implements! { Progress; Clone, Debug, PartialEq, Send, Sync }
    enumerates! { Reason; Initial, Resync, OutOfSync; _ }
    implements! { Reason; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { Reason::name(Reason) -> &'static str; }
    enumerates! { State; Pending, Copying, CatchingUp, Ready; _ }
    implements! { State; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
    calls! { State::name(State) -> &'static str; }
};

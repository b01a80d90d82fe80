//! The public items of `walbraid_consumer` in release dfd883b, from the root to `marks`.

use walbraid_apply as apply;
use walbraid_consumer as consumer;
use walbraid_kafka as kafka;
use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use walbraid_consumer::{Config, Options, run, run_with, run_with_options};
    aliases! { Config = consumer::config::Config; Options = consumer::config::Options; }
    async_calls! {
        run(Config, &mut prometheus_client::registry::Registry, tokio_util::sync::CancellationToken)
            -> Result<(), schemas::Stop>;
        run_with(Config, consumer::metrics::Metrics, tokio_util::sync::CancellationToken)
            -> Result<(), schemas::Stop>;
        run_with_options(Config, Options, consumer::metrics::Metrics,
            tokio_util::sync::CancellationToken) -> Result<(), schemas::Stop>;
    }
};

const _: () = {
    use std::collections::HashMap;
    use std::ops::Deref;
    use walbraid_consumer::catalogue::{Session, fingerprints, read, read_with_keys};
    async_calls! {
        fingerprints(&tokio_postgres::Client, &[u32]) -> Result<HashMap<u32, String>,
            consumer::policy::Failure>;
        read(&Session, &str, &str) -> Result<Option<apply::relation::Relation>,
            consumer::policy::Failure>;
        read_with_keys(&Session, &str, &str) -> Result<Option<apply::relation::Relation>,
            consumer::policy::Failure>;
    }
    implements! { Session; Deref, Send, Sync }
    async_calls! {
        Session::fingerprints(&Session, &[u32]) -> Result<HashMap<u32, String>,
            consumer::policy::Failure>;
        Session::new(wire::Sql) -> Result<Session, consumer::policy::Failure>;
        Session::for_lookups(wire::Sql) -> Result<Session, consumer::policy::Failure>;
        Session::close(Session) -> ();
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use walbraid_consumer::client::{Clients, FORCED, ReaderContext};
    constants! { FORCED: &[&str]; }
    constructible! {
        Clients; properties: BTreeMap<String, String>, group_id: String, queue_bytes: usize
    }
    implements! { Clients; Clone, Debug, Send, Sync }
    calls! {
        Clients::member(&Clients, Option<&str>) -> rdkafka::config::ClientConfig;
        Clients::reader(&Clients) -> rdkafka::config::ClientConfig;
        Clients::looker(&Clients) -> rdkafka::config::ClientConfig;
    }
    implements! { ReaderContext; Debug, Default, Send, Sync }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::time::Duration;
    use walbraid_consumer::config::{
        Ack, Apply, Bundle, Config, ConflictType, Conflicts, Kafka, LaneOrder, OnMissing, Options,
        Pattern, PatternError, Registry, Resolution, Rules, Subscriber, Workers, is_work_table,
    };
    aliases! {
        ConflictType = apply::resolution::ConflictType; OnMissing = apply::coordinator::OnMissing;
            Registry = schemas::registry::Registry; Resolution = apply::resolution::Resolution;
            Rules = apply::resolution::Rules; Workers = apply::pace::Workers;
    }
    calls! { is_work_table(&str, &str) -> bool; }
    enumerates! { Ack; Flushed, Applied, Replicated }
    implements! { Ack; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! {
        Apply; workers: Workers, parallel_safe: Vec<String>, resolver: bool,
            group_transactions_max: usize, on_missing: OnMissing, ack: Ack, truncate_cascade: bool,
            flush_interval_ms: u64, prepared_age_warning_ms: u64, memory_bytes: usize,
            run_idle_timeout_ms: u64, spare_ms: u64
    }
    implements! { Apply; Clone, Debug, Default, Send, Sync }
    readable! { Bundle; lanes: Vec<u32>, lane_count: u32, order: LaneOrder }
    implements! { Bundle; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        Bundle::first(&Bundle) -> u32;
        Bundle::is_leader(&Bundle) -> bool;
        Bundle::peers(&Bundle) -> _;
        Bundle::has_peers(&Bundle) -> bool;
    }
    constructible! {
        Config; stream: String, subscriber: Subscriber, kafka: Kafka, registry: Registry,
            apply: Apply, shutdown_timeout_ms: u64
    }
    implements! { Config; Clone, Debug, Send, Sync }
    calls! { Config::group_id(&Config) -> String; }
    readable! {
        Conflicts; rules: Rules, tables: Vec<(Pattern, Rules)>, feedback_slots: Vec<String>,
            max_retention: Duration, max_clock_skew: Duration, log_retention: Duration,
            log_rows_max: u32
    }
    implements! { Conflicts; Clone, Debug, Default, Send, Sync }
    calls! {
        Conflicts::rules_for(&Conflicts, &str, &str) -> Rules;
        Conflicts::any(&Conflicts, fn(&Rules) -> bool) -> bool;
        Conflicts::reads_origins(&Conflicts) -> bool;
    }
    constructible! {
        Kafka; properties: BTreeMap<String, String>, topic: String, group_id: Option<String>
    }
    implements! { Kafka; Clone, Debug, Send, Sync }
    enumerates! { LaneOrder; Total, Dependency; _ }
    implements! { LaneOrder; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        LaneOrder::name(LaneOrder) -> &'static str;
        LaneOrder::from_name(&str) -> Option<LaneOrder>;
    }
    readable! {
        Options; registry: kafka::registry::RegistryOptions, conflicts: Conflicts,
            snapshot: schemas::SnapshotSettings, lane_order: LaneOrder,
            workers_total: Option<usize>, exclude_tables: Vec<Pattern>,
            allow_narrowing: Vec<Pattern>, require_origins: bool
    }
    implements! { Options; Clone, Debug, Default, Send, Sync }
    calls! {
        Options::needs_origins(&Options) -> bool;
        Options::excludes(&Options, &str, &str) -> bool;
        Options::allows_narrowing(&Options, &str, &str, &str) -> bool;
    }
    implements! { Pattern; Clone, Debug, Display, Eq, PartialEq, Send, Sync }
    calls! {
        Pattern::of_tables(&str) -> Result<Pattern, PatternError>;
        Pattern::of_columns(&str) -> Result<Pattern, PatternError>;
        Pattern::matches_table(&Pattern, &str, &str) -> bool;
        Pattern::matches_column(&Pattern, &str, &str, &str) -> bool;
    }
    enumerates! { PatternError; OpenQuote, EmptyName, TooManyNames; _ }
    implements! {
        PatternError; Clone, Copy, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error
    }
    constructible! {
        Subscriber; connect: wire::ConnectOptions, statement_timeout_ms: u64, lock_timeout_ms: u64,
            answer_timeout_ms: u64
    }
    implements! { Subscriber; Clone, Debug, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::conflicts::{
        Filter, counts, mark_copied, read, request_skip, require_commit_times, track_deletes,
    };
    async_calls! {
        counts(&tokio_postgres::Client, &str, &Filter) -> Result<Vec<(String, i64)>,
            consumer::policy::Failure>;
        mark_copied(&tokio_postgres::Client, &str) -> Result<(), consumer::policy::Failure>;
        read(&tokio_postgres::Client, &str, &Filter, u32) -> Result<Vec<serde_json::Value>,
            consumer::policy::Failure>;
        request_skip(&tokio_postgres::Client, &str, schemas::Lsn) -> Result<u32,
            consumer::policy::Failure>;
        require_commit_times(&tokio_postgres::Client, &str) -> Result<(),
            consumer::policy::Failure>;
        track_deletes(&wire::Sql, &str, &consumer::Options) -> Result<usize,
            consumer::policy::Failure>;
    }
    readable! { Filter; conflict: Option<consumer::config::ConflictType>, table: Option<String> }
    implements! { Filter; Clone, Debug, Default, Send, Sync }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::time::SystemTime;
    use walbraid_consumer::explain::{
        Counted, CrossLaneWait, Explained, LaneCounts, LaneExplained, LaneShare, Routed, Serial,
        TableExplained, Transactions, Wait, read, read_shares,
    };
    async_calls! {
        read(&tokio_postgres::Client, &str) -> Result<Vec<LaneExplained>,
            consumer::policy::Failure>;
        read_shares(&tokio_postgres::Client, &str) -> Result<Vec<LaneShare>,
            consumer::policy::Failure>;
    }
    constructible! { Counted; since: SystemTime, updated: SystemTime, explained: Explained }
    implements! { Counted; Clone, Debug, PartialEq, Send, Sync }
    readable! {
        CrossLaneWait; table: Option<String>, cause: String, transactions: u64, waits: u64,
            waited_ms: u64
    }
    implements! {
        CrossLaneWait; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! {
        Explained; workers: usize, transaction_us: Option<u64>, busy_us: u64, units: u64,
            transactions: Transactions, tables: Vec<TableExplained>, serial: Vec<Serial>,
            reruns: BTreeMap<String, u64>
    }
    implements! {
        Explained; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! { LaneCounts; waits: Vec<CrossLaneWait>, routed: Vec<Routed> }
    implements! {
        LaneCounts; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! { LaneExplained; lane: u32, member: Option<String>, counted: Option<Counted> }
    implements! { LaneExplained; Clone, Debug, PartialEq, Send, Sync }
    readable! { LaneShare; lane: u32, engine: u32, transactions: u64, counts: LaneCounts }
    implements! { LaneShare; Clone, Debug, Default, PartialEq, Send, Sync }
    readable! { Routed; lane: u32, table: String, transactions: u64 }
    implements! {
        Routed; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! { Serial; key: String, reason: String, remedy: String, transactions: u64 }
    implements! {
        Serial; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    constructible! {
        TableExplained; table: String, transactions: u64, parallel: u64, waited: u64, alone: u64,
            waits: Vec<Wait>, serial: Vec<Serial>
    }
    implements! {
        TableExplained; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    constructible! {
        Transactions; in_order: u64, no_conflict: u64, conflict: u64, unknown: u64, barrier: u64,
            serial: u64, behind_alone: u64
    }
    implements! {
        Transactions; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        Transactions::looked_at(&Transactions) -> u64;
        Transactions::all(&Transactions) -> u64;
    }
    constructible! { Wait; key: String, transactions: u64 }
    implements! {
        Wait; Clone, Debug, PartialEq, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
};

const _: () = {
    use walbraid_consumer::fan_out::{announce, start, subscriber_id};
    async_calls! {
        announce(&tokio_postgres::Client, &consumer::stream::Stream) -> Result<String,
            consumer::policy::Failure>;
        start(&tokio_postgres::Client, &consumer::stream::Stream, &[schemas::chain::Position])
            -> Result<(), consumer::policy::Failure>;
        subscriber_id(&tokio_postgres::Client, &str) -> Result<Option<String>,
            consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_consumer::fence::{
        LOCK_CLASS, LaneKey, Ownership, Taken, owned_sql, share_sql, take,
    };
    constants! { LOCK_CLASS: i32; }
    calls! {
        owned_sql(&Ownership) -> String;
        share_sql(&Ownership) -> String;
    }
    async_calls! {
        take(&tokio_postgres::Client, &consumer::origin::LaneOrigins, &LaneKey, uuid::Uuid, i64,
            Option<Duration>, &tokio_util::sync::CancellationToken) -> Result<Taken,
            consumer::policy::Failure>;
    }
    constructible! { LaneKey; stream: &str, lane: u32, start_lsn: schemas::Lsn }
    implements! { LaneKey; Clone, Copy, Debug, Send, Sync }
    constructible! { Ownership; lane_id: i32, epoch: i64, owner: uuid::Uuid }
    implements! { Ownership; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Taken; ownership: Ownership, applied_lsn: schemas::Lsn, claim_offset: i64,
            options_hash: Option<i64>, transactions_applied: i64
    }
    implements! { Taken; Clone, Debug, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::fetch::{Batch, Reader, Record, Run};
    enumerates! {
        Batch; Records(Vec<Record>), OutOfRange, Trouble(consumer::policy::Failure), Answered
    }
    implements! { Batch; Debug, Send, Sync }
    implements! { Reader; Send, Sync }
    calls! {
        Reader::open(&consumer::client::Clients, &str, i32) -> Result<Reader,
            consumer::policy::Failure>;
        Reader::start(&Reader, i64) -> Result<Run, consumer::policy::Failure>;
    }
    async_calls! {
        Reader::ends(&Reader) -> Result<(i64, i64), consumer::policy::Failure>;
        Reader::partitions(&Reader) -> Result<usize, consumer::policy::Failure>;
        Reader::seek(&Reader, schemas::chain::Position, Option<i64>)
            -> Result<consumer::seek::Start, consumer::policy::Failure>;
        Reader::close(Reader) -> ();
    }
    constructible! { Record; offset: i64, payload: bytes::Bytes }
    implements! { Record; Clone, Debug, Send, Sync }
    readable! { Run; batches: tokio::sync::mpsc::Receiver<Batch> }
    implements! { Run; Send, Sync }
    async_calls! { Run::stop(Run) -> (); }
};

const _: () = {
    use walbraid_consumer::flusher::Ack;
    aliases! { Ack = consumer::config::Ack; }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_consumer::group::{Group, MemberContext, Membership, is_given_up};
    calls! { is_given_up(&rdkafka::error::KafkaError) -> bool; }
    implements! { Group; Send, Sync }
    calls! {
        Group::join(&consumer::client::Clients, &str,
            tokio::sync::mpsc::UnboundedSender<Membership>) -> Result<Group,
            consumer::policy::Failure>;
        Group::is_in_trouble(&Group) -> bool;
    }
    async_calls! {
        Group::commit_and_ask(&Group, i32, i64) -> rdkafka::error::KafkaResult<()>;
        Group::committed(&Group, i32, Duration) -> rdkafka::error::KafkaResult<Option<i64>>;
        Group::ended(&Group) -> ();
        Group::leave(Group, Duration) -> ();
    }
    implements! { MemberContext; Send, Sync }
    enumerates! {
        Membership; Assigned(Vec<i32>), Revoked { partitions: Vec<i32>, lost: bool,
            released: std::sync::mpsc::SyncSender<()> }, Answered, Trouble(
            rdkafka::error::KafkaError), Refused(schemas::Stop)
    }
    implements! { Membership; Debug, Send, Sync }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use walbraid_consumer::hold::{Answer, Phase, Progress, Request, is_available, progress};
    aliases! { Progress = BTreeMap<u32, schemas::Lsn>; }
    async_calls! {
        is_available(&tokio_postgres::Client) -> Result<bool, tokio_postgres::Error>;
        progress(&tokio_postgres::Client, &str) -> Result<Progress, tokio_postgres::Error>;
    }
    readable! {
        Answer; id: u32, phase: Phase, lanes: Vec<u32>, last_visible: schemas::Lsn,
            first_hidden: Option<schemas::Lsn>, covered: schemas::Lsn, has_failed: bool
    }
    implements! {
        Answer; Clone, Debug, Default, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    calls! { Answer::matches(&Answer, &Progress) -> bool; }
    enumerates! { Phase; Listen, Pause, Advance, Release; _ }
    implements! {
        Phase; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        Request; id: u32, phase: Phase, xmax: Option<u32>, in_progress: Vec<u32>,
            wal_end: schemas::Lsn
    }
    implements! {
        Request; Clone, Debug, Default, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    async_calls! {
        Request::open(&tokio_postgres::Client, &str) -> Result<Option<Request>,
            tokio_postgres::Error>;
        Request::exchange(&Request, &tokio_postgres::Client, &str, bool)
            -> Result<Option<Vec<Answer>>, tokio_postgres::Error>;
        Request::close(&Request, &tokio_postgres::Client, &str) -> Result<(),
            tokio_postgres::Error>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::holder::{Holder, holders};
    async_calls! {
        holders(&tokio_postgres::Client, &str) -> Result<Vec<Holder>, consumer::policy::Failure>;
    }
    constructible! { Holder; lane: u32, pid: i32, role: Option<String>, may_be_ended: bool }
    implements! { Holder; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_consumer::inspect::Published;
    implements! { Published; Clone, Debug, Send, Sync }
    calls! {
        Published::is_mirrored(&Published) -> bool;
        Published::table(&Published) -> &schemas::Table;
    }
    async_calls! {
        Published::read(&tokio_postgres::Client, &[String]) -> Result<Vec<Published>,
            tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::conflicts::{is_two_way, pair, subscriber};
    calls! { is_two_way(&consumer::Options) -> bool; }
    async_calls! {
        pair(&wire::Sql, &wire::Sql, &consumer::Options, &[consumer::inspect::Published])
            -> Result<Vec<schemas::finding::Finding>, consumer::policy::Failure>;
        subscriber(&wire::Sql, &str, &consumer::Options) -> Result<Vec<schemas::finding::Finding>,
            consumer::policy::Failure>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::sequences::check;
    async_calls! {
        check(&tokio_postgres::Client, &consumer::Options, &[consumer::inspect::Published])
            -> Result<Vec<schemas::finding::Finding>, tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::server::{
        SCHEMA, check, check_for_setup, missing_schema, origins, other_owner, schema_privileges,
    };
    constants! { SCHEMA: &str; }
    async_calls! {
        check(&wire::Sql, &mut Vec<schemas::finding::Finding>) -> Result<(), tokio_postgres::Error>;
        check_for_setup(&wire::Sql) -> Result<Vec<schemas::finding::Finding>,
            tokio_postgres::Error>;
        missing_schema(&wire::Sql) -> Result<Option<schemas::finding::Finding>,
            tokio_postgres::Error>;
        origins(&wire::Sql, usize) -> Result<schemas::finding::Finding, tokio_postgres::Error>;
        other_owner(&wire::Sql, &str) -> Result<Option<schemas::finding::Finding>,
            consumer::policy::Failure>;
        schema_privileges(&wire::Sql) -> Result<Option<schemas::finding::Finding>,
            tokio_postgres::Error>;
    }
};

const _: () = {
    use walbraid_consumer::inspect::tables::{check, scanned_in_full};
    async_calls! {
        check(wire::Sql, &consumer::Options, &[consumer::inspect::Published])
            -> Result<Vec<schemas::finding::Finding>, consumer::policy::Failure>;
        scanned_in_full(wire::Sql, &consumer::Options, &[consumer::inspect::Published])
            -> Result<Vec<String>, consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_consumer::inspect::tail::{Piece, Start, Tail};
    readable! {
        Piece; lane: u32, end_lsn: schemas::Lsn, part: schemas::Part,
            tables: Vec<Arc<schemas::Table>>
    }
    implements! { Piece; Debug, Send, Sync }
    enumerates! { Start; Lsn(schemas::Lsn), Recent(u32); _ }
    implements! { Start; Clone, Copy, Debug, Send, Sync }
    implements! { Tail; Send, Sync }
    async_calls! {
        Tail::open(&consumer::Config, &consumer::Options, Start, bool) -> Result<Option<Tail>,
            consumer::policy::Failure>;
        Tail::next_piece(&mut Tail) -> Result<Option<Piece>, consumer::policy::Failure>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::time::SystemTime;
    use walbraid_consumer::marks::{
        Mark, REPAIR_HINT, UPGRADE_HINT, clear, is_available, pending, published_tables, read,
        set_baseline,
    };
    constants! { REPAIR_HINT: &str; UPGRADE_HINT: &str; }
    async_calls! {
        clear(&wire::Sql, &str, &Mark) -> Result<(), consumer::policy::Failure>;
        is_available(&tokio_postgres::Client) -> Result<bool, consumer::policy::Failure>;
        pending(&tokio_postgres::Client, &str, &schemas::inventory::Inventory, &consumer::Options)
            -> Result<Vec<Mark>, consumer::policy::Failure>;
        published_tables(&tokio_postgres::Client, &str)
            -> Result<Option<Vec<schemas::inventory::TableName>>, consumer::policy::Failure>;
        read(&wire::Sql, &str) -> Result<Vec<Mark>, consumer::policy::Failure>;
        set_baseline(&tokio_postgres::Client, &str, schemas::inventory::Inventory) -> Result<(),
            consumer::policy::Failure>;
    }
    readable! {
        Mark; table: schemas::inventory::TableName, cause: String, subject: String, reason: String,
            since: SystemTime, withheld: Option<String>
    }
    implements! { Mark; Clone, Debug, Display, PartialEq, Send, Sync }
    calls! {
        Mark::new(schemas::inventory::TableName, &str, String) -> Mark;
        Mark::about(Mark, String) -> Mark;
    }
};

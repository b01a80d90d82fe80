//! The public items of `walbraid_producer` in release dfd883b.

use walbraid_decode as decode;
use walbraid_kafka as kafka;
use walbraid_producer as producer;
use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use walbraid_producer::{
        Concern, Config, Finding, Options, Standing, drop_subjects, enable_failover,
        failover_findings, first_heartbeat, first_heartbeat_with_options, log_start,
        reach_registry, run, run_with_options, take_inventory,
    };
    aliases! {
        Concern = producer::finding::Concern; Config = producer::config::Config;
            Finding = producer::finding::Finding; Options = producer::config::Options;
            Standing = producer::finding::Standing;
    }
    calls! {
        run(Config, &mut prometheus_client::registry::Registry, tokio_util::sync::CancellationToken)
            -> _;
        run_with_options(Config, Options, &mut prometheus_client::registry::Registry,
            tokio_util::sync::CancellationToken) -> _;
    }
    async_calls! {
        drop_subjects(&Config, &[(String, String)]) -> Result<Vec<String>, schemas::Stop>;
        enable_failover(&wire::Sql, &producer::config::Publisher) -> Result<bool, wire::Error>;
        failover_findings(&wire::Sql, &producer::config::Publisher)
            -> Result<Vec<schemas::finding::Finding>, wire::Error>;
        first_heartbeat(&Config, schemas::Incarnation, u32, schemas::Lsn) -> Result<(),
            schemas::Stop>;
        first_heartbeat_with_options(&Config, &Options, schemas::Incarnation, u32, schemas::Lsn)
            -> Result<(), schemas::Stop>;
        log_start(&Config, schemas::Incarnation) -> Result<schemas::Lsn, schemas::Stop>;
        reach_registry(&Config) -> Result<(), schemas::Stop>;
        take_inventory(&producer::config::Publisher) -> Result<schemas::inventory::Inventory,
            wire::Error>;
    }
};

const _: () = {
    use walbraid_producer::check::{check, registry};
    async_calls! {
        check(&producer::Config) -> Vec<producer::Finding>;
        registry(&producer::Config) -> Option<schemas::Stop>;
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::path::PathBuf;
    use std::sync::Arc;
    use walbraid_producer::config::{
        Config, Intervals, Kafka, Limits, Options, Publisher, RECORD_BYTES_MIN, Registry,
        RegistryOptions, ResumePoint, ResumeSource, Routing, Streaming, spool_directory,
    };
    aliases! {
        Registry = schemas::registry::Registry; RegistryOptions = kafka::registry::RegistryOptions;
            Streaming = decode::decoder::Streaming;
    }
    constants! { RECORD_BYTES_MIN: usize; }
    calls! { spool_directory() -> PathBuf; }
    constructible! {
        Config; stream: String, publisher: Publisher, kafka: Kafka, registry: Registry,
            limits: Limits, intervals: Intervals
    }
    implements! { Config; Clone, Debug, Send, Sync }
    constructible! {
        Intervals; status_interval_ms: u64, heartbeat_interval_ms: u64,
            heartbeat_idle_interval_ms: u64, receive_timeout_ms: u64, stall_warning_ms: u64,
            retry_backoff_max_ms: u64, shutdown_timeout_ms: u64
    }
    implements! { Intervals; Clone, Debug, Default, Send, Sync }
    constructible! {
        Kafka; properties: BTreeMap<String, String>, topic: String, lane: i32, partitions: i32,
            replication_factor: i32, retention_ms: i64
    }
    implements! { Kafka; Clone, Debug, Send, Sync }
    constructible! {
        Limits; publish_memory_bytes: usize, receive_buffer_bytes: usize,
            record_bytes_max: Option<usize>, transaction_memory_bytes: usize,
            buffer_memory_bytes: usize, spool_directory: PathBuf
    }
    implements! { Limits; Clone, Debug, Default, Send, Sync }
    readable! {
        Options; registry: RegistryOptions, snapshot: schemas::SnapshotSettings, standby: bool,
            resume: Option<Arc<dyn ResumeSource>>, routing: Option<Routing>
    }
    implements! { Options; Clone, Debug, Default, Send, Sync }
    constructible! {
        Publisher; connect: wire::ConnectOptions, publications: Vec<String>, slot: String,
            streaming: Option<Streaming>, two_phase: bool, failover: bool, local_origin_only: bool,
            slot_lock_timeout_ms: u32
    }
    implements! { Publisher; Clone, Debug, Send, Sync }
    readable! {
        ResumePoint; incarnation: schemas::Incarnation, system_identifier: String, slot: String,
            applied_lsn: schemas::Lsn, quiet_until_lsn: schemas::Lsn, claim_number: i64
    }
    implements! { ResumePoint; Clone, Debug, Send, Sync }
    calls! { ResumePoint::new(schemas::Incarnation, String, String, schemas::Lsn) -> ResumePoint; }
    readable! { Routing; key: String, table_keys: BTreeMap<String, String> }
    implements! { Routing; Clone, Debug, Default, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::finding::{Concern, Finding, Standing};
    constructible! { Concern; message: String, detail: String, hint: Option<String> }
    implements! { Concern; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Finding; subject: String, standing: Standing }
    implements! {
        Finding; Clone, Debug, Eq, From<schemas::finding::Finding>, PartialEq, Send, Sync
    }
    calls! {
        Finding::good(String) -> Finding;
        Finding::bad(String, schemas::Stop) -> Finding;
        Finding::of(String, Option<schemas::Stop>) -> Finding;
        Finding::doubtful(String, String, String, Option<String>) -> Finding;
    }
    enumerates! { Standing; Good, Doubtful(Concern), Bad(schemas::Stop) }
    implements! { Standing; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::SystemTime;
    use walbraid_producer::inspect::{
        Sample, committed_lsn, file_nodes, kafka_findings, prepared_transactions, published_tables,
        publisher_findings, slot_has_changes, spool_finding, wal_position,
    };
    async_calls! {
        committed_lsn(&tokio_postgres::Client) -> Result<schemas::Lsn, wire::Error>;
        file_nodes(&tokio_postgres::Client, &[String]) -> Result<Vec<Option<u32>>, wire::Error>;
        kafka_findings(&producer::Config) -> Vec<schemas::finding::Finding>;
        prepared_transactions(&tokio_postgres::Client) -> Result<Vec<(String, i64)>, wire::Error>;
        published_tables(&tokio_postgres::Client, &[String]) -> Result<Vec<(String, String)>,
            wire::Error>;
        publisher_findings(&producer::Config) -> Vec<schemas::finding::Finding>;
        slot_has_changes(&tokio_postgres::Client, &producer::config::Publisher, schemas::Lsn)
            -> Result<Option<bool>, wire::Error>;
        spool_finding(&producer::Config) -> Option<schemas::finding::Finding>;
        wal_position(&tokio_postgres::Client) -> Result<(schemas::Lsn, SystemTime), wire::Error>;
    }
    implements! { Sample; Debug, Send, Sync }
    calls! { Sample::reaches_back_to(&Sample, schemas::Incarnation, schemas::Lsn) -> Option<bool>; }
    async_calls! {
        Sample::read(&producer::config::Kafka) -> Result<Sample, schemas::Stop>;
        Sample::check_schemas(&Sample, &kafka::registry::RegistryClient, schemas::Lsn)
            -> Result<schemas::finding::Finding, schemas::Stop>;
    }
};

const _: () = {
    use walbraid_producer::join::{publications, start_positions, topic_owner};
    async_calls! {
        publications(&producer::Config) -> Result<Option<Vec<String>>, schemas::Stop>;
        start_positions(&producer::config::Kafka, schemas::Incarnation, Option<schemas::Lsn>)
            -> Result<(schemas::Lsn, Vec<schemas::chain::Position>), schemas::Stop>;
        topic_owner(&producer::Config, &str, schemas::Lsn) -> Result<Option<(String,
            schemas::Incarnation)>, schemas::Stop>;
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use walbraid_producer::kafka::{Refusal, refusals};
    calls! { refusals(&BTreeMap<String, String>) -> Vec<Refusal>; }
    constructible! { Refusal; property: String, message: String, reason: &'static str }
    implements! { Refusal; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::ops::Range;
    use std::time::Duration;
    use std::time::SystemTime;
    use walbraid_producer::lane::{
        Found, LaneEnd, add_lanes, inspect, inspect_all, inspect_within, layout,
    };
    async_calls! {
        add_lanes(&producer::Config, &producer::Options, schemas::Incarnation) -> Result<bool,
            schemas::Stop>;
        inspect(&producer::config::Kafka) -> Result<LaneEnd, schemas::Stop>;
        inspect_all(&producer::config::Kafka, Duration) -> Result<Vec<LaneEnd>, schemas::Stop>;
        inspect_within(&producer::config::Kafka, Duration) -> Result<LaneEnd, schemas::Stop>;
        layout(&producer::config::Kafka) -> Result<Option<schemas::lanes::Layout>, schemas::Stop>;
    }
    constructible! {
        Found; offset: i64, key: Option<String>, written_at: Option<SystemTime>, schema_id: i32,
            envelope: schemas::Envelope
    }
    implements! { Found; Clone, Debug, PartialEq, Send, Sync }
    constructible! {
        LaneEnd; offsets: Range<i64>, newest: Option<Found>, published_lsn: Option<schemas::Lsn>,
            link_lsn: Option<schemas::Lsn>
    }
    implements! { LaneEnd; Clone, Debug, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::publication::{
        Publication, contradictory, existing, filtered, folded, identified_by_hidden,
        identified_otherwise, in_part, partitioned, unidentified, unpublished,
    };
    calls! { unpublished(&[String], &[Publication]) -> Option<schemas::Stop>; }
    async_calls! {
        contradictory(&tokio_postgres::Client, &[String]) -> Result<Option<schemas::Stop>,
            wire::Error>;
        existing(&tokio_postgres::Client, &producer::publisher::Facts, &[String])
            -> Result<Vec<Publication>, wire::Error>;
        filtered(&tokio_postgres::Client, &[String]) -> Result<Vec<String>, wire::Error>;
        folded(&tokio_postgres::Client, &[String]) -> Result<Vec<String>, wire::Error>;
        identified_by_hidden(&tokio_postgres::Client, &[String]) -> Result<Vec<String>,
            wire::Error>;
        identified_otherwise(&tokio_postgres::Client, &[String]) -> Result<Vec<String>,
            wire::Error>;
        in_part(&tokio_postgres::Client, &[String]) -> Result<Vec<String>, wire::Error>;
        partitioned(&tokio_postgres::Client, &[String]) -> Result<Vec<String>, wire::Error>;
        unidentified(&tokio_postgres::Client, &[String]) -> Result<Vec<String>, wire::Error>;
    }
    constructible! { Publication; name: String, by_rule: bool, tables: i64 }
    implements! { Publication; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::publisher::{
        Facts, LOCK_LIMIT, PINNED_SETTINGS, facts, refuse_stand_by, stand_by, too_old, unfit,
    };
    constants! { LOCK_LIMIT: (&str, &str); PINNED_SETTINGS: &[(&str, &str)]; }
    calls! {
        stand_by() -> schemas::Stop;
        too_old(&Facts, &producer::config::Publisher) -> Option<schemas::Stop>;
        unfit(&Facts) -> Option<schemas::Stop>;
    }
    async_calls! {
        facts(&tokio_postgres::Client) -> Result<Facts, wire::Error>;
        refuse_stand_by(&tokio_postgres::Client) -> Result<(), schemas::Stop>;
    }
    constructible! {
        Facts; version_number: i32, database: String, wal_level: String, encoding: String,
            wal_sender_timeout_ms: u64, decoding_memory_is_default: bool, role: String,
            may_replicate: bool, slots: (i64, i64), walsenders: (i64, i64), slot_wal_keep_mb: i64,
            idle_slot_timeout: i64, in_recovery: bool, synchronous: String
    }
    implements! { Facts; Clone, Debug, Send, Sync }
    calls! {
        Facts::major(&Facts) -> i32;
        Facts::protocol(&Facts) -> u32;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::slot::{
        BEGIN_ANEW, Exported, FREE_A_WALSENDER, Holder, Slot, blockers, create,
        create_with_snapshot, drop, holder, in_use, inspect, no_room, unfit,
    };
    constants! { BEGIN_ANEW: &str; FREE_A_WALSENDER: &str; }
    calls! {
        in_use(&str, Option<&Holder>) -> schemas::Stop;
        no_room(&producer::publisher::Facts) -> Option<schemas::Stop>;
        unfit(Option<&Slot>, &str, &str) -> Option<schemas::Stop>;
    }
    async_calls! {
        blockers(&tokio_postgres::Client) -> Result<Vec<String>, wire::Error>;
        create(&producer::config::Publisher) -> Result<schemas::Lsn, schemas::Stop>;
        create_with_snapshot(&producer::config::Publisher) -> Result<(schemas::Lsn, Exported),
            schemas::Stop>;
        drop(&tokio_postgres::Client, &str) -> Result<bool, wire::Error>;
        holder(&tokio_postgres::Client, &str) -> Result<Option<Holder>, wire::Error>;
        inspect(&tokio_postgres::Client, &str) -> Result<Option<Slot>, wire::Error>;
    }
    readable! { Exported; name: String }
    implements! { Exported; Send, Sync }
    async_calls! { Exported::release(Exported) -> (); }
    constructible! {
        Holder; pid: i32, application: Option<String>, address: Option<String>,
            reply_time: Option<String>
    }
    implements! { Holder; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        Slot; slot_name: String, plugin: Option<String>, database: Option<String>,
            active_pid: Option<i32>, confirmed_flush_lsn: Option<schemas::Lsn>,
            restart_lsn: Option<schemas::Lsn>, wal_status: Option<String>,
            invalidation_reason: Option<String>, conflicting: Option<bool>, two_phase: Option<bool>,
            two_phase_at: Option<schemas::Lsn>, failover: Option<bool>, temporary: bool
    }
    implements! { Slot; Clone, Debug, Eq, PartialEq, Send, Sync, serde::de::DeserializeOwned }
};

const _: () = {
    use walbraid_producer::standing::{look, look_with_options};
    async_calls! {
        look(&producer::Config) -> Result<Option<schemas::Stop>, schemas::Stop>;
        look_with_options(&producer::Config, &producer::Options) -> Result<Option<schemas::Stop>,
            schemas::Stop>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::topic::{
        Topic, create, drop, find, findings, inspect, unfit, unfit_for_new,
    };
    calls! {
        findings(Option<&Topic>, &producer::config::Kafka, &producer::config::Limits)
            -> Vec<producer::Finding>;
        unfit(Option<&Topic>, &producer::config::Kafka, &producer::config::Limits)
            -> Option<schemas::Stop>;
        unfit_for_new(Option<&Topic>, &producer::config::Kafka, &producer::config::Limits)
            -> Option<schemas::Stop>;
    }
    async_calls! {
        create(&producer::config::Kafka) -> Result<bool, schemas::Stop>;
        drop(&producer::config::Kafka) -> Result<bool, schemas::Stop>;
        find(&producer::config::Kafka) -> Result<Option<Topic>, schemas::Stop>;
        inspect(&producer::config::Kafka) -> Result<Option<Topic>, schemas::Stop>;
    }
    constructible! {
        Topic; partitions: i32, replication_factor: i32, brokers: usize,
            cleanup_policy: Option<String>, retention_ms: Option<i64>, retention_bytes: Option<i64>,
            max_message_bytes: Option<usize>, min_insync_replicas: Option<i32>
    }
    implements! { Topic; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
};

//! The public items of `walbraid_producer` in release dd11ea2.

const _: () = {
    use walbraid_producer::{
        Concern, Config, Finding, Standing, drop_subjects, first_heartbeat, log_start,
        reach_registry, run,
    };
    fields!(Config: stream publisher kafka registry limits intervals);
    fields!(Concern: message detail hint);
    fields!(Finding: subject standing);
    variants!(Standing: Good, Doubtful(..), Bad(..));
};

const _: () = {
    use walbraid_producer::check::{check, registry};
};

const _: () = {
    use walbraid_producer::config::{
        Config, Intervals, Kafka, Limits, Publisher, RECORD_BYTES_MIN, Registry, Streaming,
        spool_directory,
    };
    fields!(Publisher: connect publications slot streaming two_phase failover
        local_origin_only slot_lock_timeout_ms);
    fields!(Kafka: properties topic lane partitions replication_factor retention_ms);
    fields!(Limits: publish_memory_bytes receive_buffer_bytes record_bytes_max
        transaction_memory_bytes buffer_memory_bytes spool_directory);
    fields!(Intervals: status_interval_ms heartbeat_interval_ms
        heartbeat_idle_interval_ms receive_timeout_ms stall_warning_ms retry_backoff_max_ms
        shutdown_timeout_ms);
};

const _: () = {
    use walbraid_producer::finding::{Concern, Finding, Standing};
};

const _: () = {
    use walbraid_producer::kafka::{Refusal, refusals};
    fields!(Refusal: property message reason);
};

const _: () = {
    use walbraid_producer::lane::{Found, LaneEnd, inspect, inspect_within};
    fields!(Found: offset key written_at schema_id envelope);
    fields!(LaneEnd: offsets newest published_lsn link_lsn);
};

const _: () = {
    use walbraid_producer::publication::{
        Publication, contradictory, existing, filtered, folded, identified_by_hidden,
        identified_otherwise, in_part, partitioned, unidentified, unpublished,
    };
    fields!(Publication: name by_rule tables);
};

const _: () = {
    use walbraid_producer::publisher::{
        Facts, LOCK_LIMIT, PINNED_SETTINGS, facts, refuse_stand_by, stand_by, too_old, unfit,
    };
    fields!(Facts: version_number database wal_level encoding wal_sender_timeout_ms
        decoding_memory_is_default role may_replicate slots walsenders slot_wal_keep_mb
        idle_slot_timeout in_recovery synchronous);
    methods!(Facts: major protocol);
};

const _: () = {
    use walbraid_producer::slot::{
        BEGIN_ANEW, Exported, FREE_A_WALSENDER, Holder, Slot, blockers, create,
        create_with_snapshot, drop, holder, in_use, inspect, no_room, unfit,
    };
    fields!(Slot: slot_name plugin database active_pid confirmed_flush_lsn restart_lsn
        wal_status invalidation_reason conflicting two_phase two_phase_at failover temporary);
    fields!(Holder: pid application address reply_time);
    fields!(Exported: name ; ..);
    methods!(Exported: release);
};

const _: () = {
    use walbraid_producer::standing::look;
};

const _: () = {
    use walbraid_producer::topic::{
        Topic, create, drop, find, findings, inspect, unfit, unfit_for_new,
    };
    fields!(Topic: partitions replication_factor brokers cleanup_policy retention_ms
        retention_bytes max_message_bytes min_insync_replicas);
};

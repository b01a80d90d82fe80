//! The public items of `walbraid_consumer` in release dd11ea2.

const _: () = {
    use walbraid_consumer::{Config, run, run_with};
    fields!(Config: stream subscriber kafka registry apply shutdown_timeout_ms);
    methods!(Config: group_id);
};

const _: () = {
    use walbraid_consumer::catalogue::{Session, fingerprints, read, read_with_keys};
    methods!(Session: new close);
};

const _: () = {
    use walbraid_consumer::client::{Clients, FORCED, ReaderContext};
    fields!(Clients: properties group_id queue_bytes);
    methods!(Clients: member reader looker);
};

const _: () = {
    use walbraid_consumer::config::{
        Ack, Apply, Config, Kafka, OnMissing, Registry, Subscriber, Workers,
    };
    fields!(Subscriber: connect statement_timeout_ms lock_timeout_ms
        answer_timeout_ms);
    fields!(Kafka: properties topic group_id);
    fields!(Apply: workers parallel_safe resolver group_transactions_max on_missing ack
        truncate_cascade flush_interval_ms prepared_age_warning_ms memory_bytes run_idle_timeout_ms
        spare_ms);
    variants!(Ack: Flushed, Applied, Replicated);
};

const _: () = {
    use walbraid_consumer::explain::{
        Counted, Explained, LaneExplained, Serial, TableExplained, Transactions, Wait, read,
    };
    fields!(Explained: workers transaction_us busy_us units transactions tables serial
        reruns);
    fields!(Transactions: in_order no_conflict conflict unknown barrier serial
        behind_alone);
    methods!(Transactions: looked_at all);
    fields!(TableExplained: table transactions parallel waited alone waits
        serial);
    fields!(Wait: key transactions);
    fields!(Serial: key reason remedy transactions);
    fields!(LaneExplained: lane member counted);
    fields!(Counted: since updated explained);
};

const _: () = {
    use walbraid_consumer::fence::{
        LOCK_CLASS, LaneKey, Ownership, Taken, owned_sql, share_sql, take,
    };
    fields!(Ownership: lane_id epoch owner);
    fields!(Taken: ownership applied_lsn claim_offset options_hash transactions_applied);
    fields!(LaneKey: stream lane start_lsn);
};

const _: () = {
    use walbraid_consumer::fetch::{Batch, Reader, Record, Run};
    fields!(Record: offset payload);
    variants!(Batch: Records(..), OutOfRange, Trouble(..), Answered);
    methods!(Reader: open start ends partitions seek close);
    fields!(Run: batches ; ..);
    methods!(Run: stop);
};

const _: () = {
    use walbraid_consumer::flusher::Ack;
};

const _: () = {
    use walbraid_consumer::group::{Group, MemberContext, Membership, is_given_up};
    variants!(Membership: Assigned(..), Revoked { partitions, lost, released }, Answered,
        Trouble(..), Refused(..));
    methods!(Group: join commit_and_ask committed is_in_trouble ended leave);
};

const _: () = {
    use walbraid_consumer::holder::{Holder, holders};
    fields!(Holder: lane pid role may_be_ended);
};

const _: () = {
    use walbraid_consumer::metrics::{DependenceMetrics, LaneMetrics, Metrics, Operation};
    variants!(Operation: insert, update, delete, truncate);
    methods!(Metrics: new lane);
    fields!(LaneMetrics: transactions units group_size latency inserts updates
        deletes truncates batched_rows missing_updates missing_deletes lag_ms lag_bytes applied_lsn
        flushed_lsn committed_offset buffer_bytes large_changes large_bytes old_values_reads
        old_values_failed old_values_rows old_values_time old_values_unknown prepared prepared_bytes
        prepared_oldest running workers ; ..);
    methods!(LaneMetrics: retried retried_times);
};

const _: () = {
    use walbraid_consumer::origin::LaneOrigins;
    methods!(LaneOrigins: new anchor worker create_anchor require_anchor drop_all);
};

const _: () = {
    use walbraid_consumer::pipeline::{run, run_with};
};

const _: () = {
    use walbraid_consumer::policy::{
        Cause, Failure, Retry, Transient, Trouble, cause_of, from_server, kind_of,
    };
    variants!(Failure: Transient(..), Definite(..), Fenced, Shutdown);
    methods!(Failure: into_stop is_for_want_of_origins is_for_want_of_resources transient definite);
    fields!(Transient: cause stop);
    variants!(Cause: Connection, Shutdown, Lock, Cancel, ReadOnly, DiskFull, Resources, OriginInUse,
        Kafka, Registry);
    methods!(Cause: name);
    methods!(Retry: new seen failed worked reason);
    methods!(Trouble: reason);
};

const _: () = {
    use walbraid_consumer::reason::Reason;
    fields!(Reason: message detail hint);
    methods!(Reason: parse text);
};

const _: () = {
    use walbraid_consumer::recording::{
        Answer, Attempt, Edge, Recording, Request, TRANSACTIONS_MAX, Transaction, Unit, answer,
        ask, withdraw,
    };
    fields!(Recording: duration_ms units);
    fields!(Unit: unit transactions tables changes dependence edges edges_left_out formed_ms
        attempts split);
    fields!(Transaction: xid commit_lsn);
    fields!(Edge: unit key);
    fields!(Attempt: worker sent_ms counted_ms turn_ms ended_ms end cause);
    fields!(Request: lane ; ..);
    variants!(Answer: Unseen, Recording, Recorded(..), Lost);
};

const _: () = {
    use walbraid_consumer::recovery::{
        Coordinator, ErrorKind, Found, Payload, RecoveryError, Scope, Source, Store, Target,
    };
    fields!(Source: slot gid xid prepare_lsn);
    variants!(ErrorKind: Constraint, Protocol, Store, Target);
    fields!(RecoveryError: kind message detail);
    fields!(Found: source applied);
    methods!(Payload: source);
};

const _: () = {
    use walbraid_consumer::recovery::directory::{DirectoryScope, DirectoryStore};
};

const _: () = {
    use walbraid_consumer::recovery::table::{TableScope, TableStore};
    methods!(TableStore: new);
    methods!(TableScope: sql);
};

const _: () = {
    use walbraid_consumer::registry::Tables;
    methods!(Tables: new seen is_envelope get check_envelope);
};

const _: () = {
    use walbraid_consumer::schema::{
        FUNCTIONS, Installed, SETUP_FUNCTIONS, STEPS, VERSION, install, remove, require,
        rights_sql, version,
    };
    variants!(Installed: Made, Upgraded, Found);
};

const _: () = {
    use walbraid_consumer::seek::{Search, Seen, Start, Wanted};
    fields!(Seen: offset side);
    variants!(Wanted: Look(..), Start(..));
    fields!(Start: offset is_beginning);
    methods!(Search: new wanted seen back);
};

const _: () = {
    use walbraid_consumer::state::{LaneRow, LaneState};
    variants!(LaneState: Idle, Running, Retrying { reason }, ProducerStopped(..), Stopped(..));
    methods!(LaneState: name reason stop_kind);
    fields!(LaneRow: state since applied_lsn applied_commit_time_us quiet_until_lsn
        transactions_applied member large);
    methods!(LaneRow: enter write);
};

const _: () = {
    use walbraid_consumer::status::{
        LaneStatus, PreparedStatus, PreparedTransaction, prepared, read,
    };
    fields!(LaneStatus: lane state since reason stop_kind applied_lsn flushed_lsn
        quiet_until_lsn applied_commit_time transactions_applied member age);
    methods!(LaneStatus: reached_lsn is_of_producer);
    fields!(PreparedStatus: transactions bytes oldest);
    fields!(PreparedTransaction: lane gid xid prepare_lsn age bytes);
};

const _: () = {
    use walbraid_consumer::stream::{
        Announced, Stream, announce, claim_topic, create, database_oid, find, find_any, lanes,
        made_topic, mark_copy, origins, remove, require,
    };
    fields!(Stream: name incarnation publisher_system_identifier publisher_database slot
        topic start_lsn);
    methods!(Stream: other_than);
    variants!(Announced: New, Unfinished(..), Ready(..));
};

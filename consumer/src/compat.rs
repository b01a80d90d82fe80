//! The released public paths of items that have moved. The product never imports them.

pub use walbraid_reader::config::{Config, Options};

/// Re-exports from `database::catalog`.
pub mod catalogue {
    pub use walbraid_subscriber::database::catalog::{Session, fingerprints, read, read_with_keys};
}

/// Re-exports from `log::client`.
pub mod client {
    pub use walbraid_reader::log::client::{Clients, FORCED, ReaderContext};
}

/// Re-exports from `config`.
pub mod config {
    pub use walbraid_reader::config::{
        Ack, Apply, Bundle, Config, ConflictType, Conflicts, Kafka, LaneOrder, OnMissing, Options,
        Pattern, PatternError, Registry, Resolution, Rules, Subscriber, Workers, is_work_table,
    };
}

/// Re-exports from `conflicts`.
pub mod conflicts {
    pub use walbraid_subscriber::conflicts::{
        Filter, counts, mark_copied, read, request_skip, require_commit_times, track_deletes,
        track_deletes_of,
    };
}

/// Re-exports from `diagnostics::explain`.
pub mod explain {
    pub use walbraid_subscriber::diagnostics::explain::{
        Counted, CrossLaneWait, Explained, LaneCounts, LaneExplained, LaneShare, Routed, Serial,
        TableExplained, Transactions, Wait, read, read_shares,
    };
}

/// Re-exports from `store::fan_out`.
pub mod fan_out {
    pub use walbraid_subscriber::store::fan_out::{announce, start, subscriber_id};
}

/// Re-exports from `database::fence`.
pub mod fence {
    pub use walbraid_subscriber::database::fence::{
        LOCK_CLASS, LaneKey, Ownership, Taken, owned_sql, share_sql, take,
    };
}

/// Re-exports from `log::fetch`.
pub mod fetch {
    pub use walbraid_reader::log::fetch::Reader;
    pub use walbraid_reader::log::fetch::raw::{Batch, Record, Run};
}

/// Re-exports from `config`.
pub mod flusher {
    pub use walbraid_reader::config::Ack;
}

/// Re-exports from `log::group`.
pub mod group {
    pub use walbraid_reader::log::group::{Group, MemberContext, Membership, is_given_up};
}

/// Re-exports from `hold`.
pub mod hold {
    pub use walbraid_subscriber::hold::{Answer, Phase, Progress, Request, is_available, progress};
}

/// Re-exports from `database::holder`.
pub mod holder {
    pub use walbraid_subscriber::database::holder::{Holder, holders, waiting_holders};
}

/// Re-exports from `inspect`.
pub mod inspect {
    pub use walbraid_subscriber::inspect::{Narrowing, Published, ValueType};

    /// Re-exports from `inspect::conflicts`.
    pub mod conflicts {
        pub use walbraid_subscriber::inspect::conflicts::{
            delete_tracking, is_two_way, pair, subscriber,
        };
    }

    /// Re-exports from `inspect::replicated_sequences`.
    pub mod replicated_sequences {
        pub use walbraid_subscriber::inspect::replicated_sequences::check;
    }

    /// Re-exports from `inspect::sequences`.
    pub mod sequences {
        pub use walbraid_subscriber::inspect::sequences::{catch_up, check};
    }

    /// Re-exports from `inspect::server`.
    pub mod server {
        pub use walbraid_subscriber::inspect::server::{
            SCHEMA, check, check_for_setup, missing_schema, origins, other_owner, schema_privileges,
        };
    }

    /// Re-exports from `inspect::tables`.
    pub mod tables {
        pub use walbraid_subscriber::inspect::tables::{check, scanned_in_full};
    }

    /// Re-exports from `inspect::tail`.
    pub mod tail {
        pub use walbraid_subscriber::inspect::tail::{Piece, Start, Tail};
    }

    /// Re-exports from `inspect::trust`.
    pub mod trust {
        pub use walbraid_subscriber::inspect::trust::{
            check_publisher, check_schema, check_subscriber,
        };
    }
}

/// Re-exports from `out_of_sync`.
pub mod marks {
    pub use walbraid_subscriber::out_of_sync::{
        Mark, MarkSnapshot, NARROWED, REPAIR_HINT, clear, is_available, pending, published_tables,
        read, set_baseline,
    };
    pub use walbraid_subscriber::store::schema::UPGRADE_HINT;
}

/// Re-exports from `metrics`.
pub mod metrics {
    pub use walbraid_reader::metrics::{DependenceMetrics, LaneMetrics, Metrics, Operation};
}

/// Re-exports from `database::origin`.
pub mod origin {
    pub use walbraid_subscriber::database::flush::flush_wal;
    pub use walbraid_subscriber::database::origin::LaneOrigins;
    pub use walbraid_subscriber::database::origin::privileges::OriginPrivileges;
}

/// Re-exports from `error`.
pub mod policy {
    pub use walbraid_reader::error::{
        Cause, Failure, Retry, Transient, Trouble, cause_of, from_server, kind_of,
    };
}

/// Re-exports from `store::queries`.
pub mod queries {
    pub use walbraid_subscriber::store::queries::{
        StoredPosition, applied_lsn, applied_lsn_by_lane, has_pending_prepared,
        is_every_lane_consumed, may_update_lanes, require_lane_update, similar_stream,
        stored_position,
    };
}

/// Re-exports from `store::lanes::reason`.
pub mod reason {
    pub use walbraid_subscriber::store::lanes::reason::Reason;
}

/// Re-exports from `diagnostics::recording`.
pub mod recording {
    pub use walbraid_subscriber::diagnostics::recording::{
        Answer, Attempt, Edge, Recording, Request, TRANSACTIONS_MAX, Transaction, Unit, answer,
        ask, withdraw,
    };
}

/// Re-exports from `prepared::recovery`.
pub mod recovery {
    pub use walbraid_subscriber::prepared::recovery::{
        Coordinator, ErrorKind, Found, Payload, RecoveryError, Scope, Source, Store, Target,
    };
    /// Re-exports from `prepared::recovery::directory`.
    pub mod directory {
        pub use walbraid_subscriber::prepared::recovery::directory::{
            DirectoryScope, DirectoryStore,
        };
    }

    /// Re-exports from `prepared::recovery::table`.
    pub mod table {
        pub use walbraid_subscriber::prepared::recovery::table::{TableScope, TableStore};
    }
}

/// Re-exports from `log::table_cache`.
pub mod registry {
    pub use walbraid_reader::log::table_cache::Tables;
}

/// Re-exports from `store::schema`.
pub mod schema {
    pub use walbraid_subscriber::store::schema::{
        FUNCTIONS, Installed, SETUP_FUNCTIONS, STEPS, VERSION, install, remove, require,
        rights_sql, version,
    };
}

/// Re-exports from `log::seek`.
pub mod seek {
    pub use walbraid_reader::log::seek::{Search, Seen, Start, Wanted};
}

/// Re-exports from `store::lanes::state`.
pub mod state {
    pub use walbraid_subscriber::store::lanes::state::{LaneRow, LaneState};
}

/// Re-exports from `store::lanes::status`.
pub mod status {
    pub use walbraid_subscriber::store::lanes::status::{
        LaneStatus, PreparedStatus, PreparedTransaction, order, prepared, reached, read,
    };
}

/// Re-exports from `store::streams`.
pub mod stream {
    pub use walbraid_subscriber::store::streams::{
        Announced, Stream, announce, claim_topic, create, database_oid, find, find_any, lanes,
        made_topic, mark_copy, origins, remove, require,
    };
}

/// Re-exports from `table_sync::restart`.
pub mod stream_recovery {
    pub use crate::table_sync::restart::{begin, restart};
}

/// Re-exports from `log::transactions`.
pub mod transactions {
    pub use walbraid_reader::log::transactions::{Piece, ReadPosition, Start, TransactionReader};
}

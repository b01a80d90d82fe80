//! The released public paths of items in private folders. This crate never imports them.

/// Re-exports from `subscriber::catalog`.
pub mod catalogue {
    pub use crate::subscriber::catalog::{Session, fingerprints, read, read_with_keys};
}

/// Re-exports from `log::client`.
pub mod client {
    pub use crate::log::client::{Clients, FORCED, ReaderContext};
}

/// Re-exports from `diagnostics::explain`.
pub mod explain {
    pub use crate::diagnostics::explain::{
        Counted, CrossLaneWait, Explained, LaneCounts, LaneExplained, LaneShare, Routed, Serial,
        TableExplained, Transactions, Wait, read, read_shares,
    };
}

/// Re-exports from `subscriber::fence`.
pub mod fence {
    pub use crate::subscriber::fence::{
        LOCK_CLASS, LaneKey, Ownership, Taken, owned_sql, share_sql, take,
    };
}

/// Re-exports from `log::fetch`.
pub mod fetch {
    pub use crate::log::fetch::Reader;
    pub use crate::log::fetch::raw::{Batch, Record, Run};
}

/// Re-exports from `config`.
pub mod flusher {
    pub use crate::config::Ack;
}

/// Re-exports from `log::group`.
pub mod group {
    pub use crate::log::group::{Group, MemberContext, Membership, is_given_up};
}

/// Re-exports from `subscriber::holder`.
pub mod holder {
    pub use crate::subscriber::holder::{Holder, holders, waiting_holders};
}

/// Re-exports from `out_of_sync`.
pub mod marks {
    pub use crate::control::schema::UPGRADE_HINT;
    pub use crate::out_of_sync::{
        Mark, MarkSnapshot, NARROWED, REPAIR_HINT, clear, is_available, pending, published_tables,
        read, set_baseline,
    };
}

/// Re-exports from `subscriber::origin`.
pub mod origin {
    pub use crate::subscriber::flush::flush_wal;
    pub use crate::subscriber::origin::LaneOrigins;
    pub use crate::subscriber::origin::privileges::OriginPrivileges;
}

/// Re-exports from `error`.
pub mod policy {
    pub use crate::error::{
        Cause, Failure, Retry, Transient, Trouble, cause_of, from_server, kind_of,
    };
}

/// Re-exports from `control::reason`.
pub mod reason {
    pub use crate::control::reason::Reason;
}

/// Re-exports from `diagnostics::recording`.
pub mod recording {
    pub use crate::diagnostics::recording::{
        Answer, Attempt, Edge, Recording, Request, TRANSACTIONS_MAX, Transaction, Unit, answer,
        ask, withdraw,
    };
}

/// Re-exports from `prepared::recovery`.
pub mod recovery {
    pub use crate::prepared::recovery::{
        Coordinator, ErrorKind, Found, Payload, RecoveryError, Scope, Source, Store, Target,
    };
    /// Re-exports from `prepared::recovery::directory`.
    pub mod directory {
        pub use crate::prepared::recovery::directory::{DirectoryScope, DirectoryStore};
    }

    /// Re-exports from `prepared::recovery::table`.
    pub mod table {
        pub use crate::prepared::recovery::table::{TableScope, TableStore};
    }
}

/// Re-exports from `log::table_cache`.
pub mod registry {
    pub use crate::log::table_cache::Tables;
}

/// Re-exports from `control::schema`.
pub mod schema {
    pub use crate::control::schema::{
        FUNCTIONS, Installed, SETUP_FUNCTIONS, STEPS, VERSION, install, remove, require,
        rights_sql, version,
    };
}

/// Re-exports from `log::seek`.
pub mod seek {
    pub use crate::log::seek::{Search, Seen, Start, Wanted};
}

/// Re-exports from `control::state`.
pub mod state {
    pub use crate::control::state::{LaneRow, LaneState};
}

/// Re-exports from `control::status`.
pub mod status {
    pub use crate::control::status::{
        LaneStatus, PreparedStatus, PreparedTransaction, order, prepared, reached, read,
    };
}

/// Re-exports from `control::stream`.
pub mod stream {
    pub use crate::control::stream::{
        Announced, Stream, announce, claim_topic, create, database_oid, find, find_any, lanes,
        made_topic, mark_copy, origins, remove, require,
    };
}

/// Re-exports from `table_sync::restart`.
pub mod stream_recovery {
    pub use crate::table_sync::restart::{begin, restart};
}

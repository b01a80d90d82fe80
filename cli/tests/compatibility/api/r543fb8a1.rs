//! The public Rust API that release 543fb8a1 added, with its types. The compiler checks it.
//!
//! The list is what the release's rustdoc JSON has beyond the earlier lists, and follows their
//! conventions. It leaves out the internal crates and the hidden items.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the list repeats the released declarations"
)]

use std::fmt::Debug;
use std::time::Duration;

use walbraid_schemas as schemas;

use super::checks::{any, type_of};

mod catalog {
    use walbraid_catalog::{MigrationStep, ReplicatedTable, StepAction, SubscriberRules};

    use super::*;

    const _: () = {
        readable! { MigrationStep; action: StepAction }
        readable! { ReplicatedTable; generated_columns: Vec<String> }
        enumerates! {
            StepAction; Create, Drop, Rename, Alter(String), Require(bool), Grant, Revoke; _
        }
        implements! { StepAction; Clone, Debug, Eq, Send, Sync }
        readable! { SubscriberRules; replicates_grants: bool }
    };
}

mod consumer {
    use walbraid_consumer::config::Options;
    use walbraid_consumer::table_sync::Deferred;

    use super::*;

    const _: () = {
        readable! { Deferred; index: Option<schemas::inventory::TableName>, is_table_key: bool }
        readable! {
            Options; replicates_grants: bool, drift_interval_ms: u64, accepted_drift: Vec<String>,
                delay: Duration
        }
        calls! { Options::is_delayed(&Options) -> bool; }
    };
}

mod debezium {
    use walbraid_debezium::{EventSettings, NameAdjustment};

    use super::*;

    const _: () = {
        readable! { EventSettings; name_adjustment: NameAdjustment }
        enumerates! { NameAdjustment; Avro, AvroUnicode; _ }
        implements! { NameAdjustment; Clone, Copy, Debug, Default, Eq, Send, Sync }
    };
}

mod export {
    use walbraid_export::{ExportConfig, ExportStop};

    use super::*;

    const _: () = {
        readable! { ExportConfig; waits_on_error: bool, exports_again_on_rewrite: bool }
        readable! { ExportStop; is_waiting: bool, commit_lsn: Option<schemas::Lsn> }
    };
}

mod producer {
    use walbraid_producer::config::{Kafka, Options};
    use walbraid_producer::inspect::read_remedy;
    use walbraid_producer::{CaptureStatus, REPLICA_IDENTITIES};

    use super::*;

    const _: () = {
        async_calls! { read_remedy(&Kafka, i64, schemas::Notice) -> Result<_, schemas::Stop>; }
        constants! { REPLICA_IDENTITIES: &str; }
        readable! {
            CaptureStatus; has_key: bool, breaks_restores: bool, keyless_publications: Vec<String>
        }
        readable! { Options; drift_interval_ms: u64, catch_up_bytes: u64 }
    };
}

mod records {
    use walbraid_schemas::ddl::{ChangeSubject, CommandReport};
    use walbraid_schemas::headers::REMEDY;
    use walbraid_schemas::snapshot::TableCopy;

    const _: () = {
        constants! { REMEDY: &str; }
        readable! { ChangeSubject; is_concurrent: bool, of_type: Option<String> }
        readable! { CommandReport; is_described: bool }
        readable! { TableCopy; is_binary: bool }
    };
}

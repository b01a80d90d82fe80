//! What release b9a24964 added to `walbraid_producer`.

use walbraid_producer as producer;
use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use std::fmt::Debug;
    use walbraid_producer::{
        CaptureStatus, Finding, Options, PublishedSequence, REMOVE_CAPTURE, capture_script,
        capture_status, describe_tables, identity_findings, published_sequences,
    };
    async_calls! {
        capture_status(&wire::Sql) -> Result<Option<CaptureStatus>, wire::Error>;
        describe_tables(&producer::config::Publisher, &[schemas::inventory::TableName])
            -> Result<Vec<(schemas::Table, schemas::table::facts::TableFacts)>, schemas::Stop>;
        identity_findings(&wire::Sql, &[String]) -> Result<Vec<schemas::finding::Finding>,
            wire::Error>;
        published_sequences(&tokio_postgres::Client, &[String]) -> Result<Vec<PublishedSequence>,
            tokio_postgres::Error>;
    }
    calls! { capture_script(&str) -> String; }
    constants! { REMOVE_CAPTURE: &str; }
    readable! {
        CaptureStatus; is_current: bool, is_enabled: bool, is_granted: bool,
            key_readers: Vec<String>
    }
    implements! { CaptureStatus; Clone, Debug, Eq, PartialEq, Send, Sync }
    implements! { schemas::finding::Finding; From<Finding> }
    readable! { Options; replicates_ddl: bool, replicates_sequences: bool, serves_export: bool }
    readable! {
        PublishedSequence; name: schemas::sequences::SequenceName, missing_grants: Vec<String>
    }
    implements! { PublishedSequence; Clone, Debug, Send, Sync }
};

const _: () = {
    use walbraid_producer::config::Routing;
    readable! { Routing; consumer_group: Option<String> }
};

const _: () = {
    use walbraid_producer::inspect::request_heartbeat;
    async_calls! { request_heartbeat(&tokio_postgres::Client) -> (); }
};

const _: () = {
    use std::time::Duration;
    use walbraid_producer::lane::has_only_messages_after;
    async_calls! {
        has_only_messages_after(&producer::config::Kafka, (schemas::Incarnation, u32), schemas::Lsn,
            Duration) -> Result<bool, schemas::Stop>;
    }
};

//! What release b9a24964 added to `walbraid_export`.

use walbraid_consumer as consumer;
use walbraid_debezium as debezium;
use walbraid_schemas as schemas;

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::time::Duration;
    use std::time::SystemTime;
    use walbraid_export::{
        ExportConfig, ExportRequest, ExportStatus, ExportStop, ExportWatch, ExportedTable,
        MARK_HINT, check_topic_names, check_transactions, create_export, run, send_requests,
    };
    async_calls! {
        check_transactions(&ExportConfig) -> Result<(), schemas::Stop>;
        create_export(&ExportConfig) -> Result<bool, schemas::Stop>;
        send_requests(&ExportConfig, &[ExportRequest]) -> Result<(), schemas::Stop>;
    }
    calls! {
        check_topic_names(&ExportConfig, Vec<&schemas::inventory::TableName>) -> Result<(),
            schemas::Stop>;
    }
    constants! { MARK_HINT: &str; }
    opaque_calls! {
        run(ExportConfig, &mut prometheus_client::registry::Registry,
            tokio_util::sync::CancellationToken) -> Future<Output = Result<(), schemas::Stop>>;
    }
    readable! {
        ExportConfig; source: consumer::Config, source_options: consumer::Options,
            producer_properties: BTreeMap<String, String>, events: debezium::EventSettings,
            include_tables: Vec<schemas::pattern::Pattern>,
            exclude_tables: Vec<schemas::pattern::Pattern>, exports_existing_rows: bool,
            start_lsn: Option<schemas::Lsn>, group_id: Option<String>, partitions: i32,
            replication_factor: i32, message_bytes_max: usize, commit_interval: Duration,
            transaction_timeout: Duration
    }
    implements! { ExportConfig; Clone, Debug, Send, Sync }
    calls! {
        ExportConfig::new(consumer::Config, debezium::EventSettings) -> ExportConfig;
        ExportConfig::state_topic(&ExportConfig) -> String;
        ExportConfig::group(&ExportConfig) -> String;
        ExportConfig::includes(&ExportConfig, &schemas::inventory::TableName) -> bool;
    }
    enumerates! {
        ExportRequest; Again { table: schemas::inventory::TableName }, ClearMark {
            table: schemas::inventory::TableName }, Reset; _
    }
    implements! {
        ExportRequest; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        ExportStatus; exported_lsn: Option<schemas::Lsn>, commit_time: Option<SystemTime>,
            stop: Option<ExportStop>, open_requests: usize, tables: Vec<ExportedTable>
    }
    implements! { ExportStatus; Clone, Debug, Default, Send, Sync }
    readable! {
        ExportStop; kind: String, message: String, detail: Option<String>, hint: Option<String>,
            is_retrying: bool
    }
    implements! {
        ExportStop; Clone, Debug, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    implements! { ExportWatch; Send, Sync }
    async_calls! {
        ExportWatch::open(&ExportConfig) -> Result<Option<ExportWatch>, schemas::Stop>;
        ExportWatch::has_exporter(&ExportWatch) -> Result<bool, schemas::Stop>;
        ExportWatch::remove_export(ExportWatch, &ExportConfig) -> Result<(), schemas::Stop>;
    }
    calls! { ExportWatch::read_status(&mut ExportWatch) -> Result<ExportStatus, schemas::Stop>; }
    readable! {
        ExportedTable; name: schemas::inventory::TableName, copied_rows: Option<u64>,
            mark: Option<String>
    }
    implements! { ExportedTable; Clone, Debug, Send, Sync }
};

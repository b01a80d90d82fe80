//! The state that one epoch of a lane passes to the next.

use walbraid_apply::engine::Engine;
use walbraid_kafka::topic::SchemaScan;
use walbraid_reader::error::{Failure, Retry};
use walbraid_reader::log::table_cache::Tables;
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_subscriber::config::application_name;
use walbraid_subscriber::database::fence::PROMOTED_EPOCH;
use walbraid_subscriber::marks::MarkTracker;
use walbraid_subscriber::metrics::DependenceMetrics;

use crate::intake::admission::Admission;
use crate::intake::catalog_session::CatalogSession;
use crate::intake::catalog_watcher::{CatalogWatcher, TableRules};
use crate::intake::ddl_intake::DdlIntake;
use crate::intake::mapper::RecordMapper;
use crate::intake::schema_guard::SchemaGuard;
use crate::intake::sequence_writer::SequenceWriter;
use crate::lane::context::LaneContext;
use crate::lane::stop_retry::StopRetry;

/// Owned by the supervisor and lent to each epoch.
pub(super) struct BundleState {
    /// The number of the newest epoch; 0 before the first.
    pub(super) epoch: i64,
    /// `None` before the first epoch and while one runs.
    pub(super) engine: Option<Engine>,
    /// `None` while its task runs, and after that task panicked.
    pub(super) mapper: Option<RecordMapper>,
    /// The offset that was committed last, or at which reading started.
    pub(super) offset: Option<i64>,
    /// The back-off between epochs that end with a temporary error.
    pub(super) retry: Retry,
    /// False if the last epoch ran without replication origins, which it has logged.
    pub(super) uses_origins: bool,
    /// Epochs that could not start because other engines held all replication origins.
    pub(super) origin_shortages: u32,
    /// Whether the log is read through the merge, as it must be once it has several lanes.
    pub(super) is_merged: bool,
    /// A layout from the log whose lanes the subscriber does not have yet.
    pub(super) wider: Option<Layout>,
    /// The attempts after an error that a person must fix.
    pub(super) stop_retry: StopRetry,
    pub(super) reported: ReportedTotals,
}

/// The part of the engine's running totals that has been reported.
pub(super) struct ReportedTotals {
    pub(super) retries: [u64; walbraid_apply::schedule::retry_rule::Cause::ALL.len()],
    pub(super) dependence: DependenceMetrics,
    /// Transactions applied before the first epoch.
    pub(super) transactions_before: Option<i64>,
}

impl BundleState {
    /// The state before the first epoch.
    pub(super) fn new(lane: &LaneContext) -> Result<Self, Failure> {
        let config = &lane.config;
        let topic = &config.kafka.topic;
        let copies = SchemaScan::new(lane.clients.reader(), topic, lane.partition())
            .or_in(lane.partitions().into_iter().skip(1));
        let tables_marked = lane.metrics.tables_out_of_sync.clone();
        let mut marks = MarkTracker::new(
            &lane.stream,
            (*lane.config.replication).clone(),
            tables_marked,
        );
        marks.is_leader = lane.bundle.is_leader();
        marks.inventory_gap.clone_from(&lane.inventory_gap);
        let tables = Tables::new(
            &config.kafka,
            Some(copies),
            lane.config.replication.schema_map.clone(),
        )?;
        let name = application_name(&config.stream, lane.number, "catalogue");
        let catalog = CatalogWatcher::new(
            CatalogSession::new(&config.subscriber, name, lane.metrics.clone()),
            TableRules::new(
                &config.apply,
                &lane.config.replication,
                lane.bundle.has_peers(),
            ),
            SchemaGuard::new(&config.stream),
        );
        let admission = Admission::new(&config.stream, &lane.bundle.lanes);
        let mut mapper = RecordMapper::new(topic, tables, catalog, admission, marks);
        let intake = || DdlIntake::new(lane.ddl(), lane.stream.start_lsn);
        mapper.ddl = lane.config.replication.replicates_ddl.then(intake);
        mapper.sequences = SequenceWriter::new(&lane.config.replication, &lane.metrics);
        Ok(Self {
            epoch: if lane.is_promotion() {
                PROMOTED_EPOCH
            } else {
                0
            },
            engine: None,
            mapper: Some(mapper),
            offset: None,
            uses_origins: true,
            origin_shortages: 0,
            is_merged: lane.needs_merge(),
            wider: None,
            stop_retry: StopRetry::default(),
            retry: Retry::new("applying the lane"),
            reported: ReportedTotals {
                retries: Default::default(),
                dependence: lane.metrics.dependence(),
                transactions_before: None,
            },
        })
    }
}

//! The identity, configuration and shared handles of an assigned lane. Epochs only read them.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::fetch::CommitDecision;
use walbraid_reader::log::group::Group;
use walbraid_reader::log::release::{ReadingEnd, ReleaseRule};
use walbraid_schemas::error::Stop;
use walbraid_subscriber::config::{Bundle, ConsumerConfig, ReplicationSettings, Workers};
use walbraid_subscriber::metrics::{LaneMetrics, Metrics};
use walbraid_subscriber::store::streams::{self, Stream};

use crate::ddl::DdlContext;
use crate::lane::held_states::HeldStates;
use crate::lane::peers::SharedExchange;
use crate::table_sync::loader::LoaderContext;

/// Sharing the flush rate does not lengthen an engine's interval beyond this.
const SHARED_FLUSH_MS_MAX: u64 = 100;

/// A bundle and its part of the member's resources.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct BundleShare {
    pub(crate) bundle: Bundle,
    pub(crate) workers: Workers,
    pub(crate) memory_bytes: usize,
    /// Whether the bundle holds lanes that failed or were blocked in other bundles.
    pub(crate) is_isolated: bool,
}

/// The records that a bundle applies.
#[derive(Clone, Debug)]
pub(crate) enum BundleInput {
    Log(ReleaseRule),
    /// The user's decisions to commit stored prepared transactions.
    Decisions(Vec<CommitDecision>),
}

/// On whose behalf a bundle takes its lanes.
#[derive(Clone)]
pub(crate) enum BundleRole {
    Member(Arc<Group>),
    /// A consumer that joins no group, and ends if another one takes a lane.
    Sole,
    /// Like [`Self::Sole`], on lanes that a promotion has fenced.
    Promotion,
}

/// What stays the same while a lane is assigned to this process.
pub(crate) struct LaneContext {
    pub(crate) config: Arc<ConsumerConfig>,
    pub(crate) stream: Stream,
    pub(crate) database_oid: u32,
    /// The lowest lane of the bundle.
    pub(crate) number: u32,
    pub(crate) bundle: Bundle,
    pub(crate) is_isolated: bool,
    /// Shared by all bundles of the process.
    pub(crate) exchange: SharedExchange,
    pub(crate) clients: Clients,
    pub(crate) role: BundleRole,
    pub(crate) input: BundleInput,
    /// Set when the input has ended and everything before its end is applied.
    pub(crate) input_end: Arc<OnceLock<ReadingEnd>>,
    /// The engine's metrics, labeled with the first lane.
    pub(crate) metrics: LaneMetrics,
    /// Each lane of the bundle with its own metrics.
    pub(crate) lane_metrics: Vec<(u32, LaneMetrics)>,
    /// Host and process id, for the lane's row.
    pub(crate) member: String,
    /// This lane's random owner id.
    pub(crate) owner: Uuid,
    /// Wakes the loader of table copies, which runs beside lane 0.
    pub(crate) wake_loader: Arc<Notify>,
    /// Makes the loader request a whole inventory.
    pub(crate) inventory_gap: Arc<Notify>,
    /// Wakes the process's index builder.
    pub(crate) wake_index_builder: Arc<Notify>,
    /// The errors that the rows show until an attempt gets past them.
    pub(super) held: HeldStates,
    /// The origin of the engine's clock.
    born: Instant,
    /// The same instant in wall-clock time.
    pub(crate) since: SystemTime,
    /// Cancelled unless the lane has started early, and the group has yet to assign it.
    pub(crate) assigned: CancellationToken,
    /// Set if the lane stops because the member lost its assignment.
    pub(crate) given_up: Arc<AtomicBool>,
    /// Set if the lane stops because the group member failed.
    pub(crate) member_stop: Arc<OnceLock<Stop>>,
}

impl LaneContext {
    /// The context of a lane that was just assigned.
    pub(crate) fn new(
        config: &Arc<ConsumerConfig>,
        stream: &Stream,
        database_oid: u32,
        share: &BundleShare,
        role: BundleRole,
        all_metrics: &Metrics,
    ) -> Self {
        let (bundle, number) = (&share.bundle, share.bundle.first());
        let mut own = ConsumerConfig::clone(config);
        (own.apply.workers, own.apply.memory_bytes) = (share.workers, share.memory_bytes);
        let config = &Arc::new(own);
        let mut metrics = all_metrics.lane(number);
        if needs_merge(bundle, &config.replication, &role) {
            // The ledger reports these for each lane.
            (
                metrics.transactions,
                metrics.applied_lsn,
                metrics.flushed_lsn,
            ) = Default::default();
        }
        let lane_metrics = bundle
            .lanes
            .iter()
            .map(|&lane| (lane, all_metrics.lane(lane)));
        let assigned = CancellationToken::new();
        assigned.cancel();
        Self {
            assigned,
            config: Arc::clone(config),
            stream: stream.clone(),
            database_oid,
            number,
            bundle: bundle.clone(),
            is_isolated: share.is_isolated,
            lane_metrics: lane_metrics.collect(),
            exchange: SharedExchange::default(),
            clients: clients(config),
            role,
            input: BundleInput::Log(ReleaseRule {
                delay: config.replication.delay,
                ..ReleaseRule::default()
            }),
            input_end: Arc::default(),
            metrics,
            member: member_name(),
            owner: Uuid::new_v4(),
            wake_loader: Arc::default(),
            inventory_gap: Arc::default(),
            wake_index_builder: Arc::default(),
            held: HeldStates::default(),
            born: Instant::now(),
            since: SystemTime::now(),
            given_up: Arc::default(),
            member_stop: Arc::default(),
        }
    }

    /// The consumer group, if the bundle belongs to a member.
    pub(crate) fn group(&self) -> Option<&Arc<Group>> {
        match &self.role {
            BundleRole::Member(group) => Some(group),
            BundleRole::Sole | BundleRole::Promotion => None,
        }
    }

    /// Whether the lane runs while its member is still joining the group.
    pub(crate) fn is_early(&self) -> bool {
        !self.assigned.is_cancelled()
    }

    pub(crate) fn is_promotion(&self) -> bool {
        matches!(self.role, BundleRole::Promotion)
    }

    /// Whether the log is read through the merge from the start.
    pub(crate) fn needs_merge(&self) -> bool {
        needs_merge(&self.bundle, &self.config.replication, &self.role)
    }

    /// The context of the loader that runs beside this lane.
    pub(crate) fn loader(&self) -> LoaderContext {
        LoaderContext {
            config: Arc::clone(&self.config),
            stream: self.stream.clone(),
            database_oid: self.database_oid,
            owner: self.owner,
            metrics: self.metrics.clone(),
            inventory_gap: Arc::clone(&self.inventory_gap),
        }
    }

    /// The context in which this bundle applies schema changes.
    pub(crate) fn ddl(&self) -> DdlContext {
        let origins = streams::origins(self.database_oid, &self.stream, 0);
        DdlContext {
            config: Arc::clone(&self.config),
            lane: self.number,
            origin: (self.config.replication.needs_origins()).then(|| origins.schema_changes()),
            metrics: self.metrics.ddl(),
            lane_metrics: self.metrics.clone(),
        }
    }

    /// The clock that the engine is given.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.born.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The interval at which the engines of a stream together flush as often as a single one.
    pub(crate) fn flush_interval_ms(&self) -> u64 {
        let configured = self.config.apply.flush_interval_ms;
        let engines = u64::from(self.bundle.lane_count) / self.bundle.lanes.len() as u64;
        configured.max(configured.saturating_mul(engines).min(SHARED_FLUSH_MS_MAX))
    }

    /// Sets the `running` gauge of every lane.
    pub(crate) fn set_running(&self, is_running: bool) {
        for (_, metrics) in &self.lane_metrics {
            metrics.running.set(i64::from(is_running));
        }
    }

    /// The partitions of the bundle.
    pub(crate) fn partitions(&self) -> Vec<i32> {
        self.bundle
            .lanes
            .iter()
            .map(|lane| lane.cast_signed())
            .collect()
    }

    /// The first partition.
    pub(crate) fn partition(&self) -> i32 {
        i32::try_from(self.bundle.first()).unwrap_or(i32::MAX)
    }
}

/// Only the merge applies a release rule.
fn needs_merge(bundle: &Bundle, replication: &ReplicationSettings, role: &BundleRole) -> bool {
    bundle.lane_count > 1 || replication.is_delayed() || !matches!(role, BundleRole::Member(_))
}

pub(crate) fn clients(config: &ConsumerConfig) -> Clients {
    Clients {
        properties: config.kafka.properties.clone(),
        group_id: config.kafka.group_id.clone(),
        queue_bytes: config.queue_bytes(),
    }
}

fn member_name() -> String {
    format!(
        "{}:{}",
        walbraid_reader::log::group::host_name(),
        std::process::id()
    )
}

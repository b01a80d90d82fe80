//! The identity, configuration and shared handles of an assigned lane. Epochs only read them.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use tokio::sync::Notify;
use uuid::Uuid;
use walbraid_schemas::notice::Stop;

use crate::config::{Bundle, Config, Options};
use crate::control::stream::Stream;
use crate::loader::LoaderContext;
use crate::log::client::Clients;
use crate::log::group::Group;
use crate::metrics::LaneMetrics;

/// What stays the same while a lane is assigned to this process.
pub(crate) struct LaneContext {
    pub(crate) config: Arc<Config>,
    pub(crate) options: Arc<Options>,
    pub(crate) stream: Stream,
    pub(crate) database_oid: u32,
    /// The lowest lane of the bundle.
    pub(crate) number: u32,
    pub(crate) bundle: Bundle,
    pub(crate) clients: Clients,
    pub(crate) group: Arc<Group>,
    pub(crate) metrics: LaneMetrics,
    /// Host and process id, for the lane's row.
    pub(crate) member: String,
    /// This lane's random owner id.
    pub(crate) owner: Uuid,
    /// Wakes the loader of table copies, which runs beside lane 0.
    pub(crate) wake_loader: Arc<Notify>,
    /// The origin of the engine's clock.
    born: Instant,
    /// The same instant in wall-clock time.
    pub(crate) since: SystemTime,
    /// Set if the lane stops because the member lost its assignment.
    pub(crate) given_up: Arc<AtomicBool>,
    /// Set if the lane stops because the group member failed.
    pub(crate) member_stop: Arc<OnceLock<Stop>>,
}

impl LaneContext {
    /// The context of a lane that was just assigned.
    pub(crate) fn new(
        config: &Arc<Config>,
        options: &Arc<Options>,
        stream: &Stream,
        database_oid: u32,
        number: u32,
        group: &Arc<Group>,
        metrics: LaneMetrics,
    ) -> Self {
        Self {
            config: Arc::clone(config),
            options: Arc::clone(options),
            stream: stream.clone(),
            database_oid,
            number,
            bundle: Bundle {
                lanes: vec![number],
                lane_count: 1,
                order: options.lane_order,
            },
            clients: clients(config),
            group: Arc::clone(group),
            metrics,
            member: member_name(),
            owner: Uuid::new_v4(),
            wake_loader: Arc::default(),
            born: Instant::now(),
            since: SystemTime::now(),
            given_up: Arc::default(),
            member_stop: Arc::default(),
        }
    }

    /// The context of the loader that runs beside this lane.
    pub(crate) fn loader(&self) -> LoaderContext {
        LoaderContext {
            config: Arc::clone(&self.config),
            options: Arc::clone(&self.options),
            stream: self.stream.clone(),
            database_oid: self.database_oid,
            owner: self.owner,
            metrics: self.metrics.copies.clone(),
        }
    }

    /// The clock that the engine is given.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.born.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The partition.
    pub(crate) fn partition(&self) -> i32 {
        i32::try_from(self.bundle.first()).unwrap_or(i32::MAX)
    }
}

pub(crate) fn clients(config: &Config) -> Clients {
    Clients {
        properties: config.kafka.properties.clone(),
        group_id: config.group_id(),
        queue_bytes: config.queue_bytes(),
    }
}

fn member_name() -> String {
    format!("{}:{}", crate::log::group::host_name(), std::process::id())
}

//! The identity, configuration and shared handles of an assigned lane. Epochs only read them.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use uuid::Uuid;
use walbraid_schemas::notice::Stop;

use crate::config::{Config, Options};
use crate::control::stream::Stream;
use crate::log::client::Clients;
use crate::log::group::Group;
use crate::metrics::LaneMetrics;

/// What stays the same while a lane is assigned to this process.
pub(crate) struct LaneContext {
    pub(crate) config: Arc<Config>,
    pub(crate) options: Arc<Options>,
    pub(crate) stream: Stream,
    pub(crate) database_oid: u32,
    pub(crate) number: u32,
    pub(crate) clients: Clients,
    pub(crate) group: Arc<Group>,
    pub(crate) metrics: LaneMetrics,
    /// Host and process id, for the lane's row.
    pub(crate) member: String,
    /// This lane's random owner id.
    pub(crate) owner: Uuid,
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
            clients: clients(config),
            group: Arc::clone(group),
            metrics,
            member: member_name(),
            owner: Uuid::new_v4(),
            born: Instant::now(),
            since: SystemTime::now(),
            given_up: Arc::default(),
            member_stop: Arc::default(),
        }
    }

    /// The clock that the engine is given.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.born.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The partition.
    pub(crate) fn partition(&self) -> i32 {
        i32::try_from(self.number).unwrap_or(i32::MAX)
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

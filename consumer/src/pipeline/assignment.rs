//! Decides what a member applies, from its partitions and the order in force.
//!
//! The member with partition 0 uses its own `lanes.order`. The others use the order that it stored.
//! One that is configured for total order accepts dependency order only from a member that it has
//! seen running, because the stored value may be left over from before a switch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::config::{ConsumerConfig, LaneOrder};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::store::lanes::layout::{self, StoredLayout};

use super::plan;
use crate::lane::context::BundleShare;

/// How often a member with unused partitions reads the layout.
const POLL: Duration = Duration::from_millis(300);

/// The pause after the layout could not be read.
const RECONNECT: Duration = Duration::from_secs(2);

/// Writes to the row of lane 0 that show a running owner. A takeover or a shutdown makes fewer.
const LEADER_WRITES: u32 = 4;

/// What a member's plan depends on.
pub(super) struct MemberAssignment {
    pub(super) layout: StoredLayout,
    pub(super) partitions: BTreeSet<u32>,
    /// In the order of their isolation.
    pub(super) isolated: Vec<u32>,
    /// Whether the stored order is known to come from a running member.
    pub(super) is_confirmed: bool,
}

impl MemberAssignment {
    pub(super) fn new(layout: StoredLayout) -> Self {
        Self {
            layout,
            partitions: BTreeSet::new(),
            isolated: Vec::new(),
            is_confirmed: false,
        }
    }

    /// The order that this member applies in.
    pub(super) fn order(&self, configured: LaneOrder) -> LaneOrder {
        let follows = configured == LaneOrder::Dependency || self.is_confirmed;
        match follows && !self.partitions.contains(&0) {
            true => self.layout.order,
            false => configured,
        }
    }

    /// The bundles that should run.
    pub(super) fn shares(&self, config: &ConsumerConfig) -> Vec<BundleShare> {
        let (layout, order) = (&self.layout, self.order(config.replication.lane_order));
        if order == LaneOrder::Total || layout.lane_count == 1 {
            let whole = || plan::whole(&config.apply, layout.lane_count, order);
            return Vec::from_iter(self.partitions.contains(&0).then(whole));
        }
        let lanes = Vec::from_iter(self.partitions.range(..layout.lane_count).copied());
        plan::divide(&config.apply, layout, &lanes, &self.isolated)
    }

    /// Why the member applies nothing.
    pub(super) fn standby_reason(&self, configured: LaneOrder) -> &'static str {
        match configured {
            LaneOrder::Total if self.layout.lane_count > 1 => {
                "with lanes.order = \"total\", the member that has partition 0 applies all lanes; \
                 set lanes.order = \"dependency\" to share them"
            }
            LaneOrder::Dependency
                if self.partitions.range(..self.layout.lane_count).count() > 0 =>
            {
                "the order in force is \"total\" until the member that has partition 0 runs with \
                 lanes.order = \"dependency\""
            }
            _ => "waiting for a lane to be assigned",
        }
    }
}

/// Waits until the layout differs from `known`, or dependency order is confirmed. Returns the
/// layout, and whether its order is confirmed.
pub(super) async fn watch(
    config: Arc<ConsumerConfig>,
    known: StoredLayout,
) -> (StoredLayout, bool) {
    loop {
        match poll(&config, known).await {
            Ok(news) => return news,
            // The member that applies the lanes reports a subscriber that is unavailable.
            Err(failure) => {
                tracing::debug!("could not read the lanes: {}", failure.into_stop().message);
            }
        }
        tokio::time::sleep(RECONNECT).await;
    }
}

async fn poll(
    config: &ConsumerConfig,
    mut known: StoredLayout,
) -> Result<(StoredLayout, bool), Failure> {
    let (options, limit) = (config.subscriber.side(), config.subscriber.answer_limit());
    let name = format!("walbraid {} standby", config.stream);
    let sql = in_time(limit, side_session::open(&options, &name)).await?;
    let mut writes = 0;
    loop {
        let now = in_time(limit, layout::read(&sql, &config.stream)).await?;
        let is_dependency = now.order == LaneOrder::Dependency;
        writes += u32::from(is_dependency && now.leader_seen != known.leader_seen);
        let is_confirmed = writes >= LEADER_WRITES;
        if is_confirmed || (now.order, now.lane_count) != (known.order, known.lane_count) {
            let _ = tokio::time::timeout(RECONNECT, sql.close()).await;
            return Ok((now, is_confirmed));
        }
        known = now;
        tokio::time::sleep(POLL).await;
    }
}

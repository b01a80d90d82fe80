//! Takes over all lanes of a bundle, after checking that the bundle still fits the stream.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::lane_progress::{LaneProgress, LaneProgressMap};
use walbraid_schemas::chain::{Position, merge};
use walbraid_subscriber::config::Rules;
use walbraid_subscriber::database::fence::{self, LaneKey, Ownership, Taken};
use walbraid_subscriber::store::lanes::layout::{self, StoredLayout};
use walbraid_subscriber::store::lanes::status::{self, LaneStatus};
use walbraid_subscriber::store::{locations, streams};
use walbraid_wire::Sql;

use crate::lane::bundle_state::BundleState;
use crate::lane::context::LaneContext;
use crate::table_sync::gate::require_owner;

/// The pause before a bundle ends to be planned again. Lane 0 may be about to store its order.
const REPLAN_DELAY: Duration = Duration::from_millis(100);

/// A bundle whose lanes this process owns.
pub(super) struct OwnedBundle {
    /// The first lane's ownership, and the position at which the engine starts.
    pub(super) taken: Taken,
    /// The ownership of the other lanes.
    pub(super) others: Vec<Ownership>,
    /// The row id of lane 0.
    pub(super) leader_id: i32,
    /// `None` if the stream has one lane, which is read without a merge.
    pub(super) ledger: Option<LaneProgressMap>,
}

/// Takes the lanes, or breaks with the layout if the member must plan its bundles again.
pub(super) async fn take(
    lane: &LaneContext,
    retained: &mut BundleState,
    sql: &Sql,
    stop: &CancellationToken,
) -> Result<ControlFlow<StoredLayout, OwnedBundle>, Failure> {
    let (bundle, limit) = (&lane.bundle, lane.config.subscriber.answer_limit());
    let layout = in_time(limit, read_layout(lane, retained, sql)).await?;
    let is_overruled = !bundle.is_leader() && layout.order != bundle.order;
    if layout.lane_count != bundle.lane_count || is_overruled {
        tokio::time::sleep(REPLAN_DELAY).await;
        return Ok(ControlFlow::Break(layout));
    }
    let is_member = lane.group().is_some();
    if !is_member && retained.epoch > 0 {
        // No group can say whether another process has taken the lanes since.
        in_time(limit, require_owner(sql, &lane.stream.name, lane.owner)).await?;
    }
    let mut taken = take_lane(lane, lane.number, retained, sql, stop).await?;
    in_time(limit, renew_anchor(lane, sql)).await?;
    // A promotion or `consume --until` may run on a copy, which does not make it the original.
    if is_member && bundle.is_leader() {
        in_time(limit, locations::renew(sql, &lane.stream.name)).await?;
    }
    if is_member && bundle.is_leader() && bundle.lane_count > 1 {
        in_time(
            limit,
            layout::set_order(sql, layout.leader_id, bundle.order),
        )
        .await?;
    }
    let mut all = vec![taken.clone()];
    for &number in bundle.lanes.iter().skip(1) {
        all.push(take_lane(lane, number, retained, sql, stop).await?);
    }
    retained.epoch = all.iter().map(|one| one.ownership.epoch).fold(0, i64::max);
    let mut rows = Vec::new();
    if retained.is_merged {
        rows = in_time(limit, status::read(sql, &lane.stream.name)).await?;
        let start = merge::start_of(all.iter().map(|one| position(lane, one)));
        taken.applied_lsn = start.end_lsn;
        (taken.claim_offset, taken.options_hash) = (start.claim_offset, start.options_hash);
    }
    Ok(ControlFlow::Continue(OwnedBundle {
        taken,
        others: all.iter().skip(1).map(|one| one.ownership).collect(),
        leader_id: layout.leader_id,
        ledger: retained.is_merged.then(|| ledger(lane, &all, &rows)),
    }))
}

/// Reads the layout, after adding the lanes that the previous epoch found in the log.
async fn read_layout(
    lane: &LaneContext,
    retained: &mut BundleState,
    sql: &Sql,
) -> Result<StoredLayout, Failure> {
    if let Some(wider) = retained.wider.take() {
        layout::add_lanes(sql, &lane.stream.name, wider.lanes, wider.since_lsn).await?;
    }
    layout::read(sql, &lane.stream.name).await
}

async fn take_lane(
    lane: &LaneContext,
    number: u32,
    retained: &BundleState,
    sql: &Sql,
    stop: &CancellationToken,
) -> Result<Taken, Failure> {
    let origins = streams::origins(lane.database_oid, &lane.stream, 0);
    let key = LaneKey {
        stream: &lane.stream.name,
        lane: number,
        start_lsn: lane.stream.start_lsn,
    };
    let limit = lane.config.subscriber.answer_limit();
    let taken = fence::take(sql, &origins, &key, lane.owner, retained.epoch, limit, stop).await?;
    let (epoch, position) = (taken.ownership.epoch, taken.applied_lsn);
    if retained.stop_retry.failure().is_none() {
        tracing::info!(
            event = "lane_taken", stream = key.stream, lane = key.lane, epoch, %position,
            "lane taken"
        );
    }
    Ok(taken)
}

async fn renew_anchor(lane: &LaneContext, sql: &Sql) -> Result<(), Failure> {
    let needs_history = lane
        .config
        .replication
        .conflicts
        .any(Rules::needs_commit_history);
    let origins = streams::origins(lane.database_oid, &lane.stream, 0);
    origins.renew_anchor(sql, needs_history).await
}

pub(super) fn position(lane: &LaneContext, taken: &Taken) -> Position {
    Position {
        incarnation: lane.stream.incarnation,
        end_lsn: taken.applied_lsn,
        claim_offset: taken.claim_offset,
        options_hash: taken.options_hash,
    }
}

fn ledger(lane: &LaneContext, all: &[Taken], rows: &[LaneStatus]) -> LaneProgressMap {
    let lanes = all.iter().zip(&lane.lane_metrics);
    let progress = lanes.map(|(taken, (number, metrics))| LaneProgress {
        number: *number,
        lane_id: taken.ownership.lane_id,
        position: position(lane, taken),
        quiet_until: (rows.iter().find(|row| row.lane == *number))
            .map_or(taken.applied_lsn, |row| row.quiet_until_lsn),
        offset: None,
        commit_time_us: None,
        transactions: taken.transactions_applied,
        transaction_counter: metrics.transactions.clone(),
    });
    LaneProgressMap::new(progress.collect())
}

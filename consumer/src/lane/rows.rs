//! Writes the rows and metrics of all lanes of a merged bundle.

use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_reader::log::lane_progress::{LaneProgress, LaneProgressMap};
use walbraid_schemas::Lsn;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::store::lanes::bundle::{BundleUpdate, ShownState};
use walbraid_subscriber::store::lanes::state::LaneRow;
use walbraid_wire::Sql;

use crate::lane::held_states::HeldStates;

/// The writer of a bundle's rows.
pub(crate) struct BundleRows {
    pub(crate) ledger: LaneProgressMap,
    pub(crate) owner: Uuid,
    /// In the order of the ledger's lanes.
    pub(crate) metrics: Vec<LaneMetrics>,
}

impl BundleRows {
    /// Writes the rows. `row` and `flushed` describe the merged chain.
    pub(crate) async fn write(
        &self,
        sql: &Sql,
        row: &LaneRow,
        held: &HeldStates,
        flushed: Lsn,
    ) -> Result<(), Failure> {
        self.ledger.flushed(flushed);
        let lanes = self.ledger.lanes();
        let has_applied = self.ledger.has_advanced();
        let states = Vec::from_iter(lanes.iter().map(|lane| {
            let (state, since) = held.resolve(lane.number, row);
            ShownState { state, since }
        }));
        let quiet = row.quiet_until_lsn.filter(|_| flushed >= row.applied_lsn);
        let reached = self.ledger.oldest_pending().max(quiet).unwrap_or(flushed);
        update_metrics(&lanes, &self.metrics, reached);
        let update = BundleUpdate {
            owner: self.owner,
            row,
            lanes: &lanes,
            states: &states,
            reached_lsn: reached.max(flushed),
            has_applied,
        };
        update.write(sql).await
    }
}

/// The engine reports its lag under the bundle's first lane. The other lanes share that lag. The
/// positions include heartbeats, or an idle lane would seem to fall behind.
fn update_metrics(lanes: &[LaneProgress], metrics: &[LaneMetrics], reached: Lsn) {
    for (lane, metrics) in lanes.iter().zip(metrics) {
        metrics
            .applied_lsn
            .set(lane.position.end_lsn.max(reached).0);
        metrics
            .flushed_lsn
            .set(lane.position.end_lsn.max(reached).0);
    }
    if let Some((first, others)) = metrics.split_first() {
        for lane in others {
            lane.lag_ms.set(first.lag_ms.get());
            lane.lag_bytes.set(first.lag_bytes.get());
        }
    }
}

//! Writes the rows and metrics of all lanes of a merged bundle.

use tokio_postgres::types::PgLsn;
use uuid::Uuid;
use walbraid_schemas::{Lsn, Stop};
use walbraid_wire::Sql;

use crate::control::state::{LaneRow, LaneState, time_of};
use crate::error::Failure;
use crate::log::lane_progress::{LaneProgress, LaneProgressMap};
use crate::subscriber::encoding::legible;

/// A new epoch keeps `quiet_until_lsn` until it applies something, because it starts reading at the
/// lowest position of its lanes.
const UPDATE: &str = "
UPDATE walbraid.lanes l
SET state = $2, since = coalesce($3, since), reason = $4, stop_kind = $5, member = $6, bundle = $7,
    applied_lsn = p.lsn, flushed_lsn = p.lsn,
    quiet_until_lsn = greatest(p.lsn, $8::pg_lsn, CASE WHEN NOT $9::bool THEN quiet_until_lsn END),
    applied_commit_time = coalesce(p.commit_time, applied_commit_time),
    transactions_applied = p.transactions, updated_at = pg_catalog.clock_timestamp()
FROM unnest($10::int4[], $11::pg_lsn[], $12::timestamptz[], $13::int8[])
    AS p (id, lsn, commit_time, transactions)
WHERE l.id = p.id AND l.owner = $1";

/// The writer of a bundle's rows.
pub(crate) struct BundleRows {
    pub(crate) ledger: LaneProgressMap,
    pub(crate) owner: Uuid,
    /// The error that this epoch retries. The rows show it until something is applied.
    pub(crate) failure: Option<Stop>,
}

impl BundleRows {
    /// Writes the rows. `row` and `flushed` describe the merged chain.
    pub(crate) async fn write(
        &self,
        sql: &Sql,
        row: &LaneRow,
        flushed: Lsn,
    ) -> Result<(), Failure> {
        self.ledger.flushed(flushed);
        let lanes = self.ledger.lanes();
        let has_applied = self.ledger.has_advanced();
        let (state, since) = match &self.failure {
            Some(stop) if !has_applied && !matches!(row.state, LaneState::Stopped(_)) => {
                (LaneState::Stopped(stop.clone()), None)
            }
            _ => (row.state.clone(), Some(row.since)),
        };
        let large = row.large.clone().filter(|_| state == LaneState::Running);
        let reason = state.reason().map(|reason| reason.text()).or(large);
        let quiet = row.quiet_until_lsn.filter(|_| flushed >= row.applied_lsn);
        let reached = self.ledger.oldest_pending().max(quiet).unwrap_or(flushed);
        update_metrics(&lanes, reached);
        let written = sql
            .execute(
                UPDATE,
                &[
                    &self.owner,
                    &state.name(),
                    &since,
                    &reason.map(|text| legible(sql.server_encoding(), text)),
                    &state.stop_kind(),
                    &row.member,
                    &lanes.first().map(|lane| lane.number.cast_signed()),
                    &PgLsn::from(reached.max(flushed).0),
                    &has_applied,
                    &column(&lanes, |lane| lane.lane_id),
                    &column(&lanes, |lane| PgLsn::from(lane.position.end_lsn.0)),
                    &column(&lanes, |lane| lane.commit_time_us.map(time_of)),
                    &column(&lanes, |lane| lane.transactions),
                ],
            )
            .await?;
        match written == lanes.len() as u64 {
            true => Ok(()),
            false => Err(Failure::Fenced),
        }
    }
}

fn column<T>(lanes: &[LaneProgress], value: fn(&LaneProgress) -> T) -> Vec<T> {
    lanes.iter().map(value).collect()
}

/// The engine reports its lag under the bundle's first lane. The other lanes share that lag. The
/// positions include heartbeats, or an idle lane would seem to fall behind.
fn update_metrics(lanes: &[LaneProgress], reached: Lsn) {
    for lane in lanes {
        lane.metrics
            .applied_lsn
            .set(lane.position.end_lsn.max(reached).0);
        lane.metrics
            .flushed_lsn
            .set(lane.position.end_lsn.max(reached).0);
    }
    if let Some((first, others)) = lanes.split_first() {
        for lane in others {
            lane.metrics.lag_ms.set(first.metrics.lag_ms.get());
            lane.metrics.lag_bytes.set(first.metrics.lag_bytes.get());
        }
    }
}

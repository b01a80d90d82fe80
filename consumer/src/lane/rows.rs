//! Writes the rows and metrics of all lanes of a merged bundle.

use tokio_postgres::types::PgLsn;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_reader::log::lane_progress::{LaneProgress, LaneProgressMap};
use walbraid_schemas::Lsn;
use walbraid_subscriber::database::encoding::legible;
use walbraid_subscriber::store::lanes::state::{LaneRow, LaneState, time_of};
use walbraid_wire::Sql;

use crate::lane::held_states::HeldStates;

/// A new epoch keeps `quiet_until_lsn` until it applies something, because it starts reading at the
/// lowest position of its lanes.
const UPDATE: &str = "
UPDATE walbraid.lanes l
SET state = p.state, since = p.since, reason = p.reason, stop_kind = p.stop_kind,
    member = $6, bundle = $7, applied_lsn = p.lsn, flushed_lsn = p.lsn,
    quiet_until_lsn = greatest(p.lsn, $8::pg_lsn, CASE WHEN NOT $9::bool THEN quiet_until_lsn END),
    applied_commit_time = coalesce(p.commit_time, applied_commit_time),
    transactions_applied = p.transactions, updated_at = pg_catalog.clock_timestamp()
FROM unnest($2::text[], $3::timestamptz[], $4::text[], $5::text[],
            $10::int4[], $11::pg_lsn[], $12::timestamptz[], $13::int8[])
    AS p (state, since, reason, stop_kind, id, lsn, commit_time, transactions)
WHERE l.id = p.id AND l.owner = $1";

/// The writer of a bundle's rows.
pub(crate) struct BundleRows {
    pub(crate) ledger: LaneProgressMap,
    pub(crate) owner: Uuid,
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
        let (states, since): (Vec<_>, Vec<_>) = lanes
            .iter()
            .map(|lane| held.resolve(lane.number, row))
            .unzip();
        let reason = |state: &LaneState| {
            let large = row.large.clone().filter(|_| *state == LaneState::Running);
            let text = state.reason().map(|reason| reason.text()).or(large);
            text.map(|text| legible(sql.server_encoding(), text))
        };
        let quiet = row.quiet_until_lsn.filter(|_| flushed >= row.applied_lsn);
        let reached = self.ledger.oldest_pending().max(quiet).unwrap_or(flushed);
        update_metrics(&lanes, reached);
        let written = sql
            .execute(
                UPDATE,
                &[
                    &self.owner,
                    &Vec::from_iter(states.iter().map(LaneState::name)),
                    &since,
                    &Vec::from_iter(states.iter().map(reason)),
                    &Vec::from_iter(states.iter().map(LaneState::stop_kind)),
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

//! Writes the rows of all lanes of a merged bundle in one statement.

use std::time::SystemTime;

use tokio_postgres::types::PgLsn;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_reader::log::lane_progress::LaneProgress;
use walbraid_schemas::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::legible;
use crate::store::lanes::state::{LaneRow, LaneState, time_of};
use crate::store::lanes::stops;

/// The state of one lane of a bundle.
pub struct ShownState {
    pub state: LaneState,
    pub since: SystemTime,
}

/// The new content of a bundle's rows.
pub struct BundleUpdate<'a> {
    pub owner: Uuid,
    /// Describes the merged chain.
    pub row: &'a LaneRow,
    pub lanes: &'a [LaneProgress],
    /// One for each lane.
    pub states: &'a [ShownState],
    /// No lane has an unapplied transaction up to here.
    pub reached_lsn: Lsn,
    /// A new epoch keeps `quiet_until_lsn` until it applies something, because it starts reading at
    /// the lowest position of its lanes.
    pub has_applied: bool,
}

impl BundleUpdate<'_> {
    /// Fails with [`Failure::Fenced`] if a lane has another owner.
    pub async fn write(&self, sql: &Sql) -> Result<(), Failure> {
        let update = format!(
            "UPDATE walbraid.lanes l
             SET state = p.state, since = p.since, reason = p.reason, stop_kind = p.stop_kind, {},
                 member = $6, bundle = $7, applied_lsn = p.lsn, flushed_lsn = p.lsn,
                 quiet_until_lsn =
                     greatest(p.lsn, $8::pg_lsn, CASE WHEN NOT $9::bool THEN quiet_until_lsn END),
                 applied_commit_time = coalesce(p.commit_time, applied_commit_time),
                 transactions_applied = p.transactions, updated_at = pg_catalog.clock_timestamp()
             FROM unnest($2::text[], $3::timestamptz[], $4::text[], $5::text[],
                         $10::int4[], $11::pg_lsn[], $12::timestamptz[], $13::int8[], $14::text[])
                 AS p (state, since, reason, stop_kind, id, lsn, commit_time, transactions, encoded)
             WHERE l.id = p.id AND l.owner = $1",
            stops::assign_sql("p.encoded")
        );
        let (lanes, states, encoding) = (self.lanes, self.states, sql.server_encoding());
        let reasons = column(states, |one| {
            let large = self
                .row
                .large
                .clone()
                .filter(|_| one.state == LaneState::Running);
            let text = one.state.reason().map(|reason| reason.text()).or(large);
            text.map(|text| legible(encoding, text))
        });
        let names = column(states, |one| one.state.name());
        let since = column(states, |one| one.since);
        let kinds = column(states, |one| one.state.stop_kind());
        let facts = column(states, |one| {
            stops::encode(one.state.find_facts(), encoding)
        });
        let bundle = lanes.first().map(|lane| lane.number.cast_signed());
        let ids = column(lanes, |lane| lane.lane_id);
        let lsns = column(lanes, |lane| PgLsn::from(lane.position.end_lsn.0));
        let commit_times = column(lanes, |lane| lane.commit_time_us.map(time_of));
        let transactions = column(lanes, |lane| lane.transactions);
        let written = sql
            .execute(
                &sql.prepare_once(&update).await?,
                &[
                    &self.owner,
                    &names,
                    &since,
                    &reasons,
                    &kinds,
                    &self.row.member,
                    &bundle,
                    &PgLsn::from(self.reached_lsn.0),
                    &self.has_applied,
                    &ids,
                    &lsns,
                    &commit_times,
                    &transactions,
                    &facts,
                ],
            )
            .await?;
        if written == lanes.len() as u64 {
            Ok(())
        } else {
            Err(Failure::Fenced)
        }
    }
}

fn column<'a, R, T>(rows: &'a [R], value: impl Fn(&'a R) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

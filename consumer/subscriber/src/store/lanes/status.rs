//! What the subscriber's tables tell of a stream's lanes: for `status` and `wait`.
//!
//! Read only. What is durable is told as of the lane's last row, which a running consumer writes
//! about once a second and when it stops.

use std::time::{Duration, SystemTime};

use crate::config::LaneOrder;
use tokio_postgres::types::{PgLsn, Type};
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::error::Reason;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::unescaped;
use crate::store::lanes::layout;
use crate::store::lanes::state::PRODUCER_STOPPED;

/// A lane as its row shows it.
#[derive(Clone, Debug, PartialEq)]
pub struct LaneStatus {
    /// The lane's number.
    pub lane: u32,
    /// The state's name: see `state`.
    pub state: String,
    /// Since when it is in that state.
    pub since: SystemTime,
    /// Why, for a state that has a reason.
    pub reason: Option<Reason>,
    /// Name of the `StopKind`, when it stopped.
    pub stop_kind: Option<String>,
    /// End LSN of the newest transaction applied.
    pub applied_lsn: Lsn,
    /// End LSN of the newest transaction that is durable on the subscriber.
    pub flushed_lsn: Lsn,
    /// Nothing of the lane ended on the publisher between `flushed_lsn` and this.
    pub quiet_until_lsn: Lsn,
    /// When the newest applied transaction committed on the publisher.
    pub applied_commit_time: Option<SystemTime>,
    /// Transactions applied since setup.
    pub transactions_applied: i64,
    /// The consumer that owns the lane: host and process id.
    pub member: Option<String>,
    /// How old the row is, by the subscriber's clock.
    pub age: Duration,
}

impl LaneStatus {
    /// Everything that the publisher committed up to here is durable on the subscriber.
    pub fn reached_lsn(&self) -> Lsn {
        self.flushed_lsn.max(self.quiet_until_lsn)
    }

    /// Whether its stop is the producer's, as the log tells it.
    pub fn is_of_producer(&self) -> bool {
        self.state == PRODUCER_STOPPED
    }
}

/// The columns that `lane_status` reads, from the lanes `l` and their stream `s`.
pub(super) const COLUMNS: &str = "
l.lane, l.state, l.since, l.reason, l.stop_kind, coalesce(l.applied_lsn, s.start_lsn),
coalesce(l.flushed_lsn, s.start_lsn), coalesce(l.quiet_until_lsn, l.flushed_lsn, s.start_lsn),
l.applied_commit_time, l.transactions_applied, l.member,
extract(epoch FROM pg_catalog.clock_timestamp() - l.updated_at)::float8";

/// The lanes of a stream, in the order of their numbers.
pub async fn read(client: &Client, stream: &str) -> Result<Vec<LaneStatus>, Failure> {
    let sql = format!(
        "SELECT {COLUMNS} FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
         WHERE l.stream = $1 ORDER BY l.lane"
    );
    client
        .query_typed(&sql, &[(&stream, Type::TEXT)])
        .await?
        .iter()
        .map(lane_status)
        .collect()
}

/// Every transaction that ends at or below the result is durable on the subscriber, in all lanes.
pub async fn reached(client: &Client, stream: &str) -> Result<Lsn, Failure> {
    let lanes = read(client, stream).await?;
    let lowest = lanes.iter().map(LaneStatus::reached_lsn).min();
    Ok(lowest.unwrap_or(Lsn::INVALID))
}

/// The order in which the stream's lanes are applied, or were last applied.
pub async fn order(client: &Client, stream: &str) -> Result<LaneOrder, Failure> {
    Ok(layout::read(client, stream).await?.order)
}

/// Prepared transactions of a lane that are neither committed nor rolled back.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PreparedStatus {
    /// How many.
    pub transactions: i64,
    /// Bytes of them.
    pub bytes: i64,
    /// The oldest of them, the oldest first.
    pub oldest: Vec<PreparedTransaction>,
}

/// One of them.
#[derive(Clone, Debug, PartialEq)]
pub struct PreparedTransaction {
    /// The lane's number.
    pub lane: u32,
    /// Its global id.
    pub gid: String,
    /// Its transaction id on the publisher.
    pub xid: i64,
    /// Where its PREPARE record starts.
    pub prepare_lsn: Lsn,
    /// How long ago it was prepared, by the subscriber's clock.
    pub age: Duration,
    /// Bytes of its records.
    pub bytes: i64,
}

/// How many are told of by name.
const OLDEST_MAX: i64 = 20;

/// What is prepared in a lane of a stream.
pub async fn prepared(client: &Sql, stream: &str, lane: u32) -> Result<PreparedStatus, Failure> {
    let sql = "SELECT p.gid, p.xid, p.prepare_lsn, \
                      extract(epoch FROM pg_catalog.clock_timestamp() - p.prepared_at)::float8, \
                      p.bytes, pg_catalog.count(*) OVER (), \
                      (pg_catalog.sum(p.bytes) OVER ())::bigint \
               FROM walbraid.prepared p JOIN walbraid.lanes l ON l.id = p.lane_id \
               WHERE l.stream = $1 AND l.lane = $2 AND p.commit_end_lsn IS NULL \
               ORDER BY p.prepared_at LIMIT $3";
    let number = i32::try_from(lane).unwrap_or(i32::MAX);
    let rows = client.query(sql, &[&stream, &number, &OLDEST_MAX]).await?;
    let mut status = PreparedStatus::default();
    for row in &rows {
        status.transactions = row.try_get(5)?;
        status.bytes = row.try_get(6)?;
        status.oldest.push(PreparedTransaction {
            lane,
            gid: unescaped(client.server_encoding(), row.try_get(0)?),
            xid: row.try_get(1)?,
            prepare_lsn: Lsn(row.try_get::<_, PgLsn>(2)?.into()),
            age: Duration::from_secs_f64(row.try_get::<_, f64>(3)?.max(0.0)),
            bytes: row.try_get(4)?,
        });
    }
    Ok(status)
}

pub(super) fn lane_status(row: &Row) -> Result<LaneStatus, Failure> {
    let lsn = |index: usize| Ok::<_, Failure>(Lsn(row.try_get::<_, PgLsn>(index)?.into()));
    Ok(LaneStatus {
        lane: row.try_get::<_, i32>(0)?.try_into().unwrap_or_default(),
        state: row.try_get(1)?,
        since: row.try_get(2)?,
        reason: row.try_get::<_, Option<&str>>(3)?.map(Reason::parse),
        stop_kind: row.try_get(4)?,
        applied_lsn: lsn(5)?,
        flushed_lsn: lsn(6)?,
        quiet_until_lsn: lsn(7)?,
        applied_commit_time: row.try_get(8)?,
        transactions_applied: row.try_get(9)?,
        member: row.try_get(10)?,
        age: Duration::from_secs_f64(row.try_get::<_, f64>(11)?.max(0.0)),
    })
}

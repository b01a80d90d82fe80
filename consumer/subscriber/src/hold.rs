//! Pauses apply at the point where the subscriber matches a snapshot of the publisher.
//!
//! A requester and the consumers share one row of `walbraid.holds`. The requester moves through
//! the [`Phase`]s, and each engine's gate answers. The point is defined by transaction IDs, or by
//! an LSN alone if the snapshot is a replication slot's.
//!
//! 1. Transactions can become visible in another order than they commit, so a snapshot may match
//!    no point of the stream. The gates detect this, and the requester takes another snapshot.
//! 2. The requester can die or freeze. A request is a lease, and a gate opens when it expires.
//! 3. A lease can expire, or another consumer take over, just before the subscriber's snapshot. So
//!    the requester checks the progress rows inside that snapshot with [`Answer::matches`].

pub mod gate;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio_postgres::types::{PgLsn, Type};
use tokio_postgres::{Client, Error};
use walbraid_schemas::Lsn;

/// The end of a lease that starts now. It bounds every pause.
const LEASE: &str = "clock_timestamp() + interval '1.5 s'";

/// What the gates are asked to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Keep applying, and poll often.
    #[default]
    Listen,
    /// Admit no transaction, because the publisher's snapshot is about to be taken.
    Pause,
    /// Admit transactions up to the first one that the snapshot does not see.
    Advance,
    /// Admit everything, and report a later transaction that the snapshot sees.
    Release,
}

/// A request. From [`Phase::Advance`] on, it describes the publisher's snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// A random number that identifies the request.
    pub id: u32,
    /// The current phase.
    pub phase: Phase,
    /// The snapshot's xmax, or `None` if it sees exactly the commits before `wal_end`.
    pub xmax: Option<u32>,
    /// The transactions below `xmax` that were in progress.
    pub in_progress: Vec<u32>,
    /// The end of the publisher's WAL after the snapshot was taken.
    pub wal_end: Lsn,
}

/// The state of one gate.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    /// The request that is answered.
    pub id: u32,
    /// The phase in force.
    pub phase: Phase,
    /// The lanes behind the gate.
    pub lanes: Vec<u32>,
    /// The end LSN of the last transaction that the snapshot sees.
    pub(crate) last_visible: Lsn,
    /// The commit LSN of the first transaction that it does not see.
    pub first_hidden: Option<Lsn>,
    /// The LSN up to which the gate has seen the stream.
    pub covered: Lsn,
    /// The snapshot matches no point of the stream, or the gate missed part of the request.
    pub has_failed: bool,
}

/// The end LSN of each lane's last applied transaction.
pub type Progress = BTreeMap<u32, Lsn>;

impl Answer {
    /// Whether the lanes have applied the visible transactions and no others.
    pub fn matches(&self, progress: &Progress) -> bool {
        let applied = self
            .lanes
            .iter()
            .filter_map(|lane| progress.get(lane))
            .max();
        let range = self.last_visible..=self.first_hidden.unwrap_or(self.covered);
        applied.is_some_and(|applied| range.contains(applied))
    }
}

impl Request {
    /// Stores a new request. Returns `None` while the stream has another one.
    pub async fn open(sql: &Client, stream: &str) -> Result<Option<Self>, Error> {
        let request = Self {
            id: rand::random(),
            ..Self::default()
        };
        let insert = format!(
            "INSERT INTO walbraid.holds_writer AS h VALUES ($1, $2::text::jsonb, '{{}}', {LEASE})
             ON CONFLICT (stream) DO UPDATE
             SET request = excluded.request, answers = '{{}}', expires_at = excluded.expires_at
             WHERE h.expires_at < clock_timestamp()"
        );
        let stored = sql.execute(&insert, &[&stream, &json(&request)]).await?;
        Ok((stored == 1).then_some(request))
    }

    /// Stores the request's state and returns its answers, or `None` if it has expired.
    pub async fn exchange(
        &self,
        sql: &Client,
        stream: &str,
        renew: bool,
    ) -> Result<Option<Vec<Answer>>, Error> {
        let lease = if renew { LEASE } else { "expires_at" };
        let update = format!(
            "UPDATE walbraid.holds_writer SET request = $2::jsonb, expires_at = {lease}
             WHERE stream = $1 AND request -> 'id' = $2::jsonb -> 'id'
               AND expires_at > clock_timestamp()
             RETURNING answers::text"
        );
        let rows = sql
            .query_typed(&update, &[(&stream, Type::TEXT), (&json(self), Type::TEXT)])
            .await?;
        let answers: Option<BTreeMap<String, Answer>> = rows
            .first()
            .and_then(|row| serde_json::from_str(row.get(0)).ok());
        Ok(answers.map(|all| all.into_values().filter(|one| one.id == self.id).collect()))
    }

    /// Removes the request, which opens all gates.
    pub async fn close(&self, sql: &Client, stream: &str) -> Result<(), Error> {
        let delete =
            "DELETE FROM walbraid.holds_writer WHERE stream = $1 AND request ->> 'id' = $2";
        sql.execute(delete, &[&stream, &self.id.to_string()])
            .await
            .map(drop)
    }
}

/// The progress of all lanes, as the session's snapshot sees it.
pub async fn progress(sql: &Client, stream: &str) -> Result<Progress, Error> {
    let select = "
        SELECT l.lane, greatest(max(p.end_lsn), s.start_lsn)
        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
        LEFT JOIN walbraid.progress p ON p.lane_id = l.id
        WHERE l.stream = $1 GROUP BY l.lane, s.start_lsn";
    let rows = sql.query_typed(select, &[(&stream, Type::TEXT)]).await?;
    let lanes = rows
        .iter()
        .map(|row| (row.get::<_, i32>(0), row.get::<_, PgLsn>(1)));
    Ok(lanes
        .map(|(lane, lsn)| (lane.unsigned_abs(), Lsn(lsn.into())))
        .collect())
}

fn json(value: &impl Serialize) -> String {
    serde_json::json!(value).to_string()
}

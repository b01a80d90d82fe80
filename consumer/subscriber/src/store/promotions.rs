//! The state of a promotion on the subscriber.
//!
//! A promotion first fences the lanes (`database::fence`), and then applies the rest of the topic.
//! Its record *seals* that result: from then on, not even a repeated promotion reads the topic.

use std::time::SystemTime;

use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_reader::log::release::ApplyLimit;
use walbraid_schemas::error::Reason;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::store::schema;
use crate::store::streams::StreamEnd;

/// The first half of the lock that one promotion or switch holds ("walP"). The second is the
/// stream's hash.
pub(super) const LOCK_CLASS: i32 = 0x7761_6c50;

/// The row id of lane 0 of stream `$1`.
const LEADER: &str = "(SELECT id FROM walbraid.lanes WHERE stream = $1 AND lane = 0)";

/// How much of the publisher's history a subscriber has.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct AppliedHistory {
    /// The end of the last transaction that is applied together with all earlier ones.
    pub complete_lsn: Lsn,
    /// Its commit time.
    pub complete_time: Option<SystemTime>,
    /// The publisher has no further transaction below this LSN.
    pub reached_lsn: Lsn,
    /// Later transactions that some lanes have applied, or `None` if their number is unknown.
    pub transactions_beyond: Option<i64>,
    /// Whether a target was given, and the topic ended before it.
    pub is_short_of_target: bool,
}

/// The record of a sealed promotion.
#[derive(Clone, Debug)]
pub struct SealedPromotion {
    pub history: AppliedHistory,
    /// Whether it was called safe. The application may be running, so a repetition only looks.
    pub is_finished: bool,
    /// The time that was its target, in microseconds since 1970.
    pub target_time_us: Option<i64>,
}

/// Fails unless this role can record a promotion.
pub async fn require_rights(client: &Client) -> Result<(), Failure> {
    let Some(owner) = schema::find_other_owner(client).await? else {
        return Ok(());
    };
    let stop = Stop::new(
        StopKind::MissingRight,
        "permission denied to promote the subscriber",
    );
    Err(Failure::Definite(stop.hint(format!(
        "Connect as role {owner}, which ran setup, or as a member of it."
    ))))
}

/// Takes the stream's lock until the session ends. False if another session has it.
pub(super) async fn try_lock(client: &Client, stream: &str) -> Result<bool, Failure> {
    let lock = "SELECT WHERE pg_try_advisory_lock($1, hashtext($2))";
    Ok(client.execute(lock, &[&LOCK_CLASS, &stream]).await? > 0)
}

/// Keeps other promotions and switches of the stream out until the session ends.
pub async fn begin(client: &Client, stream: &str) -> Result<(), Failure> {
    if !try_lock(client, stream).await? {
        let message =
            format!("another \"walbraid promote\" or a switch is running for stream \"{stream}\"");
        let stop = Stop::new(StopKind::LaneOwnedElsewhere, message);
        return Err(Failure::Definite(stop.hint("Wait for it, or stop it.")));
    }
    Ok(())
}

/// The stream's record, if its promotion is sealed.
pub async fn read(client: &Client, stream: &str) -> Result<Option<SealedPromotion>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(None);
    }
    let select = format!(
        "SELECT * FROM walbraid.promotions WHERE lane_id = {LEADER} AND complete_lsn IS NOT NULL"
    );
    let Some(row) = client.query_opt(&select, &[&stream]).await? else {
        return Ok(None);
    };
    let lsn = |name: &str| row.try_get(name).map(|lsn: PgLsn| Lsn(lsn.into()));
    Ok(Some(SealedPromotion {
        history: AppliedHistory {
            complete_lsn: lsn("complete_lsn")?,
            complete_time: row.try_get("complete_time")?,
            reached_lsn: lsn("reached_lsn")?,
            transactions_beyond: row.try_get("transactions_beyond")?,
            is_short_of_target: row.try_get("is_short_of_target")?,
        },
        is_finished: row.try_get("is_finished")?,
        target_time_us: row.try_get("target_time_us")?,
    }))
}

/// Stores the target, if one is given, and returns the stored one. It must precede [`seal`].
pub async fn keep_target(
    client: &Client,
    stream: &str,
    target: Option<ApplyLimit>,
) -> Result<Option<ApplyLimit>, Failure> {
    let upsert = format!(
        "INSERT INTO walbraid.promotions AS p (lane_id, target_lsn, target_time_us)
         VALUES ({LEADER}, $2, $3) ON CONFLICT (lane_id) DO UPDATE
         SET target_lsn = CASE WHEN $4 THEN $2 ELSE p.target_lsn END,
             target_time_us = CASE WHEN $4 THEN $3 ELSE p.target_time_us END
         RETURNING target_lsn, target_time_us"
    );
    let ApplyLimit { lsn, time_us } = target.unwrap_or_default();
    let (lsn, is_given) = (lsn.map(|lsn| PgLsn::from(lsn.0)), target.is_some());
    let row = client
        .query_one(&upsert, &[&stream, &lsn, &time_us, &is_given])
        .await?;
    let stored = ApplyLimit {
        lsn: row
            .try_get::<_, Option<PgLsn>>(0)?
            .map(|lsn| Lsn(lsn.into())),
        time_us: row.try_get(1)?,
    };
    Ok((stored != ApplyLimit::default()).then_some(stored))
}

/// Stores the record. This and [`finish`] make all earlier work durable, if the session's commits
/// are synchronous.
pub async fn seal(client: &Client, stream: &str, history: &AppliedHistory) -> Result<(), Failure> {
    let update = format!(
        "UPDATE walbraid.promotions
         SET (complete_lsn, complete_time, reached_lsn, transactions_beyond, is_short_of_target)
             = ($2, $3, $4, $5, $6)
         WHERE lane_id = {LEADER}"
    );
    let lsns = [history.complete_lsn, history.reached_lsn].map(|lsn| PgLsn::from(lsn.0));
    let (time, beyond) = (history.complete_time, history.transactions_beyond);
    let is_short = history.is_short_of_target;
    client
        .execute(
            &update,
            &[&stream, &lsns[0], &time, &lsns[1], &beyond, &is_short],
        )
        .await?;
    Ok(())
}

/// Notes the verdict, and makes the lanes' rows say why they are stopped.
pub async fn finish(client: &Client, stream: &str, is_safe: bool) -> Result<(), Failure> {
    let update = format!(
        "WITH promotion AS (
             UPDATE walbraid.promotions SET is_finished = is_finished OR $2
             WHERE lane_id = {LEADER})
         UPDATE walbraid.lanes
         SET state = 'stopped', reason = $3, stop_kind = $4, updated_at = clock_timestamp(),
             since = CASE WHEN reason = $3 THEN since ELSE clock_timestamp() END
         WHERE stream = $1"
    );
    let stop = StreamEnd::Promoted.describe(stream);
    let (reason, kind) = (Reason::from(&stop).text(), stop.kind.name());
    client
        .execute(&update, &[&stream, &is_safe, &reason, &kind])
        .await?;
    Ok(())
}

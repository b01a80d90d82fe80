//! The fence: one owner a lane, by an epoch and an advisory lock on the subscriber.
//!
//! Kafka's group says who should own a lane; the fence makes it true. A member that the group gave
//! up may still be running (stopped and continued, cut off and back) with sessions in mid-flight.
//!
//! A lane's row holds an epoch and a random owner id; it is owned only if both are equal to one's
//! own. Every session that writes holds a shared advisory lock of its lane and looks at the row
//! after it has the lock. A new owner
//!
//! 1. raises the epoch to the greater of the stored one and its own last one, plus 1 (a subscriber
//!    that was restored may have forgotten epochs), with a commit that is flushed;
//! 2. ends the sessions that hold the lock, again and again, until it holds it exclusively;
//! 3. looks at the row again: whoever raised it meanwhile is the owner;
//! 4. reads the lane's progress: nobody writes now, so it is the truth; and makes it durable;
//! 5. keeps a shared lock, lets the exclusive one go, and starts its own sessions.
//!
//! Stories:
//! 1. *Two owners at once.* A raises to 5, B raises to 6, A gets the lock first: step 3 tells A
//!    that it lost. B ends A's session and goes on.
//! 2. *A zombie reconnects.* It takes the shared lock, which waits while an owner is between 2 and
//!    5, then finds another's epoch and writes nothing.
//! 3. *A zombie in its COMMIT.* Ending its session lets the commit stand or fall; the lock is free
//!    only after that, so step 4 sees it if it stood.
//! 4. *A session was ended, but its client has not heard.* Its next statement fails with 57P01 or a
//!    closed socket; it comes back as story 2.
//! 5. *The side session is the zombie's.* It holds the shared lock too, and writes the lane's row
//!    only `WHERE epoch = … AND owner = …`.
//! 6. *The zombie holds the row.* It was stopped between writing its position into the lane's row
//!    and its COMMIT, so step 1 waits for it. The wait is bounded; when it is over, the sessions of
//!    step 2 are ended first, and step 1 tried again.
//!
//! A promotion or a reversal raises the epoch to its largest value, which no consumer can raise
//! further. That also fails an earlier release, whose addition overflows.
//!
//! Advisory locks are per database, so the fence looks at this database's locks only.
//!
//! Each step takes moments, but for the rounds of step 2, each of which does. So a subscriber that
//! leaves one without an answer for too long (its disk stalls; the network drops everything) is
//! given up, which whoever takes the lane tells of and tries again.
//!
//! Its commits wait for the subscriber's own disk, never for its synchronous stand-bys: one that is
//! away would keep every lane from being taken. What a stand-by that takes the subscriber's place
//! does not know of an epoch, step 1 makes good.

use std::time::Duration;

use futures_util::future::{join, join3};
use tokio_postgres::types::{PgLsn, ToSql, Type};
use tokio_postgres::{Client, Row};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_schemas::RECREATE_STREAM;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::lsn::Lsn;

use crate::database::origin::LaneOrigins;

/// First half of every lane's advisory lock ("walb"); the second is the lane row's id.
pub const LOCK_CLASS: i32 = 0x7761_6c62;

/// The epoch of an ended stream's lanes. Only a caller whose last epoch is this takes them.
pub const PROMOTED_EPOCH: i64 = i64::MAX;

/// The longest pause between two rounds of ending the sessions of the previous owner. The first
/// pauses are shorter, because clients wait for the fence of a switch.
const ROUND_MS: u64 = 50;

/// Rounds after which the log says who does not end.
const ROUNDS_BEFORE_WARNING: u32 = 100;

/// That this process owns a lane, as every one of its sessions must show.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ownership {
    /// The lane row's id: second half of the advisory lock.
    pub lane_id: i32,
    /// The epoch this owner raised.
    pub epoch: i64,
    /// This process's random id.
    pub owner: Uuid,
}

/// A lane that was taken: who owns it, and where it stands.
#[derive(Clone, Debug)]
pub struct Taken {
    /// What sessions have to show.
    pub ownership: Ownership,
    /// End LSN of the newest transaction applied; the stream's start where none is.
    pub applied_lsn: Lsn,
    /// Offset of the newest claim as of that transaction, −1 where none was read.
    pub claim_offset: i64,
    /// Hash of that claim's options, where it is known.
    pub options_hash: Option<i64>,
    /// Transactions applied since the stream was set up.
    pub transactions_applied: i64,
}

/// Takes the lane: when this returns, no session but ours can write to it. The subscriber may leave
/// each step without an answer for `limit`.
pub async fn take(
    client: &Client,
    origins: &LaneOrigins,
    row: &LaneKey<'_>,
    owner: Uuid,
    last_epoch: i64,
    limit: Option<Duration>,
    stop: &CancellationToken,
) -> Result<Taken, Failure> {
    let ownership = loop {
        if stop.is_cancelled() {
            return Err(Failure::Shutdown);
        }
        match in_time(limit, raise(client, row, owner, last_epoch)).await {
            Err(Failure::Transient(wait)) if wait.cause == Cause::Lock => {
                let ended = async { end_holders(client, lane_id(client, row).await?).await };
                in_time(limit, ended).await?;
            }
            raised => break raised?,
        }
    };
    lock_exclusively(client, row, &ownership, limit, stop).await?;
    let taken = in_time(limit, read(client, origins, row, &ownership)).await?;
    let (flushed, released) = join(
        in_time(limit, flush(client, &ownership)),
        in_time(limit, release_exclusive(client, &ownership)),
    )
    .await;
    flushed.and(released)?;
    Ok(taken)
}

/// Names a lane's row.
#[derive(Clone, Copy, Debug)]
pub struct LaneKey<'a> {
    /// The stream's name.
    pub stream: &'a str,
    /// The lane's number: its Kafka partition.
    pub lane: u32,
    /// End LSN up to which a lane that has no row in `walbraid.progress` yet counts as applied.
    pub start_lsn: Lsn,
}

impl LaneKey<'_> {
    fn number(&self) -> i32 {
        i32::try_from(self.lane).unwrap_or(i32::MAX)
    }

    fn missing(&self) -> Failure {
        let Self { stream, lane, .. } = self;
        let stop = Stop::new(
            StopKind::NotSetUp,
            format!("lane {lane} of stream \"{stream}\" is not set up on the subscriber"),
        );
        Failure::Definite(stop.hint("Run walbraid setup."))
    }
}

async fn raise(
    client: &Client,
    row: &LaneKey<'_>,
    owner: Uuid,
    last_epoch: i64,
) -> Result<Ownership, Failure> {
    let sql = "UPDATE walbraid.lanes SET epoch = least(greatest(epoch, $3), $5 - 1) + 1, \
               owner = $4 WHERE stream = $1 AND lane = $2 AND (epoch < $5 OR $3 = $5) \
               RETURNING id, epoch";
    let parameters: &Parameters<'_> = &[
        (&row.stream, Type::TEXT),
        (&row.number(), Type::INT4),
        (&last_epoch, Type::INT8),
        (&owner, Type::UUID),
        (&PROMOTED_EPOCH, Type::INT8),
    ];
    let Some(raised) = update_durably(client, sql, parameters).await? else {
        lane_id(client, row).await?;
        return Err(Failure::Definite(describe_ended(row.stream)));
    };
    Ok(Ownership {
        lane_id: raised.try_get(0)?,
        epoch: raised.try_get(1)?,
        owner,
    })
}

/// The epoch does not say how the stream ended. The consumer looks that up before it exits.
fn describe_ended(stream: &str) -> Stop {
    let message = format!("stream \"{stream}\" has ended on the subscriber");
    Stop::new(StopKind::LaneOwnedElsewhere, message)
        .detail("The subscriber takes its own writes, so no consumer may apply the publisher's.")
        .hint("Run \"walbraid check\" to see how it ended, and what to do.")
}

type Parameters<'a> = [(&'a (dyn ToSql + Sync), Type)];

/// Updates at most one row, and waits for the subscriber's own disk. The client sends concurrent
/// requests in the order of their first poll, so this takes one round trip. After an error, COMMIT
/// rolls back.
async fn update_durably(
    client: &Client,
    sql: &str,
    parameters: &Parameters<'_>,
) -> Result<Option<Row>, Failure> {
    let (begun, updated, committed) = join3(
        client.batch_execute("BEGIN; SET LOCAL synchronous_commit = local"),
        client.query_typed_opt(sql, parameters),
        client.batch_execute("COMMIT"),
    )
    .await;
    let updated = begun.and(updated)?;
    committed?;
    Ok(updated)
}

async fn lane_id(client: &Client, row: &LaneKey<'_>) -> Result<i32, Failure> {
    let sql = "SELECT id FROM walbraid.lanes WHERE stream = $1 AND lane = $2";
    let found = client.query_opt(sql, &[&row.stream, &row.number()]).await?;
    Ok(found.ok_or_else(|| row.missing())?.try_get(0)?)
}

/// Ends the sessions that hold the lane's lock. Returns their pids.
async fn end_holders(client: &Client, lane_id: i32) -> Result<Vec<i32>, Failure> {
    let sql = "SELECT pid, pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_locks \
               WHERE locktype = 'advisory' AND classid::bigint = $1 AND objid::bigint = $2 \
                 AND objsubid = 2 AND granted AND pid <> pg_catalog.pg_backend_pid() \
                 AND database = (SELECT oid FROM pg_catalog.pg_database \
                                 WHERE datname = pg_catalog.current_database())";
    let rows = client
        .query_typed(
            sql,
            &[
                (&i64::from(LOCK_CLASS), Type::INT8),
                (&i64::from(lane_id), Type::INT8),
            ],
        )
        .await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

async fn lock_exclusively(
    client: &Client,
    row: &LaneKey<'_>,
    ownership: &Ownership,
    limit: Option<Duration>,
    stop: &CancellationToken,
) -> Result<(), Failure> {
    for round in 1_u32.. {
        let (held, locked) = in_time(limit, try_lock(client, ownership.lane_id)).await?;
        if locked {
            break;
        }
        if round % ROUNDS_BEFORE_WARNING == 0 {
            let (stream, lane) = (row.stream, row.lane);
            tracing::warn!(
                event = "sessions_not_terminated", stream, lane, pids = ?held,
                "sessions of the previous owner did not \
                 terminate"
            );
        }
        let pause_ms = 2_u64.saturating_pow(round).min(ROUND_MS);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(pause_ms)) => {}
            () = stop.cancelled() => return Err(Failure::Shutdown),
        }
    }
    Ok(())
}

/// Ends the sessions that hold the lane's lock, and tries to take it. Returns their pids, and
/// whether it is ours.
async fn try_lock(client: &Client, lane_id: i32) -> Result<(Vec<i32>, bool), Failure> {
    let lock = "SELECT pg_catalog.pg_try_advisory_lock($1, $2)";
    let key: &Parameters<'_> = &[(&LOCK_CLASS, Type::INT4), (&lane_id, Type::INT4)];
    let (held, locked) = join(
        end_holders(client, lane_id),
        client.query_typed_one(lock, key),
    )
    .await;
    Ok((held?, locked?.try_get(0)?))
}

async fn read(
    client: &Client,
    origins: &LaneOrigins,
    row: &LaneKey<'_>,
    ownership: &Ownership,
) -> Result<Taken, Failure> {
    let lane = "SELECT epoch, owner, flushed_lsn, transactions_applied \
                FROM walbraid.lanes WHERE id = $1";
    let progress = "SELECT end_lsn, claim_offset, options_hash FROM walbraid.progress \
                    WHERE lane_id = $1 ORDER BY end_lsn DESC LIMIT 1";
    let id: &Parameters<'_> = &[(&ownership.lane_id, Type::INT4)];
    let (found, anchor, newest) = join3(
        client.query_typed_opt(lane, id),
        origins.require_anchor(client),
        client.query_typed_opt(progress, id),
    )
    .await;
    let found = found?.ok_or_else(|| row.missing())?;
    let epoch: i64 = found.try_get(0)?;
    let owner: Option<Uuid> = found.try_get(1)?;
    if epoch != ownership.epoch || owner != Some(ownership.owner) {
        return Err(Failure::Fenced);
    }
    anchor?;
    let mut taken = Taken {
        ownership: *ownership,
        applied_lsn: row.start_lsn,
        claim_offset: NO_CLAIM,
        options_hash: None,
        transactions_applied: found.try_get(3)?,
    };
    if let Some(newest) = newest? {
        taken.applied_lsn = Lsn(newest.try_get::<_, PgLsn>(0)?.into());
        taken.claim_offset = newest.try_get(1)?;
        taken.options_hash = newest.try_get(2)?;
    }
    let flushed: Option<PgLsn> = found.try_get(2)?;
    let flushed = flushed.map_or(row.start_lsn, |lsn| Lsn(lsn.into()));
    if taken.applied_lsn < flushed {
        return Err(Failure::Definite(went_back(
            row,
            taken.applied_lsn,
            flushed,
        )));
    }
    Ok(taken)
}

/// The lane's row was written after the flush it tells of, so progress below it was tampered with
/// or lost: applying from there would apply twice.
fn went_back(row: &LaneKey<'_>, applied_lsn: Lsn, flushed_lsn: Lsn) -> Stop {
    let LaneKey { stream, lane, .. } = row;
    Stop::new(
        StopKind::NotSetUp,
        format!("stream \"{stream}\" lane {lane} lost progress"),
    )
    .detail(format!(
        "walbraid.progress is at {applied_lsn}, but {flushed_lsn} was flushed here."
    ))
    .hint(format!(
        "Rows of walbraid.progress were removed. {RECREATE_STREAM}"
    ))
}

/// Makes what was read durable: the previous owner's newest commits may not have been flushed. A
/// commit that waits for the disk is flushed with all WAL before it; it needs something to write.
async fn flush(client: &Client, ownership: &Ownership) -> Result<(), Failure> {
    let Ownership {
        lane_id,
        epoch,
        owner,
    } = ownership;
    let sql = "UPDATE walbraid.lanes SET updated_at = pg_catalog.clock_timestamp() \
               WHERE id = $1 AND epoch = $2 AND owner = $3 RETURNING id";
    let parameters: &Parameters<'_> = &[
        (lane_id, Type::INT4),
        (epoch, Type::INT8),
        (owner, Type::UUID),
    ];
    let written = update_durably(client, sql, parameters).await?;
    written.map(drop).ok_or(Failure::Fenced)
}

async fn release_exclusive(client: &Client, ownership: &Ownership) -> Result<(), Failure> {
    let sql = "SELECT pg_catalog.pg_advisory_lock_shared($1, $2), \
                      pg_catalog.pg_advisory_unlock($1, $2)";
    client
        .query_typed_one(
            sql,
            &[(&LOCK_CLASS, Type::INT4), (&ownership.lane_id, Type::INT4)],
        )
        .await?;
    Ok(())
}

/// The statement with which a session takes its share of the lane's lock.
pub fn share_sql(ownership: &Ownership) -> String {
    format!(
        "SELECT pg_catalog.pg_advisory_lock_shared({LOCK_CLASS}, {})",
        ownership.lane_id
    )
}

/// The statement that gives one row while the lane is still owned by this process, none otherwise.
pub fn owned_sql(ownership: &Ownership) -> String {
    let Ownership {
        lane_id,
        epoch,
        owner,
    } = ownership;
    format!(
        "SELECT 1 FROM walbraid.lanes WHERE id = {lane_id} AND epoch = {epoch} \
         AND owner = '{owner}'"
    )
}

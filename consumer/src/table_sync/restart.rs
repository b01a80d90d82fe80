//! Moves a stream to a new start for `resync --all`, and lets running consumers follow it.
//!
//! The lane rows are replaced, which fences every consumer and discards the stored prepared
//! transactions. Slot creation waits for those to end, so the copy contains the committed ones.
//! A consumer can fail at any step of a recovery, for example because the topic was emptied. So the
//! command holds a lock throughout, and a failed consumer waits for it before deciding to exit.

use std::time::{Duration, SystemTime};

use futures_util::future::try_join;
use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::{holder, side_session};
use walbraid_subscriber::store::fan_out;
use walbraid_subscriber::store::lanes::recovery;
use walbraid_subscriber::store::streams::{self, Stream};
use walbraid_wire::Sql;

use crate::table_sync;

/// The first half of the recovery lock ("walR"). The second is a hash of the stream's name.
const RECOVERY_LOCK_CLASS: i32 = 0x7761_6c52;
const POLL: Duration = Duration::from_millis(100);
const FENCE_ROUNDS_MAX: u32 = 300;
/// An unresponsive subscriber delays a failed consumer's exit by this much.
const ANSWER_LIMIT: Option<Duration> = Some(Duration::from_secs(5));

/// Announces a recovery until the session ends. Fails if another one is running.
pub async fn begin(client: &Client, stream: &str) -> Result<(), Failure> {
    if !recovery::may_replace(client).await? {
        let message = format!("permission denied to restart stream \"{stream}\" on the subscriber");
        let stop = Stop::new(StopKind::MissingRight, message);
        return Err(Failure::Definite(
            stop.hint("Run the command as the role that ran setup."),
        ));
    }
    let lock = "SELECT pg_try_advisory_lock($1, hashtext($2))";
    if client
        .query_one(lock, &[&RECOVERY_LOCK_CLASS, &stream])
        .await?
        .try_get(0)?
    {
        return Ok(());
    }
    let message = format!("another \"walbraid resync --all\" is recovering stream \"{stream}\"");
    Err(Failure::definite(StopKind::Usage, message))
}

/// Replaces `old` with `new`, which has one lane at each position. The caller must request a copy
/// of every table in the same transaction.
pub async fn restart(
    sql: &Sql,
    old: &Stream,
    new: &Stream,
    positions: &[Position],
) -> Result<(), Failure> {
    let name = &old.name;
    suspend(sql, name).await?;
    table_sync::index_builds::interrupt_all(sql, name).await?;
    let database = streams::database_oid(sql).await?;
    for lane in streams::lanes(sql, name).await? {
        streams::origins(database, old, lane).drop_all(sql).await?;
    }
    recovery::delete_all(sql, name).await?;
    table_sync::reset(sql, name).await?;
    streams::reincarnate(sql, name, new).await?;
    fan_out::start(sql, new, positions).await
}

/// Terminates the lanes' sessions, and holds their locks until the transaction ends. After
/// [`begin`], the consumers wait for the end of the recovery.
pub async fn suspend(client: &Client, stream: &str) -> Result<(), Failure> {
    let terminate = "SELECT pg_terminate_backend(pid, $2) FROM unnest($1::int4[]) pid
                     WHERE pid <> pg_backend_pid()";
    for _ in 0..FENCE_ROUNDS_MAX {
        let holders = holder::holders(client, stream).await?;
        let pids: Vec<i32> = holders.iter().map(|holder| holder.pid).collect();
        // All are signalled first. A process releases its origin only when it has exited.
        for timeout_ms in [0_i64, 5_000] {
            client.execute(terminate, &[&pids, &timeout_ms]).await?;
        }
        if recovery::try_lock_all(client, stream).await? {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    let stop = Stop::new(
        StopKind::LaneOwnedElsewhere,
        "the consumer's sessions did not terminate",
    );
    Err(Failure::Definite(
        stop.hint("Stop the consumers and run the command again."),
    ))
}

async fn is_running(client: &Client, stream: &str) -> Result<bool, Failure> {
    let sql = "SELECT NOT pg_try_advisory_xact_lock_shared($1, hashtext($2))";
    Ok(client
        .query_typed_one(
            sql,
            &[(&RECOVERY_LOCK_CLASS, Type::INT4), (&stream, Type::TEXT)],
        )
        .await?
        .try_get(0)?)
}

/// Waits for a running recovery, then fails if the stream no longer starts where `known` does.
pub(crate) async fn require_current(
    client: &Client,
    known: &Stream,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    let current = loop {
        // The server runs the two queries in this order.
        let both = try_join(
            is_running(client, &known.name),
            streams::find(client, &known.name),
        );
        if let (false, current) = in_time(limit, both).await? {
            break current;
        }
        tokio::time::sleep(POLL).await;
    };
    match current {
        Some(now) if (now.incarnation, now.start_lsn) != (known.incarnation, known.start_lsn) => {
            let message = format!(
                "stream \"{}\" was set up again while this consumer ran",
                known.name
            );
            let stop = Stop::new(StopKind::NotSetUp, message);
            Err(Failure::Definite(stop.hint("Restart the consumer.")))
        }
        _ => Ok(()),
    }
}

/// Tells a recovery from other changes: it keeps the stream's row and replaces the lanes' rows.
#[derive(Clone, Copy)]
pub(crate) struct StreamGeneration {
    created_at: Option<SystemTime>,
    first_lane_id: Option<i32>,
}

impl StreamGeneration {
    pub(crate) async fn read(client: &Client, stream: &str) -> Result<Self, Failure> {
        let (created_at, first_lane_id) = recovery::read_generation(client, stream).await?;
        Ok(Self {
            created_at,
            first_lane_id,
        })
    }

    /// Whether the stream has been recovered since. Waits for a running recovery.
    pub(crate) async fn is_replaced(self, config: &ConsumerConfig) -> Result<bool, Failure> {
        let (replication, name) = (
            config.subscriber.side(),
            format!("walbraid {} start", config.stream),
        );
        let sql = in_time(ANSWER_LIMIT, side_session::open(&replication, &name)).await?;
        while in_time(ANSWER_LIMIT, is_running(&sql, &config.stream)).await? {
            tokio::time::sleep(POLL).await;
        }
        let now = in_time(ANSWER_LIMIT, Self::read(&sql, &config.stream)).await?;
        sql.close().await?;
        Ok(now.created_at == self.created_at && now.first_lane_id > self.first_lane_id)
    }
}

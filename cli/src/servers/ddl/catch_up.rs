//! Compares the schemas at a moment when no schema change is on its way.
//!
//! The stream catches up before and after the comparison. If it applied no schema change between
//! the two, both descriptions belong to the same point of the publisher's history. Table copies are
//! not waited for, because a difference can be what holds them up.

use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::types::PgLsn;
use walbraid_consumer::policy::Failure;
use walbraid_consumer::status::{self, LaneStatus};
use walbraid_consumer::table_sync::settled_holders;
use walbraid_producer::inspect;
use walbraid_schemas::Stop;

use crate::config::Config;
use crate::servers::progress::request_heartbeat;
use crate::servers::schema::{SchemaComparer, SchemaComparison};
use crate::servers::session::{OrStop, Session};

/// The first version of the subscriber's schema `walbraid` that can replicate DDL.
pub(crate) const DDL_SCHEMA_VERSION: i32 = 5;

const POLL: Duration = Duration::from_millis(100);

/// A consumer updates the rows of its lanes every second.
const ROW_AGE_MAX: Duration = Duration::from_secs(5);

/// How a wait for the stream ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum CatchUpOutcome {
    CaughtUp,
    /// The stream has stopped, or no consumer runs.
    Halted,
    TimedOut,
}

/// The commit LSN of the last schema change that the subscriber has applied.
pub(crate) async fn read_last_change(
    config: &Config,
    subscriber: &Session,
) -> Result<Option<PgLsn>, Stop> {
    let select = "SELECT commit_lsn FROM walbraid.ddl_state WHERE stream = $1";
    let row = subscriber.query_opt(select, &[&config.stream]).await;
    Ok(row.or_stop("subscriber")?.map(|row| row.get(0)))
}

/// A comparison, and the state of the stream that it was made in.
pub(crate) struct SettledComparison {
    pub(crate) comparison: SchemaComparison,
    /// False if the stream is not running, so that schema changes may still be on their way.
    pub(crate) is_caught_up: bool,
    /// The result of [`read_last_change`] before the comparison.
    pub(crate) last_change: Option<PgLsn>,
}

impl SettledComparison {
    /// `None` if a running stream does not catch up within `timeout`, which limits each wait. The
    /// stream must be set up, with [`DDL_SCHEMA_VERSION`].
    pub(crate) async fn make(
        config: &Config,
        servers: &mut SchemaComparer,
        timeout: Duration,
    ) -> Result<Option<Self>, Stop> {
        let began = Instant::now();
        let mut outcome = catch_up(config, servers, timeout).await?;
        while outcome != CatchUpOutcome::TimedOut {
            let last_change = read_last_change(config, &servers.subscriber).await?;
            servers.refresh(config).await?;
            let comparison = servers.compare(config).await?;
            if outcome == CatchUpOutcome::CaughtUp {
                outcome = catch_up(config, servers, timeout).await?;
            }
            let is_current = read_last_change(config, &servers.subscriber).await? == last_change;
            if is_current && outcome != CatchUpOutcome::TimedOut {
                return Ok(Some(Self {
                    comparison,
                    is_caught_up: outcome == CatchUpOutcome::CaughtUp,
                    last_change,
                }));
            } else if began.elapsed() >= timeout {
                break;
            }
        }
        Ok(None)
    }
}

/// Waits until every lane has applied what the publisher has committed so far.
async fn catch_up(
    config: &Config,
    servers: &SchemaComparer,
    timeout: Duration,
) -> Result<CatchUpOutcome, Stop> {
    let (began, subscriber, stream) = (Instant::now(), &servers.subscriber, &config.stream);
    let end = inspect::committed_lsn(&servers.publisher).await;
    let end = end.or_stop("publisher")?;
    request_heartbeat(config, &servers.publisher).await;
    let is_alive = |row: &LaneStatus| row.state != "idle" && row.age < ROW_AGE_MAX;
    loop {
        let rows = status::read(subscriber, stream).await;
        let rows = rows.map_err(Failure::into_stop)?;
        if rows.iter().all(|row| row.reached_lsn() >= end) {
            return Ok(CatchUpOutcome::CaughtUp);
        }
        let holders = settled_holders(subscriber, stream).await;
        let is_held = !holders.map_err(Failure::into_stop)?.is_empty();
        let is_stopped = rows.iter().any(|row| row.stop_kind.is_some());
        if is_stopped || !is_held && !rows.iter().any(is_alive) {
            return Ok(CatchUpOutcome::Halted);
        } else if began.elapsed() >= timeout {
            return Ok(CatchUpOutcome::TimedOut);
        }
        tokio::time::sleep(POLL).await;
    }
}

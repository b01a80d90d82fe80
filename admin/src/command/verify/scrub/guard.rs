//! Keeps the scrub's locks and snapshots out of the application's way.

use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};

use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::on_both;

pub(super) const STATEMENT_TIME_MAX: Duration = Duration::from_millis(1500);
const POLL: Duration = Duration::from_millis(150);

/// Ends the session of process `$1` if another has waited for it, or if its snapshot is old.
const GIVE_WAY: &str = "
SELECT pg_terminate_backend($1)
WHERE EXISTS (SELECT FROM pg_stat_get_activity($1) WHERE xact_start < now() - interval '4.5 s')
    OR EXISTS (SELECT FROM pg_locks WHERE CASE WHEN waitstart < now() - interval '0.4 s'
                                               THEN $1 = ANY (pg_blocking_pids(pid)) END)";

/// Watches the two sessions that hold the snapshots.
#[derive(Clone, Copy)]
pub(super) struct SnapshotGuard<'a> {
    pair: &'a ServerPair<'a>,
    pids: [i32; 2],
}

impl<'a> SnapshotGuard<'a> {
    /// Also sets the limits by which the servers end the work if this process freezes.
    pub(super) async fn prepare(pair: &'a ServerPair<'a>) -> Result<Self, Stop> {
        let limits = "SET lock_timeout = 200; SET idle_in_transaction_session_timeout = 3500;
                      SET jit = off; SET quote_all_identifiers = off";
        let pids = on_both(async |side| {
            [&pair.source, &pair.control][side].run(limits).await?;
            let session = pair.sides()[side].main();
            let limit_ms = STATEMENT_TIME_MAX.as_millis();
            session
                .run(&format!("{limits}; SET statement_timeout = {limit_ms}"))
                .await?;
            Ok(session
                .fetch_one("SELECT pg_backend_pid() AS pid", &[])
                .await?
                .get("pid"))
        });
        Ok(Self {
            pair,
            pids: pids.await?,
        })
    }

    /// Runs `work`, which fails if one of its sessions had to be ended.
    pub(super) async fn watch_work<T>(
        self,
        work: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        let mut work = Box::pin(work);
        tokio::select! {
            ended = &mut work => ended,
            watched = self.give_way() => {
                watched?;
                // The work notes which table was too slow.
                drop(work.await);
                let message = "the last slice took too long, or gave way to a migration";
                Err(Stop::new(StopKind::WaitTimedOut, message))
            }
        }
    }

    async fn give_way(self) -> Result<(), Stop> {
        let sessions = [&self.pair.source, &self.pair.control];
        loop {
            tokio::time::sleep(POLL).await;
            let ended = on_both(async |side| {
                sessions[side]
                    .fetch_optional(GIVE_WAY, &[&self.pids[side]])
                    .await
            });
            if ended.await?.iter().any(Option::is_some) {
                return Ok(());
            }
        }
    }
}

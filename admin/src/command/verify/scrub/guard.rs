//! Keeps the scrub's locks and snapshots out of the application's way.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_schemas::{Stop, StopKind};

use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::on_both;
use crate::servers::session::{Session, describe_silence};

pub(super) const STATEMENT_TIME_MAX: Duration = Duration::from_millis(1500);
/// The life of a snapshot from its first range on.
pub(super) const SNAPSHOT_TIME_MAX: Duration = Duration::from_millis(4500);
/// The same for one under which a table is read whole.
pub(super) const WHOLE_TIME_MAX: Duration = Duration::from_mins(30);
/// A server that has not answered for this long ends the slice.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(150);
/// Well below `idle_in_transaction_session_timeout`.
const PING: Duration = Duration::from_secs(1);

/// Ends the session of process `$1` if another has waited for it, or if `$2` is true.
const GIVE_WAY: &str = "
SELECT pg_terminate_backend($1)
WHERE $2 OR EXISTS (SELECT FROM pg_locks WHERE CASE WHEN waitstart < now() - interval '0.4 s'
                                                    THEN $1 = ANY (pg_blocking_pids(pid)) END)";

/// The time that a slice may still take, and how it has spent its time.
pub(super) struct SliceClock {
    deadline: Cell<Instant>,
    /// The time that was no work.
    pub(super) waited: Cell<Duration>,
    /// The time in which tables were read whole.
    pub(super) read_whole: Cell<Duration>,
}

impl SliceClock {
    pub(super) fn start() -> Self {
        Self {
            deadline: Cell::new(Instant::now()),
            waited: Cell::default(),
            read_whole: Cell::default(),
        }
    }

    /// Sets the time from now for the next step.
    pub(super) fn allow(&self, duration: Duration) {
        self.deadline.set(Instant::now() + duration);
    }

    /// The time by which the current step is late.
    pub(super) fn measure_overrun(&self) -> Duration {
        self.deadline.get().elapsed()
    }
}

/// Watches the two sessions that hold the snapshots.
#[derive(Clone, Copy)]
pub(super) struct SnapshotGuard<'a> {
    pair: &'a ServerPair<'a>,
    pub(super) clock: &'a SliceClock,
    pids: [i32; 2],
}

fn write_limits(statement: Duration, lock: Duration) -> String {
    let [statement, lock] = [statement, lock].map(|one| one.as_millis());
    format!("SET statement_timeout = {statement}; SET lock_timeout = {lock}")
}

impl<'a> SnapshotGuard<'a> {
    const LOCK_TIME_MAX: Duration = Duration::from_millis(200);

    /// Also sets the limits by which the servers end the work if this process freezes.
    pub(super) async fn prepare(
        pair: &'a ServerPair<'a>,
        clock: &'a SliceClock,
    ) -> Result<Self, Stop> {
        let common = "SET idle_in_transaction_session_timeout = 3500;
                      SET jit = off; SET quote_all_identifiers = off";
        let outside = format!(
            "{common}; {}",
            write_limits(Duration::ZERO, Self::LOCK_TIME_MAX)
        );
        // The planner overestimates a range of composite keys, and would scan the table for each.
        let inside = format!(
            "{common}; {}; SET enable_seqscan = off",
            write_limits(STATEMENT_TIME_MAX, Self::LOCK_TIME_MAX)
        );
        let pids = on_both(async |side| {
            [&pair.source, &pair.control][side].run(&outside).await?;
            let session = pair.sides()[side].main();
            session.run(&inside).await?;
            Ok(session
                .fetch_one("SELECT pg_backend_pid() AS pid", &[])
                .await?
                .get("pid"))
        });
        Ok(Self {
            pair,
            clock,
            pids: pids.await?,
        })
    }

    /// Runs `work`, which reads a table whole under the open snapshots. Its failure would waste so
    /// much that it also waits longer for a chunk or a lock.
    pub(super) async fn extend_snapshots<T>(
        self,
        work: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        let began = Instant::now();
        self.clock.allow(WHOLE_TIME_MAX);
        self.set_limits(SILENCE_MAX, SILENCE_MAX / 4).await?;
        let ended = work.await;
        self.clock.read_whole.update(|time| time + began.elapsed());
        self.clock.allow(SNAPSHOT_TIME_MAX);
        let restored = self
            .set_limits(STATEMENT_TIME_MAX, Self::LOCK_TIME_MAX)
            .await;
        ended.and_then(|value| restored.map(|()| value))
    }

    /// Each query ends with a rollback to the last savepoint, which would undo the limits.
    async fn set_limits(self, statement: Duration, lock: Duration) -> Result<(), Stop> {
        let set = format!("{}; SAVEPOINT chunk", write_limits(statement, lock));
        on_both(async |side| self.pair.sides()[side].main().run(&set).await).await?;
        Ok(())
    }

    /// Runs `work`, which fails if one of its sessions had to be ended.
    pub(super) async fn watch_work<T>(
        self,
        work: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        self.clock.allow(SNAPSHOT_TIME_MAX);
        let mut work = Box::pin(work);
        tokio::select! {
            ended = &mut work => ended,
            never = keep_awake(self.pair.publisher.main()) => never,
            never = keep_awake(self.pair.subscriber.main()) => never,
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
            sleep(POLL).await;
            let is_late = !self.clock.measure_overrun().is_zero();
            let ended = on_both(async |side| {
                sessions[side]
                    .fetch_optional(GIVE_WAY, &[&self.pids[side], &is_late])
                    .await
            });
            let ended = timeout(SILENCE_MAX, ended).await;
            let ended = ended.map_err(|_| describe_silence("a server", SILENCE_MAX))??;
            if ended.iter().any(Option::is_some) {
                return Ok(());
            }
        }
    }
}

/// Keeps a snapshot that waits for the other server from counting as idle.
async fn keep_awake(session: &Session) -> ! {
    loop {
        sleep(PING).await;
        // The work meets a lost session itself.
        drop(session.run("").await);
    }
}

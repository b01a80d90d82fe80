//! Who waits for whose lock: asked of the subscriber on a session of its own.
//!
//! A unit that runs ahead keeps its locks until its turn to commit comes. If an earlier one waits
//! for such a lock, the server sees no deadlock, because the turn is kept here; so the engine asks
//! (`Action::AskBlocked`) when the head takes longer than a moment. `pg_blocking_pids` knows of
//! every kind of lock, also of the wait for the end of a transaction that wrote the same key.
//!
//! The session is opened at the first question, and answers one question at a time: one that comes
//! meanwhile is not needed, the engine asks again. It holds no lock of the lane and writes nothing;
//! losing it loses nothing, so it is opened anew. Where nobody answers, the engine has its own way
//! out, which costs more; so that is told, once.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use walbraid_apply::engine::OTHER_SESSION;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_reader::error::{Failure, in_time};
use walbraid_wire::{ConnectOptions, Sql};

use crate::database::side_session;

/// Pairs of one that waits and one that it waits for, by their places in $1; through sessions of
/// others too: a CREATE INDEX that waits for a later unit makes an earlier one wait behind itself.
/// A holder that is not in $1 has place -1.
const BLOCKED: &str = "
WITH RECURSIVE worker (pid, place) AS (
    SELECT pid, place FROM unnest($1::int4[]) WITH ORDINALITY one (pid, place)
), waits (place, pid) AS (
    SELECT w.place, b.pid
    FROM worker w CROSS JOIN LATERAL unnest(pg_catalog.pg_blocking_pids(w.pid)) b (pid)
    UNION
    SELECT w.place, b.pid
    FROM waits w CROSS JOIN LATERAL unnest(pg_catalog.pg_blocking_pids(w.pid)) b (pid)
)
SELECT waits.place - 1, coalesce(worker.place, 0) - 1
FROM waits LEFT JOIN worker USING (pid) WHERE worker.place IS DISTINCT FROM waits.place";

/// A FROM clause for the other sessions that hold or await the advisory lock `(class, key)`.
pub fn lock_requests(class: i32, key: impl std::fmt::Display) -> String {
    format!(
        "pg_locks WHERE locktype = 'advisory' AND classid = {class} AND objid::int8 = {key} \
         AND objsubid = 2 AND pid <> pg_backend_pid() \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )
}

/// The session, and what is asked on it.
pub struct LockMonitor {
    options: ConnectOptions,
    name: String,
    answer_limit: Option<Duration>,
    events: mpsc::UnboundedSender<Event>,
    task: Option<(mpsc::Sender<Vec<i32>>, JoinHandle<()>)>,
}

impl LockMonitor {
    /// Nothing is opened yet.
    pub fn new(
        options: ConnectOptions,
        name: String,
        answer_limit: Option<Duration>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        Self {
            options,
            name,
            answer_limit,
            events,
            task: None,
        }
    }

    /// Asks about the workers with these server processes; their places are their numbers.
    pub fn ask(&mut self, processes: Vec<i32>) {
        // A task that is gone panicked; the next one may do better.
        self.task.take_if(|(_, task)| task.is_finished());
        let (questions, _) = self.task.get_or_insert_with(|| {
            let (questions, asked) = mpsc::channel(1);
            let answering = LockMonitorTask {
                options: self.options.clone(),
                name: self.name.clone(),
                answer_limit: self.answer_limit,
                session: None,
                is_told: false,
            };
            let task = tokio::spawn(answering.run(asked, self.events.clone()));
            (questions, task)
        });
        // If there is no room, a question is being answered already.
        let _ = questions.try_send(processes);
    }

    /// Ends and awaits the session.
    pub async fn end(&mut self) {
        if let Some((questions, task)) = self.task.take() {
            drop(questions);
            task.abort();
            let _ = task.await;
        }
    }
}

/// What answers.
struct LockMonitorTask {
    options: ConnectOptions,
    name: String,
    answer_limit: Option<Duration>,
    session: Option<Sql>,
    /// It was told that nobody answers.
    is_told: bool,
}

impl LockMonitorTask {
    async fn run(
        mut self,
        mut asked: mpsc::Receiver<Vec<i32>>,
        events: mpsc::UnboundedSender<Event>,
    ) {
        while let Some(processes) = asked.recv().await {
            let session = self.session.take();
            let answer = blocked(&self.options, &self.name, session, &processes);
            match in_time(self.answer_limit, answer).await {
                Ok((session, waits)) => {
                    self.session = Some(session);
                    if std::mem::take(&mut self.is_told) {
                        tracing::info!(
                            event = "lock_query_succeeded",
                            "lock waits on the subscriber can be queried again"
                        );
                    }
                    let _ = events.send(Event::Blocked { waits });
                }
                Err(failure) => {
                    let message = failure.into_stop().message;
                    if !std::mem::replace(&mut self.is_told, true) {
                        tracing::warn!(
                            event = "lock_query_failed",
                            "could not query lock waits on the subscriber: {message}"
                        );
                    }
                }
            }
        }
    }
}

async fn blocked(
    options: &ConnectOptions,
    name: &str,
    session: Option<Sql>,
    processes: &[i32],
) -> Result<(Sql, Vec<(WorkerId, WorkerId)>), Failure> {
    let session = match session {
        Some(session) => session,
        None => side_session::open(options, name).await?,
    };
    let mut waits = Vec::new();
    for row in session.query(BLOCKED, &[&processes]).await? {
        let place = |column| -> Result<WorkerId, Failure> {
            let place: i64 = row.try_get(column)?;
            Ok(usize::try_from(place).map_or(OTHER_SESSION, WorkerId))
        };
        waits.push((place(0)?, place(1)?));
    }
    Ok((session, waits))
}

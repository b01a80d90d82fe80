//! A worker: units in, target transactions out, on one session, in bursts.
//!
//! One task owns both halves of the connection and never waits for an answer before it sends what
//! it was given: units are written one behind the other, each `BEGIN`, its statements, `progress`
//! (where it ends), `COMMIT`, and a Flush makes the server answer.
//!
//! Invariants:
//! - Bursts are separated by Flush. Sync is sent only when no answer is due, or after an
//!   ErrorResponse; nothing is sent behind it until its ReadyForQuery is read. Two Syncs in flight
//!   would be a hole: after a COMMIT that failed, the second burst would run and commit (tried).
//! - Nothing stands between COMMIT and BEGIN: it would be swallowed into the next block (tried).
//! - COMMIT of a unit is in the burst only where nothing depends on its row counts
//!   (`Commit::InBurst`); else the counts are reported and the engine says when. A unit with
//!   statements whose counts must be right (`batch`) commits when they are, and not before.
//! - After an error: Sync, ReadyForQuery, ROLLBACK if the block stands, and the origin's setup is
//!   reset, because the session would still carry the LSN into its next commit (tried). All that
//!   was sent behind the unit that failed was skipped by the server and is dropped here.
//! - A lost session ends the worker: what became of its last COMMIT is the engine's to find out.
//!
//! Stories:
//! 1. *The server waits for us to read, we wait for it to read.* Every send reads meanwhile
//!    (`send_reading`), so neither waits for ever. Nor does one that waits for a lock keep a unit
//!    from being called back (`sending`).
//! 2. *An error while the next units are being written.* Answers are looked at between pieces of a
//!    burst; the rest of the burst is not written. What was written is skipped by the server up to
//!    the Sync.
//! 3. *A change of which no statement can be made* (`Build`): what is in flight before it is
//!    answered first, then this unit alone is rolled back.
//! 4. *Never a Sync under steady load.* The server reports its statistics (and so lets autovacuum
//!    know of dead rows) only at ReadyForQuery; so once a second the pipeline is drained for one.
//! 5. *A session that dies while it has nothing to do*, because a gateway forgot the connection:
//!    nothing is sent, so nobody notices. After half a minute without work a Sync asks; that it is
//!    not answered in time means that the session is lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use walbraid_apply::batch::{Gathering, Sharing};
use walbraid_apply::binding::Builder;
use walbraid_apply::coordinator::{Commit, OnMissing};
use walbraid_apply::event::Event;
use walbraid_apply::failure::Failure as UnitFailure;
use walbraid_apply::missing::Answer;
use walbraid_apply::scheduler::WorkerId;
use walbraid_apply::unit::{Ending, UnitId};
use walbraid_schemas::notice::StopKind;
use walbraid_wire::{BackendMessage, CommandTag};

use crate::error::{Failure, in_time};
use crate::metrics::LaneMetrics;
use crate::subscriber::session::Session;
use crate::worker::flight::{Due, Flight, Step};
use crate::worker::loss::Loss;
use crate::worker::order::Order;
use crate::worker::rollback::Mend;
use crate::worker::statement_cache::PreparedStatements;

/// Quiet time after which Sync is sent.
const SYNC_IDLE_MS: u64 = 20;

/// Time without work after which a Sync asks whether the server is still there.
const SYNC_ALIVE_MS: u64 = 30_000;

/// Time after which the pipeline is drained for a Sync.
const SYNC_LATEST_MS: u64 = 1_000;

/// What a worker is, besides its session.
pub(crate) struct WorkerConfig {
    pub(crate) id: WorkerId,
    pub(crate) stream: String,
    /// The lane row's id.
    pub(crate) lane_id: i32,
    pub(crate) on_missing: OnMissing,
    pub(crate) truncate_cascade: bool,
    /// How often units of the lane did not get a lock in time since one was committed.
    pub(crate) lock_timeouts: Arc<AtomicU32>,
    /// How long the subscriber may leave without an answer what takes it moments.
    pub(crate) answer_limit: Option<Duration>,
    pub(crate) metrics: LaneMetrics,
    pub(crate) loss: Loss,
    /// How many of the lane's workers have something in flight.
    pub(crate) busy: Arc<AtomicUsize>,
}

/// Where the unit that is being written stands.
#[derive(Debug)]
pub(crate) enum Writing {
    /// None: the next order may begin one.
    Nothing,
    /// Its end is still to come from the log.
    Open { commit: Commit, changes: usize },
    /// All is sent but where it ends and COMMIT, which go out once the counts are right.
    Counting { ending: Ending },
    /// All is sent but where it ends and COMMIT, which go out when the engine says so.
    Held {
        unit: UnitId,
        run: u64,
        ending: Ending,
    },
}

/// What an idle worker was woken by.
enum Woken {
    Answer,
    Order(Option<Order>),
    Quiet,
}

pub(crate) struct Worker {
    pub(crate) config: WorkerConfig,
    pub(crate) session: Session,
    pub(crate) orders: mpsc::UnboundedReceiver<Order>,
    events: mpsc::UnboundedSender<Event>,
    pub(crate) builder: Builder,
    pub(crate) prepared: PreparedStatements,
    pub(crate) due: Due,
    pub(crate) flights: VecDeque<Flight>,
    pub(crate) writing: Writing,
    /// What of the unit that is being written may share statements.
    pub(crate) sharing: Sharing,
    /// The statements of the unit that is being written are planned for their own values.
    pub(crate) prunes: bool,
    /// How long the unit that is being written waits for a lock; 0 for no limit.
    pub(crate) lock_timeout_ms: u64,
    /// The unit that is being written has statements whose counts must be right.
    pub(crate) counts_first: bool,
    /// Changes of the unit that is being written that wait for others of their table.
    pub(crate) gathering: Gathering,
    /// What a COPY's rows are written in.
    pub(crate) copy_lines: Vec<u8>,
    pub(crate) waiting: VecDeque<Order>,
    /// Set while nothing more may be written until what is due is answered.
    pub(crate) mending: Option<Mend>,
    /// The open unit that is called back, and its run.
    pub(crate) called_back: Option<(UnitId, u64)>,
    /// Orders of runs up to this one are dropped: what they built on was swept away.
    pub(crate) swept: Option<u64>,
    /// The origin that it gives back when it ends.
    gives_back: Option<Arc<str>>,
    /// Since when answers came without a ReadyForQuery.
    unsynced_since: Option<Instant>,
    /// Counted among those that have something in flight.
    is_busy: bool,
    /// When the session was through with the statements of the unit before.
    pub(crate) free_since: Instant,
}

impl Worker {
    pub(crate) fn new(
        config: WorkerConfig,
        session: Session,
        orders: mpsc::UnboundedReceiver<Order>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let builder = Builder::new(config.truncate_cascade).for_version(session.version.major);
        Self {
            lock_timeout_ms: session.lock_timeout_ms,
            config,
            session,
            orders,
            events,
            builder,
            prepared: PreparedStatements::default(),
            due: Due::default(),
            flights: VecDeque::new(),
            writing: Writing::Nothing,
            sharing: Sharing::default(),
            prunes: false,
            counts_first: false,
            gathering: Gathering::default(),
            copy_lines: Vec::new(),
            waiting: VecDeque::new(),
            mending: None,
            called_back: None,
            swept: None,
            gives_back: None,
            unsynced_since: None,
            is_busy: false,
            free_since: Instant::now(),
        }
    }

    /// Works until the orders end (answers that are due are read first) or the session is lost.
    pub(crate) async fn run(mut self) {
        match self.work().await {
            Ok(()) => {
                if let Some(origin) = self.gives_back.take() {
                    self.give_back(&origin).await;
                }
                let Session { sender, .. } = self.session;
                // Whoever ends the session first, it is over.
                let _ = sender.close().await;
            }
            Err(failure) => {
                self.config.loss.tell(failure);
                self.tell(Event::SessionLost {
                    worker: self.config.id,
                });
            }
        }
    }

    /// Drops the origin. The session still has its share of the lane's lock, so that no other owner
    /// can have taken the lane, and the origin with it; if it is lost, no commit is.
    async fn give_back(&mut self, origin: &str) {
        let dropped = self.session.drop_origin(origin);
        if let Err(failure) = in_time(self.config.answer_limit, dropped).await {
            let (stream, message) = (&self.config.stream, failure.into_stop().message);
            tracing::debug!(stream, origin, message, "origin was not dropped");
        }
    }

    async fn work(&mut self) -> Result<(), Failure> {
        loop {
            self.write_orders().await?;
            self.read_answers()?;
            self.commit_counted().await?;
            self.tell_busy();
            if self.mend().await? {
                continue;
            }
            self.cancel_called_back().await;
            if self.nothing_due() && self.drains() {
                self.sync().await?;
                continue;
            }
            match self.wait().await? {
                Woken::Answer => {}
                Woken::Order(Some(order)) => self.accept(order),
                // What is due is read, whatever became of those who wait for it.
                Woken::Order(None) if !self.due.is_empty() => {
                    self.session.receiver.fill().await?;
                }
                Woken::Order(None) => return Ok(()),
                // Nothing stands before it: it is answered in moments.
                Woken::Quiet => {
                    let limit = self.config.answer_limit;
                    in_time(limit, self.sync()).await?;
                }
            }
        }
    }

    /// Others see whether anything is in flight here.
    pub(crate) fn tell_busy(&mut self) {
        let is_busy = !self.flights.is_empty();
        if is_busy == self.is_busy {
            return;
        }
        self.is_busy = is_busy;
        if is_busy {
            self.config.busy.fetch_add(1, Ordering::Relaxed);
        } else {
            self.config.busy.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// True if another worker has something in flight, which may wait for a COMMIT of this one.
    pub(crate) fn others_are_busy(&self) -> bool {
        self.config.busy.load(Ordering::Relaxed) > usize::from(self.is_busy)
    }

    /// Waits for an answer, an order, or quiet.
    async fn wait(&mut self) -> Result<Woken, Failure> {
        let takes_orders = self.takes_orders();
        let quiet = match self.unsynced_since {
            Some(_) => Duration::from_millis(SYNC_IDLE_MS),
            None => Duration::from_millis(SYNC_ALIVE_MS),
        };
        let answered = self.nothing_due();
        tokio::select! {
            biased;
            filled = self.session.receiver.fill() => {
                filled?;
                Ok(Woken::Answer)
            }
            order = self.orders.recv(), if takes_orders => Ok(Woken::Order(order)),
            () = tokio::time::sleep(quiet), if answered => Ok(Woken::Quiet),
        }
    }

    pub(crate) async fn sync(&mut self) -> Result<(), Failure> {
        self.session.sync().await?;
        self.unsynced_since = None;
        Ok(())
    }

    pub(crate) fn unsynced(&mut self) {
        self.unsynced_since.get_or_insert_with(Instant::now);
    }

    fn takes_orders(&self) -> bool {
        let counting = matches!(self.writing, Writing::Counting { .. });
        self.mending.is_none() && !counting && !self.drains()
    }

    fn nothing_due(&self) -> bool {
        self.due.is_empty() && self.flights.is_empty()
    }

    /// True while no new unit is begun, so that a Sync can be sent once nothing is due.
    fn drains(&self) -> bool {
        let latest = Duration::from_millis(SYNC_LATEST_MS);
        matches!(self.writing, Writing::Nothing)
            && self
                .unsynced_since
                .is_some_and(|since| since.elapsed() > latest)
    }

    /// Keeps an order until it is written; not one of a run that was swept away.
    pub(crate) fn accept(&mut self, order: Order) {
        if self.swept.is_none_or(|swept| order.run() > swept) {
            self.waiting.push_back(order);
        }
    }

    /// Writes all orders that may be written, and sends them as one burst; then those that came
    /// meanwhile, which nothing else would wake us for.
    async fn write_orders(&mut self) -> Result<(), Failure> {
        loop {
            let mut wrote = false;
            while self.takes_orders()
                && let Some(order) = self.next_order()
            {
                wrote = true;
                self.write_order(order).await?;
            }
            if !wrote {
                return Ok(());
            }
            self.session.sender.flush_request();
            self.send().await?;
        }
    }

    /// The next order that may be written now. While a COMMIT is held, only it may, or the call
    /// back of its unit.
    fn next_order(&mut self) -> Option<Order> {
        while let Ok(order) = self.orders.try_recv() {
            self.accept(order);
        }
        match self.writing {
            Writing::Held { .. } => {
                let ends =
                    |order: &Order| matches!(order, Order::Commit { .. } | Order::Abandon { .. });
                let place = self.waiting.iter().position(ends)?;
                self.waiting.remove(place)
            }
            _ => self.waiting.pop_front(),
        }
    }

    async fn write_order(&mut self, order: Order) -> Result<(), Failure> {
        match order {
            Order::Run {
                run,
                unit,
                commit,
                singly,
            } => self.write_unit(run, &unit, commit, singly).await,
            Order::Extend {
                run,
                unit,
                extension,
            } => self.write_extension(run, unit, extension).await,
            Order::Commit { .. } => {
                if let Writing::Held { ending, .. } =
                    std::mem::replace(&mut self.writing, Writing::Nothing)
                {
                    self.write_commit(&ending);
                }
                Ok(())
            }
            Order::Abandon { run, unit } => {
                self.call_back(unit, run);
                Ok(())
            }
            Order::Leave { origin } => {
                self.gives_back = Some(origin);
                Ok(())
            }
        }
    }

    /// Takes in all answers that have been read.
    pub(crate) fn read_answers(&mut self) -> Result<(), Failure> {
        while let Some(message) = self.session.receiver.try_next()? {
            self.answer(message)?;
        }
        Ok(())
    }

    fn answer(&mut self, message: BackendMessage) -> Result<(), Failure> {
        match message {
            BackendMessage::CommandComplete(tag) => self.completed(&tag),
            BackendMessage::ParseComplete | BackendMessage::CloseComplete => match self.due.pop() {
                Some(Step::Parsed(_) | Step::ParsedUnnamed | Step::Closed(_)) => Ok(()),
                _ => Err(self.out_of_step("ParseComplete")),
            },
            BackendMessage::ErrorResponse(error) => {
                if error.ends_session() {
                    return Err(walbraid_wire::Error::Server(error).into());
                }
                // What is behind it is skipped up to the Sync that mends the session.
                self.mending = Some(Mend::Error(error));
                Ok(())
            }
            BackendMessage::ReadyForQuery(_) => Err(self.out_of_step("ReadyForQuery")),
            _ => Ok(()),
        }
    }

    fn completed(&mut self, tag: &CommandTag) -> Result<(), Failure> {
        let Some(flight) = self.flights.front_mut() else {
            return Err(self.out_of_step("CommandComplete"));
        };
        match self.due.pop() {
            Some(Step::Begin | Step::Set | Step::Find { .. } | Step::Stored | Step::Progress) => {}
            Some(Step::Former(gid)) => flight.former = (tag.rows > Some(0)).then_some(gid),
            Some(Step::Change {
                place,
                operation,
                expect,
                mapped,
                uproots,
                ..
            }) => {
                let counted = tag.rows.unwrap_or_default();
                let answer = Answer::new(expect, mapped.as_deref(), counted);
                if let Some(mapped) = mapped.as_ref().filter(|_| uproots && answer.rows > 0) {
                    flight.uproots(mapped, place);
                }
                flight.changed(operation, expect, mapped.as_deref(), place, answer);
            }
            Some(Step::Batch {
                operation,
                rows,
                mapped,
            }) => {
                let changed = tag.rows.unwrap_or_default();
                flight.batched(operation, changed);
                if rows.is_some_and(|rows| rows != changed) {
                    let relation = mapped.relation().sql();
                    let error = None;
                    let failure = UnitFailure::Batch { error, relation };
                    self.mending.get_or_insert(Mend::Unit(Box::new(failure)));
                }
            }
            Some(Step::Commit) => self.committed(tag),
            _ => return Err(self.out_of_step("CommandComplete")),
        }
        let is_open = matches!(self.writing, Writing::Open { .. });
        if is_open
            && self.due.is_empty()
            && let Some(flight) = self.flights.front_mut()
        {
            flight.rests(Instant::now());
        }
        self.count_held();
        Ok(())
    }

    /// Reports; nobody listens any more when the lane is ending.
    pub(crate) fn tell(&self, event: Event) {
        let _ = self.events.send(event);
    }

    fn out_of_step(&self, what: &str) -> Failure {
        let due = self.due.front();
        Failure::definite(
            StopKind::Internal,
            format!("{what} from the subscriber while {due:?} was due"),
        )
    }
}

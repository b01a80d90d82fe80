//! Publishes the progress of a process's engines, and reads that of the other members.
//!
//! One round trip does both. Independent lanes need few of them, while a chain of dependencies
//! needs one for each step, so the interval follows whether any engine has been waiting.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use walbraid_apply::engine::{Activity, Watermark};
use walbraid_apply::protocol::event::Event;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::error::Stop;
use walbraid_subscriber::store::streams::Stream;
use walbraid_subscriber::store::watermarks::{PublishedWatermark, RowKey, WatermarkTable};

use crate::worker::loss::SessionErrorSlot;

/// The interval while an engine has just begun to wait. It grows with the length of the wait.
const WAITING: Duration = Duration::from_micros(200);
/// The interval of a busy engine that others wait for, or that is about to wait.
const PROMPT: Duration = Duration::from_millis(3);
/// The interval while no engine waits.
const RELAXED: Duration = Duration::from_millis(25);
/// How long after the start of a wait the other members are asked to publish promptly.
const RECENT: Duration = Duration::from_millis(500);

/// An attached engine.
struct LocalEngine {
    /// One bit for each of its lanes.
    lanes: u64,
    key: RowKey,
    watermark: Watermark,
    activity: Activity,
    changed_at: Instant,
    waited_at: Option<Instant>,
    written: PublishedWatermark,
    lost: (mpsc::UnboundedSender<Event>, SessionErrorSlot),
}

impl LocalEngine {
    fn unwritten(&self) -> Option<PublishedWatermark> {
        let row = PublishedWatermark {
            watermark: self.watermark,
            waiting: self.waited_at.is_some_and(|at| at.elapsed() < RECENT),
        };
        (row != self.written).then_some(row)
    }

    fn write_interval(&self, is_awaited: bool) -> Option<Duration> {
        self.unwritten().map(|_| match self.activity {
            _ if !is_awaited => RELAXED,
            Activity::Idle | Activity::Waiting => Duration::ZERO,
            _ => PROMPT,
        })
    }

    fn read_interval(&self) -> Option<Duration> {
        let shortest = match self.activity {
            Activity::Idle => return None,
            Activity::Waiting => WAITING,
            Activity::NearWait => PROMPT,
            _ => RELAXED,
        };
        Some((self.changed_at.elapsed() / 8).clamp(shortest, RELAXED))
    }

    fn end_epoch(&self, stop: &Stop) {
        let (events, loss) = &self.lost;
        loss.record(Failure::Definite(stop.clone()));
        let _ = events.send(Event::SessionLost);
    }
}

#[derive(Default)]
struct ExchangeState {
    engines: BTreeMap<u64, LocalEngine>,
    next_id: u64,
    lane_count: u32,
    /// An engine of another member has recently waited.
    is_awaited: bool,
    /// The interval that the task sleeps for; `None` while it has nothing to do.
    planned: Option<Duration>,
    lost: Option<Stop>,
}

impl ExchangeState {
    /// The lanes that no attached engine applies.
    fn remote(&self) -> impl Iterator<Item = u32> {
        let local = self.engines.values().fold(0, |set, one| set | one.lanes);
        (0..self.lane_count).filter(move |lane| local >> lane & 1 == 0)
    }

    /// The time from the last round trip to the next, if one is needed.
    fn interval(&self) -> Option<Duration> {
        let engines = || self.engines.values();
        let has_remote = self.remote().next().is_some();
        let writes = engines().filter_map(|one| one.write_interval(self.is_awaited));
        let reads = engines()
            .filter(|_| has_remote)
            .filter_map(LocalEngine::read_interval);
        writes.chain(reads).min()
    }
}

/// The progress of all lanes as one process knows it, and the session that it is valid for.
pub(super) struct WatermarkExchange {
    pub(super) table: WatermarkTable,
    answer_limit: Option<Duration>,
    state: Mutex<ExchangeState>,
    known: watch::Sender<Vec<Watermark>>,
    /// Wakes the task when a round trip is needed sooner than planned.
    sooner: Notify,
    exchanged: Notify,
}

impl WatermarkExchange {
    pub(super) fn new(table: WatermarkTable, answer_limit: Option<Duration>) -> Self {
        Self {
            table,
            answer_limit,
            state: Mutex::default(),
            known: watch::Sender::new(Vec::new()),
            sooner: Notify::new(),
            exchanged: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, ExchangeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an engine of this stream can attach.
    pub(super) fn serves(&self, stream: &Stream) -> bool {
        self.table.is_of(stream) && self.state().lost.is_none()
    }

    /// Adds an engine. Returns its id and the progress of the lanes, indexed by lane.
    pub(super) fn attach(
        &self,
        lanes: u64,
        lane_count: u32,
        key: RowKey,
        lost: (mpsc::UnboundedSender<Event>, SessionErrorSlot),
    ) -> (u64, watch::Receiver<Vec<Watermark>>) {
        let engine = LocalEngine {
            lanes,
            key,
            watermark: Watermark::default(),
            activity: Activity::Idle,
            changed_at: Instant::now(),
            waited_at: None,
            written: PublishedWatermark::default(),
            lost,
        };
        let mut state = self.state();
        if let Some(stop) = &state.lost {
            engine.end_epoch(stop);
        }
        let id = state.next_id;
        state.next_id += 1;
        state.engines.insert(id, engine);
        state.lane_count = state.lane_count.max(lane_count);
        let length = state.lane_count as usize;
        self.known
            .send_modify(|known| known.resize(length, Watermark::default()));
        self.sooner.notify_one();
        (id, self.known.subscribe())
    }

    /// Removes an engine. From now on its lanes' progress is read from the subscriber.
    pub(super) fn detach(&self, id: u64) {
        self.state().engines.remove(&id);
        self.sooner.notify_one();
    }

    /// Takes in a change of an engine's progress or activity.
    pub(super) fn report(&self, id: u64, watermark: Watermark, activity: Activity) {
        let mut state = self.state();
        let Some(engine) = state.engines.get_mut(&id) else {
            return;
        };
        (engine.watermark, engine.activity) = (watermark, activity);
        engine.changed_at = Instant::now();
        if activity == Activity::Waiting {
            engine.waited_at = Some(engine.changed_at);
        }
        self.learn(engine.lanes, watermark);
        let or_never = |interval: Option<Duration>| interval.unwrap_or(Duration::MAX);
        if or_never(state.interval()) < or_never(state.planned) {
            self.sooner.notify_one();
        }
    }

    fn learn(&self, lanes: u64, watermark: Watermark) {
        self.known.send_if_modified(|known| {
            let mut is_news = false;
            for (lane, known) in known.iter_mut().enumerate() {
                if lanes >> lane & 1 == 1 {
                    let before = *known;
                    known.advance(watermark);
                    is_news |= *known != before;
                }
            }
            is_news
        });
    }

    /// Returns when the engine's watermark is on the subscriber, or the session is lost.
    pub(super) async fn written(&self, id: u64) {
        let is_pending = || {
            let state = self.state();
            let engine = state.engines.get(&id).filter(|_| state.lost.is_none());
            engine.is_some_and(|one| one.written.watermark != one.watermark)
        };
        loop {
            let exchanged = self.exchanged.notified();
            if !is_pending() {
                return;
            }
            exchanged.await;
        }
    }

    /// Ends the epochs of all attached engines.
    pub(super) fn lose(&self, failure: Failure) {
        let stop = failure.into_stop();
        let mut state = self.state();
        for engine in state.engines.values() {
            engine.end_epoch(&stop);
        }
        state.lost = Some(stop);
        self.exchanged.notify_waiters();
    }

    /// Exchanges progress until the session is lost.
    pub(super) async fn run(self: Arc<Self>) {
        let mut last = Instant::now();
        loop {
            let Some(interval) = self.plan() else {
                self.sooner.notified().await;
                continue;
            };
            if last.elapsed() < interval {
                let sooner = tokio::time::timeout_at(last + interval, self.sooner.notified());
                if sooner.await.is_ok() {
                    continue;
                }
            }
            if let Err(failure) = in_time(self.answer_limit, self.round_trip()).await {
                return self.lose(failure);
            }
            last = Instant::now();
            self.exchanged.notify_waiters();
        }
    }

    fn plan(&self) -> Option<Duration> {
        let mut state = self.state();
        state.planned = state.interval();
        state.planned
    }

    async fn round_trip(&self) -> Result<(), Failure> {
        let (rows, remote): (Vec<_>, Vec<_>) = {
            let state = self.state();
            let engines = state.engines.iter();
            let rows = engines.filter_map(|(id, one)| Some((*id, one.key, one.unwritten()?)));
            (
                rows.collect(),
                state.remote().map(u32::cast_signed).collect(),
            )
        };
        let mut writes = Vec::with_capacity(rows.len());
        for (_, key, row) in &rows {
            writes.push(self.table.publish(*key, *row));
        }
        let (_, found) = try_join(try_join_all(writes), self.table.read(&remote)).await?;
        let mut state = self.state();
        for (id, _, row) in rows {
            if let Some(engine) = state.engines.get_mut(&id) {
                engine.key.step += 1;
                engine.written = row;
            }
        }
        state.is_awaited = found.iter().any(|(_, row)| row.waiting);
        for (lanes, row) in found {
            self.learn(lanes, row.watermark);
        }
        Ok(())
    }
}

//! The scheduler: tracks each worker's queue, and chooses the worker for a unit.
//!
//! A unit may run on any worker if it is split, or once its predecessors have committed. If its
//! uncommitted predecessors are all on one worker, with their COMMITs sent, it may follow them
//! there. That connection keeps the order, so the unit need not wait for a round trip. The
//! permitted worker with the shortest queue is chosen. `engine/dispatch.rs` applies these rules.
//!
//! A worker **holds** a unit whose COMMIT is not sent. Nothing is queued after such a unit, because
//! it waits for its turn and could block an earlier unit forever. For the same reason, units are
//! sent oldest first.
//!
//! Nothing is queued after a large unit either, because it fills the worker's queue. Later units
//! run beside it on another worker, as soon as one has joined.

use walbraid_schemas::lsn::Lsn;

use crate::schedule::pace::Workers;
use crate::transaction::unit::UnitId;

/// A connection to the subscriber that applies units, identified by its index in the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub usize);

/// The limits of one worker's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InFlightLimits {
    /// The most uncommitted units.
    pub units_max: usize,
    /// The most bytes of those units. An idle worker takes a unit of any size.
    pub bytes_max: usize,
}

/// A unit in a worker's queue.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    /// The unit's id.
    pub id: UnitId,
    /// The unit's size when it was sent.
    pub size_bytes: usize,
}

/// The scheduler's view of one worker.
#[derive(Debug, Default)]
pub struct Worker {
    /// The worker's session is open.
    pub joined: bool,
    /// The worker's generation. A failure or a takeover raises it, which voids older events.
    pub run: u64,
    /// The worker's uncommitted units, oldest first.
    pub units: Vec<Given>,
    /// The total size of `units`.
    pub size_bytes: usize,
    /// The last of `units`, if its COMMIT is not sent.
    pub holds: Option<UnitId>,
    /// The end LSN of the last unit that this worker committed.
    pub committed: Lsn,
    /// A unit that the worker is rolling back. The worker gets no other until it has finished.
    pub abandoning: Option<UnitId>,
}

impl Worker {
    fn has_room(&self, size_bytes: usize, limits: InFlightLimits) -> bool {
        self.joined
            && self.abandoning.is_none()
            && self.holds.is_none()
            && (self.units.is_empty()
                || (self.units.len() < limits.units_max
                    && self.size_bytes + size_bytes <= limits.bytes_max))
    }

    /// Adds a unit to the worker's queue.
    pub fn takes(&mut self, id: UnitId, size_bytes: usize, commit_sent: bool) {
        self.units.push(Given { id, size_bytes });
        self.size_bytes += size_bytes;
        self.holds = (!commit_sent).then_some(id);
    }

    /// Removes a unit from the worker's queue.
    pub(crate) fn gives_up(&mut self, unit: UnitId) {
        if let Some(place) = self.position(unit) {
            self.size_bytes -= self.units.remove(place).size_bytes;
            self.holds.take_if(|held| *held == unit);
        }
    }

    /// Raises the worker's generation, and removes a failed unit and all later ones from its queue.
    /// Returns the removed units, or `None` if the failed unit was not in the queue.
    pub(crate) fn sweep_from(&mut self, unit: UnitId) -> Option<Vec<UnitId>> {
        self.run += 1;
        self.abandoning = None;
        let from = self.position(unit)?;
        let swept = self.units.split_off(from);
        self.size_bytes -= swept.iter().map(|one| one.size_bytes).sum::<usize>();
        // A unit whose COMMIT is not sent is always the last one, so it was removed too.
        self.holds = None;
        Some(swept.iter().map(|one| one.id).collect())
    }

    fn position(&self, unit: UnitId) -> Option<usize> {
        self.units.iter().position(|one| one.id == unit)
    }
}

/// The workers on which a unit's predecessors allow it to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Any worker.
    Free,
    /// Only this worker, after the predecessors in its queue.
    To(WorkerId),
    /// No worker yet.
    Nowhere,
}

/// The workers of a lane.
#[derive(Debug)]
pub(crate) struct Scheduler {
    workers: Vec<Worker>,
    limits: InFlightLimits,
    /// How many workers have a session at the start, and after each takeover.
    initial: usize,
    /// How many workers get units, counted from the first one.
    effective: usize,
}

impl Scheduler {
    /// Creates the pool. With a fixed size, all sessions count as open; otherwise only the first.
    pub(crate) fn new(workers: Workers, limits: InFlightLimits) -> Self {
        let mut scheduler = Self {
            workers: (0..workers.most()).map(|_| Worker::default()).collect(),
            limits,
            initial: workers.initial(),
            effective: workers.initial(),
        };
        scheduler.clear();
        scheduler
    }

    /// Chooses the worker for a unit of this size, if a permitted one has room.
    pub(crate) fn place(&self, bound: Bound, size_bytes: usize) -> Option<WorkerId> {
        let room = |id: &WorkerId| {
            self.workers
                .get(id.0)
                .is_some_and(|worker| worker.has_room(size_bytes, self.limits))
        };
        match bound {
            Bound::Nowhere => None,
            Bound::To(worker) => Some(worker).filter(room),
            Bound::Free => (0..self.effective)
                .map(WorkerId)
                .filter(room)
                .min_by_key(|id| {
                    (
                        self.workers[id.0].units.len(),
                        self.workers[id.0].size_bytes,
                    )
                }),
        }
    }

    /// Whether no worker has room for another unit.
    pub(crate) fn is_full(&self) -> bool {
        self.count_free() == 0
    }

    /// How many of the workers that get units have room for another.
    pub(crate) fn count_free(&self) -> usize {
        let effective = self.workers.iter().take(self.effective);
        effective.filter(|one| one.has_room(0, self.limits)).count()
    }

    /// Whether some worker has yet to confirm a rollback.
    pub(crate) fn is_calling_back(&self) -> bool {
        let mut workers = self.workers.iter();
        workers.any(|worker| worker.abandoning.is_some())
    }

    /// The number of workers up to and including the last busy one.
    pub(crate) fn busy(&self) -> usize {
        let busy = |worker: &Worker| !worker.units.is_empty() || worker.abandoning.is_some();
        self.workers
            .iter()
            .rposition(busy)
            .map_or(0, |last| last + 1)
    }

    /// Marks the highest-numbered open session as closed and returns its worker, if that worker is
    /// idle and its commits are durable. The first worker always stays.
    pub(crate) fn dismiss(&mut self, durable: Lsn) -> Option<WorkerId> {
        let last = self.joined().checked_sub(1).filter(|last| *last > 0)?;
        let worker = self.workers.get_mut(last)?;
        let is_idle = worker.units.is_empty() && worker.abandoning.is_none();
        let may = is_idle && worker.committed <= durable;
        worker.joined = !may;
        may.then_some(WorkerId(last))
    }

    /// How many workers are given units.
    pub(crate) fn effective(&self) -> usize {
        self.effective
    }

    /// Lets at most `workers` workers get units. Returns how many of them lack a session.
    pub(crate) fn set_effective(&mut self, workers: usize) -> usize {
        let wanted = workers.clamp(1, self.workers.len());
        let open = self.workers.iter().take_while(|worker| worker.joined);
        self.effective = wanted.min(open.count()).max(1);
        wanted - self.effective
    }

    /// Marks only the first `workers` sessions as open. Call it before any unit is sent.
    pub(crate) fn open(&mut self, workers: usize) {
        for (number, worker) in self.workers.iter_mut().enumerate() {
            worker.joined = number < workers;
        }
        self.set_effective(self.initial);
    }

    /// How many workers have an open session.
    pub(crate) fn joined(&self) -> usize {
        let joined = |worker: &&Worker| worker.joined;
        self.workers.iter().filter(joined).count()
    }

    /// How many more units may be formed, if `unfinished` units are uncommitted.
    pub(crate) fn room(&self, unfinished: usize) -> usize {
        (self.limits.units_max.max(1) * self.effective).saturating_sub(unfinished)
    }

    /// The worker that sent a report, or `None` if a failure or a takeover has voided the report by
    /// raising that worker's generation, `run`.
    pub(crate) fn find_reporter(&mut self, id: WorkerId, run: u64) -> Option<&mut Worker> {
        self.worker(id).filter(|worker| worker.run == run)
    }

    pub(crate) fn finish_abandon(&mut self, id: WorkerId, run: u64, unit: UnitId) {
        if let Some(worker) = self.find_reporter(id, run) {
            worker.abandoning.take_if(|abandoned| *abandoned == unit);
        }
    }

    /// The worker with this id, if it exists.
    pub(crate) fn worker(&mut self, id: WorkerId) -> Option<&mut Worker> {
        self.workers.get_mut(id.0)
    }

    /// Empties all queues and voids all earlier orders. Only the initial sessions count as open.
    pub(crate) fn clear(&mut self) {
        for (number, worker) in self.workers.iter_mut().enumerate() {
            *worker = Worker {
                joined: number < self.initial,
                run: worker.run + 1,
                ..Worker::default()
            };
        }
        self.effective = self.initial;
    }
}

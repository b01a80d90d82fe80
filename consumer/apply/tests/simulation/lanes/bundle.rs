//! The shell of one engine: it merges the engine's lanes and carries out its actions.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use walbraid_apply::engine::{Engine, OTHER_SESSION};
use walbraid_apply::protocol::action::{Action, AttemptOverlap, TakeOver};
use walbraid_apply::protocol::event::{Event, Stored};
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::transaction::record::Record;
use walbraid_apply::transaction::unit::Unit;
use walbraid_schemas::chain::merge::Merge;
use walbraid_schemas::chain::{Position, Start};
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::{Body, Envelope, Lsn};

use super::Environment;
use super::producer::envelope;
use super::worker::{Job, Worker};

pub struct Bundle {
    pub lanes: Vec<u32>,
    engine: Engine,
    epoch: Epoch,
}

/// What a take-over discards.
struct Epoch {
    merge: Merge<Option<LaneInfo>>,
    offsets: Vec<usize>,
    positions: BTreeMap<Lsn, Position>,
    workers: Vec<Worker>,
    events: VecDeque<Event>,
    is_paused: bool,
    is_fenced: bool,
}

impl Epoch {
    fn new(lanes: &[u32], env: &Environment<'_>) -> Self {
        let start = |lane: &u32| {
            (
                env.subscriber.state.progress[*lane as usize],
                Start::LogStart,
            )
        };
        Self {
            merge: Merge::new(lanes.iter().map(start)),
            offsets: vec![0; lanes.len()],
            positions: BTreeMap::new(),
            workers: (0..env.config.workers.initial())
                .map(|_| Worker::default())
                .collect(),
            events: VecDeque::new(),
            is_paused: false,
            is_fenced: false,
        }
    }

    /// The worker's jobs, unless it has dropped this run.
    fn jobs(&mut self, worker: WorkerId, run: u64) -> Option<&mut VecDeque<Job>> {
        let worker = &mut self.workers[worker.0];
        (worker.failed_run < Some(run)).then_some(&mut worker.jobs)
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lanes, engine, .. } = self;
        let state = (engine.watermark(), engine.lane_wait(), engine.status());
        write!(formatter, "{lanes:?}: {state:?}")
    }
}

impl Bundle {
    pub(super) fn new(lanes: Vec<u32>, env: &mut Environment<'_>) -> Self {
        let epoch = Epoch::new(&lanes, env);
        let mut engine = Engine::new(env.config.clone(), epoch.merge.position());
        if lanes.len() < env.topic.lanes.len() {
            engine.share_lanes(&lanes);
        }
        let mut bundle = Self {
            lanes,
            engine,
            epoch,
        };
        bundle.step(Event::ReadFrom(Start::LogStart), env);
        bundle
    }

    pub(super) fn take_over(&mut self, env: &mut Environment<'_>) {
        self.epoch = Epoch::new(&self.lanes, env);
        self.engine.resume(self.epoch.merge.position());
        self.step(Event::ReadFrom(Start::LogStart), env);
    }

    /// Does one thing, chosen at random.
    pub(super) fn run(&mut self, env: &mut Environment<'_>) {
        match env.random.below(8) {
            0 | 1 => self.read(env),
            2 | 3 => self.work(env),
            4 => self.exchange(env),
            _ => {
                if let Some(event) = self.epoch.events.pop_front() {
                    self.step(event, env);
                }
            }
        }
    }

    /// Continues after losing its lanes. It can still read and publish, but not apply.
    pub(super) fn run_fenced(&mut self, env: &mut Environment<'_>) {
        self.epoch.is_fenced = true;
        self.read(env);
        self.exchange(env);
    }

    fn exchange(&mut self, env: &mut Environment<'_>) {
        if self.lanes.len() < env.topic.lanes.len() {
            env.subscriber.publish(&self.lanes, self.engine.watermark());
            let watermarks = env.subscriber.state.watermarks.clone();
            self.step(Event::Watermarks(watermarks), env);
        }
        self.step(Event::Tick, env);
        env.seen
            .extend(self.engine.lane_wait().map(|wait| wait.reason.cause));
    }

    fn read(&mut self, env: &mut Environment<'_>) {
        let epoch = &mut self.epoch;
        if epoch.is_paused {
            return;
        }
        let input = env.random.below(self.lanes.len());
        let records = &env.topic.lanes[self.lanes[input] as usize].records;
        for (envelope, info) in records[epoch.offsets[input]..].iter().take(3) {
            if epoch.merge.wants(input) {
                let offset = epoch.offsets[input] as i64;
                epoch.offsets[input] += 1;
                let previous = info.as_ref().map(|info| info.wal_previous_lsn);
                epoch
                    .merge
                    .offer(input, offset, envelope.clone(), previous, info.clone())
                    .unwrap();
            }
        }
        let Some(merged) = epoch.merge.pop() else {
            return;
        };
        let mut input = record(merged.offset, merged.envelope, env);
        if let Some(source) = merged.source {
            epoch
                .positions
                .extend(source.position.map(|one| (one.end_lsn, one)));
            input.lane_info = source.tag;
        }
        self.step(Event::Record(input), env);
    }

    fn work(&mut self, env: &mut Environment<'_>) {
        let Epoch {
            workers,
            events,
            positions,
            ..
        } = &mut self.epoch;
        let first = env.random.below(workers.len());
        let mut numbers = (first..workers.len()).chain(0..first);
        if let Some(number) = numbers.find(|number| workers[*number].is_ready()) {
            events.push_back(workers[number].work(WorkerId(number), &self.lanes, positions, env));
        }
    }

    fn step(&mut self, event: Event, env: &mut Environment<'_>) {
        let actions = crate::engine::handle(&mut self.engine, env.now_ms, event);
        if self.epoch.is_fenced {
            return;
        }
        for action in actions {
            if let Action::TakeOver { reason } = action {
                assert_eq!(reason, TakeOver::ReadAgain);
                env.seen.insert(reason.reason());
                self.run_fenced(env);
                return self.take_over(env);
            }
            let answer = self.act(action, env);
            self.epoch.events.extend(answer);
        }
        if self.engine.lane_wait().is_some() {
            let is_idle = self.epoch.workers.iter().all(|one| one.jobs.is_empty());
            assert!(is_idle, "a unit holds locks while it waits: {self:?}");
        }
    }

    fn act(&mut self, action: Action, env: &mut Environment<'_>) -> Option<Event> {
        let epoch = &mut self.epoch;
        match action {
            Action::Run {
                worker,
                run,
                unit,
                commit,
                overlap,
                ..
            } => {
                let job = Job {
                    run,
                    unit: Unit::clone(&unit),
                    commit,
                    awaits_resume: matches!(overlap, AttemptOverlap::Split(_)),
                    counted: None,
                    may_commit: false,
                };
                epoch.jobs(worker, run)?.push_back(job);
            }
            Action::Extend {
                worker,
                run,
                unit,
                extension,
            } => {
                let open = &mut epoch.jobs(worker, run)?.back_mut()?.unit.transactions[0];
                open.pieces.push(extension.piece);
                open.ending = extension.ending;
                return Some(Event::Consumed { unit });
            }
            Action::Commit { worker, run, .. } => epoch.jobs(worker, run)?[0].may_commit = true,
            Action::Abandon { worker, run, unit } => {
                epoch.jobs(worker, run)?.retain(|job| job.unit.id != unit);
                return Some(Event::Abandoned { worker, run, unit });
            }
            Action::AskBlocked => {
                let is_blocked = env.fault(8, "a lock of another session");
                let waits = Vec::from_iter(is_blocked.then_some((WorkerId(0), OTHER_SESSION)));
                return Some(Event::Blocked { waits });
            }
            Action::Connect => {
                let worker = WorkerId(epoch.workers.len());
                epoch.workers.push(Worker::default());
                return Some(Event::Joined { worker });
            }
            Action::Disconnect { worker } => epoch.workers.truncate(worker.0),
            Action::Resume { worker, run, .. } => {
                env.seen.insert("late changes");
                epoch.jobs(worker, run)?.back_mut()?.awaits_resume = false;
            }
            Action::ReadPrepared(wanted) => self.read_store(wanted.read, wanted.xid, env),
            Action::PauseFetch => epoch.is_paused = true,
            Action::ResumeFetch => epoch.is_paused = false,
            Action::CommitOffset { .. } | Action::WakeAt { .. } | Action::Report(_) => {}
            other => panic!("unexpected {other:?}"),
        }
        None
    }

    fn read_store(&mut self, read: u64, xid: u32, env: &mut Environment<'_>) {
        env.seen.insert("a read of the store");
        let prepare = env
            .wal
            .parts
            .iter()
            .position(|parts| parts[0].xid == xid)
            .unwrap();
        assert!(
            env.subscriber.state.applied[prepare],
            "link {prepare} is not stored"
        );
        for part in &env.wal.parts[prepare] {
            let envelope = envelope(Lsn::INVALID, Lsn::INVALID, Body::Part(part.clone()));
            let stored = Stored::Record {
                record: record(0, envelope, env),
                last: part.last,
            };
            self.epoch.events.push_back(Event::Stored { read, stored });
        }
    }
}

fn record(offset: i64, envelope: Envelope, env: &Environment<'_>) -> Box<Record> {
    let targets = match &envelope.body {
        Body::Part(part) => env.wal.targets(part),
        _ => Vec::new(),
    };
    Box::new(Record {
        offset,
        size_bytes: 600,
        envelope,
        targets,
        payload: Default::default(),
        lane_info: None,
    })
}

//! A worker that executes a whole unit in one step and commits it in another.

use std::collections::{BTreeMap, VecDeque};

use walbraid_apply::change::failure::{Failure, ServerFailure};
use walbraid_apply::protocol::event::{CommitTag, Event};
use walbraid_apply::schedule::commit_order::Commit;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::transaction::unit::Unit;
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Lsn, StopKind};

use super::Environment;
use crate::parallel::decode::decode;
use crate::parallel::world::{Side, World};

pub struct Job {
    pub run: u64,
    pub unit: Unit,
    pub commit: Commit,
    pub awaits_resume: bool,
    /// Whether it reported a missing row, once it has reported its counts.
    pub counted: Option<bool>,
    pub may_commit: bool,
}

#[derive(Default)]
pub struct Worker {
    pub jobs: VecDeque<Job>,
    /// Orders up to this run are dropped.
    pub failed_run: Option<u64>,
}

impl Worker {
    pub fn is_ready(&self) -> bool {
        let job = self
            .jobs
            .front()
            .filter(|job| !job.unit.is_open() && !job.awaits_resume);
        job.is_some_and(|job| job.counted.is_none() || job.may_commit)
    }

    /// Advances the first job. `positions` has each link's position in its lane, by end LSN.
    pub(super) fn work(
        &mut self,
        worker: WorkerId,
        lanes: &[u32],
        positions: &BTreeMap<Lsn, Position>,
        env: &mut Environment<'_>,
    ) -> Event {
        let job = self.jobs.front_mut().unwrap();
        let (run, unit) = (job.run, job.unit.id);
        let links = job.unit.transactions.iter().map(|one| {
            let end_lsn = one.ending.as_ref().unwrap().end_lsn;
            (env.wal.count_below(one.commit_lsn), positions[&end_lsn])
        });
        let links: Vec<(usize, Position)> = links.collect();
        let (last, _) = links[links.len() - 1];
        let is_early = env.subscriber.unapplied(last).count() >= links.len();
        let is_in_burst = job.commit == Commit::InBurst;
        assert!(!(is_early && is_in_burst), "link {last} commits unchecked");
        let world = match execute(&job.unit, env) {
            Ok(world) => world,
            Err(kind) => {
                assert!(
                    is_early && kind == StopKind::RowRefused,
                    "link {last}: {kind:?}"
                );
                env.seen.insert("a unique value that is not released yet");
                return self.fail(worker, "23505");
            }
        };
        if env.fault(40, "a deadlock") {
            return self.fail(worker, "40P01");
        }
        if !is_in_burst && job.counted.is_none() {
            let missing = is_early && env.fault(12, "a spurious missing row");
            job.counted = Some(missing);
            return Event::Counted {
                worker,
                run,
                unit,
                missing,
            };
        }
        assert_ne!(job.counted, Some(true), "link {last} skips a row too early");
        if is_early {
            env.seen.insert("a commit out of publisher order");
        }
        env.subscriber.commit(lanes, &links, world);
        self.jobs.pop_front();
        Event::Committed {
            worker,
            run,
            unit,
            tag: CommitTag::Commit,
            busy_us: env.random.below(2_000) as u64,
            late_us: 0,
        }
    }

    fn fail(&mut self, worker: WorkerId, sqlstate: &str) -> Event {
        let Job { run, unit, .. } = self.jobs.drain(..).next().unwrap();
        self.failed_run = Some(run);
        let error = ServerFailure {
            sqlstate: sqlstate.to_owned(),
            message: String::new(),
            detail: None,
            hint: None,
            schema: None,
            table: None,
            column: None,
            constraint: None,
            role: None,
        };
        let failure = Box::new(Failure::Server {
            error,
            place: None,
            relation: None,
        });
        Event::Failed {
            worker,
            run,
            unit: unit.id,
            failure,
        }
    }
}

/// The committed rows with the unit's changes.
fn execute(unit: &Unit, env: &Environment<'_>) -> Result<World, StopKind> {
    let mut world = env.subscriber.state.world.clone();
    for transaction in &unit.transactions {
        let mut ops = Vec::new();
        for piece in &transaction.pieces {
            ops.extend(
                piece
                    .changes()
                    .iter()
                    .map(|one| decode(one, piece.targets())),
            );
        }
        let link = env.wal.count_below(transaction.commit_lsn);
        assert_eq!(
            ops.len(),
            env.wal.history.links[link].ops.len(),
            "link {link} is not whole"
        );
        world.transact(&env.wal.schema, Side::Strict, &ops)?;
    }
    Ok(world)
}

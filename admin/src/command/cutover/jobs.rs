//! Moves pg_cron's jobs with the application.
//!
//! A job gets an inactive counterpart on the subscriber, is *paused* on the publisher, and is then
//! activated on one of them. The subscriber records the paused jobs first, so that a repeated
//! command can tell them from those that the user has deactivated.

mod plan;
pub(super) mod runs;
mod time_zone;

use std::time::Duration;

use walbraid_schemas::Stop;
use walbraid_subscriber::store::paused_jobs;

use self::plan::{JobMove, JobPlan};
use super::obstacle::{CutoverObstacle, add_new};
use super::{CutoverProcedure, gate};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::{ObstacleKind, ObstacleWaiver};
use crate::servers::extensions::jobs::{self, JobTable};
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;
use crate::servers::write_gate::read_closure;
use crate::stream::stream_state::poll_within;

/// pg_cron's scheduler cannot start in a closed database, and tries again every second.
const SCHEDULER_START_MAX: Duration = Duration::from_secs(10);
const SCHEDULER_POLL: Duration = Duration::from_millis(100);

const OTHER_SCHEDULER: &str = "SELECT quote_ident(datname) AS database FROM pg_stat_activity
    WHERE starts_with(backend_type, 'pg_cron') AND datname <> current_database() LIMIT 1";

pub(super) struct JobMover<'a> {
    pub(super) config: &'a Config,
    pub(super) publisher: &'a Session,
    pub(super) subscriber: &'a Session,
    pub(super) operator: &'a dyn Operator,
}

impl JobMover<'_> {
    /// Lists the jobs that cannot move. Unless this is a rehearsal, creates the counterparts.
    pub(super) async fn prepare(&self, is_rehearsal: bool) -> Result<Vec<CutoverObstacle>, Stop> {
        let mut plan = self.read_plan().await?;
        if let Some(row) = self.publisher.fetch_optional(OTHER_SCHEDULER, &[]).await? {
            let text = format!(
                "pg_cron keeps its jobs in the publisher's database {}, which walbraid does not \
                 read. If one works on this database, move it yourself. Then accept this.",
                row.get::<_, &str>("database")
            );
            (plan.obstacles).push(CutoverObstacle::new(ObstacleKind::Job, "database", text));
        }
        let zones = time_zone::compare_zones(self.publisher, self.subscriber, &plan.moves);
        plan.obstacles.extend(zones.await?);
        // pg_cron refuses a job whose role may not connect, so `finish` creates those.
        if !is_rehearsal && read_closure(self.subscriber).await?.is_none() {
            self.create_counterparts(&mut plan.moves).await?;
        } else if !plan.moves.is_empty() {
            let ids = list(&list_sources(&plan.moves));
            self.operator
                .report(&format!("note      these pg_cron jobs will move: {ids}"));
        }
        Ok(plan.obstacles)
    }

    /// Stops the jobs' writes, unless a job is going to refuse the cutover anyway. Returns whether
    /// any job is paused.
    pub(super) async fn pause(&self, accepted: &[ObstacleWaiver]) -> Result<bool, Stop> {
        let plan = self.read_plan().await?;
        let is_clear = plan.obstacles.iter().all(|one| one.is_waived(accepted));
        let has_paused = is_clear && !self.pause_moves(plan.moves).await?.is_empty();
        // The caller must learn of the pause. It looks for the runs again before its last drain.
        if has_paused && let Err(stop) = runs::end_runs(self.publisher).await {
            tracing::debug!("could not end pg_cron's runs: {stop}");
        }
        Ok(has_paused)
    }

    /// Lets the jobs run on the subscriber, which must be open. Can be repeated. The cutover cannot
    /// go back any more, so a failure is an obstacle.
    pub(super) async fn finish(&self, found: &mut Vec<CutoverObstacle>) {
        let latest = Box::pin(self.move_jobs()).await.unwrap_or_else(|stop| {
            let text = format!(
                "pg_cron's jobs did not move: {}. Compare cron.job on both servers, and let each \
                 job run only on the subscriber.",
                stop.message
            );
            vec![CutoverObstacle::new(ObstacleKind::Job, "", text)]
        });
        add_new(found, latest);
    }

    async fn move_jobs(&self) -> Result<Vec<CutoverObstacle>, Stop> {
        self.await_scheduler().await?;
        let mut plan = self.read_plan().await?;
        self.create_counterparts(&mut plan.moves).await?;
        let moves = self.pause_moves(plan.moves).await?;
        if !moves.is_empty() {
            plan.obstacles.extend(runs::end_runs(self.publisher).await?);
            let ids = Vec::from_iter(moves.iter().filter_map(|one| one.target));
            jobs::set_active(self.subscriber, &ids, true).await?;
            paused_jobs::write(self.subscriber, &self.config.stream, &[]).await?;
            let ids = list(&ids);
            self.operator.report(&format!(
                "started   these pg_cron jobs on the subscriber: {ids}"
            ));
        }
        Ok(plan.obstacles)
    }

    /// If the publisher has jobs, waits a while for the newly opened subscriber's scheduler.
    async fn await_scheduler(&self) -> Result<(), Stop> {
        let source = JobTable::read(self.publisher).await?;
        if source.is_none_or(|table| table.jobs.is_empty()) {
            return Ok(());
        }
        let is_ready = async || {
            let table = JobTable::read(self.subscriber).await?;
            Ok(table.is_none_or(|table| table.is_running).then_some(()))
        };
        poll_within(SCHEDULER_START_MAX, SCHEDULER_POLL, is_ready).await?;
        Ok(())
    }

    async fn read_plan(&self) -> Result<JobPlan, Stop> {
        let Some(source) = JobTable::read(self.publisher).await? else {
            return Ok(JobPlan::default());
        };
        let target = JobTable::read(self.subscriber).await?;
        let limit = if self.config.schema_map().is_empty() {
            Box::pin(gate::find_unpublished(self.config, self.publisher)).await?
        } else {
            Some("the schemas have other names on the subscriber".to_owned())
        };
        Ok(JobPlan::decide(&source, target.as_ref(), limit.as_deref()))
    }

    async fn create_counterparts(&self, moves: &mut [JobMove]) -> Result<(), Stop> {
        for one in moves.iter_mut().filter(|one| one.target.is_none()) {
            one.target =
                Some(jobs::create_inactive(self.subscriber, &one.source.definition).await?);
        }
        Ok(())
    }

    /// Returns the moves whose jobs this command or an earlier one has paused.
    async fn pause_moves(&self, mut moves: Vec<JobMove>) -> Result<Vec<JobMove>, Stop> {
        if moves.is_empty() {
            return Ok(moves);
        }
        let stream = &self.config.stream;
        let mut paused = paused_jobs::read(self.subscriber, stream).await?;
        let active = list_sources(moves.iter().filter(|one| one.source.is_active));
        if !active.is_empty() {
            paused.retain(|id| !active.contains(id));
            paused.extend(&active);
            paused_jobs::write(self.subscriber, stream, &paused).await?;
            jobs::set_active(self.publisher, &active, false).await?;
            let ids = list(&active);
            self.operator.report(&format!(
                "stopped   these pg_cron jobs on the publisher: {ids}"
            ));
        }
        moves.retain(|one| paused.contains(&one.source.id));
        Ok(moves)
    }
}

impl CutoverProcedure<'_> {
    pub(super) fn jobs(&self) -> JobMover<'_> {
        JobMover {
            config: self.config,
            publisher: &self.publisher,
            subscriber: &self.subscriber,
            operator: self.operator,
        }
    }

    /// Undoes [`JobMover::pause`] after a refusal.
    pub(super) async fn resume_jobs(&self) {
        let resuming = jobs::resume_paused(self.sessions(), &self.config.stream, self.operator);
        if let Err(stop) = Box::pin(resuming).await {
            self.operator.report(&format!(
                "failed    to resume pg_cron's jobs: {}. `walbraid setup` resumes them.",
                stop.message
            ));
        }
    }
}

fn list_sources<'a>(moves: impl IntoIterator<Item = &'a JobMove>) -> Vec<i64> {
    moves.into_iter().map(|one| one.source.id).collect()
}

//! The consumer's outage in the shop's demo, and what is checked at each of its steps.
//!
//! 1. The consumer that has lane 0 is killed. The offsets and the prepared transaction are checked.
//! 2. A recording of the backlog is requested, and the consumer is restarted.
//! 3. Once lane 0 has a new epoch, the prepared transaction is checked again, and committed.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, Session};
use walbraid_schemas::{Stop, StopKind};

use super::backlog::BacklogRecording;
use super::kill::KillState;
use super::offsets::OffsetWatch;
use super::prepared::{PreparedStage, PreparedVisit};
use super::process::DemoPipeline;

const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
const RETURN_POLL: Duration = Duration::from_millis(100);

const LANE_OWNER: &str = "SELECT epoch, member FROM walbraid.lanes WHERE stream = $1 AND lane = 0";

/// One outage, which [`Self::step`] advances.
pub(super) struct ConsumerOutage<'a> {
    config: &'a Config,
    lanes: u64,
    subscriber: Session,
    prepared: &'a mut PreparedVisit,
    offsets: OffsetWatch,
    kill: KillState,
    /// The killed consumer's place in the pipeline.
    victim: usize,
    epoch_at_kill: i64,
    committed_at_kill: u64,
    recording: Option<BacklogRecording>,
    is_consumer_back: bool,
}

impl<'a> ConsumerOutage<'a> {
    /// Starts to watch the offsets. The kill is due at `kill_at`.
    pub(super) async fn schedule(
        config: &'a Config,
        lanes: u64,
        prepared: &'a mut PreparedVisit,
        kill_at: Instant,
    ) -> Result<Self, Stop> {
        Ok(Self {
            config,
            lanes,
            subscriber: session::subscriber(config, "walbraid demo").await?,
            prepared,
            offsets: OffsetWatch::start(config, lanes).await?,
            kill: KillState::at(kill_at),
            victim: 0,
            epoch_at_kill: 0,
            committed_at_kill: 0,
            recording: None,
            is_consumer_back: false,
        })
    }

    /// When the consumer was killed, if it was.
    pub(super) fn killed(&self) -> Option<Instant> {
        self.kill.killed()
    }

    /// Whether the consumer was killed and is not back yet.
    pub(super) fn is_ongoing(&self) -> bool {
        self.killed().is_some() && !self.is_consumer_back
    }

    /// Takes the step that is due, if any. The load has `committed` transactions so far.
    pub(super) async fn step(
        &mut self,
        pipeline: &mut DemoPipeline,
        committed: u64,
    ) -> Result<(), Stop> {
        match self.kill {
            KillState::Waiting { .. } if self.kill.is_due() => {
                self.committed_at_kill = committed;
                self.kill_consumer(pipeline).await
            }
            KillState::Down { .. } if self.kill.is_due() => {
                let backlog = committed - self.committed_at_kill;
                let recording = BacklogRecording::request(self.config, backlog, self.lanes).await?;
                self.recording = Some(recording);
                self.kill.step(&mut pipeline.consumers[self.victim]).await
            }
            KillState::Over { .. } if !self.is_consumer_back => self.commit_if_back().await,
            _ => Ok(()),
        }
    }

    /// Takes the steps that a short load has left no time for.
    pub(super) async fn finish(
        &mut self,
        pipeline: &mut DemoPipeline,
        committed: u64,
    ) -> Result<(), Stop> {
        let began = Instant::now();
        while !self.is_consumer_back {
            if began.elapsed() >= RETURN_TIMEOUT {
                let message = "the restarted consumer did not resume its work";
                return Err(Stop::new(StopKind::Internal, message));
            }
            tokio::time::sleep(RETURN_POLL).await;
            pipeline.check()?;
            self.step(pipeline, committed).await?;
        }
        Ok(())
    }

    /// Runs the last checks on the drained subscriber, and prints their results.
    pub(super) async fn confirm(self) -> Result<(), Stop> {
        self.prepared.confirm(self.config).await?;
        self.offsets.confirm().await?;
        match self.recording {
            Some(recording) => recording.confirm().await,
            None => Err(Stop::new(StopKind::Internal, "the consumer was not killed")),
        }
    }

    async fn kill_consumer(&mut self, pipeline: &mut DemoPipeline) -> Result<(), Stop> {
        // The death of a standby would cause no backlog.
        let member = self.read_owner().await?.get::<_, Option<String>>("member");
        self.victim = member
            .and_then(|member| pipeline.find_consumer(&member))
            .unwrap_or(0);
        self.kill.step(&mut pipeline.consumers[self.victim]).await?;
        self.epoch_at_kill = self.read_owner().await?.get("epoch");
        self.offsets.check_after_kill().await?;
        let stage = PreparedStage::ConsumerKilled;
        self.prepared.check(self.config, stage).await
    }

    async fn commit_if_back(&mut self) -> Result<(), Stop> {
        if self.read_owner().await?.get::<_, i64>("epoch") > self.epoch_at_kill {
            let stage = PreparedStage::ConsumerBack;
            self.prepared.check(self.config, stage).await?;
            self.prepared.commit().await?;
            self.is_consumer_back = true;
        }
        Ok(())
    }

    async fn read_owner(&self) -> Result<tokio_postgres::Row, Stop> {
        let stream = &self.config.stream;
        self.subscriber.fetch_one(LANE_OWNER, &[stream]).await
    }
}

//! How an epoch ends: everything that runs is ended and awaited.

use std::sync::atomic::Ordering;
use std::time::Duration;

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_subscriber::store::lanes::state::LaneState;

use super::{Epoch, EpochEnd};
use crate::lane::isolation::Replan;
use crate::lane::stop_retry::{advise, is_retried, waits_for_repair};

/// How long the last flush may take, the last offset commit, and the word why a lane is not
/// applied: none is needed for what is right, and whoever asked for the end waits.
pub(super) const LAST_MS: u64 = 3_000;

/// Why a lane is given up that Kafka said nothing else about.
const GIVEN_UP: &str = "Kafka: the consumer group session timed out";

/// Sessions are lost: behind the same address there may be another subscriber, a stand-by that was
/// promoted or one that was restored, and nothing that was read is known of that.
fn is_lost(end: &Result<EpochEnd, Failure>) -> bool {
    match end {
        Ok(EpochEnd::SessionLost(_)) | Err(Failure::Fenced) => true,
        Err(Failure::Transient(transient)) => transient.cause != Cause::Kafka,
        _ => false,
    }
}

impl Epoch<'_> {
    /// Ends and awaits everything.
    pub(super) async fn finish(
        mut self,
        end: Result<EpochEnd, Failure>,
    ) -> Result<EpochEnd, Failure> {
        self.reader.stop().await;
        self.offsets.cancel().await;
        let forget_relations = self.forget_relations || is_lost(&end);
        let applied = self.engine.status().applied_lsn;
        match &end {
            Ok(EpochEnd::SessionLost(reason)) => self.lane.held.interrupt(reason, applied),
            Err(Failure::Transient(error)) => {
                self.lane.held.interrupt(&error.stop.message, applied);
            }
            _ => {}
        }
        let will_retry = match &end {
            Ok(EpochEnd::Stopped(stop)) => is_retried(self.lane, stop.kind),
            Err(Failure::Definite(stop)) => waits_for_repair(self.lane, stop.kind),
            _ => false,
        };
        let state = match &end {
            Ok(EpochEnd::Finished | EpochEnd::InputEnded(_)) => Some(self.given_back()),
            Ok(EpochEnd::Paused) => Some(LaneState::Running),
            Ok(EpochEnd::Stopped(stop)) | Err(Failure::Definite(stop)) => {
                Some(LaneState::Stopped(advise(stop, will_retry)))
            }
            Ok(EpochEnd::Remerge | EpochEnd::Replan(_)) => Some(LaneState::Running),
            // The subscriber's sessions are sound.
            Err(Failure::Transient(transient)) if transient.cause == Cause::Kafka => {
                let reason = transient.stop.message.clone();
                Some(LaneState::Retrying { reason })
            }
            _ => None,
        };
        let limit = match &end {
            // The oldest unit is blocked, so nothing in flight would finish.
            Ok(EpochEnd::Replan(Replan::Isolate(_) | Replan::IsolateOnly(_))) => Duration::ZERO,
            _ => self.lane.config.shutdown_timeout(),
        };
        match state {
            Some(state) => self.finish_in_order(state, will_retry, limit).await,
            None => self.drop_sessions().await,
        }
        let end = match self.broken() {
            Some(stop) => Ok(EpochEnd::Stopped(stop)),
            None => end,
        };
        self.retained.engine = Some(self.engine);
        self.retained.mapper = self.reader.close().await;
        if forget_relations && let Some(mapper) = &mut self.retained.mapper {
            mapper.catalog.forget_relations();
        }
        end
    }

    /// What is said of a lane that was told to end.
    fn given_back(&self) -> LaneState {
        if let Some(stop) = self.lane.member_stop.get() {
            return LaneState::Stopped(stop.clone());
        }
        if self.lane.given_up.load(Ordering::Relaxed) {
            // This member goes on, and takes it again if nobody else does.
            let reason = self.reader.kafka_error().unwrap_or(GIVEN_UP).to_owned();
            return LaneState::Retrying { reason };
        }
        LaneState::Idle
    }

    /// What is in flight is finished and flushed; the offset behind it is committed.
    async fn finish_in_order(&mut self, state: LaneState, will_retry: bool, limit: Duration) {
        if !self.pool.finish(limit).await && !limit.is_zero() {
            tracing::warn!(
                event = "shutdown_timed_out",
                lane = self.lane.number,
                "transactions in flight did not finish in time"
            );
        }
        self.drain_events();
        self.peers.finish(&self.engine).await;
        let state = match self.broken() {
            Some(stop) => LaneState::Stopped(stop),
            None => state,
        };
        if let LaneState::Stopped(stop) = &state {
            let (lanes, applied) = (&self.lane.bundle.lanes, self.engine.status().applied_lsn);
            self.lane.held.stop(lanes, stop, applied, will_retry);
        }
        let reported = &mut self.retained.reported;
        self.reporter
            .finish(state, &mut self.engine, &self.pool, reported);
        self.end_flusher().await;
        self.drain_events();
        self.offsets.finish(Duration::from_millis(LAST_MS)).await;
    }

    /// Takes in what is reported; what the engine wants run finds no worker.
    fn drain_events(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.step(event);
        }
    }

    /// The invariant that was found to be broken while everything was ended.
    fn broken(&self) -> Option<Stop> {
        match &self.end {
            Some(EpochEnd::Stopped(stop)) if stop.kind == StopKind::Internal => Some(stop.clone()),
            _ => None,
        }
    }

    async fn end_flusher(&mut self) {
        let limit = Duration::from_millis(LAST_MS);
        if tokio::time::timeout(limit, &mut self.flusher)
            .await
            .is_err()
        {
            self.flusher.abort();
            let _ = (&mut self.flusher).await;
        }
    }

    async fn drop_sessions(&mut self) {
        self.flusher.abort();
        self.pool.abort().await;
        let _ = (&mut self.flusher).await;
    }
}

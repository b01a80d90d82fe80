//! A consumer that applies all lanes in commit order, without a group, and then ends.
//!
//! `consume --until` and `promote` use it. It ignores the delay, and returns every error that a
//! person must fix. Its futures are boxed, so that they are compiled in this crate.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_reader::log::fetch::CommitDecision;
use walbraid_reader::log::release::{ReadingEnd, ReleaseRule};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::config::{ConsumerConfig, LaneOrder};
use walbraid_subscriber::database::fence::{self, LaneKey, PROMOTED_EPOCH};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::store::lanes::layout;
use walbraid_subscriber::store::streams::{self, StreamEnd};
use walbraid_wire::Sql;

use super::plan;
use super::stream_setup::{self, StreamSetup};
use crate::ddl::IndexBuilder;
use crate::lane::context::{BundleInput, BundleRole, BundleShare, LaneContext};
use crate::lane::isolation::Replan;
use crate::lane::supervisor::{BundleSupervisor, SOLE_HINT};
pub use crate::table_sync::loader::EndedCopy;
use crate::table_sync::{loader, settled_holders};

/// The only consumer of a stream.
pub struct SoleConsumer {
    config: Arc<ConsumerConfig>,
    known: StreamSetup,
    metrics: Metrics,
    role: BundleRole,
    owner: Uuid,
    /// The session that the next fence uses, if it was opened in advance.
    fence_session: Option<Sql>,
}

impl SoleConsumer {
    /// Reads the stream's setup from the subscriber.
    pub async fn open(config: &ConsumerConfig, metrics: Metrics) -> Result<Self, Stop> {
        let mut config = config.clone();
        let replication = Arc::make_mut(&mut config.replication);
        replication.delay = Duration::ZERO;
        replication.waits_on_error = false;
        Ok(Self {
            known: stream_setup::read(&config, &config.replication.schema_map).await?,
            config: Arc::new(config),
            metrics,
            role: BundleRole::Sole,
            owner: Uuid::new_v4(),
            fence_session: None,
        })
    }

    async fn connect(&self) -> Result<Sql, Failure> {
        let name = format!("walbraid {} start", self.config.stream);
        side_session::open(&self.config.subscriber.side(), &name).await
    }

    /// Fails if another consumer is running, or the stream has ended.
    pub async fn require_alone(&self) -> Result<(), Failure> {
        let (sql, stream) = (self.connect().await?, &self.config.stream);
        streams::refuse_ended(&sql, stream).await?;
        if !settled_holders(&sql, stream).await?.is_empty() {
            let message = format!("another consumer is applying stream \"{stream}\"");
            let stop = Stop::new(StopKind::LaneOwnedElsewhere, message);
            return Err(Failure::Definite(stop.hint(SOLE_HINT)));
        }
        Ok(sql.close().await?)
    }

    /// Saves the next [`Self::fence_lanes`] the time to connect.
    pub async fn prepare_fence(&mut self) -> Result<(), Failure> {
        self.fence_session = Some(self.connect().await?);
        Ok(())
    }

    /// Records the stream's end, takes the lanes from all present and future consumers, and ends
    /// their sessions.
    pub async fn fence_lanes(&mut self, end: StreamEnd) -> Result<(), Failure> {
        let sql = match self.fence_session.take() {
            Some(sql) => sql,
            None => self.connect().await?,
        };
        let known = &mut self.known;
        streams::record_fence(&sql, &known.stream.name, end).await?;
        let origins = streams::origins(known.database_oid, &known.stream, 0);
        let (limit, never) = (
            self.config.subscriber.answer_limit(),
            CancellationToken::new(),
        );
        let mut lane = 0;
        while lane < known.layout.lane_count {
            let key = LaneKey {
                stream: &known.stream.name,
                lane,
                start_lsn: known.stream.start_lsn,
            };
            fence::take(
                &sql,
                &origins,
                &key,
                self.owner,
                PROMOTED_EPOCH,
                limit,
                &never,
            )
            .await?;
            lane += 1;
            if lane == known.layout.lane_count {
                // A consumer may have added lanes meanwhile.
                known.layout = layout::read(&sql, key.stream).await?;
            }
        }
        self.role = BundleRole::Promotion;
        Ok(sql.close().await?)
    }

    /// Applies what the rule releases. Returns `None` if `stop` came first.
    pub fn apply_log<'a>(
        &'a mut self,
        rule: ReleaseRule,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Option<ReadingEnd>, Stop>> {
        Box::pin(self.apply(BundleInput::Log(rule), stop))
    }

    /// Commits one stored prepared transaction. The topic must not be read afterwards.
    pub fn commit_prepared(&mut self, decision: CommitDecision) -> BoxFuture<'_, Result<(), Stop>> {
        Box::pin(async move {
            let input = BundleInput::Decisions(vec![decision]);
            self.apply(input, &CancellationToken::new()).await.map(drop)
        })
    }

    /// Ends the table copies without a publisher, and then runs the deferred statements. The lanes
    /// have every transaction below `reached`.
    pub fn finish_copies(&self, reached: Lsn) -> BoxFuture<'_, Result<Vec<EndedCopy>, Stop>> {
        Box::pin(async move {
            let context = self.build_context().loader();
            let ended = loader::finish_copies(&context, reached).await?;
            self.build_index_builder().build_due().await?;
            Ok(ended)
        })
    }

    fn build_index_builder(&self) -> IndexBuilder {
        let stream = (&self.known.stream, self.known.database_oid);
        IndexBuilder::new(&self.config, stream, &self.metrics)
    }

    fn build_context(&self) -> LaneContext {
        let known = &self.known;
        let share: BundleShare = plan::whole(
            &self.config.apply,
            known.layout.lane_count,
            LaneOrder::Total,
        );
        let mut context = LaneContext::new(
            &self.config,
            &known.stream,
            known.database_oid,
            &share,
            self.role.clone(),
            &self.metrics,
        );
        context.owner = self.owner;
        context
    }

    async fn apply(
        &mut self,
        input: BundleInput,
        stop: &CancellationToken,
    ) -> Result<Option<ReadingEnd>, Stop> {
        // A schema change can wait for an index.
        let index_builder = self.build_index_builder();
        let mut building = Box::pin(index_builder.run());
        loop {
            let mut context = self.build_context();
            context.input = input.clone();
            context.wake_index_builder = Arc::clone(&index_builder.wake);
            let end = Arc::clone(&context.input_end);
            let bundle = tokio::spawn(BundleSupervisor::new(context)?.run(stop.clone()));
            let ended = tokio::select! {
                ended = bundle => ended,
                never = &mut building => match never {},
            };
            let ended = ended.map_err(|error| {
                Stop::new(StopKind::Internal, format!("a lane's task failed: {error}"))
            })?;
            match ended? {
                Some(Replan::Layout(layout)) => self.known.layout = layout,
                _ => return Ok(end.get().copied()),
            }
        }
    }
}

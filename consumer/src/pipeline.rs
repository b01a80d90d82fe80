//! The consumer's entry point: it checks its prerequisites, joins the group and starts its lanes.
//!
//! The group assigns partitions, from which the member plans its bundles of lanes. Each bundle is a
//! task that is owned and awaited here. One that fails ends the process, after the others have
//! finished what is in flight. `lane::stop_retry` describes the errors that are retried instead.

mod assignment;
mod early_start;
mod plan;
pub mod sole;
mod standby;
mod stream_end;
mod stream_setup;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc as std_mpsc};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_kafka::client::adopt_topic_codec;
use walbraid_kafka::error::{classify_call, is_unknown_topic};
use walbraid_reader::error::{Failure, Retry};
use walbraid_reader::log::group::{Group, Membership};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::store::lanes::layout::StoredLayout;

use self::assignment::MemberAssignment;
use self::early_start::EarlyStart;
use self::standby::StandbyNotice;
use self::stream_end::explain_end;
use self::stream_setup::{StreamSetup, partitions, prepare};
use crate::ddl::IndexBuilder;
use crate::lane::context::{BundleRole, BundleShare, LaneContext, clients};
use crate::lane::isolation::Replan;
use crate::lane::peers::SharedExchange;
use crate::lane::supervisor::BundleSupervisor;

/// How long after the group is back the answer may come to what was sent while it was in trouble.
const FENCE_GRACE_MS: u64 = 10_000;

/// Runs a consumer until `shutdown`, or until a person must act. The caller registers the metrics,
/// so that it can serve them meanwhile.
pub fn run(
    config: ConsumerConfig,
    metrics: Metrics,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), Stop>> {
    // Boxing compiles the consumer in this crate, with its optimization, not in the caller's.
    Box::pin(follow_stream(config, metrics, shutdown))
}

async fn follow_stream(
    config: ConsumerConfig,
    metrics: Metrics,
    shutdown: CancellationToken,
) -> Result<(), Stop> {
    metrics.set_delay(config.replication.delay);
    let config = Arc::new(config);
    loop {
        let mut fitted = ConsumerConfig::clone(&config);
        let setup = Box::pin(prepare(&config, &config.replication.schema_map, &shutdown));
        let setup = adopt_topic_codec(&mut fitted.kafka.properties, &config.kafka.topic, setup);
        let setup = shutdown.run_until_cancelled(setup).await.transpose()?;
        let Some(known) = setup.flatten() else { break };
        let generation = known.generation;
        let shared = Arc::new(fitted);
        let Err(stop) = consume(shared, known, &metrics, &shutdown).await else {
            break;
        };
        let is_replaced = shutdown.run_until_cancelled(generation.is_replaced(&config));
        if !matches!(is_replaced.await, Some(Ok(true))) {
            return Err(explain_end(&config, stop).await);
        }
        tracing::info!(
            event = "stream_recreated",
            "\"walbraid resync --all\" restarted the stream; following it"
        );
    }
    Ok(())
}

/// Applies the stream as it was read at the start.
async fn consume(
    config: Arc<ConsumerConfig>,
    known: StreamSetup,
    metrics: &Metrics,
    shutdown: &CancellationToken,
) -> Result<(), Stop> {
    let mut layout = known.layout;
    let mut trouble = Retry::new("consumer group membership");
    let stream = (&known.stream, known.database_oid);
    let index_builder = IndexBuilder::new(&config, stream, metrics);
    let mut building = Box::pin(index_builder.run());
    let mut early_start = EarlyStart::default();
    if layout.lane_count == 1 {
        early_start = EarlyStart::request(&config);
    }
    loop {
        let (tell, events) = mpsc::unbounded_channel();
        let group = Group::join(&clients(&config), &config.kafka.topic, tell);
        let mut lanes = MemberLanes {
            config: Arc::clone(&config),
            known: &known,
            metrics,
            index_builder: &index_builder,
            group: Arc::new(group?),
            assignment: MemberAssignment::new(layout),
            exchange: SharedExchange::default(),
            watch: JoinSet::new(),
            early_start: std::mem::take(&mut early_start),
            is_joining: true,
            must_rejoin: false,
            running: HashMap::new(),
            lost: false,
            answered_at: None,
            lives: 0,
            has_others: false,
            tasks: JoinSet::new(),
        };
        let left = tokio::select! {
            left = lanes.follow(events, &mut trouble, shutdown) => left,
            never = &mut building => match never {},
        };
        lanes.metrics.set_standby(false);
        let finished = lanes.finish().await;
        layout = StoredLayout {
            has_new_lanes: false,
            ..lanes.assignment.layout
        };
        if let Ok(group) = Arc::try_unwrap(lanes.group) {
            group.leave(config.shutdown_timeout()).await;
        }
        match (left?, finished?) {
            (MembershipEnd::Asked, ()) => return Ok(()),
            (MembershipEnd::Rejoin, ()) => {
                tracing::info!(event = "group_rejoined", "rejoining the consumer group");
            }
        }
    }
}

/// Why a membership is over.
enum MembershipEnd {
    /// The process is to end.
    Asked,
    /// To join anew: the group took this member for another one of its name; see
    /// `MemberLanes::is_fenced_by_itself`. Or it did not know the topic for a moment.
    /// Or lanes were added, whose partitions only a rebalance assigns.
    Rejoin,
}

/// A bundle that runs.
struct RunningBundle {
    share: BundleShare,
    stop: CancellationToken,
    assigned: CancellationToken,
    /// Whether the group gave it up by itself.
    given_up: Arc<AtomicBool>,
    /// Why the member stopped, for the lane's row.
    member_stop: Arc<OnceLock<Stop>>,
    /// Dropped when the lane has ended: the group waits for it.
    released: Option<std_mpsc::SyncSender<()>>,
}

/// A bundle that ended: its number in `MemberLanes::running`, and how.
type EndedBundle = (u64, Result<Option<Replan>, Stop>);

/// All lanes of this process.
struct MemberLanes<'a> {
    config: Arc<ConsumerConfig>,
    known: &'a StreamSetup,
    metrics: &'a Metrics,
    index_builder: &'a IndexBuilder,
    group: Arc<Group>,
    assignment: MemberAssignment,
    exchange: SharedExchange,
    /// Watches the layout while the member has partitions but nothing to apply.
    watch: JoinSet<(StoredLayout, bool)>,
    early_start: EarlyStart,
    /// The group has not answered yet, so a bundle that runs has started early.
    is_joining: bool,
    must_rejoin: bool,
    running: HashMap<u64, RunningBundle>,
    /// Whether lanes were lost, and none was given since.
    lost: bool,
    /// When the group, which had been in trouble, answered.
    answered_at: Option<Instant>,
    /// Lanes started so far.
    lives: u64,
    /// Partitions were assigned that are no lanes, and it was said.
    has_others: bool,
    tasks: JoinSet<EndedBundle>,
}

impl MemberLanes<'_> {
    /// Follows the group until `shutdown`, or until a lane or the member stops.
    async fn follow(
        &mut self,
        mut events: mpsc::UnboundedReceiver<Membership>,
        trouble: &mut Retry,
        shutdown: &CancellationToken,
    ) -> Result<MembershipEnd, Stop> {
        let mut standby = StandbyNotice::Waits(Instant::now());
        loop {
            if self.must_rejoin {
                return Ok(MembershipEnd::Rejoin);
            }
            self.reconcile()?;
            if !self.running.is_empty() {
                standby.works(&self.config.stream);
            }
            let is_standby = matches!(standby, StandbyNotice::Told) && !trouble.is_failing();
            self.metrics.set_standby(is_standby);
            tokio::select! {
                () = shutdown.cancelled() => return Ok(MembershipEnd::Asked),
                () = standby.is_told(), if self.running.is_empty() => {
                    let reason = self.assignment.standby_reason(self.config.replication.lane_order);
                    standby.tell(&self.config.stream, reason);
                }
                () = self.group.ended() => {
                    let message = "the consumer group thread exited";
                    return Err(Stop::new(StopKind::Internal, message));
                }
                Some(event) = events.recv() => {
                    // Kafka is asked, and may be silent.
                    let is_hearsay = tokio::select! {
                        is_hearsay = self.is_hearsay(&event) => is_hearsay,
                        () = shutdown.cancelled() => return Ok(MembershipEnd::Asked),
                    };
                    if is_hearsay || self.is_fenced_by_itself(&event, trouble) {
                        return Ok(MembershipEnd::Rejoin);
                    }
                    self.member(event, trouble).inspect_err(|stop| self.tell_lanes(stop))?;
                }
                () = self.early_start.await_grant(), if self.is_joining => {
                    self.assignment.partitions.insert(0);
                }
                Some(Ok((layout, is_confirmed))) = self.watch.join_next() => {
                    self.adopt(layout, is_confirmed);
                }
                Some(ended) = self.tasks.join_next() => self.ended(ended)?,
            }
        }
    }

    /// Whether the member was fenced by nobody but itself. While the group is out of reach, its
    /// session runs out on this side; it joins anew without the id that it had, and what it sent
    /// with that id, or sends without one, is refused in favour of the member that the group still
    /// knows, soon after it is back. A fence without such a trouble is another's.
    fn is_fenced_by_itself(&self, event: &Membership, trouble: &Retry) -> bool {
        let fatal = KafkaError::MessageConsumptionFatal(RDKafkaErrorCode::FencedInstanceId);
        let grace = Duration::from_millis(FENCE_GRACE_MS);
        let is_fresh = self.answered_at.is_some_and(|at| at.elapsed() < grace);
        matches!(event, Membership::Trouble(error) if *error == fatal)
            && (self.lost
                || trouble.reason().is_some()
                || is_fresh
                || self.group.may_have_stray_request())
    }

    /// Whether the member was told that there is no such topic, and it is there: a broker that has
    /// just started may not know it yet. The member may have lost its lanes by that.
    async fn is_hearsay(&self, event: &Membership) -> bool {
        match event {
            Membership::Trouble(error) if is_unknown_topic(error) => {
                let partitions = partitions(&self.config, &self.known.stream.topic).await;
                matches!(partitions, Ok(1..) | Err(Failure::Transient(_)))
            }
            _ => false,
        }
    }

    fn member(&mut self, event: Membership, trouble: &mut Retry) -> Result<(), Stop> {
        match event {
            Membership::Assigned(partitions) if partitions.is_empty() => self.end_joining(&[]),
            Membership::Assigned(partitions) => {
                self.end_joining(&partitions);
                trouble.worked();
                self.lost = false;
                self.assign(&partitions);
            }
            Membership::Answered => {
                trouble.worked();
                self.answered_at = Some(Instant::now());
            }
            Membership::Revoked {
                partitions,
                lost,
                released,
            } => {
                tracing::info!(
                    event = "lanes_released",
                    ?partitions,
                    lost,
                    "releasing lanes"
                );
                self.lost |= lost;
                for partition in partitions {
                    self.assignment.partitions.remove(&partition.unsigned_abs());
                }
                self.assignment.isolated.clear();
                let shares = self.assignment.shares(&self.config);
                for lane in self.running.values_mut() {
                    if !shares.contains(&lane.share) {
                        lane.given_up.store(lost, Ordering::Relaxed);
                        lane.released = Some(released.clone());
                    }
                }
            }
            Membership::Refused(stop) => tolerate(stop.into(), trouble)?,
            Membership::Trouble(KafkaError::MessageConsumptionFatal(code)) => {
                return Err(no_member(code));
            }
            // The next poll tells of it again, as fatal.
            Membership::Trouble(KafkaError::Global(RDKafkaErrorCode::FencedInstanceId)) => {}
            Membership::Trouble(error) => tolerate(classify_call(&error, None), trouble)?,
        }
        Ok(())
    }

    /// Lets the lanes' rows say why they are not applied any more. One that another consumer has
    /// taken over is not stopped.
    fn tell_lanes(&self, stop: &Stop) {
        if stop.kind == StopKind::LaneOwnedElsewhere {
            return;
        }
        for lane in self.running.values() {
            let _ = lane.member_stop.set(stop.clone());
        }
    }

    /// Confirms an early start, or takes it back if the group has chosen another member.
    fn end_joining(&mut self, partitions: &[i32]) {
        if !std::mem::take(&mut self.is_joining) {
            return;
        }
        self.assignment.partitions.clear();
        for bundle in self.running.values() {
            if partitions.contains(&0) {
                bundle.assigned.cancel();
            } else {
                bundle.stop.cancel();
            }
        }
    }

    fn assign(&mut self, partitions: &[i32]) {
        let assignment = &mut self.assignment;
        assignment
            .partitions
            .extend(partitions.iter().map(|one| one.unsigned_abs()));
        assignment.isolated.clear();
        // A static member that restarts gets its old partitions back without a rebalance.
        self.must_rejoin |= assignment.layout.has_new_lanes;
        let (name, lanes) = (&self.known.stream.topic, assignment.layout.lane_count);
        if let Some(&partition) = assignment.partitions.range(lanes..).next()
            && !std::mem::replace(&mut self.has_others, true)
        {
            tracing::warn!(
                event = "extra_partitions",
                partition,
                lanes,
                "topic \"{name}\" has more partitions than the stream has lanes; the others are \
                 ignored until the producer uses them"
            );
        }
    }

    fn adopt(&mut self, layout: StoredLayout, is_confirmed: bool) {
        let assignment = &mut self.assignment;
        self.must_rejoin |= layout.lane_count > assignment.layout.lane_count;
        assignment.layout = StoredLayout {
            has_new_lanes: false,
            ..layout
        };
        assignment.is_confirmed = is_confirmed;
        if is_confirmed && self.config.replication.lane_order != layout.order {
            tracing::warn!(
                event = "lane_order_differs",
                hint = "Give all members the same lanes.order.",
                "lanes.order is \"total\" here, but the member that has partition 0 uses \
                 \"dependency\": following that member"
            );
        }
    }

    /// Stops the bundles that are no longer planned, and starts those whose lanes are free.
    fn reconcile(&mut self) -> Result<(), Failure> {
        let shares = self.assignment.shares(&self.config);
        if self.assignment.partitions.contains(&0) {
            self.assignment.layout.order = self.config.replication.lane_order;
        }
        let mut busy: Vec<u32> = Vec::new();
        for running in self.running.values() {
            busy.extend(&running.share.bundle.lanes);
            if !shares.contains(&running.share) {
                running.stop.cancel();
            }
        }
        if !shares.is_empty() || self.assignment.partitions.is_empty() {
            self.watch = JoinSet::new();
        } else if self.watch.is_empty() {
            self.watch.spawn(assignment::watch(
                Arc::clone(&self.config),
                self.assignment.layout,
            ));
        }
        for share in shares {
            if !share.bundle.lanes.iter().any(|lane| busy.contains(lane)) {
                self.start(share)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, share: BundleShare) -> Result<(), Failure> {
        let (stream, database_oid) = (&self.known.stream, &self.known.database_oid);
        for &lane in &share.bundle.lanes {
            tracing::info!(
                event = "lane_assigned",
                stream = stream.name,
                lane,
                "lane assigned"
            );
        }
        let mut context = LaneContext::new(
            &self.config,
            stream,
            *database_oid,
            &share,
            BundleRole::Member(Arc::clone(&self.group)),
            self.metrics,
        );
        if self.is_joining {
            context.assigned = CancellationToken::new();
        }
        let assigned = context.assigned.clone();
        context.exchange = self.exchange.clone();
        context.wake_index_builder = Arc::clone(&self.index_builder.wake);
        self.lives += 1;
        let life = self.lives;
        let stop = CancellationToken::new();
        let given_up = Arc::clone(&context.given_up);
        let member_stop = Arc::clone(&context.member_stop);
        let lane = BundleSupervisor::new(context)?;
        self.tasks.spawn({
            let stop = stop.clone();
            async move { (life, lane.run(stop).await) }
        });
        self.running.insert(
            life,
            RunningBundle {
                share,
                stop,
                assigned,
                given_up,
                member_stop,
                released: None,
            },
        );
        Ok(())
    }

    fn ended(&mut self, ended: Result<EndedBundle, tokio::task::JoinError>) -> Result<(), Stop> {
        let (life, end) = ended.map_err(|error| {
            Stop::new(StopKind::Internal, format!("a lane's task failed: {error}"))
        })?;
        // Tells the group, if it waits.
        let lanes = self.running.remove(&life).map(|one| one.share.bundle.lanes);
        let (lanes, isolated) = (lanes.unwrap_or_default(), &mut self.assignment.isolated);
        match end? {
            Some(Replan::Layout(layout)) => self.adopt(layout, false),
            Some(Replan::Isolate(lane)) => {
                tracing::info!(
                    event = "lane_isolated",
                    lane,
                    "moving a blocked or failed lane to a separate engine"
                );
                isolated.retain(|one| *one != lane);
                isolated.push(lane);
            }
            Some(Replan::IsolateOnly(lane)) => {
                isolated.retain(|one| *one == lane || !lanes.contains(one));
            }
            Some(Replan::Recovered) => isolated.retain(|one| !lanes.contains(one)),
            None => {}
        }
        Ok(())
    }

    /// Ends all lanes and awaits them; what goes wrong first is told.
    async fn finish(&mut self) -> Result<(), Stop> {
        for lane in self.running.values() {
            lane.stop.cancel();
        }
        let mut end = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            end = end.and(self.ended(ended));
        }
        end
    }
}

/// Logs an error that librdkafka retries by itself, and fails on any other.
fn tolerate(error: walbraid_kafka::Error, trouble: &mut Retry) -> Result<(), Stop> {
    match error.retrying_login().into() {
        Failure::Transient(transient) => {
            trouble.failed(&transient);
            Ok(())
        }
        other => Err(other.into_stop()),
    }
}

fn no_member(code: RDKafkaErrorCode) -> Stop {
    let stop = Stop::new(
        StopKind::LaneOwnedElsewhere,
        format!("this consumer is no longer a member of its group: {code}"),
    );
    stop.hint("Another consumer uses the same group.instance.id. Give each its own.")
}

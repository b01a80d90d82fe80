//! `walbraid status`: whether the stream is healthy, and where each of its lanes is.
//!
//! Put together from what each server knows: the slot (what the producer has confirmed, whether it
//! is read), the end of the log (what is published, the last words of a producer that stopped), the
//! lane's row and lock on the subscriber (what is applied and flushed, whether anyone applies). The
//! names of the JSON form are stable.
//!
//! This module reads the servers. `lane` and `verdict` judge the answers, and `report`
//! holds the result.

mod departure;
mod drift;
mod durations;
pub mod export;
pub mod failover;
pub mod health;
mod json;
pub mod lane;
pub mod marks;
mod prepared;
mod readers;
pub mod report;
pub mod retention;
mod silence;
pub mod stage_state;
pub(crate) mod stages;
mod stall_cause;
pub mod standby;
pub mod table_sync;
pub mod verdict;

use std::time::SystemTime;

use walbraid_consumer::ddl::DdlReport;
use walbraid_producer::inspect;
use walbraid_producer::log::survey::inspect_all;
use walbraid_schemas::error::Reason;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::config::LaneOrder;
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::store::lanes::status::{self, LaneStatus, PreparedStatus};
use walbraid_subscriber::store::lanes::stops::{self, StoppedLane};
use walbraid_subscriber::store::paused_jobs;
use walbraid_subscriber::store::streams::Stream;
use walbraid_subscriber::store::write_watches::{self, WatchRecord};

use crate::config::Config;
use crate::schema::ddl::reports;
use crate::schema::ddl::running::RunningSchemaChange;
use crate::schema::drift::is_watched;
use crate::servers::extensions::jobs::JobTable;
use crate::servers::publisher::coverage::EmptyPublications;
use crate::servers::publisher::relations::RelationList;
use crate::servers::publisher::relations::gaps::RowGap;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::refusal;
use crate::servers::stream_slot;
use crate::servers::subscriber::scrub::ScrubReport;
use crate::servers::subscriber::{location, progress};
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::servers::write_gate::read_closure;
use crate::stream::export::correct_slot_hint;
use crate::stream::lifecycle::{self, PhaseInquiry, StreamCommand, StreamPhase};
use crate::stream::pending_clone::AwaitedClone;
use crate::stream::stream_state::{SlotState, StreamAnswer, StreamState, find_notice};
use departure::PublisherDeparture;
use export::ExportReport;
use failover::FailoverReport;
use lane::LaneReport;
use prepared::{OnPublisher, PreparedSummary};
use report::StreamReport;
use retention::RetentionReport;
use stall_cause::StallFacts;
use standby::StandbyReport;

/// What the publisher says.
pub struct PublisherStatus {
    pub lsn: Lsn,
    pub now: SystemTime,
    pub prepared: Vec<OnPublisher>,
    oldest_prepare_time: Option<SystemTime>,
    /// The time up to which the producer reports that everything is in the topic.
    watermark: Option<SystemTime>,
    stall: StallFacts,
    jobs: Option<JobTable>,
    gaps: Vec<RowGap>,
    /// The tables that the stream does not cover, with the publisher's names.
    pub left_out: Vec<TableName>,
    /// The tables and columns that the `publisher.exclude_*` keys keep out of Kafka.
    pub excluded: Vec<String>,
    empty_publications: Option<EmptyPublications>,
    departure: Option<PublisherDeparture>,
}

/// The subscriber's record of the stream.
pub struct SubscriberStatus {
    pub stream: Stream,
    pub(crate) order: LaneOrder,
    pub(crate) stopped: Vec<StoppedLane>,
    pub marks: Vec<Mark>,
    pub scrub: ScrubReport,
    pub copies: CopyProgress,
    pub reports: Vec<DdlReport>,
    /// Why it is not known whether the schemas have drifted.
    pub(crate) drift_failure: Option<String>,
    /// The objects that the last comparison left out, and the differences that it tolerated.
    pub schema_notes: Vec<DdlReport>,
    pub schema_change: Option<RunningSchemaChange>,
    /// Lane 0 stores the prepared transactions of all lanes.
    pub prepared: PreparedStatus,
    phase: StreamPhase,
    jobs: Option<JobTable>,
    paused_jobs: Vec<i64>,
    write_watch: Option<WatchRecord>,
    /// Says that this database may be a copy of another subscriber.
    copy_warning: Option<Stop>,
    /// Says that a switch has closed the database to writes, if one has.
    pub closure: Option<String>,
}

/// Queries the servers. Fails only if the stream is not set up. A thorough report has more time to
/// measure the backlogs against the retention.
pub async fn read_report(config: &Config, is_thorough: bool) -> Result<StreamReport<'_>, Stop> {
    let mut report = StreamReport::ask_servers(config).await?;
    // The cutover has removed the topic, so the advice for a lost one would be wrong.
    if (report.ends.as_ref()).is_err_and(|stop| stop.kind == StopKind::TopicMissing)
        && report.subscriber.is_none()
        && let Some(stop) = report.export.as_ref().and_then(ExportReport::describe_end)
    {
        return Err(stop);
    }
    let limits = Box::pin(RetentionReport::read_limits(config, report.ends.is_ok()));
    let (mut retention, ()) = tokio::join!(limits, Box::pin(report.read_lanes_and_lags()));
    if let Some(retention) = &mut retention {
        Box::pin(readers::measure_readers(retention, &report, is_thorough)).await;
    }
    report.retention = retention;
    Ok(report)
}

impl<'a> StreamReport<'a> {
    async fn read_lanes_and_lags(&mut self) {
        Box::pin(self.read_producer_lag()).await;
        for number in 0..self.lane_count() {
            let lane = self.read_lane(number).await;
            self.lanes.push(lane);
        }
        let applied = |lane: &LaneReport| (lane.row.applied_lsn, lane.row.applied_commit_time);
        let applied = Vec::from_iter(self.lanes.iter().map(applied));
        for lane in &mut self.lanes {
            lane.note_passed(&applied);
        }
        Box::pin(self.read_reader_lags()).await;
    }

    /// Queries all servers at once, so that the timeouts of unreachable ones do not add up.
    async fn ask_servers(config: &'a Config) -> Result<Self, Stop> {
        let sides = config.sides;
        let slot = &config.producer.publisher.slot;
        // Creating the Kafka and HTTP clients blocks. They come first, so that this time does not
        // count against the databases' timeouts.
        let answers = tokio::join!(
            inspect_all(&config.producer.kafka, refusal::PATIENCE),
            unreachable_registry(config),
            Box::pin(ask_export(config)),
            promptly("subscriber", sides.subscriber, ask_subscriber(config)),
            promptly("publisher", sides.publisher, ask_publisher(config, slot)),
            Box::pin(FailoverReport::read(config)),
            Box::pin(StandbyReport::read(config)),
        );
        let (ends, registry_away, mut export, subscriber, mut publisher, failover, standby) =
            answers;
        let awaited_clone = match &subscriber {
            Ok(Some(_)) => None,
            other => admit_without_stream(config, other.as_ref().err(), ends.is_ok()).await?,
        };
        let subscriber = match awaited_clone {
            Some(_) => Ok(None),
            None => subscriber,
        };
        match &subscriber {
            Err(stop) if stop.kind == StopKind::NotSetUp => return Err(stop.clone()),
            // The slot that setup recorded counts, whatever the configuration says now.
            Ok(Some((found, _)))
                if found.stream.slot != *slot && matches!(publisher, Ok(Some(_))) =>
            {
                let ask = ask_publisher(config, &found.stream.slot);
                publisher = promptly("publisher", true, ask).await;
            }
            _ => {}
        }
        let mut away = Vec::new();
        let subscriber = subscriber.map_err(|stop| away.push(stop)).ok().flatten();
        let publisher = publisher.map_err(|stop| away.push(stop)).ok().flatten();
        let ((subscriber, state), (mut publisher, found)) = (subscriber.unzip(), publisher.unzip());
        let mut state = state.unwrap_or_default();
        state.slot = found.flatten();
        if let Some((standby, publisher)) = standby.as_ref().zip(publisher.as_mut())
            && standby.has_slot
            && standby.replay_lag_bytes.is_some()
        {
            let name = subscriber.as_ref().map_or(slot, |one| &one.stream.slot);
            let ask = async {
                let session = session::primary(config, "walbraid status").await?;
                ask_slot_server(config, &session, name, publisher).await
            };
            let found = Box::pin(standby::ask_promptly(ask)).await;
            state.slot = found.map_err(|stop| away.push(stop)).ok();
        }
        away.extend(ends.as_ref().err().cloned());
        away.extend(registry_away.clone());
        let link_lsn = ends.iter().flatten().filter_map(|end| end.link_lsn).max();
        if let Ok(Some(report)) = &mut export
            && let Err(stop) = report.judge_stall(link_lsn).await
        {
            export = Err(stop);
        }
        // If Kafka is unreachable, that is reported once.
        away.extend(export.as_ref().err().filter(|_| ends.is_ok()).cloned());
        if let Some(subscriber) = &subscriber {
            for stop in &mut away {
                subscriber.phase.correct_remedy(&config.stream, stop);
            }
        }
        Ok(Self {
            config,
            now: (publisher.as_ref()).map_or_else(SystemTime::now, |one| one.now),
            lag_limit: stages::DEFAULT_LAG_LIMIT,
            producer_lag: None,
            export_lag: None,
            retention: None,
            subscriber,
            publisher,
            export: export.ok().flatten(),
            failover,
            standby,
            awaited_clone,
            state,
            lanes: Vec::new(),
            ends,
            registry_away,
            away,
        })
    }

    /// The lanes that the topic or the subscriber has, whatever the configuration says.
    fn lane_count(&self) -> u32 {
        let rows = self.subscriber.as_ref().map(|_| self.state.lanes.len());
        let known = rows.max(self.ends.as_ref().ok().map(Vec::len));
        known.map_or(
            self.config.producer.kafka.partitions.unsigned_abs(),
            |count| count as u32,
        )
    }

    /// Everything that is known about one lane. The producer is only examined for the first.
    async fn read_lane(&self, number: u32) -> LaneReport {
        let (state, first) = (&self.state, self.lanes.first());
        let (subscriber, publisher) = (self.subscriber.as_ref(), self.publisher.as_ref());
        let kafka_away = self.ends.as_ref().err();
        let end = self.ends.iter().flatten().nth(number as usize);
        let producer = state.is_producer_alive();
        let intervals = &self.config.producer.intervals;
        let silent = match (publisher, end) {
            _ if first.is_some() => first.and_then(|first| first.silent),
            (None, Some(end)) => silence::of_topic(intervals, end),
            _ => self.producer_lag.and_then(|lag| lag.silent),
        };
        let mut notice = end.and_then(find_notice).cloned();
        let mut refusal = match (producer, &notice) {
            (StreamAnswer::Yes, _) | (_, Some(_)) => None,
            _ if first.is_some() => first.and_then(|first| first.refusal.clone()),
            _ => self.refusal(kafka_away).await,
        };
        if let Some(stop) = &mut refusal {
            correct_slot_hint(self.config, stop.kind, &mut stop.hint);
        }
        if let Some(notice) = &mut notice
            && let Some(kind) = StopKind::from_name(&notice.kind)
        {
            correct_slot_hint(self.config, kind, &mut notice.reason.hint);
        }
        let found = state.lanes.iter().find(|row| row.lane == number);
        // An added lane has no row until the consumer reaches its start. Until then it is as far
        // as lane 0.
        let unregistered = || match first {
            Some(first) => LaneStatus {
                lane: number,
                transactions_applied: 0,
                ..first.row.clone()
            },
            None => lane::unknown_row(number),
        };
        let prepared = subscriber.filter(|_| number == 0);
        let away = kafka_away.or(self.registry_away.as_ref());
        LaneReport {
            consumer: state.is_consumer_alive(number),
            producer,
            silent,
            producer_lag: self.producer_lag.unwrap_or_default().waited,
            stall_cause: self.explain_stall(),
            refusal,
            away: away.map(|stop| stop.message.clone()),
            kafka_is_away: kafka_away.is_some(),
            prepared: PreparedSummary {
                status: prepared.map(|one| one.prepared.clone()).unwrap_or_default(),
                on_publisher: publisher.map(|one| one.prepared.clone()),
            },
            row: found.cloned().unwrap_or_else(unregistered),
            published_lsn: end.and_then(|end| end.published_lsn),
            link_lsn: end.and_then(|end| end.link_lsn),
            notice,
            passed_commit_time: None,
            delay: self.config.consumer.replication.delay,
            next_commit_time: None,
            confirmed_lsn: state.slot.as_ref().and_then(SlotState::confirmed_lsn),
            publisher: publisher.map(|one| (one.lsn, one.now)),
        }
    }

    /// The cause of a backlog in the slot, if a server shows one.
    fn explain_stall(&self) -> Option<Reason> {
        let of_reader = self.publisher.as_ref().and_then(|one| one.stall.explain());
        of_reader.or_else(|| {
            let confirmed = self.state.slot.as_ref()?.confirmed_lsn()?;
            let backlog_bytes = self.publisher.as_ref()?.lsn.bytes_since(confirmed);
            self.standby.as_ref()?.explain_lag(backlog_bytes)
        })
    }

    async fn read_producer_lag(&mut self) {
        let is_running = self.state.is_producer_alive() == StreamAnswer::Yes;
        if let (Some(publisher), Some(end)) = (&self.publisher, self.ends.iter().flatten().next()) {
            let lag = silence::measure_producer(self.config, publisher, end, is_running).await;
            self.producer_lag = lag;
        }
    }

    /// Why a producer would not start, if it would not.
    async fn refusal(&self, kafka_away: Option<&Stop>) -> Option<Stop> {
        let kafka_answers = kafka_away.is_none_or(|stop| stop.kind != StopKind::KafkaUnreachable);
        match self.state.slot.as_ref().and_then(|slot| slot.unfit.clone()) {
            None if kafka_answers => refusal::of_topic(self.config).await,
            unfit => unfit,
        }
    }
}

/// Queries a PostgreSQL server, if it is configured, for a few seconds at most.
async fn promptly<T>(
    server: &str,
    is_configured: bool,
    query: impl Future<Output = Result<T, Stop>>,
) -> Result<Option<T>, Stop> {
    if !is_configured {
        return Ok(None);
    }
    let hint = format!(
        "Check \"{server}.url\", or remove it if this host is not meant to reach the {server}."
    );
    limit_query(server, &hint, query).await.map(Some)
}

/// Fails with `hint` if the server takes more than a few seconds.
async fn limit_query<T>(
    server: &str,
    hint: &str,
    query: impl Future<Output = Result<T, Stop>>,
) -> Result<T, Stop> {
    let answer = tokio::time::timeout(refusal::PATIENCE, query).await;
    answer.map_err(|_| session::describe_silence(server, refusal::PATIENCE).hint(hint))?
}

/// Fails if the subscriber lacks the stream, unless that waits for the returned clone. `failure` is
/// the subscriber's error, if one is configured.
async fn admit_without_stream(
    config: &Config,
    failure: Option<&Stop>,
    has_topic: bool,
) -> Result<Option<AwaitedClone>, Stop> {
    let inquiry = PhaseInquiry::new(config, StreamCommand::Status);
    let phase = match failure {
        Some(stop) if stop.kind == StopKind::NotSetUp => inquiry.connect_and_read().await,
        _ if !has_topic => return Ok(None),
        Some(stop) => inquiry.read(Err(stop)).await,
        None => inquiry.connect_and_read().await,
    };
    phase.admit(&config.stream, StreamCommand::Status)?;
    match phase {
        StreamPhase::AwaitingClone(awaited) => Ok(Some(awaited)),
        _ => Ok(None),
    }
}

async fn ask_subscriber(config: &Config) -> Result<(SubscriberStatus, StreamState), Stop> {
    let session = session::subscriber(config, "walbraid status").await?;
    let stream = lifecycle::read_stream(config, &session).await?;
    let mut state = StreamState::read_consumers(&session, &stream.name).await?;
    let positions = progress::applied_by_lane(&session, &stream.name).await?;
    for row in &mut state.lanes {
        // The row may be a second old.
        let applied = positions.get(&row.lane).copied();
        row.applied_lsn = row.applied_lsn.max(applied.unwrap_or_default());
    }
    let prepared = status::prepared(&session, &stream.name, 0).await?;
    let marks = walbraid_subscriber::marks::read(&session, &stream.name).await?;
    let (mut drift_failure, mut schema_notes) = (None, Vec::new());
    if is_watched(config) {
        drift_failure = DdlReport::read_drift_failure(&session, &stream.name).await?;
        schema_notes = DdlReport::read_notes(&session, &stream.name).await?;
    }
    let mut stopped = Vec::new();
    if state.lanes.iter().any(|row| row.stop_kind.is_some()) {
        stopped = stops::read(&session, &stream.name).await?;
    }
    let status = SubscriberStatus {
        stopped,
        drift_failure,
        schema_notes,
        order: status::order(&session, &stream.name).await?,
        copies: CopyProgress::read(&session, &stream.name).await?,
        reports: reports::read(config, &session).await?,
        schema_change: RunningSchemaChange::read(&session, &stream.name).await?,
        copy_warning: location::find_copy(&session, &stream.name).await?,
        phase: lifecycle::read_stored_phase(config, &session).await?,
        jobs: JobTable::read(&session).await?,
        paused_jobs: paused_jobs::read(&session, &stream.name).await?,
        write_watch: write_watches::read(&session, &stream.name).await?,
        scrub: ScrubReport::read(config, &session).await?,
        closure: describe_closure(&session).await?,
        marks,
        prepared,
        stream,
    };
    Ok((status, state))
}

async fn describe_closure(session: &Session) -> Result<Option<String>, Stop> {
    let closure = read_closure(session).await?;
    Ok(closure.map(|closure| closure.describe(session.server())))
}

async fn ask_export(config: &Config) -> Result<Option<ExportReport>, Stop> {
    let Some(export) = &config.export else {
        return Ok(None);
    };
    let read = tokio::time::timeout(3 * refusal::PATIENCE, ExportReport::read(export)).await;
    let late = |_| {
        Stop::new(
            StopKind::KafkaUnreachable,
            "the export's state was not read in time",
        )
    };
    read.map_err(late)?.map(Some)
}

/// Why the registry cannot be used, if it cannot.
async fn unreachable_registry(config: &Config) -> Option<Stop> {
    let mut config = config.clone();
    let registry = &mut config.producer.kafka.registry;
    let patience_ms = durations::count_millis(refusal::PATIENCE);
    registry.timeout_ms = registry.timeout_ms.min(patience_ms);
    config.reach_registry().await.err()
}

/// Leaves out a slot on the standby, whose failure must not hide the publisher's answers.
async fn ask_publisher(
    config: &Config,
    slot: &str,
) -> Result<(PublisherStatus, Option<SlotState>), Stop> {
    let publisher = session::primary(config, "walbraid status").await?;
    let (lsn, now) = inspect::wal_position(&publisher)
        .await
        .or_stop("publisher")?;
    let relations = Box::pin(RelationList::read(config, &publisher)).await?;
    let mut status = PublisherStatus {
        lsn,
        now,
        prepared: prepared::on_publisher(&publisher).await?,
        oldest_prepare_time: prepared::read_oldest_time(&publisher).await?,
        watermark: None,
        stall: StallFacts::default(),
        jobs: JobTable::read(&publisher).await?,
        gaps: relations.list_gaps(config),
        left_out: relations.list_left_out(config.lone_export().is_none()),
        excluded: session::announce_exclusions(config, &publisher).await?,
        empty_publications: EmptyPublications::find(config, &publisher).await?,
        departure: PublisherDeparture::read(&publisher).await?,
    };
    if stream_slot::is_on_standby(config) {
        return Ok((status, None));
    }
    let slot = ask_slot_server(config, &publisher, slot, &mut status).await?;
    Ok((status, Some(slot)))
}

/// Reads the slot, and adds the facts about its reader to `status`.
async fn ask_slot_server(
    config: &Config,
    publisher: &Session,
    slot: &str,
    status: &mut PublisherStatus,
) -> Result<SlotState, Stop> {
    let server = publisher.slot_server().await?;
    let watermark = inspect::read_watermark(server, slot).await;
    status.watermark = watermark.or_stop(server.server())?;
    status.stall = StallFacts::read(server, slot).await?;
    SlotState::read_with_mode(config, publisher, slot).await
}

fn describe_finding(finding: &Finding) -> Reason {
    let (message, detail, hint) = finding.parts();
    Reason {
        message: message.to_owned(),
        detail: detail.map(str::to_owned),
        hint: hint.map(str::to_owned),
    }
}

//! How an epoch begins: the lane is taken, sessions are opened, what runs is started.
//!
//! Sessions are opened before any worker starts, so that an epoch either stands or leaves nothing
//! behind but the epoch number it raised. One is enough: those that the subscriber has no origins
//! for join later.

use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use walbraid_apply::engine::Engine;
use walbraid_apply::event::Event;
use walbraid_apply::scheduler::WorkerId;
use walbraid_schemas::chain::Position;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use super::Epoch;
use super::offsets::OffsetCommitter;
use super::reader::LogReader;
use super::reporting::{FlusherInputs, Reporter};
use super::shutdown::LAST_MS;
use crate::control::explain::{Explained, Explainer};
use crate::control::recording;
use crate::control::state::{LaneRow, LaneState};
use crate::control::stream;
use crate::error::{Failure, in_time};
use crate::lane::context::LaneContext;
use crate::lane::flusher::{Applied, Flusher};
use crate::lane::retained::Retained;
use crate::log::fetch::Reader;
use crate::prepared::store::watch::StoreWatch;
use crate::subscriber::fence::{self, LaneKey, Taken};
use crate::subscriber::origin::LaneOrigins;
use crate::subscriber::origin::privileges::OriginPrivileges;
use crate::worker::loss::Loss;
use crate::worker::pool::{Pool, PoolConfig};

/// Takes the lane over.
pub(super) async fn take(
    lane: &LaneContext,
    last_epoch: i64,
    sql: &Sql,
    stop: &CancellationToken,
) -> Result<Taken, Failure> {
    let origins = stream::origins(lane.database_oid, &lane.stream, lane.number);
    let key = LaneKey {
        stream: &lane.stream.name,
        lane: lane.number,
        start_lsn: lane.stream.start_lsn,
    };
    let limit = lane.config.subscriber.answer_limit();
    let taken = fence::take(sql, &origins, &key, lane.owner, last_epoch, limit, stop).await?;
    let (epoch, position) = (taken.ownership.epoch, taken.applied_lsn);
    tracing::info!(stream = key.stream, lane = key.lane, epoch, %position, "lane taken");
    Ok(taken)
}

/// Leaves word in the lane's row why it was not taken, or could not be applied. What else the row
/// says stays: by that the next one who takes the lane sees what was lost.
pub(super) async fn tell_row(lane: &LaneContext, failure: &Failure, sql: Sql) {
    let told = async {
        if let Failure::Definite(stop) = failure {
            let state = LaneState::Stopped(stop.clone());
            state.write(&sql, lane.owner, &lane.member).await?;
        }
        Ok::<_, Failure>(sql.close().await?)
    };
    // The stop itself is told by whoever ends the process.
    let _ = tokio::time::timeout(Duration::from_millis(LAST_MS), told).await;
}

fn new_row(lane: &LaneContext, taken: &Taken) -> LaneRow {
    LaneRow {
        state: LaneState::Running,
        since: SystemTime::now(),
        applied_lsn: taken.applied_lsn,
        applied_commit_time_us: None,
        quiet_until_lsn: None,
        transactions_applied: taken.transactions_applied,
        member: lane.member.clone(),
        large: None,
    }
}

fn position(lane: &LaneContext, taken: &Taken) -> Position {
    Position {
        incarnation: lane.stream.incarnation,
        end_lsn: taken.applied_lsn,
        claim_offset: taken.claim_offset,
        options_hash: taken.options_hash,
    }
}

impl<'a> Epoch<'a> {
    /// Starts the workers and the flusher. On failure the side session is given back.
    pub(super) async fn start(
        lane: &'a LaneContext,
        retained: &'a mut Retained,
        sql: Sql,
        taken: &Taken,
    ) -> Result<Self, (Failure, Box<Sql>)> {
        let (tell, events) = mpsc::unbounded_channel();
        let loss = Loss::default();
        let opened = match worker_origins(lane, retained, &sql).await {
            Ok(origins) => open(lane, taken, origins, (tell.clone(), loss.clone())).await,
            Err(failure) => Err(failure),
        };
        let (pool, reader) = match opened {
            Ok(opened) => opened,
            Err(failure) => return Err((failure, Box::new(sql))),
        };
        let first = Applied {
            origin: pool.origin(WorkerId(0)),
            lsn: taken.applied_lsn,
        };
        let (applied, applied_seen) = watch::channel(first);
        let offsets = OffsetCommitter::new(lane);
        let age_warning = Duration::from_millis(lane.config.apply.prepared_age_warning_ms);
        let (row, row_seen) = watch::channel(new_row(lane, taken));
        let (explained, explained_seen) = watch::channel(Explained::default());
        let (recorder, desk) = recording::requests::open();
        let flusher = Flusher {
            desk,
            store: StoreWatch::new(offsets.acknowledged(), age_warning, lane.metrics.clone()),
            explainer: Explainer::new(explained_seen, lane.since),
            sql,
            stream: lane.stream.name.clone(),
            lane: lane.number,
            ownership: taken.ownership,
            ack: lane.config.apply.ack,
            interval: Duration::from_millis(lane.config.apply.flush_interval_ms),
            answer_limit: lane.config.subscriber.answer_limit(),
            flushed: taken.applied_lsn,
            applied: applied_seen,
            row: row_seen,
            events: tell,
            loss: loss.clone(),
            swept: Lsn::INVALID,
            swept_at: Instant::now(),
        };
        let position = position(lane, taken);
        let mut engine = match retained.engine.take() {
            Some(mut engine) => {
                engine.resume(position);
                engine
            }
            None => Engine::new(lane.config.engine(), position),
        };
        if pool.len() < lane.config.apply.workers.initial() {
            engine.begin_with(lane.now_ms(), pool.len());
        }
        let reported = &mut retained.reported;
        reported
            .transactions_before
            .get_or_insert(taken.transactions_applied);
        lane.metrics.running.set(1);
        reported.unknown_old_values = engine.status().old_values.unknown;
        let inputs = FlusherInputs {
            applied,
            row,
            explained,
            recorder,
        };
        let reader = LogReader::new(reader, position, retained.mapper.take());
        Ok(Self {
            lane,
            retained,
            lane_id: taken.ownership.lane_id,
            began: Instant::now(),
            engine,
            actions: Vec::new(),
            wake_at_ms: None,
            pool,
            events,
            loss,
            flusher: tokio::spawn(flusher.run()),
            reader,
            offsets,
            reporter: Reporter::new(lane, inputs),
            seek_back: false,
            forget_relations: false,
            end: None,
        })
    }
}

/// The origins for this epoch's workers, after dropping the surplus ones of an earlier epoch.
/// `None` if the role may not use origins.
async fn worker_origins(
    lane: &LaneContext,
    retained: &mut Retained,
    sql: &Sql,
) -> Result<Option<LaneOrigins>, Failure> {
    let limit = lane.config.subscriber.answer_limit();
    let privileges = in_time(limit, async { Ok(OriginPrivileges::read(sql).await?) }).await?;
    if let Some(stop) = privileges.finding(lane.options.require_origins).stop() {
        return Err(Failure::Definite(stop.clone()));
    }
    let used_before = std::mem::replace(&mut retained.uses_origins, privileges.are_sufficient());
    if !retained.uses_origins {
        if used_before {
            privileges.warn();
        }
        return Ok(None);
    }
    let origins = stream::origins(lane.database_oid, &lane.stream, lane.number);
    let workers = lane.config.apply.workers.initial();
    origins.drop_beyond(sql, workers, limit).await?;
    Ok(Some(origins))
}

/// Opens the reader, and the sessions of the workers that are there from the start.
async fn open(
    lane: &LaneContext,
    taken: &Taken,
    origins: Option<LaneOrigins>,
    report: (mpsc::UnboundedSender<Event>, Loss),
) -> Result<(Pool, Reader), Failure> {
    let reader = Reader::open_running(&lane.clients, &lane.config.kafka.topic, lane.partition())?;
    let workers = lane.config.apply.workers.initial();
    let config = PoolConfig {
        config: &lane.config,
        number: lane.number,
        ownership: taken.ownership,
        origins,
        metrics: &lane.metrics,
    };
    let pool = Pool::open(config, workers, report).await?;
    Ok((pool, reader))
}

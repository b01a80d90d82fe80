//! Connects an engine in dependency order to the engines that apply the other lanes.
//!
//! Engines of one process share their progress in memory. One subscriber session per process
//! exchanges it with the other members.
//!
//! A subscriber that crashes loses its newest commits, so progress is valid only while that session
//! lives. An epoch attaches with a round trip on the session, after it has opened its workers. If
//! the session is lost, all attached epochs end, and the next ones start with no knowledge.

mod exchange;

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;
use walbraid_apply::engine::{Activity, Engine, Watermark};
use walbraid_apply::protocol::event::Event;
use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::config::application_name;
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::store::watermarks::{RowKey, WatermarkTable};

use self::exchange::WatermarkExchange;
use crate::lane::context::LaneContext;
use crate::worker::loss::SessionErrorSlot;

/// How long an ending epoch waits for its last watermark to be written.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// The exchange that the engines of a process share, while any of them is attached.
#[derive(Clone, Default)]
pub(crate) struct SharedExchange(Arc<Mutex<Weak<RunningExchange>>>);

struct RunningExchange {
    exchange: Arc<WatermarkExchange>,
    /// Dropping the set stops the task.
    _task: JoinSet<()>,
}

impl SharedExchange {
    /// Registers `lanes` with the current exchange, or with a new one if that one is lost.
    async fn register(
        &self,
        lane: &LaneContext,
        lanes: u64,
    ) -> Result<(Arc<RunningExchange>, RowKey), Failure> {
        let limit = lane.config.subscriber.answer_limit();
        let mut current = self.0.lock().await;
        if let Some(running) = current.upgrade()
            && running.exchange.serves(&lane.stream)
        {
            let key = in_time(limit, running.exchange.table.register(lanes, lane.owner)).await;
            match key {
                Err(failure @ Failure::Transient(_)) => running.exchange.lose(failure),
                key => return Ok((running, key?)),
            }
        }
        let name = application_name(&lane.config.stream, lane.number, "peers");
        let open = async {
            let sql = side_session::open(&lane.config.subscriber.side(), &name).await?;
            let table = WatermarkTable::prepare(sql, &lane.stream).await?;
            Ok((table.register(lanes, lane.owner).await?, table))
        };
        let (key, table) = in_time(limit, open).await?;
        let exchange = Arc::new(WatermarkExchange::new(table, limit));
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&exchange).run());
        let running = Arc::new(RunningExchange {
            exchange,
            _task: task,
        });
        *current = Arc::downgrade(&running);
        Ok((running, key))
    }
}

/// An epoch's connection to its peers. It does nothing if the engine applies all lanes.
pub(super) struct PeerConnection {
    lost: (mpsc::UnboundedSender<Event>, SessionErrorSlot),
    attached: Option<PeerAttachment>,
}

struct PeerAttachment {
    running: Arc<RunningExchange>,
    id: u64,
    known: watch::Receiver<Vec<Watermark>>,
    reported: (Watermark, Activity),
}

impl Drop for PeerAttachment {
    fn drop(&mut self) {
        self.running.exchange.detach(self.id);
    }
}

impl PeerConnection {
    /// `lost` is where the epoch learns of a lost session.
    pub(super) fn new(lost: (mpsc::UnboundedSender<Event>, SessionErrorSlot)) -> Self {
        Self {
            lost,
            attached: None,
        }
    }

    /// Attaches an engine whose workers are connected, before its first record.
    pub(super) async fn attach(
        &mut self,
        lane: &LaneContext,
        engine: &mut Engine,
    ) -> Result<(), Failure> {
        if !lane.bundle.has_peers() {
            return Ok(());
        }
        engine.share_lanes(&lane.bundle.lanes);
        let lanes = lane
            .bundle
            .lanes
            .iter()
            .fold(0, |set, lane| set | 1 << lane);
        let (running, key) = lane.exchange.register(lane, lanes).await?;
        let (id, mut known) =
            running
                .exchange
                .attach(lanes, lane.bundle.lane_count, key, self.lost.clone());
        known.mark_changed();
        self.attached = Some(PeerAttachment {
            running,
            id,
            known,
            reported: Default::default(),
        });
        self.publish(engine);
        Ok(())
    }

    /// Returns when a lane advances while the engine waits for one. Cancel-safe.
    pub(super) async fn advanced(&mut self) {
        if let Some(attached) = &mut self.attached
            && attached.reported.1 >= Activity::NearWait
            && attached.known.changed().await.is_ok()
        {
            return attached.known.mark_changed();
        }
        std::future::pending::<()>().await;
    }

    /// The progress of all lanes, if it has changed since the last call.
    pub(super) fn new_watermarks(&mut self) -> Option<Vec<Watermark>> {
        let known = &mut self.attached.as_mut()?.known;
        let has_changed = known.has_changed().unwrap_or_default();
        has_changed.then(|| known.borrow_and_update().clone())
    }

    /// Publishes the engine's progress if it has changed.
    pub(super) fn publish(&mut self, engine: &Engine) {
        let Some(attached) = &mut self.attached else {
            return;
        };
        let now = (engine.watermark(), engine.activity());
        if std::mem::replace(&mut attached.reported, now) != now {
            attached.running.exchange.report(attached.id, now.0, now.1);
        }
    }

    /// Publishes the final progress, so that nothing waits for what a stopped lane has applied.
    pub(super) async fn finish(&mut self, engine: &Engine) {
        self.publish(engine);
        if let Some(attached) = self.attached.take() {
            let written = attached.running.exchange.written(attached.id);
            // Otherwise the lane's next epoch publishes it.
            let _ = tokio::time::timeout(LAST_WRITE, written).await;
        }
    }
}

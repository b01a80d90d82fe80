//! The exporter's main loop, from taking over the state to the first failure.
//!
//! The main reader and the replay of held tables take turns with one writer, between links.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use walbraid_reader::error::Failure;
use walbraid_reader::log::transactions::TransactionReader;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::Inventory;

use crate::context::SessionContext;
use crate::links::{LinkExporter, LinkStep, NO_LIMIT, choose_pause};
use crate::listing::{
    InventoryQueue, follow_inventory, follow_requests, settle_renames, settle_unlisted,
};
use crate::replay::TableReplay;
use crate::state::ExportRequest;
use crate::state_topic::StateReader;
use crate::table_sync::CopyExporter;
use crate::turns::{TURN_TIME, choose_extra_work};
use crate::writer::ExportWriter;

/// During a backlog, commits are this many times rarer.
const BACKLOG_FACTOR: u32 = 10;
/// How often requests and copies are looked for.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How often the table topics are compared with the state.
const TOPICS_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two requests for an inventory.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(1);
/// A request is answered with a whole inventory. For a large one, the export first waits so long
/// for the producer's next delta, which usually settles the question.
const DELTA_WAIT: Duration = Duration::from_secs(5);
const DELTA_WAIT_PER_TABLE: Duration = Duration::from_millis(3);

/// Why a session ended without a failure.
pub(crate) enum SessionEnd {
    Shutdown,
    /// A reset was requested, a topic has gone or grown, or the Kafka client must be replaced.
    Restart,
}

/// An exporter that owns the state.
pub(crate) struct ExportSession<'a> {
    context: &'a SessionContext,
    state_reader: StateReader,
    main: LinkExporter<'a>,
    replay: TableReplay<'a>,
    writer: ExportWriter<'a>,
    inventories: InventoryQueue,
    /// Since when a table has needed a later inventory, and none was followed or requested.
    unsettled_since: Option<Instant>,
    topics_compared_at: Instant,
    renames_settled_at: Instant,
}

impl<'a> ExportSession<'a> {
    pub(crate) fn new(
        context: &'a SessionContext,
        (state_reader, reader): (StateReader, TransactionReader),
        writer: ExportWriter<'a>,
        copies: CopyExporter<'a>,
    ) -> Self {
        let progress = writer.state.progress.as_ref();
        let exported_lsn = progress.map_or(Lsn::INVALID, |one| one.exported_lsn);
        let suspect_lsn = Lsn(context.last_link_lsn.load(Ordering::Relaxed));
        Self {
            main: LinkExporter::new(context, reader, exported_lsn, suspect_lsn),
            replay: TableReplay::new(context, copies, suspect_lsn),
            inventories: InventoryQueue::default(),
            unsettled_since: None,
            topics_compared_at: Instant::now(),
            renames_settled_at: Instant::now(),
            context,
            state_reader,
            writer,
        }
    }

    pub(crate) async fn run(mut self) -> Result<SessionEnd, Failure> {
        self.writer.start_reader(self.main.end_lsn());
        Box::pin(self.writer.compare_topics()).await?;
        self.commit().await?;
        let (mut upkeep_at, mut link_at) = (Instant::now(), Instant::now());
        let mut is_idle = true;
        loop {
            // A position must not be committed without the inventories that precede it.
            let read = self.main.take_inventories();
            let inventories = self.inventories.take_reached(read, self.main.exported_lsn);
            let now = Instant::now();
            let timeout = self.context.config.transaction_timeout;
            let extra_work = choose_extra_work(is_idle, self.writer.commit_duration, timeout);
            let is_upkeep_due = now >= upkeep_at + extra_work;
            if is_upkeep_due || !inventories.is_empty() || is_idle && self.replay.is_busy() {
                if !Box::pin(self.follow_tables(inventories)).await? {
                    self.commit().await?;
                    return Ok(SessionEnd::Restart);
                }
                Box::pin(self.replay.take_turn(&mut self.writer, &mut self.main)).await?;
                let is_busy = self.replay.is_busy();
                upkeep_at = Instant::now() + if is_busy { TURN_TIME } else { UPKEEP_INTERVAL };
            }
            if self.context.shutdown.is_cancelled() {
                self.commit().await?;
                Box::pin(self.writer.commit_topic_ends()).await;
                return Ok(SessionEnd::Shutdown);
            }
            let factor = if is_idle { 1 } else { BACKLOG_FACTOR };
            let interval = self.context.config.commit_interval * factor + extra_work;
            if self.writer.uncommitted_time() >= interval && self.has_uncommitted() {
                Box::pin(self.commit_success()).await?;
            } else if is_idle && !self.replay.is_busy() {
                tokio::time::sleep(choose_pause(link_at)).await;
            } else {
                tokio::task::consume_budget().await;
            }
            is_idle = self.replay.pauses_stream()
                || self.main.export_next(&mut self.writer, NO_LIMIT).await? == LinkStep::Idle;
            if !is_idle {
                link_at = now;
            }
        }
    }

    fn has_uncommitted(&self) -> bool {
        let state = &self.writer.state;
        self.writer.committed_lsn < self.main.exported_lsn
            || state.stop.is_some() && !self.writer.is_obstructed
            || state.has_changes()
            || self.writer.is_open()
    }

    async fn commit(&mut self) -> Result<(), Failure> {
        self.main.commit(&mut self.writer).await
    }

    /// Commits, and records that the session works.
    async fn commit_success(&mut self) -> Result<(), Failure> {
        self.writer.clear_stop();
        self.commit().await?;
        // The other tables can advance in each session, although a held one fails in each.
        if !self.writer.state.has_holds() {
            self.context.successes.fetch_add(1, Ordering::Relaxed);
        }
        self.writer.watch_registry().await
    }

    /// Applies new inventories and requests. Returns false if the session must end.
    async fn follow_tables(&mut self, inventories: Vec<Inventory>) -> Result<bool, Failure> {
        let state = &mut self.writer.state;
        self.state_reader.read_fetched(state, true)?;
        self.context.end_if_sealed(state)?;
        if state
            .requests
            .values()
            .any(|one| *one == ExportRequest::Reset)
        {
            return Ok(false);
        }
        let has_news = !inventories.is_empty();
        for inventory in inventories {
            follow_inventory(state, &self.context.config, inventory);
            self.unsettled_since = None;
        }
        // A repair covers only the marks that precede it.
        if !state.requests.is_empty() && self.writer.compare_topics().await? {
            return Ok(false);
        }
        let state = &mut self.writer.state;
        follow_requests(state);
        if self.renames_settled_at.elapsed() >= INVENTORY_INTERVAL {
            self.renames_settled_at = Instant::now();
            let is_unsettled = settle_renames(state) | settle_unlisted(state, &self.context.config);
            let since = self.unsettled_since.unwrap_or_else(Instant::now);
            let is_due = is_unsettled && since.elapsed() >= choose_delta_wait(state.inventory());
            self.unsettled_since = (is_unsettled && !is_due).then_some(since);
            if self.main.take_inventory_gap() || is_due {
                self.replay.copies.request_inventory().await?;
            }
        }
        if has_news && state.has_changes() || self.topics_compared_at.elapsed() >= TOPICS_INTERVAL {
            self.topics_compared_at = Instant::now();
            return Ok(!self.writer.compare_topics().await?);
        }
        self.writer.inspect_gaps().await;
        Ok(true)
    }
}

fn choose_delta_wait(inventory: Option<&Inventory>) -> Duration {
    let large = inventory.filter(|one| !one.is_small());
    large.map_or(Duration::ZERO, |one| {
        DELTA_WAIT + DELTA_WAIT_PER_TABLE * one.count_tables() as u32
    })
}

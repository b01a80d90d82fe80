//! A task that takes an inventory when a claim starts, whenever the published tables change, and
//! when an export asks for one.
//!
//! Replication never waits for it. It polls only while the publisher writes WAL, and otherwise
//! holds no connection. A failed poll is repeated; the next inventory includes what it missed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_wire::Error;

use super::output::{InventoryPlanner, OutgoingInventory};
use super::version::VersionReader;
use super::{catalog, survey};
use crate::config::Publisher;
use crate::source::connect::ServerInstance;
use crate::source::ddl::audit;
use crate::source::poll_monitor::{PollFailure, PollMonitor};

/// The bounds of the pause between polls.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The pause grows with the number of tables in the database, which limits the cost of polling.
const PAUSE_PER_TABLE: Duration = Duration::from_millis(1);

/// Reading the catalog's version scans the columns of all tables. While the server's statistics
/// show no write to the catalog, it is read only once in this time for each table.
const SCAN_PAUSE_PER_TABLE: Duration = Duration::from_millis(6);

/// How long polling continues after the last WAL. A commit is decoded before it becomes visible.
const LINGER: Duration = Duration::from_secs(3);

/// The longest time without a poll, the time limit of one, and how long polls may fail unreported.
const LIMIT: Duration = Duration::from_secs(60);

/// How often an inventory is put off because a table could not be examined.
const POSTPONEMENTS_MAX: u32 = 5;

/// The handle of the task. Dropping it cancels the task.
pub(crate) struct InventoryWatcher {
    inventories: mpsc::Receiver<OutgoingInventory>,
    relations: mpsc::UnboundedSender<(u32, TableName)>,
    received: Arc<AtomicU64>,
    task: JoinSet<()>,
}

impl InventoryWatcher {
    /// Watches `server`.
    pub(crate) fn start(
        settings: &Publisher,
        server: ServerInstance,
        replicates_ddl: bool,
        request: Arc<Notify>,
    ) -> Self {
        let (output, inventories) = mpsc::channel(2);
        let (relations, input) = mpsc::unbounded_channel();
        let received = Arc::default();
        let poller = InventoryPoller {
            settings: settings.clone(),
            server,
            replicates_ddl,
            session: None,
            version: None,
            latest: None,
            table_count: 0,
            write_count: None,
            scanned_at: Instant::now(),
            planner: InventoryPlanner::default(),
            input,
            relations: BTreeSet::new(),
            postponements: 0,
            request,
            is_requested: false,
        };
        let mut task = JoinSet::new();
        task.spawn(poller.run(Arc::clone(&received), output));
        Self {
            inventories,
            relations,
            received,
            task,
        }
    }

    /// Also audits the DDL capture at this interval, if there is one.
    pub(crate) fn with_audit(mut self, settings: &Publisher, interval: Option<Duration>) -> Self {
        if let Some(interval) = interval {
            let auditing = audit::audit_repeatedly(settings.clone(), interval);
            self.task.spawn(auditing);
        }
        self
    }

    /// Notes how far the walsender has read.
    pub(crate) fn received(&self, lsn: Lsn) {
        self.received.store(lsn.0, Ordering::Relaxed);
    }

    /// Notes a table whose changes are being sent. It may be gone before the next poll.
    pub(crate) fn relation(&self, oid: u32, name: TableName) {
        let _ = self.relations.send((oid, name));
    }

    /// The next inventory to write. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<OutgoingInventory> {
        self.inventories.recv().await
    }

    /// Cancels and awaits the task.
    pub(crate) async fn stop(mut self) {
        self.task.shutdown().await;
    }
}

struct InventoryPoller {
    settings: Publisher,
    server: ServerInstance,
    replicates_ddl: bool,
    session: Option<VersionReader>,
    /// The catalog version of `latest`.
    version: Option<String>,
    latest: Option<Arc<Inventory>>,
    /// The tables in the database at the last survey.
    table_count: u32,
    /// The count of catalog writes before `version` was last read, and the time of that.
    write_count: Option<i64>,
    scanned_at: Instant,
    planner: InventoryPlanner,
    input: mpsc::UnboundedReceiver<(u32, TableName)>,
    /// Tables seen in the stream that are not in `latest`.
    relations: BTreeSet<(u32, TableName)>,
    postponements: u32,
    request: Arc<Notify>,
    /// The next inventory is sent even if it is no news.
    is_requested: bool,
}

impl InventoryPoller {
    async fn run(mut self, received: Arc<AtomicU64>, output: mpsc::Sender<OutgoingInventory>) {
        let (mut lsn, mut active_at) = (0, Instant::now());
        let mut monitor = PollMonitor::new(LIMIT, LIMIT).counting_first_poll();
        loop {
            if self.planner.is_whole_due(Instant::now()) {
                (self.is_requested, self.version) = (true, None);
            }
            let now = received.load(Ordering::Relaxed);
            if std::mem::replace(&mut lsn, now) != now || self.version.is_none() {
                active_at = Instant::now();
            }
            if self.scanned_at < active_at + LINGER || self.scanned_at.elapsed() >= LIMIT {
                if let Err(PollFailure {
                    error,
                    needs_warning,
                }) = monitor.run(self.poll()).await
                {
                    self.version = None;
                    tracing::debug!(error, "could not list the published tables");
                    if needs_warning {
                        tracing::warn!(
                            event = "inventory_not_read",
                            error,
                            "cannot track the published tables; retrying"
                        );
                    }
                } else {
                    self.send(&output).await;
                }
            } else if let Some(reader) = self.session.take() {
                let _ = tokio::time::timeout(PAUSE_MIN, reader.sql.close()).await;
            }
            let pause = (PAUSE_PER_TABLE * self.table_count).clamp(PAUSE_MIN, PAUSE_MAX);
            let requested = tokio::time::timeout(pause, self.request.notified());
            if requested.await.is_ok() {
                (self.is_requested, self.version) = (true, None);
            }
        }
    }

    async fn poll(&mut self) -> Result<(), Error> {
        while let Ok((oid, name)) = self.input.try_recv() {
            let members = self
                .latest
                .as_ref()
                .map_or(&[][..], |latest| &latest.members);
            if members
                .binary_search_by_key(&oid, |member| member.oid)
                .is_err()
            {
                self.relations.insert((oid, name));
            }
        }
        let mut reader = match self.session.take() {
            Some(reader) => reader,
            None => VersionReader::prepare(survey::open(&self.settings).await?).await?,
        };
        // Statistics arrive late, or not at all, so they only put the scan off.
        let write_count = reader.count_writes().await?;
        let scan_pause = (SCAN_PAUSE_PER_TABLE * self.table_count).min(LIMIT);
        if self.version.is_some()
            && self.relations.is_empty()
            && write_count == self.write_count
            && self.scanned_at.elapsed() < scan_pause
        {
            self.session = Some(reader);
            return Ok(());
        }
        (self.write_count, self.scanned_at) = (write_count, Instant::now());
        let version = Some(reader.read_version(self.server).await?);
        if version != self.version || !self.relations.is_empty() {
            let standby_xmin = catalog::read_standby_xmin(&self.settings).await?;
            let previous = self.latest.as_deref();
            let survey = survey::take(&reader.sql, &self.settings, standby_xmin, previous);
            let mut survey = survey.await?;
            // The old plan may not suit the catalog's new size.
            reader = VersionReader::prepare(reader.sql).await?;
            self.table_count = survey.table_count;
            if !survey
                .inventory
                .has_publications(&self.settings.publications)
            {
                self.version = version;
            } else if survey.was_disturbed && self.postponements < POSTPONEMENTS_MAX {
                self.postponements += 1;
                self.version = None;
            } else {
                if !self.replicates_ddl {
                    survey.inventory.capture = 0;
                    survey.inventory.trails.clear();
                }
                survey.inventory.displaced = self.displaced(&survey.inventory);
                self.latest = Some(Arc::new(survey.inventory));
                (self.version, self.postponements) = (version, 0);
            }
        }
        self.session = Some(reader);
        Ok(())
    }

    fn displaced(&mut self, inventory: &Inventory) -> Vec<(u32, TableName)> {
        let own_name = inventory
            .members
            .iter()
            .filter(|member| member.root.is_none());
        let oids: HashMap<_, _> = own_name.map(|member| (&member.table, member.oid)).collect();
        let seen = std::mem::take(&mut self.relations).into_iter();
        seen.filter(|(oid, name)| oids.get(name).is_some_and(|now| now != oid))
            .collect()
    }

    async fn send(&mut self, output: &mpsc::Sender<OutgoingInventory>) {
        let Some(latest) = &self.latest else { return };
        // Without a version, the poll was put off and `latest` is older than the request.
        let is_requested = self.version.is_some() && std::mem::take(&mut self.is_requested);
        for one in self.planner.plan(latest, is_requested, Instant::now()) {
            let _ = output.send(one).await;
        }
    }
}

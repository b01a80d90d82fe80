//! Waits until the export has committed a WAL position, and all existing rows that are due.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use walbraid_export::{ExportConfig, ExportStatus, ExportStop, ExportWatch};
use walbraid_producer::log::{reader, topic};
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Lsn, Stop, StopKind};

use super::backlog_meter::BacklogMeter;
use super::{APPLICATION, LOG_POLL_MS, OLD_STOP_MS, because};
use crate::config::Config;
use crate::operator::{Operator, ProgressDisplay};
use crate::servers::startup::refusal;
use crate::servers::subscriber::{marks, progress};
use crate::servers::table_sync::copy_targets::{count, list};
use crate::stream::export::{
    describe_end, describe_marks, describe_stop, list_tables, require_state,
};
use crate::stream::stream_state::{find_notice, poll};

const POLL: Duration = Duration::from_millis(20);
const CREATION_POLL: Duration = Duration::from_millis(250);

const WARNED_MARKS_MAX: usize = 10;

/// One wait for the export.
pub struct ExportWait<'a> {
    config: &'a Config,
    export: &'a ExportConfig,
    lsn: Lsn,
    /// Whether the export must know every table that is published now.
    awaits_tables: bool,
    /// Those tables.
    tables: HashSet<TableName>,
    /// The last state that was read.
    status: ExportStatus,
    has_state: bool,
    /// The error of an exporter that has exited, while another one is in the group.
    outdated_stop: Option<ExportStop>,
    display: Option<Box<dyn ProgressDisplay>>,
    backlog: BacklogMeter,
}

impl<'a> ExportWait<'a> {
    pub fn new(
        config: &'a Config,
        export: &'a ExportConfig,
        lsn: Lsn,
        awaits_tables: bool,
    ) -> Self {
        Self {
            config,
            export,
            lsn,
            awaits_tables,
            tables: HashSet::new(),
            status: ExportStatus::default(),
            has_state: false,
            outdated_stop: None,
            display: None,
            backlog: BacklogMeter::start(),
        }
    }

    /// Shows the progress to the operator.
    #[must_use]
    pub fn watched_by(mut self, operator: &dyn Operator) -> Self {
        self.display = Some(operator.start_progress("export"));
        self
    }

    /// Waits, and then warns of marked tables and returns their number. If the stream has a
    /// subscriber, the caller must have requested a heartbeat for the position.
    pub async fn run(mut self, deadline: Option<Instant>) -> Result<usize, Stop> {
        self.await_until(deadline).await?;
        self.display = None;
        let marked = describe_marks(&self.status).count();
        for (_, mark) in describe_marks(&self.status).take(WARNED_MARKS_MAX) {
            tracing::warn!(
                event = "export_incomplete",
                hint = mark.hint,
                "{}",
                mark.message
            );
        }
        if marked > WARNED_MARKS_MAX {
            tracing::warn!(
                event = "export_incomplete",
                hint = "\"walbraid check\" lists them all.",
                "the events of {} in all may be incomplete",
                count(marked)
            );
        }
        Ok(marked)
    }

    /// Like [`Self::run`], without the warnings.
    pub(crate) async fn await_until(&mut self, deadline: Option<Instant>) -> Result<(), Stop> {
        if self.config.lone_export().is_some() {
            progress::wake_producer(self.config, APPLICATION).await;
        }
        match deadline {
            Some(deadline) => match timeout_at(deadline, self.await_export()).await {
                Ok(reached) => reached,
                Err(_) => Err(self.describe_timeout().await),
            },
            None => self.await_export().await,
        }
    }

    async fn await_export(&mut self) -> Result<(), Stop> {
        // A stop from before the wait may already be repaired, with its process starting again.
        let mut check_at = Instant::now() + Duration::from_millis(OLD_STOP_MS);
        self.tables = self.list_awaited_tables().await?;
        let mut catalogs = Vec::from_iter(self.read_catalog().await?);
        let mut watch = poll(CREATION_POLL, async || {
            match ExportWatch::open(self.export).await {
                Err(stop) if stop.kind == StopKind::KafkaUnreachable => Ok(None),
                // The first exporter creates it, if the stream exists.
                Ok(None) if !self.has_stream().await => {
                    require_state(self.export).await.map(|_| None)
                }
                opened => opened,
            }
        })
        .await?;
        self.has_state = true;
        let old_stop = watch.read_status()?.stop;
        poll(POLL, async || {
            self.status = watch.read_status()?;
            if let Some(stop) = describe_end(&self.status) {
                // A repeated cutover waits again for an export that it has sealed.
                let has_passed = self.status.exported_lsn >= Some(self.lsn);
                return if has_passed && self.has_stream().await {
                    Ok(Some(()))
                } else {
                    Err(stop)
                };
            }
            let has_followed = |catalog| watch.has_followed(catalog);
            if self.is_reached() && (catalogs.is_empty() || catalogs.iter().any(has_followed)) {
                return Ok(Some(()));
            }
            self.show_progress();
            let is_check_due = Instant::now() >= check_at;
            if is_check_due
                && self
                    .status
                    .stop
                    .as_ref()
                    .is_some_and(|stop| !stop.is_waiting)
            {
                let has_successor = watch.has_exporter().await.unwrap_or(false);
                self.outdated_stop = old_stop.clone().filter(|_| has_successor);
            }
            if let Some(stop) = self
                .find_stop()
                .filter(|_| is_check_due || self.status.stop != old_stop)
            {
                return Err(stop);
            }
            if is_check_due {
                self.check_producer().await?;
                // A table may have been dropped before the export saw it.
                let published = self.list_awaited_tables().await?;
                self.tables.retain(|table| published.contains(table));
                catalogs.truncate(1);
                catalogs.extend(self.read_catalog().await?);
                check_at = Instant::now() + Duration::from_millis(LOG_POLL_MS);
            }
            Ok(None)
        })
        .await
    }

    fn show_progress(&mut self) {
        let Some(display) = self.display.as_deref() else {
            return;
        };
        let tables = &self.status.tables;
        let done = tables.iter().filter(|one| one.copied_rows.is_none());
        let done = done.count() as u64;
        let total = tables.len() as u64;
        if done < total {
            display.show(done, total, &format!("{done}/{total} tables"));
        } else if let Some(reached) = self.status.exported_lsn {
            self.backlog.show(display, reached, self.lsn);
        }
    }

    async fn list_awaited_tables(&self) -> Result<HashSet<TableName>, Stop> {
        if !self.awaits_tables {
            return Ok(HashSet::new());
        }
        Ok(HashSet::from_iter(
            list_tables(self.config, self.export).await?,
        ))
    }

    /// The publisher's catalog, whose migrations the export must have followed.
    async fn read_catalog(&self) -> Result<Option<Inventory>, Stop> {
        if !self.awaits_tables {
            return Ok(None);
        }
        let inventory = marks::publisher_inventory(self.config).await?;
        Ok(Some(inventory.into_publisher_names()))
    }

    async fn has_stream(&self) -> bool {
        !matches!(topic::inspect(&self.config.producer.kafka).await, Ok(None))
    }

    fn is_reached(&self) -> bool {
        let status = &self.status;
        status.exported_lsn >= Some(self.lsn)
            && status.open_requests == 0
            && status
                .tables
                .iter()
                .all(|table| table.copied_rows.is_none())
            && self.list_unknown_tables().is_empty()
    }

    fn list_unknown_tables(&self) -> Vec<&TableName> {
        let known: HashSet<_> = self.status.tables.iter().map(|table| &table.name).collect();
        self.tables
            .iter()
            .filter(|table| !known.contains(table))
            .collect()
    }

    fn find_stop(&self) -> Option<Stop> {
        let is_current = self.status.stop != self.outdated_stop;
        self.status
            .stop
            .as_ref()
            .filter(|stop| is_current && !stop.is_retrying)?;
        let stop = describe_stop(&self.status)?;
        let message = format!("the export stopped before {}: {}", self.lsn, stop.kind);
        Some(because(message, (&stop).into()))
    }

    async fn check_producer(&self) -> Result<(), Stop> {
        let end = reader::inspect_within(&self.config.producer.kafka, refusal::PATIENCE).await;
        let Some(notice) = end.as_ref().ok().and_then(find_notice) else {
            return Ok(());
        };
        let message = format!("the producer stopped before {}: {}", self.lsn, notice.kind);
        Err(because(message, notice.reason.clone()))
    }

    async fn describe_timeout(&self) -> Stop {
        if let Some(stop) = self.find_stop().or(self.check_producer().await.err()) {
            return stop;
        }
        let mut detail = vec![match self.status.exported_lsn {
            Some(lsn) => format!("It is at {lsn}."),
            None if self.has_state => "It has not started.".to_owned(),
            None => "Its state topic does not exist, or was not read in time.".to_owned(),
        }];
        let tables = self.status.tables.iter();
        let pending = tables.filter(|table| table.copied_rows.is_some());
        let pending = Vec::from_iter(pending.map(|table| &table.name));
        if !pending.is_empty() {
            let (tables, names) = (count(pending.len()), list(&pending));
            detail.push(format!(
                "It waits for the existing rows of {tables}: {names}."
            ));
        }
        let marked = Vec::from_iter(describe_marks(&self.status).map(|(name, _)| name));
        if !marked.is_empty() {
            detail.push(format!(
                "The events of {} may be incomplete.",
                list(&marked)
            ));
        }
        detail.extend(
            describe_stop(&self.status).map(|stop| format!("It retries: {}.", stop.message)),
        );
        let unknown = self.list_unknown_tables();
        if self.status.exported_lsn.is_some() && !unknown.is_empty() {
            let names = list(&unknown);
            detail.push(format!(
                "It does not list {names}; compare the exporter's table filters."
            ));
        }
        let message = format!("the export has not caught up with {} in time", self.lsn);
        let stop = Stop::new(StopKind::WaitTimedOut, message).detail(detail.join(" "));
        crate::servers::stream_slot::add_replay_lag(self.config, Some(self.lsn), stop).await
    }
}

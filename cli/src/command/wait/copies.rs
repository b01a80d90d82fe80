//! Waits for table copies, and draws their progress.
//!
//! A table that has just joined the publication passes through three stages: a difference in the
//! publisher's catalog, a mark, and a copy. They are read in that order, so that a table that moves
//! on between two reads is not missed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::policy::Failure;
use walbraid_consumer::{marks, table_sync};
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::report::bar::TerminalBar;
use crate::servers::copy_progress::{CopyProgress, describe};
use crate::servers::session::{self, Session};
use crate::servers::{out_of_sync, refusal};

const POLL: Duration = Duration::from_millis(250);
/// The producer reports a catalog change within this time, unless it was undone meanwhile.
const CATALOG_DELAY_MAX: Duration = Duration::from_secs(90);
/// A copy that has failed this often, and once during the wait, ends the wait.
const FAILURES_MAX: u32 = 3;

pub(super) struct CopyWait<'a> {
    config: &'a Config,
    /// The publisher's tables when the wait began.
    inventory: Option<&'a Inventory>,
    /// When the lanes reached the awaited position.
    reached_at: Option<Instant>,
    next_read: Instant,
    /// The tables seen unfinished during this wait, each with its failures before the wait.
    awaited: BTreeMap<TableName, u32>,
    bar: TerminalBar,
}

/// The publisher's tables, if changes to them cause copies.
pub(super) async fn inventory(config: &Config) -> Result<Option<Inventory>, Stop> {
    if !config.consumer_options.snapshot.initial {
        return Ok(None);
    }
    let publications = &config.producer.publisher.publications;
    Ok(
        Some(out_of_sync::inventory(config).await?)
            .filter(|now| now.has_publications(publications)),
    )
}

/// A sentence about the copies that are still running, if there are any.
pub(super) async fn unfinished(config: &Config) -> Option<String> {
    let read = async {
        let subscriber = session::subscriber(config, "walbraid wait").await?;
        CopyProgress::read(&subscriber, &config.stream).await
    };
    let progress = tokio::time::timeout(refusal::PATIENCE, read)
        .await
        .ok()?
        .ok()?;
    Some(format!(
        "Table copies are not finished: {}.",
        remaining(&progress)?
    ))
}

fn remaining(progress: &CopyProgress) -> Option<String> {
    match progress.unfinished().first() {
        Some(table) => Some(format!("{}; {}", describe(table), progress.summary())),
        None => (progress.statements_left() > 0).then(|| progress.summary()),
    }
}

impl<'a> CopyWait<'a> {
    pub(super) fn new(config: &'a Config, inventory: Option<&'a Inventory>) -> Self {
        Self {
            config,
            inventory,
            reached_at: None,
            next_read: Instant::now(),
            awaited: BTreeMap::new(),
            bar: TerminalBar::new("copying"),
        }
    }

    /// Updates the bar. True once the lanes have reached their position and no copy is left.
    pub(super) async fn poll(
        &mut self,
        subscriber: &Session,
        is_reached: bool,
    ) -> Result<bool, Stop> {
        let now = Instant::now();
        if is_reached && self.reached_at.is_none() {
            self.reached_at = Some(now);
        } else if now < self.next_read {
            return Ok(false);
        }
        self.next_read = now + POLL;
        match self.read(subscriber, is_reached).await {
            // The caller reconnects.
            Err(stop) if stop.kind == StopKind::ServerUnreachable => Ok(false),
            outcome => outcome,
        }
    }

    async fn read(&mut self, subscriber: &Session, is_reached: bool) -> Result<bool, Stop> {
        let stream = &self.config.stream;
        if self.show(&CopyProgress::read(subscriber, stream).await?)?
            || !is_reached
            || self
                .is_copy_coming(subscriber)
                .await
                .map_err(Failure::into_stop)?
        {
            return Ok(false);
        }
        let progress = CopyProgress::read(subscriber, stream).await?;
        if self.show(&progress)? {
            return Ok(false);
        }
        for failure in progress.failed_statements() {
            self.bar.suspend(|| tracing::warn!("{failure}"));
        }
        Ok(true)
    }

    async fn is_copy_coming(&self, subscriber: &Session) -> Result<bool, Failure> {
        let (stream, options) = (&self.config.stream, &self.config.consumer_options);
        let is_recent = self
            .reached_at
            .is_some_and(|at| at.elapsed() < CATALOG_DELAY_MAX);
        if let Some(inventory) = self.inventory.filter(|_| is_recent) {
            let marks = marks::pending(subscriber, stream, inventory, options).await?;
            if marks
                .iter()
                .any(|mark| table_sync::is_copied_automatically(mark, options))
            {
                return Ok(true);
            }
        }
        Ok(!table_sync::due(subscriber, stream, options)
            .await?
            .is_empty())
    }

    /// Returns whether work is left. Fails if a copy keeps failing.
    fn show(&mut self, progress: &CopyProgress) -> Result<bool, Stop> {
        let Some(message) = remaining(progress) else {
            return Ok(false);
        };
        for one in progress.unfinished() {
            let before = *self
                .awaited
                .entry(one.table.clone())
                .or_insert(one.failures);
            if let Some(error) = &one.error
                && one.failures >= FAILURES_MAX.max(before + 1)
            {
                let message = format!(
                    "the copy of table {} failed {} times",
                    one.table, one.failures
                );
                return Err(Stop::new(StopKind::PipelineStopped, message)
                    .detail(error.clone())
                    .hint("Fix the cause. The consumer keeps retrying the copy."));
            }
        }
        let (mut done, mut total) = (0, 0);
        for one in progress
            .tables
            .iter()
            .filter(|one| self.awaited.contains_key(&one.table))
        {
            done += one.rows;
            total += one.rows_total.unwrap_or_default().max(one.rows);
        }
        self.bar.show(done, total, &message);
        Ok(true)
    }
}

//! Waits for table copies.
//!
//! A table that has just joined the publication passes through three stages: a difference in the
//! publisher's catalog, a mark, and a copy. They are read in that order, so that a table that moves
//! on between two reads is not missed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::table_sync;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::store::table_sync::count_requested;

use super::OLD_STOP_MS;
use crate::config::Config;
use crate::servers::session::Session;
use crate::servers::startup::refusal;
use crate::servers::subscriber::marks;
use crate::servers::table_sync::copy_progress::{CopyProgress, describe_state};
use crate::servers::table_sync::copy_targets::list;

const POLL: Duration = Duration::from_millis(250);
/// The last statements usually end soon after the last copy, so a few polls come sooner.
const LAST_POLL: Duration = Duration::from_millis(50);
const LAST_POLLS_MAX: u32 = 40;
/// A poll reads every unfinished copy and statement, so many of them lengthen [`POLL`].
const POLL_PER_ROW: Duration = Duration::from_micros(250);
/// The producer reports a catalog change within this time, unless it was undone meanwhile.
const CATALOG_DELAY_MAX: Duration = Duration::from_secs(90);
/// A copy that has failed this often, and once during the wait, ends the wait.
const FAILURES_MAX: u32 = 3;
/// How many marks a timeout describes with their reason.
const MARKS_DESCRIBED_MAX: usize = 3;
/// How many pending indexes a timeout describes.
const INDEXES_DESCRIBED_MAX: usize = 3;

/// The copies and marks that are left when a wait times out.
#[derive(Default)]
pub(super) struct PendingCopies {
    /// What the wait needs besides the lanes, such as "the copy of public.t".
    pub(super) awaited: Option<String>,
    /// Sentences about the copies and the marked tables.
    pub(super) details: Vec<String>,
}

pub(super) struct CopyWait<'a> {
    config: &'a Config,
    /// The publisher's tables when the wait began.
    inventory: Option<&'a Inventory>,
    /// When the lanes reached the awaited position.
    reached_at: Option<Instant>,
    started_at: Instant,
    next_read: Instant,
    /// The polls that have found statements, but no copy.
    last_polls: u32,
    /// The tables seen unfinished during this wait, each with its failures before the wait.
    awaited: BTreeMap<TableName, u32>,
    /// Whether a table or statement was seen unfinished. Only then is the progress shown.
    has_seen_work: bool,
    on_progress: &'a mut dyn FnMut(&CopyProgress),
}

/// The publisher's tables, if changes to them cause copies.
pub(super) async fn inventory(config: &Config) -> Result<Option<Inventory>, Stop> {
    if !config.consumer.replication.snapshot.initial {
        return Ok(None);
    }
    let publications = &config.producer.publisher.publications;
    Ok(Some(marks::inventory(config).await?).filter(|now| now.has_publications(publications)))
}

impl PendingCopies {
    /// Finds nothing if the subscriber does not respond.
    pub(super) async fn read(
        config: &Config,
        subscriber: &Session,
        inventory: Option<Inventory>,
    ) -> Self {
        let read = async {
            let progress = CopyProgress::read(subscriber, &config.stream).await.ok()?;
            let marks = marks::collect(config, subscriber, inventory, Duration::ZERO).await;
            Some(Self::describe(config, &progress, marks.unwrap_or_default()))
        };
        let found = tokio::time::timeout(refusal::PATIENCE, read).await;
        found.ok().flatten().unwrap_or_default()
    }

    fn describe(config: &Config, progress: &CopyProgress, mut marks: Vec<Mark>) -> Self {
        let is_due =
            |mark: &Mark| table_sync::is_copied_automatically(mark, &config.consumer.replication);
        let unfinished = progress.unfinished();
        let mut tables = BTreeSet::from_iter(unfinished.iter().map(|one| &one.table));
        // The first copy of a table has a mark, which says nothing more than the copy does.
        marks.sort_by_key(|mark| (tables.contains(&mark.table), !is_due(mark)));
        tables.extend(
            marks
                .iter()
                .filter(|mark| is_due(mark))
                .map(|mark| &mark.table),
        );
        let awaited = match (tables.first(), tables.len()) {
            (Some(table), 1) => Some(format!("the copy of table {table}")),
            (Some(_), number) => Some(format!("the copies of {number} tables")),
            (None, _) if progress.refreshes > 0 => Some("its materialized views".to_owned()),
            (None, _) => (progress.statements_left() > 0).then(|| "its index builds".to_owned()),
        };
        let has_copies =
            !unfinished.is_empty() || progress.statements_left() > progress.indexes.len();
        let mut details = Vec::from_iter(has_copies.then(|| describe_remaining(progress)));
        let indexes = progress.indexes.iter().take(INDEXES_DESCRIBED_MAX);
        details.extend(indexes.map(|index| format!("The {index}.")));
        let (described, others) = marks.split_at(marks.len().min(MARKS_DESCRIBED_MAX));
        for mark in described {
            let (table, reason) = (&mark.table, &mark.reason);
            let copy = if is_due(mark) {
                " and waits for a copy"
            } else {
                ""
            };
            details.push(format!(
                "Table {table} is marked out of sync{copy}: {reason}."
            ));
        }
        let others = Vec::from_iter(BTreeSet::from_iter(others.iter().map(|mark| &mark.table)));
        if !others.is_empty() {
            details.push(format!("Also marked: {}.", list(&others)));
        }
        Self { awaited, details }
    }
}

fn describe_remaining(progress: &CopyProgress) -> String {
    let first = progress.unfinished().first().map(|table| {
        let state = describe_state(table);
        match &table.error {
            Some(error) => format!("{state} (last error: {error}); "),
            None => format!("{state}; "),
        }
    });
    let (first, summary) = (first.unwrap_or_default(), progress.summary());
    format!("Table copies are not finished: {first}{summary}.")
}

impl<'a> CopyWait<'a> {
    pub(super) fn new(
        config: &'a Config,
        inventory: Option<&'a Inventory>,
        on_progress: &'a mut dyn FnMut(&CopyProgress),
    ) -> Self {
        Self {
            config,
            inventory,
            reached_at: None,
            started_at: Instant::now(),
            next_read: Instant::now(),
            last_polls: 0,
            awaited: BTreeMap::new(),
            has_seen_work: false,
            on_progress,
        }
    }

    /// Returns the copies once the lanes have reached their position and no copy is left.
    pub(super) async fn poll(
        &mut self,
        subscriber: &Session,
        is_reached: bool,
    ) -> Result<Option<CopyProgress>, Stop> {
        let now = Instant::now();
        if is_reached && self.reached_at.is_none() {
            self.reached_at = Some(now);
        } else if now < self.next_read {
            return Ok(None);
        }
        if self.read_finished(subscriber).await?.is_none()
            || !is_reached
            || self.is_copy_coming(subscriber).await?
        {
            return Ok(None);
        }
        self.read_finished(subscriber).await
    }

    async fn is_copy_coming(&self, subscriber: &Session) -> Result<bool, Failure> {
        let (stream, options) = (&self.config.stream, &self.config.consumer.replication);
        let is_recent = self
            .reached_at
            .is_some_and(|at| at.elapsed() < CATALOG_DELAY_MAX);
        if let Some(inventory) = self.inventory.filter(|_| is_recent) {
            let marks =
                walbraid_subscriber::marks::pending(subscriber, stream, inventory, options).await?;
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

    /// Returns the copies if no work is left. Fails if a copy has stopped or keeps failing.
    async fn read_finished(&mut self, subscriber: &Session) -> Result<Option<CopyProgress>, Stop> {
        let stream = &self.config.stream;
        let mut progress = CopyProgress::read_unfinished(subscriber, stream).await?;
        let rows = progress.tables.len() + progress.statements.len();
        let pause = POLL_PER_ROW * u32::try_from(rows).unwrap_or(u32::MAX);
        let is_ending = progress.has_work() && progress.unfinished().is_empty();
        let interval = if is_ending && self.last_polls < LAST_POLLS_MAX {
            self.last_polls += 1;
            LAST_POLL
        } else {
            POLL
        };
        self.next_read = Instant::now() + interval.max(pause);
        self.has_seen_work |= progress.has_work();
        if self.has_seen_work {
            let requested = count_requested(subscriber, stream).await?;
            progress.omitted = requested.saturating_sub(progress.tables.len());
        }
        for one in progress.unfinished() {
            let before = *self
                .awaited
                .entry(one.table.clone())
                .or_insert(one.failures);
            // A producer that was just restarted may be about to begin the copy again.
            if let Some(error) = one.error.as_ref().filter(|_| one.is_stopped)
                && self.started_at.elapsed() >= Duration::from_millis(OLD_STOP_MS)
            {
                let message = format!("the copy of table {} has stopped", one.table);
                return Err(Stop::new(StopKind::PipelineStopped, message).detail(error.clone()));
            }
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
        (self.on_progress)(&progress);
        Ok((!progress.has_work()).then_some(progress))
    }
}

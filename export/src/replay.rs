//! Exports tables' existing rows while the other tables continue.
//!
//! A table whose rows are due is *held*: the main reader skips its changes. A second reader replays
//! them from the main topic, with the rows at their snapshot's place. A table is released when its
//! changes have met the main reader, whatever the other held tables wait for.
//!
//! Invariants:
//! - A copy is requested only after its table's hold has been committed, and the table stays parked
//!   until the copy is complete. Its changes therefore never pass its snapshot.
//! - The replay never passes the main reader, and all positions are in one record.
//! - No table is held, parked or released inside a split transaction.

use std::time::Instant;

use walbraid_reader::error::{Failure, Retry};
use walbraid_reader::log::transactions::{ReadPosition, TransactionReader};
use walbraid_schemas::Lsn;

use crate::context::SessionContext;
use crate::links::{BUSY_POLL, LinkExporter, LinkStep, NO_LIMIT};
use crate::listing::{DueLsns, hold_tables, park_reached_tables, plan_replay, release_tables};
use crate::state::{ExportState, ExportStop};
use crate::table_sync::{CopyExporter, FailedCopy};
use crate::turns::{TurnDeadline, choose_replay_time};
use crate::writer::{ExportWriter, ReaderRole};

/// The replay's state after a turn.
#[derive(Clone, Copy, PartialEq)]
enum ReplayState {
    /// The control topic may have requests that an earlier session did not release.
    New,
    /// No table is held, or the main reader must advance first.
    AwaitsStream,
    AwaitsCopies,
    Busy,
}

/// Writes the rows and the changes of the held tables.
pub(crate) struct TableReplay<'a> {
    context: &'a SessionContext,
    pub(crate) copies: CopyExporter<'a>,
    /// Opened when there is a link to replay.
    links: Option<LinkExporter<'a>>,
    state: ReplayState,
    comes_first: bool,
    /// Whether the producer is making copies for this export.
    is_producer_busy: bool,
    /// Logs a copy that the producer cannot make.
    retry: Retry,
    retry_at: Instant,
    suspect_lsn: Lsn,
}

impl<'a> TableReplay<'a> {
    pub(crate) fn new(
        context: &'a SessionContext,
        copies: CopyExporter<'a>,
        suspect_lsn: Lsn,
    ) -> Self {
        Self {
            context,
            copies,
            links: None,
            state: ReplayState::New,
            comes_first: false,
            is_producer_busy: false,
            retry: Retry::new("the export"),
            retry_at: Instant::now(),
            suspect_lsn,
        }
    }

    /// Whether the next turn would have work at once.
    pub(crate) fn is_busy(&self) -> bool {
        self.state == ReplayState::Busy
    }

    /// Whether the main reader must wait for the next turn.
    pub(crate) fn pauses_stream(&self) -> bool {
        self.comes_first && self.state != ReplayState::AwaitsStream
    }

    /// Holds the tables whose rows are due, and works on the held ones for a moment.
    pub(crate) async fn take_turn(
        &mut self,
        writer: &mut ExportWriter<'_>,
        main: &mut LinkExporter<'_>,
    ) -> Result<(), Failure> {
        main.store_position(writer);
        if hold_tables(&mut writer.state, main.end_lsn(), self.is_producer_busy) {
            writer.reload_tables();
        }
        let is_needed = writer.state.has_holds() || self.state == ReplayState::New;
        if !is_needed || writer.state.is_split() {
            return Ok(());
        }
        if writer.state.has_changes() || self.is_busy() && writer.is_open() {
            writer.commit().await?;
        }
        self.comes_first = self.must_come_first(&writer.state);
        writer.set_role(ReaderRole::Replay);
        self.state = self
            .advance(writer, main.end_lsn(), main.exported_lsn)
            .await?;
        writer.set_role(ReaderRole::Main);
        Ok(())
    }

    /// A new export starts with all rows. Otherwise only transaction metadata must wait for a
    /// table's first rows, because their snapshot decides which of its changes count.
    fn must_come_first(&self, state: &ExportState) -> bool {
        let is_new = (state.progress.as_ref()).is_some_and(|one| one.exported_lsn <= one.start_lsn);
        let mut copies = state.tables().values().filter_map(|one| one.copy.as_ref());
        (is_new || self.context.config.events.has_transaction_metadata)
            && copies.any(|copy| copy.is_first)
    }

    /// The main reader's last link ends at `end_lsn`, and no other follows up to `covered_lsn`.
    async fn advance(
        &mut self,
        writer: &mut ExportWriter<'_>,
        end_lsn: Lsn,
        covered_lsn: Lsn,
    ) -> Result<ReplayState, Failure> {
        let timeout = self.context.config.transaction_timeout;
        let time = choose_replay_time(self.comes_first, writer.commit_duration, timeout);
        let began = Instant::now();
        let copies = self.copies.poll_copies(&mut writer.state).await?;
        self.is_producer_busy = copies.is_producer_busy;
        match &copies.failed {
            Some(failed) => self.report_failure(&mut writer.state, failed),
            None => self.retry.worked(),
        }
        writer.is_obstructed = copies.failed.is_some();
        let awaits_copies = copies.is_producer_busy || writer.is_obstructed;
        if self.comes_first && awaits_copies {
            return Ok(ReplayState::AwaitsCopies);
        }
        let share = if self.copies.is_writing() {
            time / 2
        } else {
            time
        };
        let shutdown = &self.context.shutdown;
        let deadline = TurnDeadline::new(began + share, shutdown);
        let has_replayed = self
            .replay_changes(writer, &copies.due, end_lsn, covered_lsn, deadline)
            .await?;
        let end = (began + time).max(Instant::now() + time / 2);
        let deadline = TurnDeadline::new(end, shutdown);
        let has_rows = self
            .copies
            .write_rows(writer, self.comes_first, deadline)
            .await?;
        Ok(if has_rows || has_replayed && writer.state.has_holds() {
            ReplayState::Busy
        } else if awaits_copies {
            ReplayState::AwaitsCopies
        } else {
            ReplayState::AwaitsStream
        })
    }

    /// Moves the tables that wait for no copy. Returns whether there were any.
    async fn replay_changes(
        &mut self,
        writer: &mut ExportWriter<'_>,
        due: &DueLsns,
        end_lsn: Lsn,
        covered_lsn: Lsn,
        deadline: TurnDeadline<'_>,
    ) -> Result<bool, Failure> {
        if let Some(split) = writer.state.find_replay().and_then(|one| one.split) {
            self.replay_links(writer, Lsn(split.commit_lsn.0 + 1), end_lsn, deadline)
                .await?;
            return Ok(true);
        }
        let replay_lsn = find_replay_lsn(&writer.state)?;
        let due_lsn = plan_replay(&mut writer.state, due, replay_lsn, covered_lsn);
        writer.reload_tables();
        if writer.state.find_replay().is_none() {
            self.links = None;
            return Ok(false);
        }
        let step = self
            .replay_links(writer, due_lsn.unwrap_or(NO_LIMIT), end_lsn, deadline)
            .await?;
        let state = &mut writer.state;
        let replay_lsn = find_replay_lsn(state)?;
        match step {
            LinkStep::Exported => {}
            LinkStep::AtLimit(lsn) => park_reached_tables(state, due, replay_lsn, lsn),
            LinkStep::Idle => {
                park_reached_tables(state, due, replay_lsn, covered_lsn);
                release_tables(state, replay_lsn);
                self.links = None;
            }
        }
        writer.reload_tables();
        Ok(true)
    }

    /// Replays the links that commit below `due_lsn`. Returns `Idle` once it is at `end_lsn`, and
    /// `Exported` if the deadline comes first.
    async fn replay_links(
        &mut self,
        writer: &mut ExportWriter<'_>,
        due_lsn: Lsn,
        end_lsn: Lsn,
        deadline: TurnDeadline<'_>,
    ) -> Result<LinkStep, Failure> {
        let Some(progress) = writer.state.find_replay() else {
            return Ok(LinkStep::Idle);
        };
        let position = ReadPosition::from_json(&progress.position).map_err(Failure::Definite)?;
        if position.end_lsn() >= end_lsn {
            return Ok(LinkStep::Idle);
        }
        self.links
            .take_if(|links| links.end_lsn() != position.end_lsn());
        let links = match &mut self.links {
            Some(links) => links,
            None => {
                let (config, exported_lsn) = (&self.context.config, progress.exported_lsn);
                writer.commit().await?;
                let reader = TransactionReader::resume(&config.kafka, &position, true).await?;
                let links = LinkExporter::new(self.context, reader, exported_lsn, self.suspect_lsn);
                writer.start_reader(links.end_lsn());
                self.links.insert(links)
            }
        };
        let step = loop {
            match links.export_next(writer, due_lsn).await? {
                LinkStep::Exported if links.end_lsn() >= end_lsn => break LinkStep::Idle,
                LinkStep::Exported => tokio::task::consume_budget().await,
                LinkStep::Idle => tokio::time::sleep(BUSY_POLL).await,
                at_limit => break at_limit,
            }
            if deadline.is_reached() {
                break LinkStep::Exported;
            }
        };
        writer.clear_stop();
        links.commit(writer).await?;
        Ok(step)
    }

    /// The producer keeps trying, so the copy continues once the cause is fixed.
    fn report_failure(&mut self, state: &mut ExportState, failed: &FailedCopy) {
        let failure = &failed.failure;
        if self.retry.reason().is_none() || Instant::now() >= self.retry_at {
            self.context.metrics.retries.inc();
            self.retry_at = Instant::now() + self.retry.failed(failure);
        }
        state.set_stop(ExportStop::new(&failure.stop, !failed.is_stopped));
    }
}

/// The end of the replay's last link, or 0 if no replay is running.
fn find_replay_lsn(state: &ExportState) -> Result<Lsn, Failure> {
    let Some(progress) = state.find_replay() else {
        return Ok(Lsn::INVALID);
    };
    let position = ReadPosition::from_json(&progress.position).map_err(Failure::Definite)?;
    Ok(position.end_lsn())
}

//! Exports tables' existing rows while the other tables continue.
//!
//! A table whose rows are due is *held*: the main reader skips its changes. A second reader replays
//! them from the main topic, with the rows at their snapshot's place. The tables are released when
//! it meets the main reader.
//!
//! Invariants:
//! - A copy is requested only after its table's hold has been committed, and the replay stands
//!   still until all copies are complete. It therefore never passes a snapshot.
//! - The replay never passes the main reader, and both positions are in one record.
//! - No table is held or released inside a split transaction.

use std::time::{Duration, Instant};

use walbraid_reader::error::{Failure, Retry, Transient};
use walbraid_reader::log::transactions::{ReadPosition, TransactionReader};
use walbraid_schemas::Lsn;

use crate::context::SessionContext;
use crate::copies::{CopyExporter, CopyProgress, RowExporter};
use crate::links::{BUSY_POLL, LinkExporter, LinkStep};
use crate::listing::{hold_tables, release_tables};
use crate::state::{ExportState, ExportStop};
use crate::writer::{ExportWriter, ReaderRole};

/// How long each reader has the writer while both have work.
pub(crate) const TURN_TIME: Duration = Duration::from_millis(250);
/// The length of the replay's turns while the main reader pauses.
const SOLE_TURN_TIME: Duration = Duration::from_secs(1);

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
    /// Exists while rows are being written.
    rows: Option<RowExporter>,
    /// Opened when there is a link to replay.
    links: Option<LinkExporter<'a>>,
    state: ReplayState,
    comes_first: bool,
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
            rows: None,
            links: None,
            state: ReplayState::New,
            comes_first: false,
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

    /// Whether a copy has failed, which the stop record then says.
    pub(crate) fn is_obstructed(&self) -> bool {
        self.retry.reason().is_some()
    }

    /// Holds the tables whose rows are due, and works on the held ones for a moment.
    pub(crate) async fn take_turn(
        &mut self,
        writer: &mut ExportWriter<'_>,
        main: &mut LinkExporter<'_>,
    ) -> Result<(), Failure> {
        main.store_position(writer);
        if hold_tables(&mut writer.state, main.end_lsn()) {
            writer.reload_tables();
        }
        let is_needed = writer.state.find_replay().is_some() || self.state == ReplayState::New;
        if !is_needed || writer.state.is_split() {
            return Ok(());
        }
        if writer.state.has_changes() || self.is_busy() && writer.is_open() {
            writer.commit().await?;
        }
        self.comes_first = self.must_come_first(&writer.state);
        writer.set_role(ReaderRole::Replay);
        self.state = self
            .advance(writer, (main.end_lsn(), main.exported_lsn))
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
        (end_lsn, covered_lsn): (Lsn, Lsn),
    ) -> Result<ReplayState, Failure> {
        let time = if self.comes_first {
            SOLE_TURN_TIME
        } else {
            TURN_TIME
        };
        let deadline = Instant::now() + time.min(self.context.config.transaction_timeout / 4);
        if let Some(rows) = &mut self.rows {
            if rows.write_until(writer, deadline).await? {
                self.rows = None;
            }
            return Ok(ReplayState::Busy);
        }
        let progress = self
            .copies
            .poll_copies(&mut writer.state, !self.comes_first)
            .await?;
        if !matches!(progress, CopyProgress::Failed { .. }) {
            self.retry.worked();
        }
        let due_lsn = match progress {
            CopyProgress::DueAt(lsn) => lsn,
            CopyProgress::Incomplete => return Ok(ReplayState::AwaitsCopies),
            CopyProgress::Failed {
                failure,
                is_stopped,
            } => {
                self.report_failure(&mut writer.state, &failure, is_stopped);
                return Ok(ReplayState::AwaitsCopies);
            }
        };
        let mut reached = Lsn::INVALID;
        if due_lsn > reached {
            reached = match self
                .replay_links(writer, (due_lsn, end_lsn), deadline)
                .await?
            {
                LinkStep::AtLimit(lsn) => lsn,
                LinkStep::Idle => covered_lsn,
                LinkStep::Exported => return Ok(ReplayState::Busy),
            };
        }
        if due_lsn <= reached {
            self.rows = self.copies.open_rows(writer, reached).await?;
            return Ok(ReplayState::Busy);
        }
        if release_tables(&mut writer.state) {
            self.links = None;
            // A postponed copy starts the next replay.
            hold_tables(&mut writer.state, end_lsn);
            writer.reload_tables();
        }
        Ok(ReplayState::AwaitsStream)
    }

    /// Replays the links that commit below `due_lsn`. Returns `Idle` once it is at `end_lsn`, and
    /// `Exported` if the deadline comes first.
    async fn replay_links(
        &mut self,
        writer: &mut ExportWriter<'_>,
        (due_lsn, end_lsn): (Lsn, Lsn),
        deadline: Instant,
    ) -> Result<LinkStep, Failure> {
        let Some(progress) = writer.state.find_replay() else {
            return Ok(LinkStep::Idle);
        };
        let position = ReadPosition::from_json(&progress.position).map_err(Failure::Definite)?;
        if position.end_lsn() >= end_lsn {
            return Ok(LinkStep::Idle);
        }
        let links = match &mut self.links {
            Some(links) => links,
            None => {
                let (config, exported_lsn) = (&self.context.config, progress.exported_lsn);
                writer.commit().await?;
                let (source, options) = (&config.source, &config.source_options);
                let reader = TransactionReader::resume(source, options, &position, true).await?;
                let links = LinkExporter::new(self.context, reader, exported_lsn, self.suspect_lsn);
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
            if Instant::now() >= deadline {
                break LinkStep::Exported;
            }
        };
        writer.state.clear_stop();
        links.commit(writer).await?;
        Ok(step)
    }

    /// The producer keeps trying, so the copy continues once the cause is fixed.
    fn report_failure(&mut self, state: &mut ExportState, failure: &Transient, is_stopped: bool) {
        if !self.is_obstructed() || Instant::now() >= self.retry_at {
            self.context.metrics.retries.inc();
            self.retry_at = Instant::now() + self.retry.failed(failure);
        }
        state.set_stop(ExportStop::new(&failure.stop, !is_stopped));
    }
}

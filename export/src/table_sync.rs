//! Requests table copies, and finds the place of their rows in the stream.
//!
//! A table's first rows are due at once, and replace its earlier changes. Rows that are exported
//! again are due at their snapshot's LSN.

mod due;
mod rows;
mod sweep;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use walbraid_kafka::table_sync::Control;
use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table_sync::{Entry, FailureKind, Id, Manifest, Message, TableCopy};
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};

use self::due::{DueCopies, DueCopy};
use self::rows::RowExporter;
use crate::config::ExportConfig;
use crate::encoders::{check_withheld, missing_facts};
use crate::listing::{DueLsns, LATE_ROWS, finish_copy, mark_table};
use crate::state::{CopyState, ExportState};
use crate::stream_filter::refuse_withheld_copy;
use crate::turns::TurnDeadline;
use crate::writer::ExportWriter;

/// How long a copy may take to start before the log says why the export waits.
const NOTICE_DELAY: Duration = Duration::from_secs(10);

const REPEATED_ROWS: &str = "it has no key, and the export of its existing rows had to start again";

/// A copy with more rows is written beside the smaller ones, so that they do not wait for it.
const SMALL_COPY_ROWS: u64 = 100_000;

/// The state of the requested copies.
#[derive(Default)]
pub(crate) struct CopyProgress {
    pub(crate) due: DueLsns,
    /// Whether a copy is neither complete nor has failed.
    pub(crate) is_producer_busy: bool,
    pub(crate) failed: Option<FailedCopy>,
}

/// A copy that the producer cannot make, or that keeps expiring.
pub(crate) struct FailedCopy {
    pub(crate) failure: Transient,
    /// The copy is not attempted again before a restart.
    pub(crate) is_stopped: bool,
}

impl CopyProgress {
    fn add_failure(&mut self, stop: Stop, is_stopped: bool) {
        let failure = Transient {
            cause: Cause::Connection,
            stop,
        };
        self.failed.get_or_insert(FailedCopy {
            failure,
            is_stopped,
        });
    }
}

/// The export's side of the control topic and the snapshot topic.
pub(crate) struct CopyExporter<'a> {
    config: &'a ExportConfig,
    control: Control,
    /// The exporters of the small and of the large copies.
    rows: [Option<RowExporter>; 2],
    /// When the current wait began, unless it has been logged.
    waiting_since: Option<Instant>,
    /// The tables whose last copy lacked something that the producer had withheld.
    withheld: BTreeSet<TableName>,
}

impl<'a> CopyExporter<'a> {
    pub(crate) async fn open(
        config: &'a ExportConfig,
        incarnation: Incarnation,
    ) -> Result<Self, Failure> {
        let topics = config.side_topics();
        topics.create(&config.snapshot).await?;
        Ok(Self {
            config,
            control: Control::open(&topics, incarnation).await?,
            rows: [None, None],
            waiting_since: None,
            withheld: BTreeSet::new(),
        })
    }

    /// Asks the producer to write an inventory to the main topic.
    pub(crate) async fn request_inventory(&mut self) -> Result<(), Failure> {
        let subscriber = self.config.group();
        Ok(self.control.send(&[Message::List { subscriber }]).await?)
    }

    /// Sends the committed state's requests, and releases all others of this export.
    async fn send_requests(&mut self, state: &ExportState) -> Result<(), Failure> {
        let (group, ledger) = (self.config.group(), self.control.ledger());
        let own = ledger.entries().filter(|entry| entry.subscriber == group);
        let unwanted = own.filter(|one| find_request(state, &one.table) != Some(one.request));
        let mut messages = Vec::from_iter(unwanted.map(release));
        for (table, request) in list_requests(state) {
            if ledger.get(request, table).is_none() && !keeps_expiring(state, table) {
                self.waiting_since = Some(Instant::now());
                messages.push(Message::Request {
                    request,
                    subscriber: group.clone(),
                    table: table.clone(),
                });
            }
        }
        Ok(self.control.send(&messages).await?)
    }

    /// Looks at the requested copies without waiting for them. The state must be committed.
    pub(crate) async fn poll_copies(
        &mut self,
        state: &mut ExportState,
    ) -> Result<CopyProgress, Failure> {
        tokio::task::unconstrained(self.control.changed())
            .now_or_never()
            .transpose()?;
        self.send_requests(state).await?;
        let mut progress = CopyProgress::default();
        for (table, request) in Vec::from_iter(list_requests(state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let failure = entry.and_then(|entry| entry.failure.as_ref());
            note_snapshot(state, &table, entry.and_then(|entry| entry.copy.as_ref()));
            if keeps_expiring(state, &table) {
                let mut stop = self.config.side_topics().describe_expiry("exporter");
                stop.message = format!("cannot copy table {table}: {}", stop.message);
                progress.add_failure(stop, true);
            } else if let Some(failure) =
                failure.filter(|one| one.kind != FailureKind::NotPublished)
            {
                let message = format!("cannot copy table {table}: {}", failure.message);
                let kind = if failure.is_stopped() {
                    StopKind::Undecodable
                } else {
                    StopKind::MissingRight
                };
                let mut stop = Stop::new(kind, message);
                stop.hint.clone_from(&failure.hint);
                progress.add_failure(stop, failure.is_stopped());
            } else if failure.is_some() {
                state.change_table(&table).copy = None;
                let release = Message::Release { request, table };
                self.control.send(&[release]).await?;
            } else if let Some((copy, _)) = entry.and_then(find_complete_copy) {
                let due_lsn = find_due_lsn(state, &table, copy);
                progress.due.insert(table, due_lsn);
            } else {
                progress.is_producer_busy = true;
            }
        }
        let is_long = |since: &mut Instant| since.elapsed() > NOTICE_DELAY;
        if progress.is_producer_busy && self.waiting_since.take_if(is_long).is_some() {
            tracing::info!(
                event = "export_awaits_copies",
                "the export is waiting for table copies, which need a running producer and the \
                 end of the publisher's open transactions"
            );
        }
        Ok(progress)
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.rows.iter().any(Option::is_some)
    }

    /// Writes the rows of the tables that are parked at their snapshot, until the deadline. Returns
    /// whether there were any. `is_one_group` keeps small copies together with large ones.
    pub(crate) async fn write_rows(
        &mut self,
        writer: &mut ExportWriter<'_>,
        is_one_group: bool,
        deadline: TurnDeadline<'_>,
    ) -> Result<bool, Failure> {
        let mut has_work = false;
        let mut groups = [DueCopies::new(), DueCopies::new()];
        for (table, request) in Vec::from_iter(list_requests(&writer.state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let Some((copy, manifest)) = entry.and_then(find_complete_copy) else {
                continue;
            };
            let group = usize::from(is_one_group || manifest.rows > SMALL_COPY_ROWS);
            let is_taken = self.rows.iter().flatten().any(|one| one.has_copy(copy.id));
            if is_taken
                || self.rows[group].is_some()
                || !is_at_snapshot(&writer.state, &table, copy)
            {
                continue;
            }
            has_work = true;
            let due = DueCopy {
                table,
                request,
                copy: copy.clone(),
                manifest: manifest.clone(),
                output: None,
            };
            if admit_copy(writer, &due, &mut self.withheld).map_err(Failure::Definite)?
                && begin_copy(writer, &due).await?
            {
                groups[group].insert(copy.id, due);
            }
        }
        writer.reload_tables();
        for (slot, due) in self.rows.iter_mut().zip(groups) {
            if !due.is_empty() {
                let held = self
                    .control
                    .snapshot_offsets(&self.config.side_topics())
                    .await?;
                let ends = held.iter().map(|range| range.end).collect();
                *slot = Some(RowExporter::new(due, ends));
            }
        }
        let count = self.rows.iter().flatten().count().max(1);
        let share = deadline.measure_remaining_time() / count as u32;
        for slot in &mut self.rows {
            let Some(rows) = slot else { continue };
            has_work = true;
            if rows.write_until(writer, deadline.begin_step(share)).await? {
                *slot = None;
            }
        }
        Ok(has_work)
    }
}

/// Whether the copy has all that the events need. One that has not may be from a producer with
/// earlier settings, so it is requested once more.
fn admit_copy(
    writer: &mut ExportWriter<'_>,
    due: &DueCopy,
    renewed: &mut BTreeSet<TableName>,
) -> Result<bool, Stop> {
    let (definition, facts) = (&due.copy.definition, due.copy.facts.as_deref());
    let withheld = facts.and_then(|facts| writer.config.find_withheld(definition, facts));
    let (Some(what), Some(facts)) = (withheld, facts) else {
        renewed.remove(&due.table);
        return Ok(true);
    };
    check_withheld(&mut writer.state, writer.config, definition, facts)?;
    if !renewed.insert(due.table.clone()) {
        return Err(refuse_withheld_copy(&due.table, &what));
    }
    request_again(&mut writer.state, &due.table);
    Ok(false)
}

fn note_snapshot(state: &mut ExportState, table: &TableName, copy: Option<&TableCopy>) {
    let lsn = copy.map(|copy| copy.lsn);
    // Each call of `change_table` causes a write of the table's state.
    if find_copy(state, table).is_some_and(|known| known.snapshot_lsn != lsn)
        && let Some(known) = &mut state.change_table(table).copy
    {
        known.snapshot_lsn = lsn;
    }
}

fn is_at_snapshot(state: &ExportState, table: &TableName, copy: &TableCopy) -> bool {
    let hold = state.tables().get(table).and_then(|one| one.hold.as_ref());
    hold.is_some_and(|hold| hold.is_parked && hold.lsn >= find_due_lsn(state, table, copy))
}

/// Records the copy whose rows come next. Returns false if it has nothing to write.
async fn begin_copy(writer: &mut ExportWriter<'_>, due: &DueCopy) -> Result<bool, Failure> {
    let table = &due.table;
    let state = &mut writer.state;
    if due.copy.facts.is_none() {
        // The next start needs a copy from a producer that serves an export.
        request_again(state, table);
        writer.commit().await?;
        return Err(Failure::Definite(missing_facts(&due.copy.definition)));
    }
    let id = due.copy.id.to_string();
    let is_new = find_copy(state, table).is_some_and(|one| one.copy != id);
    if is_new {
        mark_repeated_rows(state, table);
    }
    let is_first = find_due_lsn(state, table, &due.copy).is_invalid();
    let entry = state.change_table(table);
    entry.rows_lsn = Some(due.copy.lsn);
    if is_first {
        entry.copied_lsn = due.copy.lsn;
    }
    if let Some(copy) = entry.copy.as_mut().filter(|_| is_new) {
        copy.copy = id;
        copy.rows = 0;
        copy.chunks.clear();
        copy.split_chunks.clear();
        copy.sweep = None;
        let repeats_inserts = !is_first && !copy.is_repair && due.manifest.rows > 0;
        if repeats_inserts && entry.has_events && entry.find_key() == Some(&[]) {
            mark_table(state, table, LATE_ROWS);
        }
    }
    let has_work = due.manifest.chunks > 0 || due.needs_sweep(writer);
    if !has_work {
        finish_copy(&mut writer.state, table);
    }
    Ok(has_work)
}

fn find_copy<'s>(state: &'s ExportState, table: &TableName) -> Option<&'s CopyState> {
    state.tables().get(table)?.find_due_copy()
}

fn keeps_expiring(state: &ExportState, table: &TableName) -> bool {
    find_copy(state, table).is_some_and(CopyState::keeps_expiring)
}

fn find_request(state: &ExportState, table: &TableName) -> Option<Id> {
    find_copy(state, table)?.request.parse().ok()
}

fn list_requests(state: &ExportState) -> impl Iterator<Item = (&TableName, Id)> {
    let tables = state.tables().iter();
    tables.filter_map(|(table, one)| Some((table, one.find_due_copy()?.request.parse().ok()?)))
}

fn to_owned((table, request): (&TableName, Id)) -> (TableName, Id) {
    (table.clone(), request)
}

fn find_complete_copy(entry: &Entry) -> Option<(&TableCopy, &Manifest)> {
    entry.copy.as_ref().zip(entry.manifest.as_ref())
}

/// If rows of an earlier snapshot have been written, the changes since then must precede these.
fn find_due_lsn(state: &ExportState, table: &TableName, copy: &TableCopy) -> Lsn {
    let is_first = state.tables().get(table).is_some_and(|one| {
        let has_other_rows = !one.copied_lsn.is_invalid() && one.copied_lsn != copy.lsn;
        one.copy.as_ref().is_some_and(|state| state.is_first) && !has_other_rows
    });
    if is_first { Lsn::INVALID } else { copy.lsn }
}

/// Marks a table without a key whose copy is given up. The next copy repeats the rows that have
/// been written. In place of a first copy, it also repeats the inserts between the two snapshots.
/// A repair needs no mark, because its next sweep covers those rows.
fn mark_repeated_rows(state: &mut ExportState, table: &TableName) {
    let has_begun = |copy: &CopyState| {
        copy.sweep.is_none() && (copy.rows > 0 || copy.is_first && !copy.copy.is_empty())
    };
    let entry = state.change_table(table);
    if entry.has_events && !entry.has_key() && entry.copy.as_ref().is_some_and(has_begun) {
        mark_table(state, table, REPEATED_ROWS);
    }
}

fn request_again<'s>(state: &'s mut ExportState, table: &TableName) -> &'s mut CopyState {
    mark_repeated_rows(state, table);
    let entry = state.change_table(table);
    let copy = entry.copy.take().unwrap_or_default();
    if copy.is_first && !entry.has_events {
        entry.copied_lsn = Lsn::INVALID;
    }
    let mut next = copy.renew(copy.is_first);
    next.expired_copies = copy.expired_copies;
    entry.copy.insert(next)
}

fn release(entry: &Entry) -> Message {
    Message::Release {
        request: entry.request,
        table: entry.table.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_copy_follows_the_changes_since_the_first_and_marks_a_table_without_a_key() {
        let table = TableName::new("public", "t");
        for case @ (has_key, has_events, is_first, id, rows, is_marked) in [
            (true, true, true, "a", 5, false),
            (false, true, true, "a", 5, true),
            (false, true, false, "a", 5, true),
            (false, true, true, "a", 0, true),
            (false, true, false, "a", 0, false),
            (false, true, true, "", 0, false),
            (false, false, true, "a", 0, false),
        ] {
            let copy = CopyState {
                copy: id.to_owned(),
                rows,
                ..CopyState::request(is_first)
            };
            let mut state = ExportState::default();
            let entry = state.change_table(&table);
            entry.has_events = has_events;
            entry.copied_lsn = Lsn(7);
            entry.schemas.key = Some(Vec::from_iter(has_key.then(|| "id".to_owned())));
            entry.copy = Some(copy);
            request_again(&mut state, &table);
            let entry = state.change_table(&table);
            assert_eq!(entry.mark.is_some(), is_marked, "{case:?}");
            assert_eq!(entry.copied_lsn == Lsn(7), has_events, "{case:?}");
        }
    }
}

//! Requests table copies, and finds the place of their rows in the stream.
//!
//! A table's first rows are due at once, and replace its earlier changes. Rows that are exported
//! again are due at their snapshot's LSN.

mod rows;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use walbraid_kafka::snapshot::{ChunkReader, Control};
use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::snapshot::{Entry, FailureKind, Id, Manifest, Message, TableCopy};
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};

use self::rows::DueCopy;
pub(crate) use self::rows::RowExporter;
use crate::config::ExportConfig;
use crate::encoders::missing_facts;
use crate::links::NO_LIMIT;
use crate::listing::mark_after_events;
use crate::state::{CopyState, ExportState};
use crate::writer::ExportWriter;

/// How long a copy may take to start before the log says why the export waits.
const NOTICE_DELAY: Duration = Duration::from_secs(10);

const REPEATED_ROWS: &str = "it has no key, and the export of its existing rows had to start again";

/// The state of the requested copies.
pub(crate) enum CopyProgress {
    Incomplete,
    /// The producer cannot make one of them, or it keeps expiring.
    Failed {
        failure: Transient,
        /// The copy is not attempted again before a restart.
        is_stopped: bool,
    },
    /// All are complete, and the next rows are due at this LSN. It is 0 for a table's first rows.
    DueAt(Lsn),
}

/// The export's side of the control topic and the snapshot topic.
pub(crate) struct CopyExporter<'a> {
    config: &'a ExportConfig,
    control: Control,
    /// When the current wait began, unless it has been logged.
    waiting_since: Option<Instant>,
}

impl<'a> CopyExporter<'a> {
    pub(crate) async fn open(
        config: &'a ExportConfig,
        incarnation: Incarnation,
    ) -> Result<Self, Failure> {
        let topics = config.side_topics();
        topics.create(&config.source_options.snapshot).await?;
        Ok(Self {
            config,
            control: Control::open(&topics, incarnation).await?,
            waiting_since: None,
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
    /// With `may_postpone`, failed copies do not keep the others waiting.
    pub(crate) async fn poll_copies(
        &mut self,
        state: &mut ExportState,
        may_postpone: bool,
    ) -> Result<CopyProgress, Failure> {
        tokio::task::unconstrained(self.control.changed())
            .now_or_never()
            .transpose()?;
        self.send_requests(state).await?;
        let (mut due, mut is_complete) = (NO_LIMIT, true);
        let mut failed = Vec::new();
        for (table, request) in Vec::from_iter(list_requests(state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let failure = entry.and_then(|entry| entry.failure.as_ref());
            if keeps_expiring(state, &table) {
                let mut stop = self.config.side_topics().describe_expiry("exporter");
                stop.message = format!("cannot copy table {table}: {}", stop.message);
                failed.push((table, stop, true));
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
                failed.push((table, stop, failure.is_stopped()));
            } else if failure.is_some() {
                // The next call releases the request.
                (state.change_table(&table).copy, is_complete) = (None, false);
            } else if let Some((copy, _)) = entry.and_then(find_complete_copy) {
                due = due.min(find_due_lsn(state, &table, copy));
            } else {
                is_complete = false;
            }
        }
        if let Some((_, stop, is_stopped)) = failed.first() {
            let held = state.tables().values().filter(|one| one.hold.is_some());
            if may_postpone && held.count() > failed.len() && is_complete {
                for (table, ..) in &failed {
                    request_again(state, table).is_postponed = true;
                }
            }
            let (cause, stop) = (Cause::Connection, stop.clone());
            return Ok(CopyProgress::Failed {
                failure: Transient { cause, stop },
                is_stopped: *is_stopped,
            });
        }
        if is_complete {
            return Ok(CopyProgress::DueAt(due));
        }
        if self
            .waiting_since
            .take_if(|since| since.elapsed() > NOTICE_DELAY)
            .is_some()
        {
            tracing::info!(
                event = "export_awaits_copies",
                "the export is waiting for table copies, which need a running producer and the \
                 end of the publisher's open transactions"
            );
        }
        Ok(CopyProgress::Incomplete)
    }

    /// An exporter for the rows that are due at `reached`, if there are any.
    pub(crate) async fn open_rows(
        &mut self,
        writer: &mut ExportWriter<'_>,
        reached: Lsn,
    ) -> Result<Option<RowExporter>, Failure> {
        let due = self.take_due_copies(writer, reached).await?;
        writer.reload_tables();
        if due.is_empty() {
            return Ok(None);
        }
        let topics = self.config.side_topics();
        let held = self.control.snapshot_offsets(&topics).await?;
        let spans = || due.values().flat_map(|one| &one.manifest.spans);
        let first_offset = |(partition, end): (i32, i64)| {
            let own = spans().filter(|span| span.partition == partition);
            own.map(|span| span.first).min().unwrap_or(end)
        };
        let ends = (0..).zip(held.iter().map(|range| range.end));
        let offsets = Vec::from_iter(ends.map(first_offset));
        let properties = &self.config.source.kafka.properties;
        let reader = ChunkReader::open_with(&topics, &offsets, properties).await?;
        Ok(Some(RowExporter::new(reader, due)))
    }

    /// The copies with rows, by id. Empty ones are finished here.
    async fn take_due_copies(
        &mut self,
        writer: &mut ExportWriter<'_>,
        reached: Lsn,
    ) -> Result<HashMap<Id, DueCopy>, Failure> {
        let mut due = HashMap::new();
        for (table, request) in Vec::from_iter(list_requests(&writer.state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let Some((copy, manifest)) = entry.and_then(find_complete_copy) else {
                continue;
            };
            let due_lsn = find_due_lsn(&writer.state, &table, copy);
            if due_lsn > reached {
                continue;
            }
            if copy.facts.is_none() {
                // The next start needs a copy from a producer that serves an export.
                request_again(&mut writer.state, &table);
                writer.commit().await?;
                return Err(Failure::Definite(missing_facts(&copy.definition)));
            }
            if find_copy(&writer.state, &table).is_some_and(|one| one.copy != copy.id.to_string()) {
                mark_repeated_rows(&mut writer.state, &table);
            }
            if due_lsn.is_invalid() {
                writer.state.change_table(&table).copied_lsn = copy.lsn;
            }
            let state = &mut writer.state.change_table(&table).copy;
            state.take_if(|_| manifest.chunks == 0);
            let Some(state) = state else { continue };
            if state.copy != copy.id.to_string() {
                (state.copy, state.chunks, state.rows) = (copy.id.to_string(), Vec::new(), 0);
                state.split_chunks.clear();
            }
            let (copy, manifest, output) = (copy.clone(), manifest.clone(), None);
            due.insert(
                copy.id,
                DueCopy {
                    table,
                    request,
                    copy,
                    manifest,
                    output,
                },
            );
        }
        Ok(due)
    }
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
fn mark_repeated_rows(state: &mut ExportState, table: &TableName) {
    let has_begun = |copy: &CopyState| copy.rows > 0 || copy.is_first && !copy.copy.is_empty();
    let entry = state.change_table(table);
    if entry.has_events && !entry.has_key() && entry.copy.as_ref().is_some_and(has_begun) {
        mark_after_events(state, table, REPEATED_ROWS);
    }
}

fn request_again<'s>(state: &'s mut ExportState, table: &TableName) -> &'s mut CopyState {
    mark_repeated_rows(state, table);
    let entry = state.change_table(table);
    let copy = entry.copy.take().unwrap_or_default();
    if copy.is_first && !entry.has_events {
        entry.copied_lsn = Lsn::INVALID;
    }
    let mut next = CopyState::request(copy.is_first);
    next.expired_copies = copy.expired_copies;
    if entry.schemas.repair_request == Some(copy.request) {
        entry.schemas.repair_request = Some(next.request.clone());
    }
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
            entry.schemas.repair_request = Some(copy.request.clone());
            entry.copy = Some(copy);
            let request = request_again(&mut state, &table).request.clone();
            let entry = state.change_table(&table);
            assert_eq!(entry.mark.is_some(), is_marked, "{case:?}");
            assert_eq!(entry.copied_lsn == Lsn(7), has_events, "{case:?}");
            assert_eq!(entry.schemas.repair_request, Some(request));
        }
    }
}

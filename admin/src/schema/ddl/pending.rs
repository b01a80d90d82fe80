//! Tells the stream's unfinished work from differences that will stay.
//!
//! A command starts a [`PendingProbe`] before it reads the servers, and finishes it afterwards. So
//! work that begins or ends in between counts too. Invariant: nothing is pending in a stream that
//! was caught up, without a copy or a deferred statement, for that whole time.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_catalog::{DifferenceKind, ObjectKind, SchemaDifference};
use walbraid_consumer::table_sync;
use walbraid_producer::inspect;
use walbraid_reader::error::Failure;
use walbraid_reader::log::transactions::{Start, TransactionReader};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{LinkKind, Lsn, Stop};
use walbraid_subscriber::hold;
use walbraid_subscriber::store::streams::{self, Stream};

use super::catch_up::{catch_up, read_last_change};
use crate::config::Config;
use crate::schema::schema_diff::DifferenceWatcher;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::subscriber::marks;
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::servers::table_sync::copy_targets::{count, list};
use crate::stream::stream_state::{BacklogFinding, SlotState, poll_within};
use crate::text::count_of;

/// The advice that goes with pending work.
pub const PENDING_HINT: &str = "Look again once `walbraid wait` has returned.";

/// How long a running stream gets to catch up, and then its producer alone.
const CATCH_UP: Duration = Duration::from_secs(3);
const SLOT_POLL: Duration = Duration::from_millis(50);

/// A backlog that cannot be read in this time may hold a schema change.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

const INVALID_INDEXES: &str = "
SELECT c.oid::regclass::text, n.nspname::text, c.relname::text, c.relkind = 'I'
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
JOIN pg_namespace n ON n.oid = c.relnamespace WHERE NOT i.indisvalid";

/// The work that the stream will do by itself. Failed work is not part of it.
#[derive(Default)]
pub struct PendingWork {
    /// The servers may have been read on different sides of a schema change.
    pub(crate) has_schema_changes: bool,
    /// The stream was seen to apply everything that the publisher had committed.
    pub(crate) is_caught_up: bool,
    /// The tables that are being copied, or will be.
    pub(crate) tables: BTreeSet<String>,
    /// The ids of the deferred statements, without the index builds.
    statements: BTreeSet<i32>,
    /// The indexes that are built beside the stream, each with the id of its statement.
    builds: BTreeSet<(TableName, i32)>,
}

/// The state of the stream before the servers are read.
pub struct PendingProbe {
    work: PendingWork,
    /// `None` if no schema change can arrive.
    last_change: Option<Option<PgLsn>>,
}

impl PendingProbe {
    /// If the stream's state cannot be read, nothing is pending. Other checks report that.
    pub async fn start(config: &Config, subscriber: &Session) -> Self {
        let (mut work, mut last_change) = (PendingWork::default(), None);
        if config.consumer.replication.replicates_ddl {
            last_change = read_last_change(config, subscriber).await.ok();
        }
        work.add_copies(config, subscriber).await;
        Self { work, last_change }
    }

    /// It waits for the stream only if the servers differ.
    pub async fn finish(
        self,
        config: &Config,
        (publisher, subscriber): (&Session, &Session),
        has_differences: bool,
    ) -> PendingWork {
        let mut work = self.work;
        if let Some(before) = self.last_change.filter(|_| has_differences)
            && let Ok(stream) = streams::require(subscriber, &config.stream).await
        {
            let outcome = catch_up(config, publisher, subscriber, CATCH_UP).await;
            work.is_caught_up = matches!(outcome, Ok(Some(true)));
            let is_on_its_way = !work.is_caught_up && {
                let sessions = (publisher, subscriber);
                let search = search_backlog(config, sessions, &stream, BacklogSearch::Brief);
                Box::pin(search).await.unwrap_or(true)
            };
            let after = read_last_change(config, subscriber).await;
            work.has_schema_changes = is_on_its_way || after.is_ok_and(|after| after != before);
        }
        work.add_copies(config, subscriber).await;
        work
    }
}

impl PendingWork {
    /// Adds the unfinished copies and deferred statements.
    pub(crate) async fn add_copies(&mut self, config: &Config, subscriber: &Session) {
        let Ok(progress) = CopyProgress::read_unfinished(subscriber, &config.stream).await else {
            return;
        };
        let copies = progress.tables.iter().filter(|one| one.error.is_none());
        self.tables.extend(copies.map(|one| one.table.to_string()));
        for one in progress.statements {
            match (one.error, one.index) {
                (Some(_), _) => {}
                (None, Some(index)) => _ = self.builds.insert((index, one.id)),
                (None, None) => _ = self.statements.insert(one.id),
            }
        }
    }

    /// Adds the marked tables whose copies have yet to start. This reads the publisher's inventory.
    pub(crate) async fn add_due_copies(&mut self, config: &Config, subscriber: &Session) {
        let marks = marks::read(config, subscriber).await;
        let Ok(progress) = CopyProgress::read_unfinished(subscriber, &config.stream).await else {
            return;
        };
        for mark in marks.unwrap_or_default() {
            let mut failing = progress.tables.iter().filter(|one| one.error.is_some());
            if table_sync::is_copied_automatically(&mark, &config.consumer.replication)
                && failing.all(|one| one.table != mark.table)
            {
                self.tables.insert(mark.table.to_string());
            }
        }
    }

    /// The ids of the deferred statements that will run.
    pub(crate) fn list_statements(&self) -> impl Iterator<Item = i32> {
        let builds = self.builds.iter().map(|(_, id)| id);
        self.statements.iter().chain(builds).copied()
    }

    /// The subscriber's invalid indexes that this work completes, each also as a `regclass`. A
    /// partitioned index is invalid until its partitions have theirs.
    pub(crate) async fn find_unfinished_indexes(
        &self,
        subscriber: &Session,
    ) -> Result<Vec<(TableName, String)>, Stop> {
        if self.list_statements().next().is_none() {
            return Ok(Vec::new());
        }
        let select = |row: &Row| {
            let name = TableName::new(row.get::<_, &str>(1), row.get::<_, &str>(2));
            let is_built = self.builds.iter().any(|(index, _)| *index == name);
            (is_built || row.get::<_, bool>(3)).then(|| (name, row.get::<_, String>(0)))
        };
        let rows = subscriber.fetch_all(INVALID_INDEXES, &[]).await?;
        Ok(rows.iter().filter_map(select).collect())
    }

    /// Whether this work may remove the difference.
    pub fn explains(&self, difference: &SchemaDifference) -> bool {
        self.may_change(difference.object.kind, difference.kind)
    }

    fn may_change(&self, object: ObjectKind, difference: DifferenceKind) -> bool {
        use ObjectKind::{
            Column, Constraint, ForeignKey, Index, MaterializedView, Policy, Rule, Statistics,
            Table, Trigger, View,
        };
        let has_statements = !self.statements.is_empty();
        self.has_schema_changes
            || match (difference, object) {
                (DifferenceKind::Extra, _) => false,
                (_, Index | Constraint) => has_statements || !self.builds.is_empty(),
                (_, ForeignKey | Trigger | Rule | Policy | Statistics)
                | (DifferenceKind::Changed, Table | Column | View | MaterializedView) => {
                    has_statements
                }
                _ => false,
            }
    }

    /// Names the work, and counts the findings that it stands for.
    pub fn describe(&self, findings: usize) -> String {
        let findings = count_of(findings, "difference");
        format!("the stream's unfinished work may remove {findings}: {self}")
    }
}

impl fmt::Display for PendingWork {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let indexes = Vec::from_iter(self.builds.iter().map(|(index, _)| index));
        let parts = [
            (self.has_schema_changes).then(|| "changes that can alter the schema".to_owned()),
            (!self.tables.is_empty()).then(|| format!("the copy of {}", count(self.tables.len()))),
            (!self.statements.is_empty())
                .then(|| count_of(self.statements.len(), "index or constraint statement")),
            (!indexes.is_empty()).then(|| format!("the build of index {}", list(&indexes))),
        ];
        formatter.write_str(&Vec::from_iter(parts.into_iter().flatten()).join("; "))
    }
}

/// The differences that will stay, and the description of the work that may remove the others.
pub async fn watch_differences(
    config: &Config,
    watcher: &mut DifferenceWatcher,
    application: &str,
) -> Result<(Vec<SchemaDifference>, Option<String>), Stop> {
    let subscriber = session::subscriber(config, application).await?;
    let probe = PendingProbe::start(config, &subscriber).await;
    let mut differences = watcher.list_differences(config, application).await?;
    let all = differences.len();
    if all == 0 {
        return Ok((differences, None));
    }
    let publisher = session::publisher(config, application).await?;
    let work = probe.finish(config, (&publisher, &subscriber), true).await;
    differences.retain(|one| !work.explains(one));
    let explained = all - differences.len();
    let description = (explained > 0).then(|| work.describe(explained));
    Ok((differences, description))
}

/// Gives a running stream some time to apply the schema changes that were committed so far.
pub async fn await_schema_changes(config: &Config, application: &str, timeout: Duration) {
    if config.consumer.replication.replicates_ddl
        && !config.consumer.replication.is_delayed()
        && let Ok(publisher) = session::primary(config, application).await
        && let Ok(subscriber) = session::subscriber(config, application).await
    {
        // Other checks report a stream whose state cannot be read.
        let _ = catch_up(config, &publisher, &subscriber, timeout).await;
    }
}

/// How far [`search_backlog`] goes before it assumes a schema change.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum BacklogSearch {
    /// Reads the topic for a limited time. The slot is not decoded, because that would keep a
    /// starting producer from it.
    Brief,
    /// Reads the whole backlog in the topic, and decodes a slot that no producer reads.
    Thorough,
}

/// Whether the slot or the topic may hold a schema change that the subscriber has yet to apply.
pub(crate) async fn search_backlog(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    stream: &Stream,
    search: BacklogSearch,
) -> Result<bool, Stop> {
    let end = inspect::committed_lsn(publisher).await;
    let end = end.or_stop("publisher")?;
    let applied = read_applied(subscriber, stream).await?;
    inspect::request_heartbeat(publisher).await;
    // The slot comes first: what has left it since is found in the topic.
    let is_slot_clear = poll_within(CATCH_UP, SLOT_POLL, async || {
        let slot = SlotState::read(config, publisher, &stream.slot).await?;
        if slot.is_read() || search == BacklogSearch::Brief {
            let has_passed = slot.confirmed_lsn() >= Some(end);
            return Ok((has_passed || !slot.is_read()).then_some(has_passed));
        }
        let found = Box::pin(slot.peek(config, publisher, applied, CATCH_UP)).await?;
        Ok(Some(matches!(found, None | Some(BacklogFinding::Lost(_)))))
    });
    if is_slot_clear.await? != Some(true) {
        return Ok(true);
    }
    let read = topic_holds_schema_changes(config, applied, end);
    match search {
        BacklogSearch::Brief => timeout(SEARCH_TIME_MAX, read).await.unwrap_or(Ok(true)),
        BacklogSearch::Thorough => read.await,
    }
}

/// Whether the topic may hold a schema change after `applied`, up to `end`.
async fn topic_holds_schema_changes(config: &Config, applied: Lsn, end: Lsn) -> Result<bool, Stop> {
    let mut tail = open_tail(config, applied).await?;
    while let Some(tail) = &mut tail
        && let Some(piece) = tail.next_piece().await?
        && piece.part.commit_lsn <= end
    {
        // The PREPARE with the schema changes can precede the applied position.
        if matches!(piece.part.kind, LinkKind::Ddl | LinkKind::CommitPrepared) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The position up to which all lanes have applied the stream.
pub(crate) async fn read_applied(subscriber: &Session, stream: &Stream) -> Result<Lsn, Stop> {
    let progress = hold::progress(subscriber, &stream.name).await;
    let applied = progress.or_stop("subscriber")?.into_values().min();
    Ok(applied.unwrap_or(stream.start_lsn))
}

/// Reads the transactions that are in the topic after a position.
pub(crate) async fn open_tail(
    config: &Config,
    after: Lsn,
) -> Result<Option<TransactionReader>, Failure> {
    let start = Start::Lsn(Lsn(after.0 + 1));
    TransactionReader::open(&config.consumer.kafka, start, false).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_explains_only_the_differences_that_it_can_remove() {
        use DifferenceKind::{Changed, Extra, Missing};
        use ObjectKind::{Column, ForeignKey, Index, Table};
        let differences = [
            (Index, Missing),
            (ForeignKey, Missing),
            (Table, Changed),
            (Column, Missing),
            (Index, Extra),
        ];
        let check = |add: fn(&mut PendingWork), explained: usize, text: &str| {
            let mut work = PendingWork::default();
            add(&mut work);
            for (place, (object, kind)) in differences.into_iter().enumerate() {
                let expected = place < explained;
                assert_eq!(work.may_change(object, kind), expected, "{work}: {place}");
            }
            assert_eq!(work.to_string(), text);
        };
        check(|_| {}, 0, "");
        check(
            |work| _ = work.tables.insert("s.t".to_owned()),
            0,
            "the copy of 1 table",
        );
        check(
            |work| _ = work.builds.insert((TableName::new("s", "i"), 1)),
            1,
            "the build of index s.i",
        );
        check(
            |work| _ = work.statements.insert(1),
            3,
            "1 index or constraint statement",
        );
        check(
            |work| work.has_schema_changes = true,
            5,
            "changes that can alter the schema",
        );
    }
}

//! The progress of a subscriber's table copies, for `status` and `wait`.

mod index;

use indicatif::{DecimalBytes, HumanCount, HumanDuration};
use walbraid_consumer::table_sync::index_builds::read_pending_indexes;
use walbraid_consumer::table_sync::{self, Deferred, Progress, State};
use walbraid_schemas::Stop;
use walbraid_subscriber::store::reports::count_refreshes;
use walbraid_subscriber::store::table_sync::read_unready_progress;

use self::index::IndexProgress;
use crate::servers::session::Session;

/// Every table that was ever requested, and the schema statements that have yet to run.
#[derive(Default)]
pub struct CopyProgress {
    pub tables: Vec<Progress>,
    /// The number of ready tables that are counted, but not in `tables`.
    pub omitted: usize,
    pub statements: Vec<Deferred>,
    /// The indexes that some of those statements build beside the stream.
    pub indexes: Vec<IndexProgress>,
    /// The number of materialized views that await a refresh.
    pub refreshes: usize,
}

impl CopyProgress {
    pub async fn read(subscriber: &Session, stream: &str) -> Result<Self, Stop> {
        let tables = table_sync::read(subscriber, stream).await?;
        Self::add_statements(subscriber, stream, tables).await
    }

    /// Like [`Self::read`], without the tables that are ready.
    pub(crate) async fn read_unfinished(subscriber: &Session, stream: &str) -> Result<Self, Stop> {
        let tables = read_unready_progress(subscriber, stream).await?;
        Self::add_statements(subscriber, stream, tables).await
    }

    async fn add_statements(
        subscriber: &Session,
        stream: &str,
        tables: Vec<Progress>,
    ) -> Result<Self, Stop> {
        let statements = table_sync::deferred(subscriber, stream).await?;
        let mut indexes = Vec::new();
        if statements.iter().any(|one| one.index.is_some()) {
            for pending in read_pending_indexes(subscriber, stream).await? {
                indexes.push(IndexProgress::read(subscriber, pending).await?);
            }
        }
        Ok(Self {
            tables,
            omitted: 0,
            statements,
            indexes,
            refreshes: count_refreshes(subscriber, stream).await?,
        })
    }

    /// The number of tables, with the omitted ones.
    pub(crate) fn count_tables(&self) -> usize {
        self.tables.len() + self.omitted
    }

    /// The tables that are not ready: those with an error first, those not started last.
    pub fn unfinished(&self) -> Vec<&Progress> {
        let mut tables: Vec<_> = self
            .tables
            .iter()
            .filter(|one| one.state != State::Ready)
            .collect();
        tables.sort_by_key(|one| {
            (
                one.error.is_none(),
                one.state == State::Pending,
                one.rows == 0,
            )
        });
        tables
    }

    /// Whether a table is not ready, or a statement or a refresh has yet to run.
    pub(crate) fn has_work(&self) -> bool {
        self.tables.iter().any(|one| one.state != State::Ready)
            || self.statements_left() + self.refreshes > 0
    }

    /// The number of statements that have neither run nor failed.
    pub(crate) fn statements_left(&self) -> usize {
        self.statements
            .iter()
            .filter(|one| one.error.is_none())
            .count()
    }

    /// A message for each statement that failed.
    pub fn failed_statements(&self) -> impl Iterator<Item = String> {
        self.statements.iter().filter_map(|one| {
            let (statement, error) = (one.statement.trim(), one.error.as_ref()?);
            Some(format!(
                "a deferred schema statement failed: {error}: {statement}"
            ))
        })
    }

    /// Such as "3 of 5 copies finished". A table that replicated DDL creates has no copy.
    pub fn summary(&self) -> String {
        let all = self.count_tables();
        let ready = format!("{} of {all} copies finished", all - self.unfinished().len());
        match self.statements_left() {
            0 => ready,
            left => format!("{ready}, {left} index and constraint statements left"),
        }
    }
}

/// One table's name, state, rows, bytes, time left and last error.
pub fn describe(table: &Progress) -> String {
    let state = describe_state(table);
    match &table.error {
        Some(error) => format!("{state}, last error: {error}"),
        None => state,
    }
}

/// Like [`describe`], without the error.
pub(crate) fn describe_state(table: &Progress) -> String {
    let mut text = format!("{} {}", table.table, table.state.name());
    if table.state != State::Pending {
        text += &format!(", {}", HumanCount(table.rows));
        if let Some(total) = table.rows_total.filter(|total| *total > table.rows) {
            text += &format!(" of about {}", HumanCount(total));
        }
        text += &format!(" rows, {}", DecimalBytes(table.bytes));
    }
    if let Some(left) = table.time_left.filter(|_| table.state == State::Copying) {
        text += &format!(", {} left", HumanDuration(left));
    }
    text
}

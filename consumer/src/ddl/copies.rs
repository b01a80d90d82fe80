//! Keeps the table copies and the marks in step with a transaction's schema changes.
//!
//! The loader locks a table before its row in `walbraid.table_sync`. These rows are therefore
//! written last, just before the commit.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::mark_cause::MarkCause;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::out_of_sync::{self, Mark};
use walbraid_subscriber::store::marks::copies::{forget_table, rename_schema, rename_table};
use walbraid_subscriber::store::table_sync::{self, Reason, filled, steps};

use super::context::DdlContext;
use super::describe::quote_table;
use crate::table_sync::{OtherWriter, OtherWriters};

/// A change to the names under which copies and marks are stored.
enum NameChange {
    Forget(TableName),
    Leave(TableName),
    Table(TableName, TableName),
    Schema(String, String),
}

/// The copies of one transaction. Tables are named as their rows are published.
pub(super) struct CopyLedger {
    /// The tables whose copy was in progress.
    unready: BTreeSet<TableName>,
    /// The tables that are copied after the commit, each with the reason. Their rows in this
    /// transaction are left out.
    stale: BTreeMap<TableName, &'static str>,
    marks: Vec<Mark>,
    names: Vec<NameChange>,
    writers: Option<OtherWriters>,
}

impl CopyLedger {
    pub(super) async fn read(session: &Session, stream: &str) -> Result<Self, Failure> {
        Ok(Self {
            unready: table_sync::list_unready(session, stream).await?,
            stale: BTreeMap::new(),
            marks: Vec::new(),
            names: Vec::new(),
            writers: None,
        })
    }

    /// Whether the table's rows are not the publisher's, and a copy will replace them.
    pub(super) fn is_unready(&self, table: &TableName) -> bool {
        self.unready.contains(table) || self.stale.contains_key(table)
    }

    /// Whether the table is copied after the commit, so that its rows can be left out.
    pub(super) fn is_stale(&self, table: &TableName) -> bool {
        self.stale.contains_key(table)
    }

    pub(super) fn has_unready(&self) -> bool {
        !(self.unready.is_empty() && self.stale.is_empty())
    }

    /// Starts the table's copy again if one is in progress. Returns whether one is.
    pub(super) fn restart(&mut self, table: &TableName) -> bool {
        if self.unready.contains(table) {
            self.stale.entry(table.clone()).or_default();
        }
        self.is_unready(table)
    }

    pub(super) fn restart_all(&mut self) {
        for table in self.unready.clone() {
            self.restart(&table);
        }
    }

    /// The other writers, which are read once for the transaction.
    pub(super) async fn read_writers(
        &mut self,
        session: &Session,
        context: &DdlContext,
    ) -> Result<&mut OtherWriters, Failure> {
        let writers = match self.writers.take() {
            Some(writers) => writers,
            None => OtherWriters::read(session, &context.config.stream, &context.options).await?,
        };
        Ok(self.writers.insert(writers))
    }

    /// Another stream fills the table, which it may have created after the writers were read.
    pub(super) fn note_writer(&mut self, table: &TableName, stream: &str) {
        if let Some(writers) = &mut self.writers {
            writers.add([table.clone()], &OtherWriter::Stream(stream.to_owned()));
        }
    }

    /// Whether a copy may replace the table's rows without a user's request.
    pub(super) async fn may_replace(
        &mut self,
        session: &Session,
        context: &DdlContext,
        table: &TableName,
    ) -> Result<bool, Failure> {
        if !context.options.snapshot.initial {
            return Ok(false);
        }
        let writers = self.read_writers(session, context).await?;
        Ok((writers.examine(session, table, &context.options).await?).is_none())
    }

    /// Has the table copied. One that others write to is only marked.
    pub(super) async fn request(
        &mut self,
        session: &Session,
        context: &DdlContext,
        table: &TableName,
        reason: &'static str,
    ) -> Result<(), Failure> {
        if self.restart(table) {
            return Ok(());
        }
        if self.may_replace(session, context, table).await? {
            self.stale.insert(table.clone(), reason);
        } else {
            self.mark(Mark::with_cause(table.clone(), MarkCause::Migrated, reason));
        }
        Ok(())
    }

    pub(super) fn mark(&mut self, mark: Mark) {
        if !self.marks.contains(&mark) {
            self.marks.push(mark);
        }
    }

    /// The table was dropped, or is no longer published under this name.
    pub(super) fn forget(&mut self, table: &TableName) {
        self.unready.remove(table);
        self.stale.remove(table);
        self.marks.retain(|mark| mark.table != *table);
        self.names.push(NameChange::Forget(table.clone()));
    }

    /// The table has left the stream. If it returns, a copy may replace the rows of an earlier one.
    /// Call this before [`Self::forget`].
    pub(super) fn note_left(&mut self, table: &TableName) {
        self.names.push(NameChange::Leave(table.clone()));
    }

    pub(super) fn rename_table(&mut self, from: &TableName, to: &TableName) {
        self.forget(to);
        self.rename(|table| (table == from).then(|| to.clone()));
        self.names.push(NameChange::Table(from.clone(), to.clone()));
    }

    pub(super) fn rename_schema(&mut self, from: &str, to: &str) {
        self.rename(|table| (table.schema == from).then(|| TableName::new(to, &*table.name)));
        self.names
            .push(NameChange::Schema(from.to_owned(), to.to_owned()));
    }

    /// The producer knows a request by its table's name, so a copy starts again.
    fn rename(&mut self, new_name: impl Fn(&TableName) -> Option<TableName>) {
        for table in self.unready.clone() {
            if new_name(&table).is_some() {
                self.restart(&table);
            }
        }
        let rename = |table: TableName| new_name(&table).unwrap_or(table);
        self.unready = std::mem::take(&mut self.unready)
            .into_iter()
            .map(rename)
            .collect();
        let stale = std::mem::take(&mut self.stale).into_iter();
        self.stale = stale.map(|(table, why)| (rename(table), why)).collect();
        for mark in &mut self.marks {
            mark.table = rename(std::mem::take(&mut mark.table));
        }
    }

    /// Writes the requests and marks. Returns how many copies it requested or restarted.
    pub(super) async fn store(
        self,
        session: &Session,
        stream: &str,
        commit_lsn: Lsn,
    ) -> Result<u64, Failure> {
        for change in &self.names {
            match change {
                NameChange::Forget(table) => {
                    forget_table(session, stream, table, commit_lsn).await?;
                }
                NameChange::Leave(table) => filled::add_copied(session, stream, table).await?,
                NameChange::Table(from, to) => {
                    rename_table(session, stream, from, to, commit_lsn).await?;
                }
                NameChange::Schema(from, to) => {
                    rename_schema(session, stream, from, to, commit_lsn).await?;
                }
            }
        }
        for mark in self.marks {
            out_of_sync::insert(session, stream, &mark.seen_at(commit_lsn)).await?;
        }
        for (table, reason) in &self.stale {
            steps::start_again(session, stream, table).await?;
            if !self.unready.contains(table) {
                tracing::info!(
                    event = "table_copy_repeated",
                    "table {table} is copied again: {reason}"
                );
                let tables = std::slice::from_ref(table);
                table_sync::request(session, stream, tables, Reason::OutOfSync).await?;
            }
        }
        Ok(self.stale.len() as u64)
    }
}

/// Records that the stream writes to a new table. A copy may replace its rows, unless it has
/// other writers.
pub(super) async fn note_created(
    session: &Session,
    stream: &str,
    table: &TableName,
) -> Result<(), Failure> {
    filled::add_created(session, stream, &quote_table(table)).await
}

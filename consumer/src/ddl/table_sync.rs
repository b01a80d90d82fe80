//! Takes what is pending for a table through a transaction's schema changes: its copy and its marks
//! (here and `copy_causes`), its parked changes (`parked`) and its statements (`constraints`).
//!
//! The loader locks a table before its row in `walbraid.table_sync`. These rows are therefore
//! written last, just before the commit. Only a new request is written at once, because the table's
//! later changes in the transaction are parked under its id.

pub(super) mod constraints;
pub(super) mod copy_causes;
mod parked;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::config::{ConsumerConfig, ReplicationSettings};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::extents::PublishedExtents;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::marks::copies::{forget_table, rename_schema, rename_table};
use walbraid_subscriber::store::table_sync::cause::{self, CopyCause};
use walbraid_subscriber::store::table_sync::{self, Reason, filled, steps};

use crate::table_sync::writers::{name_own_rows, sum_versions};
use crate::table_sync::{OtherWriter, OtherWriters};

/// A change to the names under which copies and marks are stored.
enum NameChange {
    Forget(TableName),
    Leave(TableName),
    Table(TableName, TableName),
    Schema(String, String),
}

/// The copies of one transaction. Tables are named as their rows are published.
#[derive(Default)]
pub(super) struct CopyLedger {
    stream: String,
    replication: Arc<ReplicationSettings>,
    commit_lsn: Lsn,
    /// The tables whose copy was in progress.
    unready: BTreeSet<TableName>,
    /// The tables that are copied after the commit, each with the reason.
    stale: BTreeMap<TableName, &'static str>,
    /// The row ids of the automatic copies, old and new.
    automatic: BTreeMap<TableName, i32>,
    /// The causes of those that this transaction has looked at, by row id.
    causes: BTreeMap<i32, CopyCause>,
    extents: Option<PublishedExtents>,
    marks: Vec<Mark>,
    names: Vec<NameChange>,
    writers: Option<OtherWriters>,
}

impl CopyLedger {
    pub(super) async fn read(
        session: &Session,
        config: &ConsumerConfig,
        commit_lsn: Lsn,
    ) -> Result<Self, Failure> {
        let unready = table_sync::list_unready(session, &config.stream).await?;
        let automatic = unready
            .iter()
            .filter_map(|(table, id)| Some((table.clone(), (*id)?)));
        Ok(Self {
            stream: config.stream.clone(),
            replication: Arc::clone(&config.replication),
            automatic: automatic.collect(),
            unready: unready.into_keys().collect(),
            commit_lsn,
            ..Self::default()
        })
    }

    /// Whether the table's rows are not the publisher's, and a copy will replace them.
    pub(super) fn is_unready(&self, table: &TableName) -> bool {
        self.unready.contains(table) || self.stale.contains_key(table)
    }

    /// Whether a later copy replaces all rows of the table, so that its changes can be left out.
    pub(super) fn skips_rows(&self, table: &TableName) -> bool {
        self.stale.contains_key(table) && !self.automatic.contains_key(table)
    }

    /// The row id of the table's automatic copy, which needs all its changes.
    pub(super) fn find_automatic(&self, table: &TableName) -> Option<i32> {
        self.automatic.get(table).copied()
    }

    /// The cause of the table's automatic copy. It is stored if the copy starts again. Its
    /// `published_versions` is set only if nobody else has written to the table since.
    pub(super) async fn read_cause(
        &mut self,
        session: &Session,
        table: &TableName,
    ) -> Result<Option<&mut CopyCause>, Failure> {
        let Some(id) = self.find_automatic(table) else {
            return Ok(None);
        };
        if let Entry::Vacant(entry) = self.causes.entry(id) {
            let cause = entry.insert(CopyCause::read(session, id).await?);
            if cause.published_versions.is_some() {
                lock_rows(session, table).await?;
                let present = sum_versions(session, table).await?;
                (cause.published_versions).take_if(|sum| present.as_ref() != Some(sum));
            }
        }
        Ok(self.causes.get_mut(&id))
    }

    /// Whether the table's publications omit DELETE or TRUNCATE.
    pub(super) async fn is_archive(
        &mut self,
        session: &Session,
        table: &TableName,
    ) -> Result<bool, Failure> {
        let extents = match self.extents.take() {
            Some(extents) => extents,
            None => PublishedExtents::read(session, &self.stream).await?,
        };
        let omitted = self.extents.insert(extents).find_omitted(session, table);
        Ok(omitted.await?.is_archive())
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
    ) -> Result<&mut OtherWriters, Failure> {
        let writers = match self.writers.take() {
            Some(writers) => writers,
            None => OtherWriters::read(session, &self.stream, &self.replication).await?,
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
        table: &TableName,
    ) -> Result<bool, Failure> {
        if !self.replication.snapshot.initial {
            return Ok(false);
        }
        let replication = Arc::clone(&self.replication);
        let writers = self.read_writers(session).await?;
        Ok(writers
            .examine(session, table, &replication)
            .await?
            .is_none())
    }

    /// Has the table copied. One that others write to is only marked.
    pub(super) async fn request(
        &mut self,
        session: &Session,
        table: &TableName,
        reason: &'static str,
    ) -> Result<(), Failure> {
        if self.restart(table) {
            return Ok(());
        }
        if self.may_replace(session, table).await? {
            self.stale.insert(table.clone(), reason);
            self.store_names(session).await?;
            let tables = std::slice::from_ref(table);
            table_sync::request(session, &self.stream, tables, Reason::OutOfSync).await?;
            if let Some(id) = cause::find_automatic(session, &self.stream, table).await? {
                self.automatic.insert(table.clone(), id);
                self.causes.entry(id).or_default().is_only_values = true;
            }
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
        self.automatic.remove(table);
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
        let automatic = std::mem::take(&mut self.automatic).into_iter();
        self.automatic = automatic.map(|(table, id)| (rename(table), id)).collect();
        for mark in &mut self.marks {
            mark.table = rename(std::mem::take(&mut mark.table));
        }
    }

    async fn store_names(&mut self, session: &Session) -> Result<(), Failure> {
        let (stream, commit_lsn) = (&self.stream, self.commit_lsn);
        for change in &std::mem::take(&mut self.names) {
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
        Ok(())
    }

    /// Writes the requests and marks. Returns how many copies it requested or restarted.
    pub(super) async fn store(mut self, session: &Session) -> Result<u64, Failure> {
        for table in self.stale.clone().keys() {
            if let Some(cause) = self.read_cause(session, table).await?
                && cause.published_versions.is_some()
            {
                cause.published_versions = sum_versions(session, table).await?;
            }
        }
        self.store_names(session).await?;
        for mark in self.marks {
            marks::insert(session, &self.stream, &mark.seen_at(self.commit_lsn)).await?;
        }
        for (table, reason) in &self.stale {
            if let Some(id) = self.automatic.get(table) {
                self.causes[id].write(session, *id).await?;
            }
            steps::start_again(session, &self.stream, table).await?;
            if !self.unready.contains(table) {
                tracing::info!(
                    event = "table_copy_repeated",
                    "table {table} is copied again: {reason}"
                );
            }
        }
        Ok(self.stale.len() as u64)
    }
}

/// Keeps other writers out until the commit. Returns whether the table exists.
async fn lock_rows(session: &Session, table: &TableName) -> Result<bool, Failure> {
    let Some(rows) = name_own_rows(session, table).await? else {
        return Ok(false);
    };
    let lock = format!("LOCK {rows} IN SHARE ROW EXCLUSIVE MODE");
    session.batch_execute(&lock).await?;
    Ok(true)
}

//! Answers whether all rows and columns of a subscriber's table are the stream's.
//!
//! Whatever removes or replaces data without naming its rows asks here first:
//!
//! | Action | Refused for |
//! |---|---|
//! | An automatic copy | Every [`OtherWriter`] |
//! | A replicated TRUNCATE, drop or cast | [`OtherWriter::forbids_removal`] |
//! | A copy or a repair that a user has confirmed | [`OtherWriter::forbids_replacement`] |
//! | A replicated rename or DETACH; a reversal | [`OtherWriter::is_replicated`] |
//!
//! This is only the early answer. An automatic copy also compares the rows (`loader::kept_rows`).

mod content;
mod filter;
mod history;
mod truncate;

use std::collections::{HashMap, HashSet};
use std::fmt;

use tokio_postgres::types::Oid;
use walbraid_apply::resolution::{ConflictType, Resolution, Rules};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::marks;
pub use walbraid_subscriber::store::table_sync::filled::filled_by;
use walbraid_subscriber::store::table_sync::filled::locate;
use walbraid_subscriber::store::{schema, streams};
use walbraid_wire::Sql;

pub(crate) use self::content::{
    ColumnChoice, TableContent, content, find_outside_filter, find_own_column, note_if_empty,
    sum_rows, sum_versions,
};
pub use self::content::{has_rows_outside, name_own_rows};
pub use self::filter::is_plain_expression;
pub(crate) use self::history::RowHistory;
pub(crate) use self::truncate::list_truncated;

const SUBSCRIPTIONS: &str = "
SELECT subname::text, array_agg(srrelid)
FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid GROUP BY 1 ORDER BY 1";

/// Why a table may hold data that the stream did not write. It prints as a clause about the table.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OtherWriter {
    /// Another stream into this database has the table, one of its partitions or its parent.
    Stream(String),
    /// Another stream into this database has not reported its tables yet.
    UnreportedStream(String),
    /// A native subscription has the table, one of its partitions or its parent.
    Subscription(String),
    /// The table has a row filter, and rows that do not pass it.
    OutsideFilter,
    /// The table had rows when it joined the stream.
    EarlierRows,
    /// A conflict has the resolution `keep_local`.
    LocalRowsWin,
    /// Other conflict settings apply.
    ConflictRules,
    /// The subscriber's own writes may be replicated to the publisher.
    TwoWay,
    /// Only the subscriber has this column, and it has values.
    OwnColumn(String),
}

impl OtherWriter {
    /// Whether the rows come from another publisher, which knows nothing of their loss.
    pub fn is_replicated(&self) -> bool {
        matches!(
            self,
            Self::Stream(_) | Self::UnreportedStream(_) | Self::Subscription(_)
        )
    }

    /// Whether even a user's confirmation does not let the publisher's rows replace the table's.
    pub fn forbids_replacement(&self) -> bool {
        self.is_replicated() || *self == Self::OutsideFilter
    }

    /// Whether the publisher's TRUNCATE or drop must not be repeated.
    pub(crate) fn forbids_removal(&self) -> bool {
        self.forbids_replacement() || matches!(self, Self::EarlierRows | Self::LocalRowsWin)
    }
}

impl fmt::Display for OtherWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream(name) => write!(f, "another stream, \"{name}\", writes to it"),
            Self::UnreportedStream(name) => {
                write!(f, "another stream, \"{name}\", has not reported its tables")
            }
            Self::Subscription(name) => write!(f, "subscription \"{name}\" writes to it"),
            Self::OutsideFilter => f.write_str("the subscriber has rows outside its row filter"),
            Self::EarlierRows => f.write_str("it had rows before the stream wrote to it"),
            Self::LocalRowsWin => f.write_str("its conflict settings keep local rows"),
            Self::ConflictRules => f.write_str("conflict settings apply to it"),
            Self::TwoWay => f.write_str("it is replicated both ways"),
            Self::OwnColumn(name) => {
                write!(f, "only the subscriber has the values of column \"{name}\"")
            }
        }
    }
}

/// The writers besides one stream that the subscriber's database knows of.
#[derive(Debug, Default)]
pub struct OtherWriters {
    tables: HashMap<TableName, OtherWriter>,
    unreported_stream: Option<String>,
    /// The stream's row filters. A row that fails its table's filter is not the stream's.
    filters: HashMap<TableName, String>,
}

impl OtherWriters {
    /// Takes no lock on a user's table. The stream need not be set up.
    pub async fn read(
        sql: &Sql,
        stream: &str,
        replication: &ReplicationSettings,
    ) -> Result<Self, Failure> {
        let mut writers = Self::default();
        for row in sql.query_typed(SUBSCRIPTIONS, &[]).await? {
            let tables = locate(sql, &[], &row.try_get::<_, Vec<Oid>>(1)?).await?;
            writers.add(tables, &OtherWriter::Subscription(row.try_get(0)?));
        }
        if !schema::is_installed(sql).await? {
            return Ok(writers);
        }
        for other in streams::copies::list_others(sql, stream).await? {
            match written_by(sql, &other).await? {
                Some(tables) => writers.add(tables, &OtherWriter::Stream(other)),
                None => writers.unreported_stream = Some(other),
            }
        }
        for (table, mut filter) in marks::row_filters(sql, stream).await? {
            if !is_plain_expression(&filter) {
                "false".clone_into(&mut filter);
            }
            writers.filters.insert(table, filter);
        }
        // Only with automatic copies is it recorded which tables were empty.
        if replication.snapshot.initial {
            let history = RowHistory::of(&marks::read(sql, stream).await?);
            if history.has_added_tables() {
                let filled = filled_by(sql, stream).await?;
                writers.add(history.list_earlier(&filled), &OtherWriter::EarlierRows);
            }
        }
        Ok(writers)
    }

    /// Adds a writer to the tables that have none yet.
    pub(crate) fn add(
        &mut self,
        tables: impl IntoIterator<Item = TableName>,
        writer: &OtherWriter,
    ) {
        for table in tables {
            self.tables.entry(table).or_insert_with(|| writer.clone());
        }
    }

    /// Replaces the row filters from the topic by those that were just read from the publisher.
    pub fn set_filters(&mut self, filters: HashMap<TableName, String>) {
        self.filters = filters;
    }

    /// The condition that all the stream's rows of the table meet, if it has one.
    pub(crate) fn find_filter(
        &self,
        table: &TableName,
        replication: &ReplicationSettings,
    ) -> Option<&str> {
        let filter = self.filters.get(table).map(String::as_str);
        filter.filter(|_| !replication.is_two_way())
    }

    /// The table's other writer that forbids the most. `None` means that all rows are the stream's.
    /// It scans a table that has a row filter.
    pub async fn examine(
        &self,
        sql: &Sql,
        table: &TableName,
        replication: &ReplicationSettings,
    ) -> Result<Option<OtherWriter>, Failure> {
        let writer = self.find(table, replication);
        if writer.as_ref().is_some_and(OtherWriter::is_replicated) {
            return Ok(writer);
        }
        let filter = self.find_filter(table, replication);
        Ok(find_outside_filter(sql, table, filter).await?.or(writer))
    }

    /// Like [`Self::examine`], but without looking at the table's rows.
    pub fn find(
        &self,
        table: &TableName,
        replication: &ReplicationSettings,
    ) -> Option<OtherWriter> {
        // The streams of a mesh share their tables by design.
        if replication.is_two_way() {
            return Some(OtherWriter::TwoWay);
        }
        let known = self.tables.get(table).cloned();
        let unreported = self.unreported_stream.clone();
        let rules = replication.conflicts.rules_for(&table.schema, &table.name);
        (known.clone().filter(OtherWriter::is_replicated))
            .or(unreported.map(OtherWriter::UnreportedStream))
            .or(known)
            .or(keeps_local_rows(&rules).then_some(OtherWriter::LocalRowsWin))
            .or(replication.may_be_two_way().then_some(OtherWriter::TwoWay))
            .or((rules != Rules::default()).then_some(OtherWriter::ConflictRules))
    }

    /// The tables that another stream or a subscription is known to write to.
    pub fn list_replicated(
        &self,
        replication: &ReplicationSettings,
    ) -> Vec<(&TableName, &OtherWriter)> {
        let is_listed = |writer: &OtherWriter| writer.is_replicated() && !replication.is_two_way();
        Vec::from_iter(self.tables.iter().filter(|(_, writer)| is_listed(writer)))
    }
}

/// `skip` has the same effect on a row, but is also chosen where no local rows exist.
fn keeps_local_rows(rules: &Rules) -> bool {
    let is_kept = |one: &ConflictType| rules.chosen(*one) == Some(Resolution::KeepLocal);
    !rules.is_convergent() && ConflictType::ALL.iter().any(is_kept)
}

/// The tables that the stream writes to, or `None` if its producer has not reported them. A table
/// keeps the stream's rows after it has left the publication, and then still counts.
pub(crate) async fn written_by(
    sql: &Sql,
    stream: &str,
) -> Result<Option<HashSet<TableName>>, Failure> {
    let Some((names, relations)) = marks::written_tables(sql, stream).await? else {
        return Ok(None);
    };
    let mut tables = filled_by(sql, stream).await?;
    tables.extend(locate(sql, &names, &relations).await?);
    Ok(Some(tables))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_writer_forbids_its_actions() {
        let name = || "other".to_owned();
        // A rename, a confirmed copy, a TRUNCATE.
        for (writer, expected) in [
            (OtherWriter::Stream(name()), [true, true, true]),
            (OtherWriter::UnreportedStream(name()), [true, true, true]),
            (OtherWriter::Subscription(name()), [true, true, true]),
            (OtherWriter::OutsideFilter, [false, true, true]),
            (OtherWriter::EarlierRows, [false, false, true]),
            (OtherWriter::LocalRowsWin, [false, false, true]),
            (OtherWriter::ConflictRules, [false, false, false]),
            (OtherWriter::TwoWay, [false, false, false]),
            (OtherWriter::OwnColumn(name()), [false, false, false]),
        ] {
            let found = [
                writer.is_replicated(),
                writer.forbids_replacement(),
                writer.forbids_removal(),
            ];
            assert_eq!(found, expected, "{writer}");
        }
    }

    #[test]
    fn the_writer_that_forbids_the_most_is_found() {
        use OtherWriter::{ConflictRules, EarlierRows, LocalRowsWin, TwoWay};
        let stream = || Some(OtherWriter::Stream("b".to_owned()));
        let unchanged: fn(&mut ReplicationSettings) = |_| {};
        let filters_origins: fn(&mut ReplicationSettings) = |one| one.require_origins = true;
        let is_mesh: fn(&mut ReplicationSettings) =
            |one| one.conflicts.feedback_slots.push("a".to_owned());
        let converges: fn(&mut ReplicationSettings) =
            |one| one.conflicts.rules.converges = Some(true);
        let keeps_local: fn(&mut ReplicationSettings) = |one| {
            (one.conflicts.rules).choose(ConflictType::InsertExists, Resolution::KeepLocal);
        };
        let skips: fn(&mut ReplicationSettings) = |one| {
            (one.conflicts.rules).choose(ConflictType::InsertExists, Resolution::Skip);
        };
        for (known, configure, expected) in [
            (None, unchanged, None),
            (stream(), unchanged, stream()),
            (stream(), filters_origins, stream()),
            (stream(), converges, stream()),
            (stream(), is_mesh, Some(TwoWay)),
            (None, filters_origins, Some(TwoWay)),
            (None, converges, Some(ConflictRules)),
            (None, skips, Some(ConflictRules)),
            (None, keeps_local, Some(LocalRowsWin)),
            (Some(EarlierRows), skips, Some(EarlierRows)),
        ] {
            let (mut writers, mut replication) =
                (OtherWriters::default(), ReplicationSettings::default());
            let table = TableName::new("public", "t");
            configure(&mut replication);
            if let Some(writer) = &known {
                writers.add([table.clone()], writer);
            }
            assert_eq!(writers.find(&table, &replication), expected, "{known:?}");
        }
    }
}

//! The durable state of one table.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::{ColumnOrigins, CopyStart, CopyState, MarkDamage, TableMark, TableSchemas, TopicEnd};

/// The export's state of one table.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct TableState {
    pub(crate) listing: TableListing,
    /// Whether its topic has been written to.
    pub(crate) has_events: bool,
    /// The id of its topic, if that exists.
    pub(crate) topic_id: Option<String>,
    /// The number of its topic's partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic_partitions: Option<usize>,
    /// The end of its topic when that was last read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic_end: Option<TopicEnd>,
    #[serde(flatten)]
    pub(crate) schemas: TableSchemas,
    /// The last commit with changes that it published under another name, until an inventory shows
    /// whether it kept that name.
    pub(crate) renamed_lsn: Option<Lsn>,
    /// Its changes that commit below this LSN are part of its existing rows, and are dropped.
    pub(crate) copied_lsn: Lsn,
    /// The snapshot of its last exported rows, or 0 if that was on another server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rows_lsn: Option<Lsn>,
    /// The start of its last finished repair. Readers hold no key that only earlier events have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) repaired_from: Option<CopyStart>,
    /// Set if a mask or a column filter matches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) origins: Option<Box<ColumnOrigins>>,
    /// Set while its existing rows are due.
    pub(crate) copy: Option<CopyState>,
    /// Set while the replay writes its changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<TableHold>,
    /// Set if its topic may not add up to the table.
    #[serde(flatten, with = "super::mark")]
    pub(crate) mark: Option<TableMark>,
    /// Whether a user has cleared a mark, so that readers may keep keys that the table lacks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_kept_keys: bool,
    /// The OID of the table whose changes the topic has, and the commit of the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<(u32, Lsn)>,
    /// The columns of changes that did not match the inventory, each with its first commit. The
    /// next inventory is compared with them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) definitions: Vec<(Lsn, Vec<String>)>,
    /// A divergence that takes effect if an inventory after this LSN lists the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deferred: Option<(Lsn, TableDivergence)>,
    /// The key of its first change, until that has given an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_key: Option<Vec<String>>,
    /// New names of key columns, which the key itself gets only with the next event.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) renamed_key: BTreeSet<String>,
    /// Dropped columns whose values readers may still have.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) dropped_columns: BTreeSet<String>,
    /// The tables that had changes under this name while no inventory listed them: each OID, and
    /// the first commit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unlisted_sources: Vec<(u32, Lsn)>,
    /// The commit of its last TRUNCATE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) truncated_lsn: Option<Lsn>,
    /// Whether it had an UPDATE or DELETE under REPLICA IDENTITY FULL. Such a change gets the key
    /// of the catalog, which may not have been in force at the time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_assumed_key: bool,
    /// The table's OID, number and name of each column that its last events had masked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) masked_columns: Vec<(u32, i16, String)>,
    /// The table's OID and the number of each column that a filter left out, with the names that
    /// the table and the column had then.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) excluded_columns: Vec<(u32, i16, TableName, String)>,
    /// The excluded columns of a partitioned table that inventories have shown under new names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) root_exclusions: Vec<RootExclusion>,
    /// The columns that were hidden on another server, until their numbers on this one are known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) inherited_columns: Vec<InheritedColumn>,
    /// The name under which its rows were published before, if that has masks or exclusions, or is
    /// an outbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) former_name: Option<TableName>,
}

impl TableState {
    /// Whether its topic lacks rows or changes that the export is about to write.
    pub(crate) fn is_pending(&self) -> bool {
        self.copy.is_some() || self.hold.is_some()
    }

    /// The copy that the producer may be asked for, because its snapshot would follow the hold.
    pub(crate) fn find_due_copy(&self) -> Option<&CopyState> {
        self.copy.as_ref().filter(|_| self.hold.is_some())
    }

    /// Whether all of its rows are about to be exported.
    pub(crate) fn awaits_all_rows(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.rows == 0)
    }

    /// The columns of its events' key, if they are known.
    pub(crate) fn find_key(&self) -> Option<&[String]> {
        self.schemas.key.as_deref().or(self.first_key.as_deref())
    }

    /// Whether its events are known to have a key.
    pub(crate) fn has_key(&self) -> bool {
        self.find_key().is_some_and(|key| !key.is_empty())
    }

    /// Whether clearing its mark would leave readers with keys that a later repair deletes.
    pub(crate) fn has_marked_keys(&self) -> bool {
        let mut marks = self.mark.iter();
        self.has_key() && marks.any(|one| one.rewind.is_none() && one.damage > MarkDamage::Values)
    }

    /// Requests all of its rows from a new snapshot, in place of any running copy.
    pub(crate) fn request_rows(&mut self) {
        let copy = self.copy.take().unwrap_or_default();
        let is_first = copy.is_first && !copy.is_postponed && self.copied_lsn.is_invalid();
        self.copy = Some(copy.renew(is_first));
        self.dropped_columns.clear();
    }

    /// Like [`Self::request_rows`], but keeps a copy whose snapshot follows `lsn`. Otherwise, an
    /// export that lags could give up every copy at a change before its snapshot.
    pub(crate) fn request_rows_after(&mut self, lsn: Lsn) {
        if self.copy.as_ref().and_then(|copy| copy.snapshot_lsn) > Some(lsn) {
            self.dropped_columns.clear();
        } else {
            self.request_rows();
        }
    }

    /// Whether its existing rows have been exported or asked for.
    pub(crate) fn has_exported_rows(&self) -> bool {
        self.copy.is_some() || self.rows_lsn.is_some() || !self.copied_lsn.is_invalid()
    }

    /// Forgets the LSNs of its snapshots, which another stream cannot be compared with.
    pub(crate) fn forget_snapshots(&mut self) {
        self.copied_lsn = Lsn::INVALID;
        self.rows_lsn = self.rows_lsn.and(Some(Lsn::INVALID));
    }

    /// Forgets what is known of its events, because it is marked if it is ever listed again.
    pub(crate) fn forget_history(&mut self) {
        (self.identity, self.deferred, self.first_key) = (None, None, None);
        self.definitions.clear();
        self.renamed_key.clear();
        self.dropped_columns.clear();
    }
}

/// A column of a partitioned table, and the names under which a filter left it out.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct RootExclusion {
    /// The table's OID.
    pub(crate) oid: u32,
    pub(crate) column: String,
    pub(crate) former_table: TableName,
    pub(crate) former_column: String,
}

impl RootExclusion {
    pub(crate) fn with_column(&self, name: &str) -> Self {
        Self {
            column: name.to_owned(),
            ..self.clone()
        }
    }
}

/// A column that was masked or excluded on the server from which the export has moved.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct InheritedColumn {
    /// The OID of the table that may have it.
    pub(crate) oid: u32,
    /// Its last name on that server.
    pub(crate) name: String,
    /// The names that the pattern matched.
    pub(crate) former_table: TableName,
    pub(crate) former_column: String,
    /// The table's columns on that server, without generated ones.
    pub(crate) known_names: Vec<String>,
    /// Whether rows are expected to have them in that order.
    pub(crate) is_ordered: bool,
    /// The highest column number on this server while the table had no other names.
    pub(crate) last_column: Option<i16>,
}

/// A table's part in the replay.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct TableHold {
    /// The replay writes its changes that commit at or above this LSN.
    pub(crate) lsn: Lsn,
    /// Whether it waits at `lsn`, instead of moving with the replay.
    pub(crate) is_parked: bool,
    /// The first of its changes that the main reader has skipped.
    pub(crate) first_change: Option<HeldChange>,
    /// A mark that release 0.5.0 or earlier has put off until the end of the hold.
    pub(crate) mark: Option<String>,
}

/// The commit of a change that waits for its table's copy.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct HeldChange {
    pub(crate) lsn: Lsn,
    pub(crate) commit_time_us: i64,
}

/// A change of a table's rows that gave no events.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct TableDivergence {
    /// The text of the mark.
    pub(crate) reason: String,
    /// Whether readers may have keys that the table lacks, which new rows cannot repair.
    pub(crate) needs_deletes: bool,
    /// Whether a table that was empty may have rows now.
    pub(crate) may_add_rows: bool,
}

impl TableDivergence {
    pub(crate) fn judge_damage(&self) -> MarkDamage {
        if self.needs_deletes {
            MarkDamage::StaleKeys
        } else {
            MarkDamage::Values
        }
    }

    /// The table has the same keys, with other values.
    pub(crate) fn of_values(reason: String) -> Self {
        Self {
            reason,
            needs_deletes: false,
            may_add_rows: false,
        }
    }

    /// The table has rows that its topic lacks.
    pub(crate) fn of_new_rows(reason: String) -> Self {
        Self {
            may_add_rows: true,
            ..Self::of_values(reason)
        }
    }

    /// The table has lost rows.
    pub(crate) fn of_stale_rows(reason: &str) -> Self {
        Self {
            needs_deletes: true,
            ..Self::of_values(reason.to_owned())
        }
    }
}

/// A table's place in the inventories.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TableListing {
    /// Its changes arrived before an inventory that lists it.
    #[default]
    Unlisted,
    Listed,
    /// It is no longer published or selected.
    Gone,
}

//! What envelope version 2 adds for a stream with several lanes.
//!
//! Every lane is a chain of its own. [`LaneInfo`] relates a record to the other lanes: it gives the
//! order of links across lanes, and what each link must wait for. It is part of the Avro datum, so
//! it survives a mirror that drops headers, and a reader that only knows version 1 stops at it.
//!
//! A lane has *reached* an LSN when it has applied every link whose commit LSN is below that LSN.

pub(crate) mod codec;

use std::collections::BTreeMap;

use crate::avro::fingerprint;
use crate::lsn::Lsn;

/// The largest number of lanes in a stream.
pub const LANES_MAX: u32 = 64;

/// The largest number of tracked keys that a producer lists in one record.
pub const TRACKED_MAX: usize = 128;

/// An upper bound of an encoded [`LaneInfo`] without rules.
pub const INFO_BYTES_MAX: usize = 80 + 22 * (LANES_MAX as usize + TRACKED_MAX);

/// A record's place among the lanes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneInfo {
    /// The lane that the record was written to.
    pub lane: u32,
    /// The stream's lanes at that time.
    pub layout: Layout,
    /// In a part or heartbeat: the end of the previous link in any lane. No link ends between this
    /// LSN and the part's commit LSN, or the heartbeat's end LSN.
    pub wal_previous_lsn: Lsn,
    /// In a part: every lane must reach this LSN before the part is applied.
    pub floor_lsn: Lsn,
    /// In a part: the link conflicts with everything, so its floor is `wal_previous_lsn`.
    pub barrier: bool,
    /// In a heartbeat: the writer ended every lane at this LSN, so the rules can change here.
    pub closed: bool,
    /// In a part: at most one dependency per other lane, including those of earlier parts.
    pub after: Vec<Dependency>,
    /// In a part: the keys of its tables that `after` accounts for.
    pub tracked: Vec<TrackedKey>,
    /// In a claim: how its writer selects and routes transactions.
    pub rules: Option<Box<Rules>>,
}

/// The lanes of a stream between two changes of its rules or lane count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Increases with every change.
    pub epoch: u32,
    /// The number of lanes. It never decreases.
    pub lanes: u32,
    /// Prepared transactions use this many lanes. It never changes, so that an outcome is always in
    /// the lane of its PREPARE.
    pub prepared_lanes: u32,
    /// The layout applies to links that end above this LSN. The lanes that it adds start here.
    pub since_lsn: Lsn,
    /// The [`Rules::fingerprint`] of its rules; 0 before the first claim.
    pub rules_fingerprint: i64,
}

/// An earlier link in another lane that must be applied first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The other lane.
    pub lane: u32,
    /// The LSN that it must reach: one above that link's commit LSN.
    pub lsn: Lsn,
    /// The schema fingerprint of the table whose change has to wait.
    pub table: i64,
    /// Why it has to wait.
    pub cause: Cause,
}

/// The reason for a [`Dependency`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Cause {
    /// Both links change the same row.
    Row,
    /// Both use the same value of a unique index.
    Unique,
    /// A foreign key connects their rows.
    ForeignKey,
    /// A key value is missing or cannot be compared, so it could be any row of the table.
    Table,
    /// The producer no longer remembers which keys of the table the other link wrote.
    Forgotten,
}

/// Columns by which the producer ordered the changes to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TrackedKey {
    /// The table's schema fingerprint.
    pub table: i64,
    /// The kind of key.
    pub kind: KeyKind,
    /// Bit `n` stands for published column `n`. With no bit set, all rows have the same key.
    pub columns: u64,
}

/// What a [`TrackedKey`] orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyKind {
    /// Changes whose old or new rows are equal in these columns. NULL equals NULL.
    Identity,
    /// Changes whose new rows are equal in these columns, and not NULL.
    Unique,
    /// Changes whose new rows are equal in these columns. NULL equals NULL.
    UniqueWithNulls,
    /// A row after the row that these columns reference.
    References,
    /// The removal of a value of these columns after changes to the rows that reference it.
    Referenced,
}

/// The settings that decide which transactions are written, and to which lane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The publications, sorted by name.
    pub publications: Vec<String>,
    /// Whether transactions with a replication origin are omitted.
    pub local_origin_only: bool,
    /// The routing column. Empty to route by table.
    pub key: String,
    /// Overrides of `key`, by `schema.table` or by `table`.
    pub table_keys: BTreeMap<String, String>,
}

impl LaneInfo {
    /// A record of `lane` that waits for nothing.
    pub fn new(lane: u32, layout: Layout) -> Self {
        Self {
            lane,
            layout,
            ..Self::default()
        }
    }

    /// Whether `after` accounts for a key of this kind on these published columns of `table`.
    /// A tracked key on fewer columns orders more changes, so it also counts.
    pub fn tracks(&self, table: i64, kind: KeyKind, columns: &[usize]) -> bool {
        use KeyKind::{Identity, Unique, UniqueWithNulls};
        let listed = columns.iter().filter(|column| **column < 64);
        let mask = listed.fold(0_u64, |mask, column| mask | 1 << column);
        self.tracked.iter().any(|key| {
            let is_stronger = matches!(
                (key.kind, kind),
                (Identity | UniqueWithNulls, Unique | UniqueWithNulls)
            );
            key.table == table && (key.kind == kind || is_stronger) && key.columns & !mask == 0
        })
    }
}

impl Layout {
    /// The layout of a stream that is created with `lanes` lanes at `start_lsn`.
    pub fn first(lanes: u32, start_lsn: Lsn) -> Self {
        Self {
            epoch: 0,
            lanes,
            prepared_lanes: lanes,
            since_lsn: start_lsn,
            rules_fingerprint: 0,
        }
    }

    /// Whether an earlier change may have added some of the lanes, before `since_lsn`.
    pub fn follows_a_change(self) -> bool {
        self.epoch > 1
    }

    /// The layout that replaces this one at `since_lsn`.
    pub fn next(self, lanes: u32, rules: &Rules, since_lsn: Lsn) -> Self {
        Self {
            epoch: self.epoch.saturating_add(1),
            lanes: lanes.max(self.lanes),
            prepared_lanes: self.prepared_lanes,
            since_lsn,
            rules_fingerprint: rules.fingerprint(),
        }
    }
}

impl Dependency {
    /// A wait until `lane` has reached `lsn`.
    pub fn new(lane: u32, lsn: Lsn, table: i64, cause: Cause) -> Self {
        Self {
            lane,
            lsn,
            table,
            cause,
        }
    }
}

impl Cause {
    /// Every cause, in the order of the Avro enum.
    pub const ALL: &[Cause] = &[
        Cause::Row,
        Cause::Unique,
        Cause::ForeignKey,
        Cause::Table,
        Cause::Forgotten,
    ];

    /// The name in metrics and reports.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Row => "row",
            Cause::Unique => "unique",
            Cause::ForeignKey => "foreign_key",
            Cause::Table => "table",
            Cause::Forgotten => "forgotten",
        }
    }
}

impl TrackedKey {
    /// A key on these published columns. `None` if one of them is not among the first 64.
    pub fn new(table: i64, kind: KeyKind, columns: &[usize]) -> Option<Self> {
        let add = |mask: u64, column: &usize| (*column < 64).then(|| mask | 1 << column);
        Some(Self {
            table,
            kind,
            columns: columns.iter().try_fold(0, add)?,
        })
    }
}

impl Rules {
    /// The routing column of a table, or `None` to route by table.
    pub fn key_of(&self, schema: &str, table: &str) -> Option<&str> {
        let qualified = self.table_keys.get(&format!("{schema}.{table}"));
        let key = qualified.or(self.table_keys.get(table));
        Some(key.unwrap_or(&self.key).as_str()).filter(|key| !key.is_empty())
    }

    /// A number that differs when the rules differ.
    pub fn fingerprint(&self) -> i64 {
        let Self {
            publications,
            local_origin_only,
            key,
            table_keys,
        } = self;
        let json = serde_json::json!([publications, local_origin_only, key, table_keys]);
        fingerprint::of(&json.to_string())
    }
}

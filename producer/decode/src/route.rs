//! Assigns each link to a lane and finds its dependencies on the other lanes.
//!
//! Routing depends only on the WAL and the [`Rules`], because a restarted producer must choose the
//! same lanes again. Dependencies also use the catalog and a bounded history. They may differ
//! between producers, and each producer's are sufficient. A new claim can rebuild the history from
//! the topic with [`Router::replay`].

mod catalog;
mod history;
mod plan;
mod replay;
mod tail;
mod value;

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_schemas::envelope::lanes::{
    Dependency, LaneInfo, Layout, Rules, TRACKED_MAX, TrackedKey,
};
use walbraid_schemas::{LinkKind, Lsn, TableRef, ddl};

pub use self::catalog::{ForeignKey, TableKeys, UniqueKey};
use self::history::{KeyAccess, WriteHistory};
use self::plan::{KeyScratch, TableRoutePlan};
use self::replay::LaneBases;
pub use self::replay::ReplaySummary;
pub use self::tail::LaneTail;
pub use self::value::lane_of_value;
use crate::assembler::event::{ChangeKind, Event, Settled};
use crate::decoder::relation::Relation;
use crate::encoder::LinkPart;

/// The number of keys that fit into about 26 MB.
pub const KEYS_MAX_DEFAULT: usize = 900_000;

/// Parts are held until the first row decides the lane. A transaction with more bytes of logical
/// messages before that row goes to lane 0.
const LEADING_MESSAGE_BYTES_MAX: usize = 16 << 20;
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Routes the links of one claim.
///
/// Pass every event to [`Router::push`] before the encoder, and every resulting part to
/// [`Router::describe`] once [`Router::lane`] is known.
#[derive(Debug)]
pub struct Router {
    layout: Layout,
    rules: Rules,
    catalog: HashMap<u32, TableKeys>,
    /// By shape number.
    plans: Vec<Option<TableRoutePlan>>,
    /// By schema fingerprint.
    tracked: HashMap<i64, Vec<TrackedKey>>,
    history: WriteHistory,
    /// By OID: the keys with which stored links were entered into the history.
    replayed_keys: HashMap<u32, TableKeys>,
    bases: LaneBases,
    /// By xid.
    prepared: HashMap<u32, Vec<KeyAccess>>,
    /// How many more accesses `prepared` may hold.
    prepared_room: usize,
    wal_previous_lsn: Lsn,
    floor_lsn: Lsn,
    /// The history was recorded with other keys, so the next commit is a barrier.
    keys_changed: bool,
    link: RoutedLink,
    accesses: Vec<KeyAccess>,
    scratch: KeyScratch,
}

/// The link that is being written.
#[derive(Debug, Default)]
struct RoutedLink {
    lane: Option<u32>,
    /// One above its commit LSN. The end LSN is not known before the last change.
    lsn: Lsn,
    is_prepare: bool,
    is_barrier: bool,
    message_bytes: usize,
    after: Vec<Dependency>,
    /// In a COMMIT PREPARED, the tables of the PREPARE.
    tables: Vec<i64>,
}

impl Router {
    /// A router that knows nothing about the links up to `last_link_lsn`, and remembers between
    /// half and all of the last `keys_max` keys.
    pub fn new(layout: Layout, rules: Rules, last_link_lsn: Lsn, keys_max: usize) -> Self {
        Self {
            layout,
            rules,
            catalog: HashMap::new(),
            plans: Vec::new(),
            tracked: HashMap::new(),
            history: WriteHistory::new(keys_max),
            replayed_keys: HashMap::new(),
            bases: LaneBases::default(),
            prepared: HashMap::new(),
            prepared_room: keys_max / 8,
            wal_previous_lsn: last_link_lsn,
            floor_lsn: last_link_lsn,
            keys_changed: false,
            link: RoutedLink::default(),
            accesses: Vec::new(),
            scratch: KeyScratch::default(),
        }
    }

    /// Replaces the keys of all tables, by OID. Without an entry, only the replica identity is
    /// tracked. A registered table that has since been dropped keeps its keys.
    pub fn set_catalog(&mut self, catalog: HashMap<u32, TableKeys>) {
        self.catalog = catalog;
        let is_stale = |plan: &&TableRoutePlan| {
            let keys = self.catalog.get(&plan.relation.oid);
            keys.is_some_and(|keys| *keys != plan.keys)
        };
        let stale = self.plans.iter().flatten().filter(is_stale);
        let stale: Vec<_> = stale
            .map(|plan| (Arc::clone(&plan.relation), plan.table))
            .collect();
        let mut replayed = self.replayed_keys.iter();
        let is_replay_stale =
            replayed.any(|(oid, keys)| self.catalog.get(oid).is_some_and(|now| now != keys));
        if is_replay_stale || !stale.is_empty() {
            for (relation, table) in stale {
                self.add_plan(relation, table);
            }
            self.replayed_keys.clear();
            self.keys_changed = true;
            self.link.is_barrier = true;
            let kept = self.prepared.drain().map(|(_, accesses)| accesses.len());
            self.prepared_room += kept.sum::<usize>();
        }
    }

    /// Registers a shape before its first change.
    pub fn register(&mut self, relation: &Relation, table: TableRef) {
        self.add_plan(Arc::new(relation.clone()), table.fingerprint);
    }

    fn add_plan(&mut self, relation: Arc<Relation>, table: i64) {
        let shape = relation.shape as usize;
        let keys = self.catalog.get(&relation.oid).cloned().unwrap_or_default();
        let plan = TableRoutePlan::new(relation, table, keys, &self.rules, &mut self.history);
        self.tracked.insert(table, plan.tracked());
        if self.plans.len() <= shape {
            self.plans.resize_with(shape + 1, || None);
        }
        self.plans[shape] = Some(plan);
    }

    /// The lane of the current link. It is unknown while a transaction has only logical messages.
    pub fn lane(&self) -> Option<u32> {
        self.link.lane
    }

    /// Takes the next event.
    pub fn push(&mut self, event: &Event<'_>) {
        match event {
            Event::Begin(begin) => {
                self.begin(begin.commit_lsn, begin.gid.as_deref());
                self.link.is_prepare = begin.kind == LinkKind::Prepare;
            }
            Event::Change(change) => self.change(&change.kind),
            Event::Commit(_) => self.link.lane = self.link.lane.or(Some(0)),
            Event::Message(message) => {
                self.begin(message.lsn, None);
                self.link.lane = Some(0);
            }
            Event::Settled(settled) => self.settle(settled),
            _ => {}
        }
    }

    fn begin(&mut self, commit_lsn: Lsn, gid: Option<&str>) {
        self.accesses.clear();
        self.link = RoutedLink {
            lane: gid.map(|gid| lane_of_value(gid.as_bytes(), self.layout.prepared_lanes)),
            lsn: Lsn(commit_lsn.0 + 1),
            is_barrier: self.keys_changed,
            ..RoutedLink::default()
        };
    }

    fn change(&mut self, change: &ChangeKind<'_>) {
        let (old, new) = match change {
            ChangeKind::Insert { new, .. } => (None, Some(*new)),
            ChangeKind::Update { old, new, .. } => (*old, Some(*new)),
            ChangeKind::Delete { old, .. } => (Some(*old), None),
            ChangeKind::Truncate { .. } => (None, None),
            // The publisher may or may not send the messages of a rolled-back subtransaction, so
            // they must not choose the lane.
            ChangeKind::Message(message) => {
                self.link.is_barrier |= message.prefix == ddl::PREFIX;
                self.link.message_bytes +=
                    message.prefix.len() + message.content.len() + MESSAGE_OVERHEAD_BYTES;
                if self.link.message_bytes > LEADING_MESSAGE_BYTES_MAX {
                    self.link.lane.get_or_insert(0);
                }
                return;
            }
        };
        let shape = change.relations().first().map(|one| one.shape as usize);
        let Some(plan) = shape.and_then(|shape| self.plans.get(shape)?.as_ref()) else {
            self.link.is_barrier = true;
            return;
        };
        let lanes = self.layout.lanes;
        let route = || plan.lane(old, new, lanes);
        self.link.lane.get_or_insert_with(route);
        if old.is_none() && new.is_none() {
            self.link.is_barrier = true;
            return;
        }
        let is_insert = matches!(change, ChangeKind::Insert { .. });
        plan.read(old, new, lanes, &mut self.scratch);
        let (has_old, has_new) = (!is_insert, new.is_some());
        plan.trace(&self.scratch, has_old, has_new, &mut self.accesses);
        if !self.link.is_prepare {
            self.record();
        } else if self.accesses.len() > self.prepared_room {
            self.link.is_barrier = true;
            self.accesses = Vec::new();
        }
    }

    /// Enters the collected accesses into the history.
    fn record(&mut self) {
        let link = &mut self.link;
        let writer = (link.lane.unwrap_or(0), link.lsn);
        for access in self.accesses.drain(..) {
            link.is_barrier |= !self.history.record(&access, writer, &mut link.after);
        }
    }

    /// The rows of a prepared transaction take effect at COMMIT PREPARED.
    fn settle(&mut self, settled: &Settled) {
        self.begin(settled.commit_lsn, Some(&settled.gid));
        let kept = self.prepared.remove(&settled.xid);
        self.prepared_room += kept.as_ref().map_or(0, Vec::len);
        match kept {
            _ if settled.kind != LinkKind::CommitPrepared => {}
            Some(accesses) => {
                self.link.tables = accesses.iter().map(|access| access.table).collect();
                self.link.tables.sort_unstable();
                self.link.tables.dedup();
                self.accesses = accesses;
                self.record();
            }
            None => self.link.is_barrier = true,
        }
    }

    /// The lane information of the next part.
    pub fn describe(&mut self, LinkPart { end_lsn, part }: &LinkPart) -> LaneInfo {
        let link = &self.link;
        let mut info = LaneInfo::new(link.lane.unwrap_or(0), self.layout);
        info.wal_previous_lsn = self.wal_previous_lsn;
        let tables = part.tables.iter().map(|table| &table.fingerprint);
        let keys = tables
            .chain(&link.tables)
            .filter_map(|table| self.tracked.get(table));
        info.tracked = keys.flatten().take(TRACKED_MAX).copied().collect();
        if matches!(part.kind, LinkKind::Transaction | LinkKind::CommitPrepared) {
            info.barrier = link.is_barrier;
            info.floor_lsn = match link.is_barrier {
                true => self.wal_previous_lsn,
                false => self.floor_lsn,
            };
            let above_floor = link.after.iter().filter(|one| one.lsn > info.floor_lsn);
            info.after = above_floor.copied().collect();
            self.bases.add_to(&mut info, part);
        }
        if part.last {
            self.wal_previous_lsn = *end_lsn;
            if info.barrier {
                (self.floor_lsn, self.keys_changed) = (*end_lsn, false);
            }
            if link.is_prepare && !link.is_barrier {
                self.prepared_room -= self.accesses.len();
                let accesses = std::mem::take(&mut self.accesses);
                self.prepared.insert(part.xid, accesses);
            }
        }
        info
    }
}

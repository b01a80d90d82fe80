//! The export's durable state, and its records in the state topic.
//!
//! The exporter writes its records in the Kafka transaction of the events that they describe.
//! Requests and stop records are written outside transactions. Each value is JSON, and the last
//! value of a key counts.

mod copy;
mod mark;
mod offsets;
mod origins;
mod progress;
mod removal;
mod request;
mod rewind;
mod route;
mod schemas;
mod stop;
mod succession;
mod table;
mod throttle;
mod topic_end;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use walbraid_schemas::inventory::{
    self, Inventory, InventoryDelta, InventoryUpdate, Reassembler, TableName,
};
use walbraid_schemas::{Incarnation, Stop, StopKind};

pub(crate) use copy::*;
pub(crate) use mark::{MarkDamage, MarkKind, TableMark};
use offsets::OFFSETS_PREFIX;
pub(crate) use offsets::{EventGap, PartitionEnd, TopicOffsets};
pub(crate) use origins::{ColumnOrigins, PlainColumn};
pub(crate) use progress::*;
pub use request::*;
pub(crate) use rewind::{CopyStart, ReaderRewind, RewindCause, SweepOutcome};
pub(crate) use route::RouteState;
pub(crate) use schemas::*;
pub use stop::*;
pub use succession::ExportEnd;
pub(crate) use succession::ExportPredecessor;
pub(crate) use table::*;
pub(crate) use throttle::*;
pub(crate) use topic_end::TopicEnd;

/// The last record of each commit.
pub(crate) const PROGRESS_KEY: &str = "progress";
/// Each exporter writes a new value when it takes over.
pub(crate) const OWNER_KEY: &str = "owner";
pub(crate) const STOP_KEY: &str = "stop";
pub(crate) const REQUEST_PREFIX: &str = "request/";
/// Shows that `setup` has run for the export on this cluster.
pub(crate) const SETUP_KEY: &str = "setup";
const TAKEN_KEY: &str = "taken";
const RESET_KEY: &str = "reset";
const END_KEY: &str = "end";
const BASELINE_KEY: &str = "baseline";
const PREDECESSOR_KEY: &str = "predecessor";
const TABLE_PREFIX: &str = "table/";
const ROUTE_PREFIX: &str = "route/";
const INVENTORY_PREFIX: &str = "inventory/";
const DELTA_PREFIX: &str = "delta/";

/// The inventory is written whole again after one delta for so many of its tables.
const TABLES_PER_DELTA: usize = 8;

/// Below the lowest `export.message_bytes_max`.
const INVENTORY_PIECE_BYTES: usize = 60_000;
/// So many keys of requests fit into a record of that size.
const TAKEN_REQUESTS_MAX: usize = 800;
/// The chunks of an inventory name an incarnation, which the progress record holds instead.
const ANY_INCARNATION: Incarnation = Incarnation([0; 16]);

/// A key, and its value or a tombstone.
pub(crate) type StateRecord = (String, Option<Vec<u8>>);

/// The content of the state topic, and the changes that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct ExportState {
    /// `None` before the export has started.
    pub(crate) progress: Option<ExportProgress>,
    /// The progress before the last reset, from which outbox records and messages continue.
    pub(crate) before_reset: Option<ExportProgress>,
    pub(crate) stop: Option<ExportStop>,
    throttle: Option<BrokerThrottle>,
    /// Set once a cutover has sealed the state.
    pub(crate) end: Option<ExportEnd>,
    /// Whether `inventory` is the baseline of a hand-over that has not happened yet.
    pub(crate) awaits_handover: bool,
    pub(crate) predecessor: Option<ExportPredecessor>,
    /// By key, which orders them by time.
    pub(crate) requests: BTreeMap<String, ExportRequest>,
    /// The keys of the last requests that were carried out. A request can appear again, if it was
    /// sent twice, or if a replica has missed its tombstone.
    taken_requests: Vec<String>,
    tables: BTreeMap<TableName, TableState>,
    /// The topics that have outbox records or message events.
    routes: BTreeMap<String, RouteState>,
    offsets: BTreeMap<String, TopicOffsets>,
    forgotten_topics: BTreeSet<String>,
    /// The inventory that `tables` was last compared with.
    inventory: Option<Inventory>,
    /// The deltas that were written since the last whole inventory.
    delta_count: usize,
    reassembler: Reassembler,
    /// The keys whose last applied record has a value.
    stored_keys: BTreeSet<String>,
    changed_tables: BTreeSet<TableName>,
    changed_records: Vec<StateRecord>,
}

impl ExportState {
    /// Applies the next record of the topic.
    pub(crate) fn apply(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), Stop> {
        self.track_key(key, value.is_some());
        if key == PROGRESS_KEY {
            self.progress = parse(key, value)?;
            if self.progress.as_ref().is_some_and(|one| !one.is_readable()) {
                return Err(unreadable(key));
            }
        } else if key == THROTTLE_KEY {
            self.throttle = parse(key, value)?;
        } else if key == RESET_KEY {
            self.before_reset = parse(key, value)?;
        } else if key == TAKEN_KEY {
            self.taken_requests = parse(key, value)?.unwrap_or_default();
        } else if key == BASELINE_KEY {
            self.awaits_handover = value.is_some();
        } else if key == PREDECESSOR_KEY {
            self.predecessor = parse(key, value)?;
        } else if let Some(name) = key.strip_prefix(TABLE_PREFIX) {
            let (schema, name): (String, String) =
                serde_json::from_str(name).map_err(|_| unreadable(key))?;
            match parse(key, value)? {
                Some(state) => self.tables.insert(TableName::new(schema, name), state),
                None => self.tables.remove(&TableName::new(schema, name)),
            };
        } else if let Some(topic) = key.strip_prefix(ROUTE_PREFIX) {
            match parse(key, value)? {
                Some(route) => self.routes.insert(topic.to_owned(), route),
                None => self.routes.remove(topic),
            };
        } else if let Some(topic) = key.strip_prefix(OFFSETS_PREFIX) {
            match parse(key, value)? {
                Some(offsets) => self.offsets.insert(topic.to_owned(), offsets),
                None => self.offsets.remove(topic),
            };
        } else if key.starts_with(INVENTORY_PREFIX) || key.starts_with(DELTA_PREFIX) {
            self.apply_inventory(value.unwrap_or_default());
        } else {
            self.apply_foreign(key, value)?;
        }
        Ok(())
    }

    /// Deltas that compaction has left from an earlier inventory precede the present one.
    fn apply_inventory(&mut self, chunk: &[u8]) {
        match self.reassembler.push_update(ANY_INCARNATION, chunk) {
            Some(InventoryUpdate::Whole(whole)) => {
                (self.inventory, self.delta_count) = (Some(*whole), 0);
            }
            Some(InventoryUpdate::Delta(delta)) => {
                if let Some(base) = self.inventory.as_mut().filter(|base| delta.follows(base)) {
                    delta.apply(base);
                }
                self.delta_count += 1;
            }
            None => {}
        }
    }

    /// Applies a record if it is of a kind that other processes write.
    pub(crate) fn apply_foreign(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), Stop> {
        if key == STOP_KEY {
            self.stop = parse(key, value)?;
        } else if key == END_KEY {
            self.end = parse(key, value)?;
        } else if key.starts_with(REQUEST_PREFIX) {
            match parse(key, value)? {
                Some(request) => self.requests.insert(key.to_owned(), request),
                None => self.requests.remove(key),
            };
        }
        Ok(())
    }

    /// The last delay, if a broker's quota has recently slowed the exporter.
    pub(crate) fn find_throttle_ms(&self) -> Option<u64> {
        Some(self.throttle.filter(BrokerThrottle::is_recent)?.delay_ms)
    }

    /// Discards the progress, so that the export starts like a new one.
    pub(crate) fn reset_progress(&mut self) {
        if let Some(progress) = self.progress.take() {
            self.changed_records
                .push((RESET_KEY.to_owned(), Some(encode(&progress))));
            self.before_reset = Some(progress);
        }
    }

    /// The progress that all tables have made.
    pub(crate) fn find_oldest_progress(&self) -> Option<&ExportProgress> {
        self.progress.as_ref().map(ExportProgress::find_oldest)
    }

    /// Whether any table is held.
    pub(crate) fn has_holds(&self) -> bool {
        self.progress
            .as_ref()
            .is_some_and(ExportProgress::has_holds)
    }

    /// A lower bound of the oldest change that waits for its table's copy.
    pub(crate) fn find_held_change(&self) -> Option<HeldChange> {
        let oldest = self.find_oldest_progress().filter(|_| self.has_holds())?;
        let locate = |table: &TableState| {
            let hold = table.hold.as_ref()?;
            let first = hold.first_change?;
            let passed = self
                .find_replay()
                .filter(|_| !hold.is_parked)
                .unwrap_or(oldest);
            Some(HeldChange {
                lsn: first.lsn.max(hold.lsn).max(passed.exported_lsn),
                commit_time_us: first.commit_time_us.max(passed.commit_time_us),
            })
        };
        self.tables
            .values()
            .filter_map(locate)
            .min_by_key(|one| one.lsn)
    }

    /// The progress of the held tables that are not parked, if there are any.
    pub(crate) fn find_replay(&self) -> Option<&ExportProgress> {
        self.progress.as_ref()?.replay.as_deref()
    }

    /// Whether the main reader has committed only a part of its next transaction.
    pub(crate) fn is_split(&self) -> bool {
        self.progress
            .as_ref()
            .is_some_and(|one| one.split.is_some())
    }

    pub(crate) fn tables(&self) -> &BTreeMap<TableName, TableState> {
        &self.tables
    }

    /// The state of a table, which the next commit writes.
    pub(crate) fn change_table(&mut self, table: &TableName) -> &mut TableState {
        self.changed_tables.insert(table.clone());
        self.tables.entry(table.clone()).or_default()
    }

    pub(crate) fn remove_table(&mut self, table: &TableName) {
        self.changed_tables.insert(table.clone());
        self.tables.remove(table);
    }

    pub(crate) fn routes(&self) -> &BTreeMap<String, RouteState> {
        &self.routes
    }

    /// Adds or changes a routed topic. The next commit writes its record, if that differs.
    pub(crate) fn change_route(&mut self, topic: &str, change: impl FnOnce(&mut RouteState)) {
        let before = self.routes.get(topic);
        let mut route = before.cloned().unwrap_or_default();
        change(&mut route);
        if before != Some(&route) {
            self.changed_records
                .push((format!("{ROUTE_PREFIX}{topic}"), Some(encode(&route))));
            self.routes.insert(topic.to_owned(), route);
        }
    }

    pub(crate) fn remove_routed_topic(&mut self, topic: &str) {
        if self.routes.remove(topic).is_some() {
            self.changed_records
                .push((format!("{ROUTE_PREFIX}{topic}"), None));
        }
    }

    pub(crate) fn inventory(&self) -> Option<&Inventory> {
        self.inventory.as_ref()
    }

    /// Replaces the inventory. One that differs only in its time is not written again.
    pub(crate) fn set_inventory(&mut self, new: Inventory) {
        let is_same = |old: &Inventory| {
            (&old.members, &old.publications, old.last_oid)
                == (&new.members, &new.publications, new.last_oid)
                && (old.capture, &old.trails, &old.labels)
                    == (new.capture, &new.trails, &new.labels)
                && (&old.database, &old.bare_roots) == (&new.database, &new.bare_roots)
        };
        if !self.inventory.as_ref().is_some_and(is_same) {
            if let Some(chunk) = self.encode_delta(&new) {
                let key = format!("{DELTA_PREFIX}{}", self.delta_count);
                self.changed_records.push((key, Some(chunk)));
                self.delta_count += 1;
            } else {
                let chunks = inventory::chunks(&new, ANY_INCARNATION, INVENTORY_PIECE_BYTES);
                let record = |(index, chunk)| (format!("{INVENTORY_PREFIX}{index}"), Some(chunk));
                self.changed_records
                    .extend(chunks.into_iter().enumerate().map(record));
                self.delta_count = 0;
            }
        }
        self.inventory = Some(new);
    }

    /// The delta to `new`, if it fits into one record and the topic does not hold too many.
    fn encode_delta(&self, new: &Inventory) -> Option<Vec<u8>> {
        let has_room = self.delta_count < new.count_tables() / TABLES_PER_DELTA;
        let old = self.inventory.as_ref().filter(|_| has_room)?;
        let delta = InventoryDelta::between(old, new)?;
        let mut chunks = delta.to_chunks(ANY_INCARNATION, INVENTORY_PIECE_BYTES);
        chunks.pop().filter(|_| chunks.is_empty())
    }

    /// Forgets the inventory until the next [`Self::set_inventory`], which must precede the commit.
    pub(crate) fn forget_inventory(&mut self) {
        self.inventory = None;
    }

    /// Removes the requests, and returns the new ones. The next commit deletes their records.
    pub(crate) fn take_requests(&mut self) -> Vec<ExportRequest> {
        let mut requests = std::mem::take(&mut self.requests);
        self.changed_records
            .extend(requests.keys().map(|key| (key.clone(), None)));
        let taken = &mut self.taken_requests;
        requests.retain(|key, _| !taken.contains(key));
        if !requests.is_empty() {
            taken.extend(requests.keys().cloned());
            taken.drain(..taken.len().saturating_sub(TAKEN_REQUESTS_MAX));
            self.changed_records
                .push((TAKEN_KEY.to_owned(), Some(encode(taken))));
        }
        requests.into_values().collect()
    }

    /// Writes the stop record with the next commit, unless it is there.
    pub(crate) fn set_stop(&mut self, stop: ExportStop) {
        if self.stop.as_ref() != Some(&stop) {
            self.changed_records
                .push((STOP_KEY.to_owned(), Some(encode(&stop))));
            self.stop = Some(stop);
        }
    }

    /// Removes the stop record with the next commit.
    pub(crate) fn clear_stop(&mut self) {
        if self.stop.take().is_some() {
            self.changed_records.push((STOP_KEY.to_owned(), None));
        }
    }

    /// Whether anything but the progress has changed.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed_tables.is_empty() || !self.changed_records.is_empty()
    }

    /// The records that bring the topic up to date.
    pub(crate) fn take_changes(&mut self) -> Vec<StateRecord> {
        let mut records = Vec::new();
        for table in std::mem::take(&mut self.changed_tables) {
            let name = serde_json::json!([table.schema, table.name]);
            let value = self.tables.get(&table).map(encode);
            records.push((format!("{TABLE_PREFIX}{name}"), value));
        }
        // A watcher must see the effect of a request or an inventory no later than their records.
        records.append(&mut self.changed_records);
        records.push((PROGRESS_KEY.to_owned(), self.progress.as_ref().map(encode)));
        records
    }
}

/// The value of a record.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a state record has only strings, numbers and lists")
}

fn parse<T: DeserializeOwned>(key: &str, value: Option<&[u8]>) -> Result<Option<T>, Stop> {
    let parsed = value.map(serde_json::from_slice).transpose();
    parsed.map_err(|_| unreadable(key))
}

fn unreadable(key: &str) -> Stop {
    let message = format!("record {key:?} of the export's state topic cannot be decoded");
    Stop::new(StopKind::Undecodable, message).hint(
        "Use the version of walbraid that wrote it. If another program wrote it, run \"walbraid \
         teardown --export-only\" and start the export again.",
    )
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::Lsn;

    use super::*;

    fn replay(records: &[StateRecord]) -> ExportState {
        let mut state = ExportState::default();
        for (key, value) in records {
            state.apply(key, value.as_deref()).unwrap();
        }
        state
    }

    #[test]
    fn written_changes_restore_the_state() {
        let (mut state, table) = (ExportState::default(), TableName::new("s/\"", "t.1"));
        state.progress = Some(ExportProgress::start("here".to_owned(), Lsn(7)));
        let mut copy = CopyState::request(true);
        [0, 64, 130].into_iter().for_each(|n| copy.add_chunk(n));
        assert!(copy.has_chunk(130) && !copy.has_chunk(1) && !copy.has_chunk(999));
        assert_eq!(copy.count_chunks(), 3);
        state.change_table(&table).copy = Some(copy);
        let mut large = Inventory::default();
        large.members = vec![inventory::Member::default(); 10_000];
        state.set_inventory(large);
        let mut records = state.take_changes();
        state.set_inventory(Inventory::default());
        records.extend(state.take_changes());

        // Compaction keeps the later pieces of the larger inventory.
        let compacted = [&records[..1], &records[2..]].concat();
        for records in [&records, &compacted] {
            let read = replay(records);
            assert_eq!(read.progress, state.progress);
            assert_eq!(read.tables, state.tables);
            assert_eq!(read.inventory, state.inventory);
        }
        state.remove_table(&table);
        records.extend(state.take_changes());
        assert!(replay(&records).tables.is_empty());
    }

    #[test]
    fn a_new_table_is_stored_as_a_delta_that_survives_compaction() {
        let (mut state, mut inventory) = (ExportState::default(), Inventory::default());
        state.progress = Some(ExportProgress::start("here".to_owned(), Lsn(7)));
        let mut records = Vec::new();
        for oid in 1..=40 {
            let mut member = inventory::Member::default();
            (member.oid, inventory.taken.1) = (oid, oid.into());
            inventory.members.push(member);
            state.set_inventory(inventory.clone());
            for record in state.take_changes() {
                records.retain(|(key, _): &StateRecord| *key != record.0);
                records.push(record);
            }
            let read = replay(&records);
            assert_eq!(read.inventory.as_ref(), Some(&inventory));
            assert_eq!(read.delta_count, state.delta_count);
        }
        assert!(records.iter().any(|one| one.0.starts_with(DELTA_PREFIX)));
    }

    #[test]
    fn the_progress_has_a_later_format_only_while_tables_are_held() {
        let mut progress = ExportProgress::start("here".to_owned(), Lsn(7));
        let before = encode(&progress);
        progress.keep_start(Lsn(7), progress.clone());
        assert_eq!(serde_json::json!(progress)["format"], 5);
        progress.begin_replay(Lsn(7));
        progress.retain_starts(&[]);
        let read = replay(&[("progress".to_owned(), Some(encode(&progress)))]);
        assert_eq!(encode(read.find_replay().unwrap()), before);
        progress.end_replay();
        assert_eq!(encode(&progress), before);
    }

    #[test]
    fn the_records_of_format_1_are_read_and_later_formats_are_refused() {
        let progress = r#"{"format":1,"position":"p","start_lsn":"0/1","exported_lsn":"0/9",
            "commit_time_us":5,"prepared":[{"xid":3,"end_lsn":"0/4"}],"has_earlier_prepared":false,
            "split":{"commit_lsn":"0/A","changes":2}}"#;
        let mut state = ExportState::default();
        state.apply("progress", Some(progress.as_bytes())).unwrap();
        assert_eq!(state.progress.as_ref().unwrap().exported_lsn, Lsn(9));
        let later = progress.replace("\"format\":1", "\"format\":2");
        let cut = (0..progress.len()).map(|length| &progress[..length]);
        for value in cut.chain([later.as_str()]) {
            let error = state.apply("progress", Some(value.as_bytes())).unwrap_err();
            assert_eq!(error.kind, StopKind::Undecodable);
        }
    }

    #[test]
    fn a_request_that_appears_again_is_carried_out_once() {
        let request = encode(&ExportRequest::Reset);
        let mut topic: Vec<StateRecord> = Vec::new();
        for (key, expected) in [("request/2", 1), ("request/2", 0), ("request/1", 1)] {
            topic.push((key.to_owned(), Some(request.clone())));
            let mut state = ExportState::default();
            for (key, value) in &topic {
                state.apply(key, value.as_deref()).unwrap();
            }
            assert_eq!(state.take_requests().len(), expected, "{key}");
            topic.extend(state.take_changes());
        }
    }
}

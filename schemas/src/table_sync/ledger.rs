//! The open requests, computed from the control topic.
//!
//! The topic has one partition, so all readers agree. That also settles a race between two
//! producers: the last `Start` wins until a copy is finished, and a finished copy never changes.

use std::collections::{BTreeMap, HashMap};

use super::binary::ColumnTypes;
use super::message::{CopyFailure, Id, Manifest, Message, TableCopy};
use crate::inventory::TableName;

/// A request for one table that has not been released.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The request's id.
    pub request: Id,
    /// The consumer group that sent it.
    pub subscriber: String,
    /// The table.
    pub table: TableName,
    /// The current attempt.
    pub copy: Option<TableCopy>,
    /// Set once `copy` is complete.
    pub manifest: Option<Manifest>,
    /// Why there is no current attempt.
    pub failure: Option<CopyFailure>,
    /// The subscriber's columns, if it accepts binary chunks.
    pub binary_types: ColumnTypes,
}

type LedgerKey = (Id, TableName);

/// The open requests of one incarnation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ledger {
    entries: BTreeMap<LedgerKey, Entry>,
    copies: HashMap<Id, LedgerKey>,
    /// The types of each `AcceptBinary` whose request has yet to follow.
    accepted: BTreeMap<LedgerKey, ColumnTypes>,
    inventory_requests: u64,
}

impl Ledger {
    /// The entry of a request.
    pub fn get(&self, request: Id, table: &TableName) -> Option<&Entry> {
        self.entries.get(&(request, table.clone()))
    }

    /// All entries.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// How many inventories have been requested.
    pub fn inventory_requests(&self) -> u64 {
        self.inventory_requests
    }

    /// Applies the next message of the topic.
    pub fn apply(&mut self, message: Message) {
        match message {
            Message::Request {
                request,
                subscriber,
                table,
            } => {
                let key = (request, table.clone());
                let binary_types = self.accepted.remove(&key).unwrap_or_default();
                self.entries.entry(key).or_insert(Entry {
                    request,
                    subscriber,
                    table,
                    copy: None,
                    manifest: None,
                    failure: None,
                    binary_types,
                });
            }
            Message::AcceptBinary {
                request,
                table,
                types,
            } => {
                let key = (request, table);
                match self.entries.get_mut(&key) {
                    Some(entry) => entry.binary_types = types,
                    None => drop(self.accepted.insert(key, types)),
                }
            }
            Message::Release { request, table } => {
                let entry = self.entries.remove(&(request, table));
                if let Some(copy) = entry.and_then(|entry| entry.copy) {
                    self.copies.remove(&copy.id);
                }
            }
            Message::Leave { subscriber } => {
                self.entries
                    .retain(|_, entry| entry.subscriber != subscriber);
                self.copies.retain(|_, key| self.entries.contains_key(key));
            }
            Message::List { .. } => self.inventory_requests += 1,
            Message::Start { request, copy } => {
                let table = TableName::new(&copy.definition.schema, &copy.definition.name);
                self.replace((request, table), Some(copy), None);
            }
            Message::Finish { copy, manifest } => {
                let key = self.copies.get(&copy);
                if let Some(entry) = key.and_then(|key| self.entries.get_mut(key)) {
                    entry.manifest.get_or_insert(manifest);
                }
            }
            Message::Fail {
                request,
                table,
                failure,
            } => {
                self.replace((request, table), None, Some(failure));
            }
        }
    }

    fn replace(&mut self, key: LedgerKey, copy: Option<TableCopy>, failure: Option<CopyFailure>) {
        let entry = self.entries.get_mut(&key);
        let Some(entry) = entry.filter(|entry| entry.manifest.is_none()) else {
            return;
        };
        if let Some(old) = &entry.copy {
            self.copies.remove(&old.id);
        }
        if let Some(new) = &copy {
            self.copies.insert(new.id, key);
        }
        (entry.copy, entry.failure) = (copy, failure);
    }

    /// The lowest offset of a snapshot partition that a subscriber still needs. `first` is the
    /// partition's first offset: a copy that has expired entirely holds nothing back.
    pub fn needed_from(&self, partition: i32, first: i64) -> Option<i64> {
        let needed = |entry: &Entry| match &entry.manifest {
            Some(manifest) => (manifest.spans.iter())
                .find(|span| span.partition == partition && span.end > first)
                .map(|span| span.first),
            None => entry
                .copy
                .as_ref()?
                .offsets
                .get(partition as usize)
                .copied(),
        };
        self.entries().filter_map(needed).min()
    }
}

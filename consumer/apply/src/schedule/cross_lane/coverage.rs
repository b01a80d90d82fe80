//! Decides whether the keys that the producer tracked are enough for the subscriber's tables.
//!
//! The producer sees only the publisher's catalog. A change needs more ordering if the subscriber
//! runs code for it, enforces a foreign key on it, assigns a sequence value to its row, or has a
//! unique index that no tracked key implies.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use walbraid_schemas::envelope::TableRef;
use walbraid_schemas::envelope::lanes::{KeyKind, LaneInfo};
use walbraid_schemas::table::Carrier;

use super::waits::WaitReason;
use crate::keyplan::equality::kind::EqualityKind;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::plan::{KeySlot, PlannedIndex};
use crate::keyplan::reason::SerialReason;
use crate::mapping::{Mapped, Target};
use crate::transaction::unit::Piece;

/// At this many table mappings, all are forgotten. A change that uses one waits for all lanes.
const MAPPINGS_MAX: usize = 50_000;

const SUBSCRIBER_CODE: &str = "subscriber_trigger";
const SUBSCRIBER_FOREIGN_KEY: &str = "subscriber_foreign_key";
const SUBSCRIBER_INDEX: &str = "subscriber_index";
const SUBSCRIBER_SEQUENCE: &str = "subscriber_sequence";

#[derive(Debug)]
struct RequiredKeys {
    fingerprint: i64,
    keys: Vec<(KeyKind, Vec<usize>)>,
}

#[derive(Debug, Default)]
pub(super) struct KeyCoverage {
    by_mapping: BTreeMap<u64, RequiredKeys>,
    /// Table names by schema fingerprint.
    names: HashMap<i64, Arc<str>>,
    newest: LaneInfo,
}

impl KeyCoverage {
    pub(super) fn register(&mut self, tables: &[TableRef], targets: &[Target]) {
        if self.by_mapping.len() >= MAPPINGS_MAX {
            self.by_mapping.clear();
            self.names.clear();
        }
        for (table, target) in tables.iter().zip(targets) {
            let Ok(mapped) = target else { continue };
            self.by_mapping.entry(mapped.id()).or_insert_with(|| {
                self.names.insert(table.fingerprint, table_name(mapped));
                RequiredKeys::of(mapped, table.fingerprint)
            });
        }
    }

    pub(super) fn track(&mut self, mut info: LaneInfo, continues_link: bool) {
        if continues_link {
            info.tracked
                .retain(|key| !self.newest.tracked.contains(key));
            self.newest.tracked.append(&mut info.tracked);
        } else {
            self.newest = info;
        }
    }

    pub(super) fn name(&self, fingerprint: i64) -> Option<Arc<str>> {
        self.names.get(&fingerprint).cloned()
    }

    /// Returns why a piece of the newest transaction needs more ordering than the producer gave it.
    pub(super) fn find_untracked(&self, piece: &Piece) -> Option<WaitReason> {
        let mut previous = None;
        let mut operations = piece.changes().iter().filter_map(FiringOperation::of);
        operations.find_map(|(operation, table)| {
            let this = (operation as usize, table);
            if previous.replace(this) == Some(this) {
                return None;
            }
            let mapped = piece.targets().get(table as usize)?.as_ref().ok()?;
            let cause = self.find_cause(mapped, operation)?;
            Some(WaitReason::new(Some(table_name(mapped)), cause))
        })
    }

    fn find_cause(&self, mapped: &Mapped, operation: FiringOperation) -> Option<&'static str> {
        let (plan, keys) = (mapped.conflict(), &mapped.relation().keys);
        let alone = plan.find_alone_reason(operation);
        if alone.is_some_and(|reason| *reason != SerialReason::NoIdentity) {
            return Some(SUBSCRIBER_CODE);
        }
        if !keys.foreign_keys.is_empty() || !keys.referenced.is_empty() {
            return Some(SUBSCRIBER_FOREIGN_KEY);
        }
        if plan.numbers.is_some() && matches!(operation, FiringOperation::Insert) {
            return Some(SUBSCRIBER_SEQUENCE);
        }
        let is_tracked = self.by_mapping.get(&mapped.id()).is_some_and(|required| {
            let mut keys = required.keys.iter();
            keys.all(|(kind, columns)| self.newest.tracks(required.fingerprint, *kind, columns))
        });
        (!is_tracked).then_some(SUBSCRIBER_INDEX)
    }
}

impl RequiredKeys {
    fn of(mapped: &Mapped, fingerprint: i64) -> Self {
        let plan = mapped.conflict();
        let key = |index: &PlannedIndex| {
            let kind = match index.nulls_distinct {
                true => KeyKind::Unique,
                false => KeyKind::UniqueWithNulls,
            };
            let slots = index.slots.iter().map(|slot| &plan.slots[*slot]);
            let safe_slots = slots.filter(|slot| implies_publisher_equality(mapped, slot));
            (kind, safe_slots.map(|slot| slot.source).collect())
        };
        // The filter omits the replica identity's key, which the producer always tracks.
        let indexes = plan.indexes.iter().filter(|one| one.space != plan.table());
        Self {
            fingerprint,
            keys: indexes.map(key).collect(),
        }
    }
}

/// Whether values that are equal in the subscriber's index are also equal on the publisher.
fn implies_publisher_equality(mapped: &Mapped, slot: &KeySlot) -> bool {
    let published = &mapped.table().columns[slot.source];
    let is_integer = matches!(
        published.carrier,
        Carrier::Int2 | Carrier::Int4 | Carrier::Int8
    );
    match &slot.kind {
        None => false,
        Some(EqualityKind::Text) => true,
        Some(EqualityKind::Int) => is_integer,
        Some(kind) => {
            let own = mapped.relation().keys.columns.get(slot.column);
            let own = own.map(|key_type| &*key_type.name);
            let same_type = published.type_name.rsplit('.').next() == own;
            // The producer's comparison of citext holds in every locale.
            let is_comparable = kind.exact() || own == Some("citext");
            same_type && is_comparable && !mapped.columns()[slot.source].rounds
        }
    }
}

fn table_name(mapped: &Mapped) -> Arc<str> {
    let plan = mapped.conflict();
    plan.name(plan.table()).cloned().unwrap_or_default()
}

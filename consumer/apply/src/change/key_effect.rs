//! Decides whether a change moves its row's key, and whether it can violate a unique index.

use bytes::Bytes;

use crate::change::referenced_key::differs;
use crate::mapping::Mapped;
use crate::resolution::{Handling, Uniqueness};
use crate::sql::statement::guarded::ChangeVerb;
use crate::table::lookup::Lookup;

/// The effect of one change on its table's unique keys.
pub(crate) struct KeyEffect {
    pub(crate) changes_key: bool,
    pub(crate) may_collide: bool,
}

impl KeyEffect {
    pub(crate) fn of(
        mapped: &Mapped,
        handling: &Handling,
        verb: ChangeVerb,
        old: Option<&Bytes>,
        new: Option<&Bytes>,
    ) -> Self {
        let changes_key = old.zip(new).is_some_and(|(old, new)| {
            differs(mapped, old, new, |column| column.compared).unwrap_or(true)
        });
        let has_other_unique = mapped.relation().hindrances.several_unique
            || !matches!(mapped.lookup(), Lookup::Unique(_));
        let may_collide = handling.uniqueness != Uniqueness::None
            && (verb == ChangeVerb::Insert
                || verb == ChangeVerb::Update && (changes_key || has_other_unique));
        Self {
            changes_key,
            may_collide,
        }
    }
}

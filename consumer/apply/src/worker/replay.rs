//! Chooses the statement for one change, for library users that apply changes without a worker. It
//! is released API, which walbraid itself does not use.
//!
//! A worker can rerun a transaction to examine a unique violation. A library user cannot, so on a
//! table with conflict handling every row change gets a guarded (conflict-detecting) statement. A
//! TRUNCATE gets one only under `last_update_wins`.

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_schemas::envelope::Change;
use walbraid_schemas::lsn::Lsn;

use crate::change::binding::{BuildError, Builder};
use crate::change::key_effect::KeyEffect;
use crate::change::truncate::truncate_or_delete;
use crate::mapping::Mapped;
use crate::sql::statement::Statement;
use crate::sql::statement::guarded::{ChangeVerb, GuardedShape, guarded, guarded_truncate};

/// Caches the guarded (conflict-detecting) statements for one batch of changes.
#[derive(Debug, Default)]
pub struct ReplayStatements(HashMap<(u64, GuardedShape), Arc<Statement>>);

impl ReplayStatements {
    /// Returns the statement for a change, if it needs one. Leaves the parameters in `builder`.
    pub fn build(
        &mut self,
        builder: &mut Builder,
        change: &Change,
        mapped: &Arc<Mapped>,
        (xid, commit_lsn, commit_time_us): (u32, Lsn, i64),
    ) -> Result<Option<Arc<Statement>>, BuildError> {
        let (map, handling) = (mapped.column_map(), mapped.handling());
        let (verb, old, new) = match change {
            Change::Insert { new, .. } => (ChangeVerb::Insert, None, Some(new)),
            Change::Update { old, new, .. } => (ChangeVerb::Update, old.as_ref(), Some(new)),
            Change::Delete { old, .. } => (ChangeVerb::Delete, Some(old), None),
            Change::Truncate {
                restart_identity, ..
            } => {
                builder.forget_parameters();
                let statement = if handling.is_some_and(|one| one.rules.is_convergent()) {
                    builder.bind_source(xid, commit_lsn, commit_time_us);
                    guarded_truncate(map, handling)
                } else {
                    truncate_or_delete(&[mapped], *restart_identity)
                };
                return Ok(Some(Arc::new(statement)));
            }
            Change::Message { .. } => return Ok(None),
        };
        let plain = builder.build(change, &[Ok(Arc::clone(mapped))])?;
        let Some(handling) = handling else {
            return Ok(plain);
        };
        let old = old.map(|old| &old.row);
        let KeyEffect {
            changes_key,
            may_collide,
        } = KeyEffect::of(mapped, handling, verb, old, new);
        let shape = GuardedShape {
            verb,
            absent: builder.bind_rows(mapped, handling, old, new)?,
            may_collide,
            is_optimistic: false,
            is_counted: false,
            is_direct: changes_key || verb == ChangeVerb::Update && may_collide,
        };
        builder.bind_source(xid, commit_lsn, commit_time_us);
        let entry = self.0.entry((mapped.id(), shape));
        let statement =
            entry.or_insert_with_key(|(_, shape)| Arc::new(guarded(map, handling, shape)));
        Ok(Some(Arc::clone(statement)))
    }
}

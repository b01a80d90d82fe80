//! The settings for a stream's scope and replication rules on the subscriber.

use std::time::Duration;

use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::table_sync::settings::SnapshotSettings;

use walbraid_schemas::sql::work_table::is_work_table;

use super::conflicts::Conflicts;
use super::lanes::LaneOrder;
use walbraid_schemas::sql::pattern::Pattern;

/// The section of the consumer's settings that commands also decide on. `Default` is empty.
#[derive(Clone, Debug, Default)]
pub struct ReplicationSettings {
    /// Detection and resolution of apply conflicts.
    pub conflicts: Conflicts,
    /// How tables are copied.
    pub snapshot: SnapshotSettings,
    /// The order across lanes, if the stream has several.
    pub lane_order: LaneOrder,
    /// Published tables whose changes are not applied.
    pub exclude_tables: Vec<Pattern>,
    /// Columns that may round or truncate values without their table being marked out of sync.
    pub allow_narrowing: Vec<Pattern>,
    /// Stop if the role may not use replication origins, instead of applying without them. Set it
    /// for two-way replication, in which only origins prevent a loop.
    pub require_origins: bool,
    /// Applies the publisher's schema changes. Without `snapshot.initial`, a table that needs a
    /// new copy is only marked.
    pub replicates_ddl: bool,
    /// With `replicates_ddl`, also applies grants instead of reporting them.
    pub replicates_grants: bool,
    /// The publisher's roles, besides superusers, whose code may be created on the subscriber.
    pub trusted_roles: Vec<String>,
    /// How often the `walbraid` command compares the schemas for drift; 0 for never.
    pub drift_interval_ms: u64,
    /// Patterns for the objects, such as `index public.local_*`, whose differences are no drift.
    pub accepted_drift: Vec<String>,
    /// Keeps the subscriber's sequences ahead of its rows. Not for two-way replication.
    pub replicates_sequences: bool,
    /// After an error that a change on the subscriber can fix, retries instead of returning it.
    pub waits_on_error: bool,
    /// How long after its commit a transaction is applied. Not for two-way replication.
    pub delay: Duration,
    /// The subscriber's names for the publisher's schemas. The other settings use those names.
    pub schema_map: SchemaMap,
}

impl ReplicationSettings {
    /// Whether changes must be applied under replication origins.
    pub fn needs_origins(&self) -> bool {
        self.require_origins || self.conflicts.reads_origins()
    }

    /// Whether the subscriber stays behind on purpose.
    pub fn is_delayed(&self) -> bool {
        !self.delay.is_zero()
    }

    /// Whether the table matches `exclude_tables`.
    pub fn excludes(&self, schema: &str, table: &str) -> bool {
        let mut patterns = self.exclude_tables.iter();
        patterns.any(|pattern| pattern.matches_table(schema, table))
    }

    /// Whether this is a work table that is never created or copied on the subscriber. With
    /// replicated DDL, those of pg-osc are ordinary tables, because one takes its original's place.
    pub fn skips_work_table(&self, schema: &str, table: &str) -> bool {
        is_work_table(schema, table) && !(self.replicates_ddl && table.starts_with("pgosc_"))
    }

    /// Whether the subscriber's own writes may be replicated to the publisher. A stream that only
    /// filters by origin looks the same. Ask this before overwriting local rows.
    pub fn may_be_two_way(&self) -> bool {
        self.require_origins || !self.conflicts.feedback_slots.is_empty()
    }

    /// Whether the conflict settings confirm [`Self::may_be_two_way`]. Ask this before doing work
    /// that only two-way replication needs.
    pub fn is_two_way(&self) -> bool {
        let settings = &self.conflicts;
        self.may_be_two_way() && (!settings.feedback_slots.is_empty() || settings.reads_origins())
    }

    /// Whether the stream has the table's local deletes tracked.
    pub fn tracks_deletes(&self, schema: &str, table: &str) -> bool {
        !self.excludes(schema, table) && self.conflicts.rules_for(schema, table).tracks_deletes()
    }

    /// Whether the column matches `allow_narrowing`.
    pub fn allows_narrowing(&self, schema: &str, table: &str, column: &str) -> bool {
        let mut patterns = self.allow_narrowing.iter();
        patterns.any(|pattern| pattern.matches_column(schema, table, column))
    }
}

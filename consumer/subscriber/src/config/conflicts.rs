//! The settings for apply conflicts.

use std::time::Duration;

pub use walbraid_apply::resolution::{ConflictType, Resolution, Rules};

use walbraid_schemas::sql::pattern::Pattern;

/// How conflicts are detected, resolved and recorded.
#[derive(Clone, Debug, Default)]
pub struct Conflicts {
    /// The rules for all tables.
    pub rules: Rules,
    /// Overrides for some tables. A later entry takes precedence.
    pub tables: Vec<(Pattern, Rules)>,
    /// The subscriber's slots of the streams that run the other way.
    pub feedback_slots: Vec<String>,
    /// The longest time that a tombstone is kept.
    pub max_retention: Duration,
    /// How far a commit time may be ahead of the subscriber's clock.
    pub max_clock_skew: Duration,
    /// How long a conflict record is kept.
    pub log_retention: Duration,
    /// How many conflict records are kept.
    pub log_rows_max: u32,
}

impl Conflicts {
    /// The rules for one table.
    pub fn rules_for(&self, schema: &str, table: &str) -> Rules {
        let matching = self
            .tables
            .iter()
            .filter(|(one, _)| one.matches_table(schema, table));
        matching.fold(self.rules, |rules, (_, specific)| {
            rules.overridden_by(specific)
        })
    }

    /// Whether the general rules, or those of an override, pass the test.
    pub fn any(&self, test: impl Fn(&Rules) -> bool) -> bool {
        let mut tables = self.tables.iter();
        test(&self.rules) || tables.any(|(_, specific)| test(&self.rules.overridden_by(specific)))
    }

    /// Whether rows are attributed to replication origins, which then must never be dropped.
    pub fn reads_origins(&self) -> bool {
        self.any(Rules::reads_origins)
    }
}

//! Apply conflicts: their types, the resolutions, and the rules that hold for one table.
//!
//! The subscriber's function `walbraid.apply_change` carries the rules out.

/// The prefix of the logical messages by which nodes agree to prune tombstones.
pub const FEEDBACK_PREFIX: &str = "walbraid.feedback";

/// A conflict record keeps this many characters of each value.
pub const VALUE_CHARS_MAX: usize = 2048;

/// PostgreSQL's conflict types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConflictType {
    /// An inserted row collides with one row in a unique index.
    InsertExists,
    /// The row to update was last written by another origin.
    UpdateOriginDiffers,
    /// An updated row collides with one other row in a unique index.
    UpdateExists,
    /// The row to update does not exist.
    UpdateMissing,
    /// The row to update was deleted by another origin.
    UpdateDeleted,
    /// The row to delete was last written by another origin.
    DeleteOriginDiffers,
    /// The row to delete does not exist.
    DeleteMissing,
    /// An inserted or updated row collides with several rows.
    MultipleUniqueConflicts,
}

impl ConflictType {
    /// Every type, in declaration order.
    pub const ALL: &'static [Self] = &[
        Self::InsertExists,
        Self::UpdateOriginDiffers,
        Self::UpdateExists,
        Self::UpdateMissing,
        Self::UpdateDeleted,
        Self::DeleteOriginDiffers,
        Self::DeleteMissing,
        Self::MultipleUniqueConflicts,
    ];

    /// PostgreSQL's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::InsertExists => "insert_exists",
            Self::UpdateOriginDiffers => "update_origin_differs",
            Self::UpdateExists => "update_exists",
            Self::UpdateMissing => "update_missing",
            Self::UpdateDeleted => "update_deleted",
            Self::DeleteOriginDiffers => "delete_origin_differs",
            Self::DeleteMissing => "delete_missing",
            Self::MultipleUniqueConflicts => "multiple_unique_conflicts",
        }
    }

    /// The type with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.name() == name)
    }

    /// Whether the row to change was not found.
    pub fn is_missing_row(self) -> bool {
        matches!(
            self,
            Self::UpdateMissing | Self::UpdateDeleted | Self::DeleteMissing
        )
    }

    /// Whether the row to change was written by another origin.
    pub fn is_other_origin(self) -> bool {
        matches!(self, Self::UpdateOriginDiffers | Self::DeleteOriginDiffers)
    }
}

/// What is done about a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Stop the stream.
    Error,
    /// Discard the change.
    Skip,
    /// Apply the change, replacing the rows in its way.
    ApplyRemote,
    /// Discard the change.
    KeepLocal,
    /// Keep the version with the later commit time.
    LastUpdateWins,
    /// Insert the updated row if all its values were sent, and otherwise discard the change.
    ApplyOrSkip,
    /// Insert the updated row if all its values were sent, and otherwise stop the stream.
    ApplyOrError,
}

impl Resolution {
    const ALL: [Self; 7] = [
        Self::Error,
        Self::Skip,
        Self::ApplyRemote,
        Self::KeepLocal,
        Self::LastUpdateWins,
        Self::ApplyOrSkip,
        Self::ApplyOrError,
    ];

    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Skip => "skip",
            Self::ApplyRemote => "apply_remote",
            Self::KeepLocal => "keep_local",
            Self::LastUpdateWins => "last_update_wins",
            Self::ApplyOrSkip => "apply_or_skip",
            Self::ApplyOrError => "apply_or_error",
        }
    }

    /// The resolution with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }
}

/// The conflict settings of one table. The default detects only what costs nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    chosen: [Option<Resolution>; ConflictType::ALL.len()],
    /// Whether the policy is `last_update_wins`.
    pub converges: Option<bool>,
    /// Whether deletes leave tombstones; if unset, whether a resolution needs them.
    pub track_deletes: Option<bool>,
}

impl Rules {
    /// Sets the resolution of one type.
    pub fn choose(&mut self, conflict: ConflictType, resolution: Resolution) {
        self.chosen[conflict as usize] = Some(resolution);
    }

    /// These rules, with whatever `specific` sets. A policy there replaces all resolutions.
    #[must_use]
    pub fn overridden_by(mut self, specific: &Self) -> Self {
        for (own, other) in self.chosen.iter_mut().zip(specific.chosen) {
            *own = other.or(own.filter(|_| specific.converges.is_none()));
        }
        self.converges = specific.converges.or(self.converges);
        self.track_deletes = specific.track_deletes.or(self.track_deletes);
        self
    }

    /// The resolution that was set for the type, or that the policy implies.
    pub fn chosen(&self, conflict: ConflictType) -> Option<Resolution> {
        let convergent = match conflict {
            ConflictType::UpdateMissing => Resolution::ApplyOrError,
            ConflictType::DeleteMissing => Resolution::Skip,
            _ => Resolution::LastUpdateWins,
        };
        self.chosen[conflict as usize].or(self.is_convergent().then_some(convergent))
    }

    /// The resolution in force, given the default for missing rows.
    pub fn resolution(&self, conflict: ConflictType, on_missing: Resolution) -> Resolution {
        match self.chosen(conflict) {
            Some(chosen) => chosen,
            None if conflict.is_missing_row() => on_missing,
            None if conflict.is_other_origin() => Resolution::ApplyRemote,
            None => Resolution::Error,
        }
    }

    /// Whether the policy is `last_update_wins`.
    pub fn is_convergent(&self) -> bool {
        self.converges == Some(true)
    }

    /// Whether the policy is `last_update_wins`, and no setting departs from it.
    pub(crate) fn is_policy_alone(&self) -> bool {
        let policy = Self {
            converges: Some(true),
            ..Self::default()
        };
        let agrees = |one: &ConflictType| self.chosen(*one) == policy.chosen(*one);
        self.is_convergent() && self.tracks_deletes() && ConflictType::ALL.iter().all(agrees)
    }

    /// Whether deletes leave tombstones.
    pub fn tracks_deletes(&self) -> bool {
        self.track_deletes
            .unwrap_or(self.chosen(ConflictType::UpdateDeleted).is_some())
    }

    /// Whether some resolution compares commit times.
    pub fn compares_times(&self) -> bool {
        let by_time = |one: &ConflictType| self.chosen(*one) == Some(Resolution::LastUpdateWins);
        ConflictType::ALL.iter().any(by_time)
    }

    /// Whether the origin and commit time of each changed row are read.
    pub fn reads_origins(&self) -> bool {
        self.tracks_deletes() || self.needs_commit_history()
    }

    /// Whether some resolution depends on who last wrote a row, or when.
    pub fn needs_commit_history(&self) -> bool {
        self.compares_times() || self.sets(ConflictType::is_other_origin)
    }

    /// Whether a newer tombstone keeps a row from being written.
    pub(crate) fn deletes_compete(&self) -> bool {
        self.tracks_deletes()
            && self.chosen(ConflictType::UpdateDeleted) == Some(Resolution::LastUpdateWins)
    }

    /// Whether a resolution is set for one of these types.
    pub(crate) fn sets(&self, which: fn(ConflictType) -> bool) -> bool {
        ConflictType::ALL
            .iter()
            .any(|one| which(*one) && self.chosen(*one).is_some())
    }
}

/// What a table's unique indexes and exclusion constraints allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uniqueness {
    /// The table has none, so no row collides.
    None,
    /// All are immediate, so ON CONFLICT can be used.
    Immediate,
    /// At least one is deferrable.
    Deferrable,
}

/// How conflicts are handled on one mapped table.
#[derive(Clone, Debug)]
pub struct Handling {
    pub(crate) stream: String,
    pub(crate) rules: Rules,
    pub(crate) on_missing: Resolution,
    pub(crate) clock_skew_ms: u64,
    pub(crate) uniqueness: Uniqueness,
    /// PostgreSQL refuses ON CONFLICT on a table with an UPDATE rule, even one that does not fire.
    pub(crate) has_update_rule: bool,
    /// Whether an INSERT marks the table if a column was added since it was mapped.
    pub(crate) checks_shape: bool,
    /// Whether every INSERT needs a guarded statement.
    pub(crate) guards_inserts: bool,
    /// Whether every UPDATE and DELETE needs one.
    pub(crate) guards_lookups: bool,
    /// Whether any table of the stream compares commit times.
    pub(crate) guards_groups: bool,
    /// A change that committed before this time marks the table.
    pub(crate) joined_us: Option<i64>,
}

impl Handling {
    /// `on_missing` is the default for missing rows. A commit time may be up to `clock_skew_ms`
    /// ahead of the subscriber's clock.
    pub fn new(
        stream: &str,
        rules: Rules,
        on_missing: Resolution,
        clock_skew_ms: u64,
        uniqueness: Uniqueness,
    ) -> Self {
        Self {
            stream: stream.to_owned(),
            rules,
            on_missing,
            clock_skew_ms,
            uniqueness,
            has_update_rule: false,
            checks_shape: false,
            guards_inserts: rules.compares_times(),
            guards_lookups: rules.reads_origins() || rules.sets(ConflictType::is_missing_row),
            guards_groups: rules.compares_times(),
            joined_us: None,
        }
    }

    /// Sets whether any table of the stream compares commit times. Transactions then share a commit
    /// only while the stream is alone in its database, which needs version 6 of the schema.
    #[must_use]
    pub fn with_guarded_groups(self, guards_groups: bool) -> Self {
        Self {
            guards_groups,
            ..self
        }
    }

    /// Sets when the stream joined a database that had applied another stream, in microseconds
    /// since 1970. An older change marks the table, which needs version 6 of the schema.
    #[must_use]
    pub fn with_join_time(self, joined_us: Option<i64>) -> Self {
        Self { joined_us, ..self }
    }

    /// Sets whether the table has an ON UPDATE rule.
    #[must_use]
    pub fn with_update_rule(self, has_update_rule: bool) -> Self {
        Self {
            has_update_rule,
            ..self
        }
    }

    /// Sets whether an INSERT marks the table if a column was added since it was mapped. That needs
    /// version 5 of the subscriber's schema.
    #[must_use]
    pub fn with_shape_check(self, checks_shape: bool) -> Self {
        Self {
            checks_shape,
            ..self
        }
    }
}

/// A conflict that the subscriber has resolved and recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// Its type.
    pub conflict: ConflictType,
    /// The resolution in force.
    pub resolution: Resolution,
    /// Whether the remote change was applied.
    pub applied: bool,
    /// Why the detection is uncertain, or why the change could not be applied.
    pub note: Option<String>,
}

impl Resolved {
    /// Reads the message of `walbraid.resolve`.
    pub fn parse(message: &str) -> Option<Self> {
        let mut words = message.splitn(4, ' ');
        Some(Self {
            conflict: ConflictType::named(words.next()?)?,
            resolution: Resolution::named(words.next()?)?,
            applied: words.next()? == "applied",
            note: words.next().map(str::to_owned),
        })
    }
}

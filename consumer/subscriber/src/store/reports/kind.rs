//! The kinds of the rows in `walbraid.ddl_reports`, and the decisions that depend on them.

/// The meaning of a row.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ReportKind {
    /// A known command of the publisher, or a part of one, was not replicated.
    NotReplicated,
    /// The same for a command that is not known.
    UnknownCommand,
    /// Code was not replicated, because it would run as the apply role without being trusted.
    Untrusted,
    /// A materialized view awaits its refresh, which the consumer runs beside the stream.
    Refresh,
    /// A view or routine on the subscriber is not the publisher's.
    Stale,
    /// The publisher's audit found a change that fired no event trigger.
    Unseen,
    /// A comparison of the schemas found a difference.
    Drift,
    /// A comparison has left something out, or tolerated it.
    Note,
    /// The consumer cannot compare the schemas.
    FailedComparison,
    /// A migration has dropped a view of the subscriber's own, which no longer fits.
    SetAside,
}

impl ReportKind {
    const ALL: [Self; 10] = [
        Self::NotReplicated,
        Self::Untrusted,
        Self::UnknownCommand,
        Self::Refresh,
        Self::Stale,
        Self::Unseen,
        Self::Drift,
        Self::Note,
        Self::FailedComparison,
        Self::SetAside,
    ];

    /// The value of the column `kind`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NotReplicated => "not_replicated",
            Self::Untrusted => "untrusted",
            Self::UnknownCommand => "unknown_command",
            Self::Refresh => "refresh",
            Self::Stale => "stale",
            Self::Unseen => "unseen",
            Self::Drift => "drift",
            Self::Note => "note",
            Self::FailedComparison => "failed_comparison",
            Self::SetAside => "set_aside",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    /// The command that every row of this kind is written with. Earlier releases read the kind from
    /// it, and the capture sends some of these as tags, so they must not change.
    pub(super) fn fixed_command(self) -> Option<&'static str> {
        match self {
            Self::NotReplicated | Self::Untrusted => None,
            Self::UnknownCommand => Some("DDL"),
            Self::Refresh => Some("REFRESH MATERIALIZED VIEW"),
            Self::Stale => Some("DEFINITION"),
            Self::Unseen => Some("UNSEEN DDL"),
            Self::Drift => Some("DRIFT"),
            Self::Note => Some("DRIFT NOTE"),
            Self::FailedComparison => Some("DRIFT CHECK"),
            Self::SetAside => Some("SET ASIDE"),
        }
    }

    /// The kind of a tag in the topic, or of a row that an earlier release wrote.
    pub(super) fn from_command(command: &str) -> Self {
        let mut all = Self::ALL.into_iter();
        let found = all.find(|one| one.fixed_command() == Some(command));
        found.unwrap_or(Self::NotReplicated)
    }

    /// Whether the row is listed among the stream's reports.
    pub(super) fn is_listed(self) -> bool {
        match self {
            Self::NotReplicated
            | Self::Untrusted
            | Self::UnknownCommand
            | Self::Refresh
            | Self::Stale
            | Self::Unseen
            | Self::Drift
            | Self::SetAside => true,
            Self::Note | Self::FailedComparison => false,
        }
    }

    /// Whether the row is about a difference that replicated DDL does not explain.
    pub(super) fn is_drift(self) -> bool {
        match self {
            Self::Unseen | Self::Drift => true,
            Self::NotReplicated
            | Self::Untrusted
            | Self::UnknownCommand
            | Self::Refresh
            | Self::Stale
            | Self::Note
            | Self::FailedComparison
            | Self::SetAside => false,
        }
    }

    /// Whether a difference in the row's object is expected, and is therefore no drift.
    pub(super) fn explains_difference(self) -> bool {
        match self {
            Self::NotReplicated | Self::Untrusted | Self::Stale => true,
            Self::UnknownCommand
            | Self::Refresh
            | Self::Unseen
            | Self::Drift
            | Self::Note
            | Self::FailedComparison
            | Self::SetAside => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_released_command_has_its_kind_and_its_decisions() {
        // The decisions are: is listed, is drift, explains a difference.
        for (command, name, decisions) in [
            ("CREATE POLICY", "not_replicated", (true, false, true)),
            ("DDL", "unknown_command", (true, false, false)),
            ("REFRESH MATERIALIZED VIEW", "refresh", (true, false, false)),
            ("DEFINITION", "stale", (true, false, true)),
            ("UNSEEN DDL", "unseen", (true, true, false)),
            ("DRIFT", "drift", (true, true, false)),
            ("DRIFT NOTE", "note", (false, false, false)),
            ("SET ASIDE", "set_aside", (true, false, false)),
            ("DRIFT CHECK", "failed_comparison", (false, false, false)),
        ] {
            let kind = ReportKind::from_command(command);
            assert_eq!(ReportKind::from_name(name), Some(kind), "{command}");
            let found = (
                kind.is_listed(),
                kind.is_drift(),
                kind.explains_difference(),
            );
            assert_eq!(found, decisions, "{command}");
        }
    }
}

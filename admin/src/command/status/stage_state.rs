//! The state of a lane or of the export, as `status` reports it.

use std::fmt;

use walbraid_subscriber::store::lanes::status::LaneStatus;

/// The state of a lane or of the export.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StageState {
    Running,
    /// The export writes existing rows.
    Copying,
    /// The export has no position yet.
    Starting,
    /// A consumer is acquiring the lane, or has just released it.
    Idle,
    Retrying,
    /// The export has work, and shows no progress.
    Stalled,
    Down,
    Stopped,
    /// The subscriber was not queried.
    Unknown,
}

impl StageState {
    /// The state that the consumer has stored.
    pub(super) fn of_row(row: &LaneStatus) -> Self {
        let stored = [Self::Running, Self::Idle, Self::Retrying, Self::Stopped];
        let found = stored.into_iter().find(|one| one.name() == row.state);
        let of_producer = row.is_of_producer().then_some(Self::Stopped);
        found.or(of_producer).unwrap_or(Self::Unknown)
    }

    /// The names are stable.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Copying => "copying",
            Self::Starting => "starting",
            Self::Idle => "idle",
            Self::Retrying => "retrying",
            Self::Stalled => "stalled",
            Self::Down => "down",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
        }
    }

    /// Whether someone must fix or start a process.
    pub fn needs_operator(self) -> bool {
        matches!(self, Self::Stopped | Self::Down)
    }
}

impl fmt::Display for StageState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

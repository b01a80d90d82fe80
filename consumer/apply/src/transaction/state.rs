//! The states of a unit. [`State::after`] defines all valid transitions; these are the main ones:
//!
//! ```text
//! RECEIVING → BUFFERED → ANALYZING → READY → RUNNING → COMMIT_WAIT → COMMITTED
//!                            │                ▲   │         │
//!                            ▼                │   ▼         │
//!                         UNKNOWN ─────────▶ SERIAL ◀───────┘
//! ```
//!
//! A unit becomes SERIAL if its conflict keys are unknown, or if an attempt failed, missed rows or
//! blocked an earlier unit. An invalid transition is a bug, and stops the engine.

/// The state of a transaction (`Receiving`, `Buffered`) or of a unit (all others).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The transaction's records are still arriving.
    Receiving,
    /// The transaction is complete, and waits in the window.
    Buffered,
    /// The unit is formed, and its dependencies are being analyzed.
    Analyzing,
    /// The analysis could not determine the unit's dependencies.
    Unknown,
    /// The unit waits until each earlier unit has committed, or has its COMMIT on the same worker.
    Serial,
    /// The unit waits for a worker, and for its predecessors unless it can be split.
    Ready,
    /// The unit was sent to a worker.
    Running,
    /// The unit's statements were executed, and it waits for its turn to commit.
    CommitWait,
    /// The unit has committed on the subscriber.
    Committed,
}

impl State {
    /// The state's display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Receiving => "RECEIVING",
            Self::Buffered => "BUFFERED",
            Self::Analyzing => "ANALYZING",
            Self::Unknown => "UNKNOWN",
            Self::Serial => "SERIAL",
            Self::Ready => "READY",
            Self::Running => "RUNNING",
            Self::CommitWait => "COMMIT_WAIT",
            Self::Committed => "COMMITTED",
        }
    }

    /// The state after `step`; `None` if the step is invalid in this state.
    pub fn after(self, step: Step) -> Option<Self> {
        match (self, step) {
            (Self::Receiving, Step::Whole) => Some(Self::Buffered),
            // A transaction beyond the memory limit joins a unit while it is still arriving.
            (Self::Receiving | Self::Buffered, Step::Joined) => Some(Self::Analyzing),
            (Self::Analyzing, Step::Analyzed) => Some(Self::Ready),
            (Self::Analyzing, Step::NothingKnown) => Some(Self::Unknown),
            (Self::Unknown, Step::MadeSerial) => Some(Self::Serial),
            (Self::Ready | Self::Serial, Step::Sent) => Some(Self::Running),
            (Self::Running, Step::Executed) => Some(Self::CommitWait),
            (Self::Running | Self::CommitWait, Step::Committed) => Some(Self::Committed),
            // The attempt was rolled back, and the unit runs again in order.
            (Self::Running | Self::CommitWait, Step::MadeSerial) => Some(Self::Serial),
            (Self::Running | Self::CommitWait, Step::Swept) => Some(Self::Ready),
            _ => None,
        }
    }
}

/// An event that changes the [`State`] of a transaction or a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The transaction's last record arrived.
    Whole,
    /// The transaction became part of a unit.
    Joined,
    /// The analysis found the unit's dependencies.
    Analyzed,
    /// The analysis could not determine the unit's dependencies.
    NothingKnown,
    /// The unit may from now on run only in order.
    MadeSerial,
    /// The unit was sent to a worker.
    Sent,
    /// The unit's statements were executed, and the worker has read their row counts.
    Executed,
    /// The unit's COMMIT returned the command tag COMMIT, and not ROLLBACK.
    Committed,
    /// The attempt was undone: an earlier unit on its worker failed, or the head needed a worker.
    Swept,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_unit() {
        let path = [
            Step::Whole,
            Step::Joined,
            Step::Analyzed,
            Step::Sent,
            Step::Committed,
        ];
        let end = path
            .iter()
            .try_fold(State::Receiving, |state, step| state.after(*step));
        assert_eq!(end, Some(State::Committed));
    }

    #[test]
    fn what_is_unknown_becomes_serial() {
        let path = [
            Step::NothingKnown,
            Step::MadeSerial,
            Step::Sent,
            Step::Executed,
        ];
        let end = path
            .iter()
            .try_fold(State::Analyzing, |state, step| state.after(*step));
        assert_eq!(end, Some(State::CommitWait));
    }

    #[test]
    fn steps_that_do_not_fit() {
        assert_eq!(State::Committed.after(Step::Sent), None);
        assert_eq!(State::Ready.after(Step::Committed), None);
        assert_eq!(State::Serial.after(Step::Executed), None);
    }
}

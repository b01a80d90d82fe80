//! Decides where a command begins, from the state that an earlier one left.

use walbraid_subscriber::store::streams::StreamEnd;
use walbraid_subscriber::store::switches::SwitchPhase;

use super::progress::ClientLocation;

/// The first step of a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SwitchStart {
    /// The stream does not exist. A finished switch may have removed it.
    Explain,
    /// Another command has ended the stream.
    Refuse(StreamEnd),
    /// Starts a new attempt.
    Begin,
    /// Removes an attempt's preparations, and then begins.
    CleanUp,
    /// Resumes the clients on the publisher, and then cleans up.
    GoBack,
    /// Resumes the clients on the subscriber, and then completes the switch.
    GoForward,
    /// Does the work that follows the pause.
    Complete,
}

impl SwitchStart {
    pub(super) fn choose(
        has_stream: bool,
        phase: Option<SwitchPhase>,
        end: Option<StreamEnd>,
    ) -> Self {
        match (phase, end) {
            _ if !has_stream => Self::Explain,
            (Some(SwitchPhase::Resumed), _) => Self::Complete,
            (Some(SwitchPhase::Decided), _) => Self::GoForward,
            // The subscriber may take writes, so the publisher must not get the clients back.
            (_, Some(end)) => Self::Refuse(end),
            (Some(SwitchPhase::Pausing | SwitchPhase::Abandoning), None) => Self::GoBack,
            (Some(SwitchPhase::Preparing), None) => Self::CleanUp,
            (None, None) => Self::Begin,
        }
    }

    pub(super) fn continues_attempt(self) -> bool {
        !matches!(self, Self::Explain | Self::Refuse(_) | Self::Begin)
    }

    /// Where the clients are before that step, if it is known.
    pub(super) fn locate_clients(self) -> Option<ClientLocation> {
        match self {
            Self::Explain | Self::Refuse(_) => None,
            Self::Begin | Self::CleanUp => Some(ClientLocation::Publisher),
            Self::GoBack | Self::GoForward => Some(ClientLocation::Paused),
            Self::Complete => Some(ClientLocation::Subscriber),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repetition_goes_back_only_before_the_decision_and_the_fence() {
        use StreamEnd::{Promoted, Reversed, Switched, Switching};
        use SwitchPhase::{Abandoning, Decided, Pausing, Preparing, Resumed};
        use SwitchStart::{Begin, CleanUp, Complete, Explain, GoBack, GoForward, Refuse};
        assert_eq!(SwitchStart::choose(false, None, None), Explain);
        for (phase, end, expected) in [
            (None, None, Begin),
            (None, Some(Reversed), Refuse(Reversed)),
            (Some(Preparing), None, CleanUp),
            (Some(Preparing), Some(Promoted), Refuse(Promoted)),
            (Some(Pausing), None, GoBack),
            (Some(Pausing), Some(Promoted), Refuse(Promoted)),
            (Some(Abandoning), None, GoBack),
            (Some(Decided), None, GoForward),
            (Some(Decided), Some(Switching), GoForward),
            (Some(Resumed), Some(Switching), Complete),
            (Some(Resumed), Some(Switched), Complete),
        ] {
            let start = SwitchStart::choose(true, phase, end);
            assert_eq!(start, expected, "{phase:?} {end:?}");
        }
    }
}

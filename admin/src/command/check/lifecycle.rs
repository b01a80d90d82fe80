//! Reports the phase of a stream that is neither new nor active.

use walbraid_schemas::StopKind;
use walbraid_schemas::error::finding::Finding;
use walbraid_subscriber::store::streams::StreamEnd;

use crate::stream::lifecycle::StreamPhase;
use crate::text::warnings::warn_of;

const SWITCH: &str = "subscriber: switch";
const REVERSAL: &str = "subscriber: reversal";

/// The phase's finding, if the other checks do not say enough.
pub(super) fn report_phase(phase: &StreamPhase, stream: &str) -> Option<Finding> {
    let mut stop = phase.describe(stream);
    let subject = match phase {
        StreamPhase::AwaitingClone(_) | StreamPhase::UnjoinedClone => "subscriber: clone",
        StreamPhase::Switching(switch) if switch.needs_repetition() => {
            return Some(Finding::error(SWITCH, stop));
        }
        StreamPhase::Switching(_) => SWITCH,
        StreamPhase::PreparedReverse { .. } => REVERSAL,
        StreamPhase::Ended(ending) => match ending.record.end {
            StreamEnd::Switching | StreamEnd::Switched => {
                return Some(Finding::error(SWITCH, stop));
            }
            StreamEnd::Promoted => "subscriber: promotion",
            StreamEnd::Reversing | StreamEnd::Reversed | StreamEnd::ReversalFailed => REVERSAL,
        },
        StreamPhase::Removed(ending) => {
            // This is the error with which `setup` would exit.
            stop.kind = StopKind::Usage;
            let subject = ending
                .record
                .successor
                .as_ref()
                .map_or(SWITCH, |_| REVERSAL);
            return Some(Finding::error(subject, stop));
        }
        StreamPhase::NotSetUp(_)
        | StreamPhase::SetupUnfinished
        | StreamPhase::Active
        | StreamPhase::Unknown(..) => return None,
    };
    Some(warn_of(subject, stop))
}

//! Derives a stream's phase from the facts, without I/O.

use walbraid_schemas::Stop;
use walbraid_subscriber::store::ended_streams::EndRecord;
use walbraid_subscriber::store::streams::StreamEnd;

use super::switch::UnfinishedSwitch;
use crate::stream::pending_clone::AwaitedClone;

/// A server's answer. A fact that the command does not need counts as absent.
#[derive(Clone, Debug, Default)]
pub(super) enum StreamFact<T> {
    Present(T),
    #[default]
    Absent,
    Unknown(Stop),
}

impl<T> From<Result<Option<T>, Stop>> for StreamFact<T> {
    fn from(answer: Result<Option<T>, Stop>) -> Self {
        answer.map_or_else(Self::Unknown, |found| {
            found.map_or(Self::Absent, Self::Present)
        })
    }
}

/// The stream's row on its subscriber.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredStream {
    pub(super) is_ready: bool,
    /// Whether a cutover has created it as a reverse stream.
    pub(super) is_reversal: bool,
    /// Whether it has another topic than the configured one, as a row that a clone has inherited.
    pub(super) has_other_topic: bool,
    pub(super) switch: Option<UnfinishedSwitch>,
}

/// How a stream has ended, and what has taken its place.
#[derive(Clone, Debug)]
pub(crate) struct StreamEnding {
    pub(crate) record: EndRecord,
    /// Whether the subscriber stores no record, and only a slot or a closure shows the end.
    pub(crate) is_inferred: bool,
    /// Whether the subscriber has the slot of the stream in the other direction.
    pub(super) has_reverse_slot: bool,
    /// The configuration file of that stream, if the publisher has named it.
    pub(super) reverse_file: Option<String>,
    /// Whether this stream's switch is known to keep the publisher closed to writes.
    pub(super) is_publisher_closed: bool,
}

impl StreamEnding {
    pub(super) fn new(record: EndRecord) -> Self {
        Self {
            record,
            is_inferred: false,
            has_reverse_slot: false,
            reverse_file: None,
            is_publisher_closed: false,
        }
    }

    pub(super) fn infer(end: StreamEnd) -> Self {
        Self {
            is_inferred: true,
            ..Self::new(EndRecord::new(end))
        }
    }

    /// Whether a switch or a reversal has succeeded, and so has given the subscriber the clients.
    pub(super) fn is_handover(&self) -> bool {
        matches!(self.record.end, StreamEnd::Reversed | StreamEnd::Switched)
    }
}

/// The circumstances on a subscriber that lacks the stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamAbsence {
    pub(super) has_schema: bool,
    /// A hint that names the stream which was probably meant.
    pub(super) suggestion: Option<String>,
    /// Describes the closure, if a switch back has closed the subscriber.
    pub(super) closure: Option<String>,
}

/// Everything that the phase depends on.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamFacts {
    pub(super) stream: StreamFact<StoredStream>,
    pub(super) ending: Option<StreamEnding>,
    /// The switch that creates this stream as its reverse stream. The publisher has its record.
    pub(super) creating_switch: StreamFact<UnfinishedSwitch>,
    pub(super) awaited_clone: StreamFact<AwaitedClone>,
    /// Present if the subscriber is a physical copy of the publisher.
    pub(super) cloned_rows: StreamFact<()>,
    pub(super) absence: StreamAbsence,
}

/// The question that a server has left open.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OpenQuestion {
    /// Whether the subscriber has the stream.
    Existence,
    /// Why the subscriber lacks it.
    Absence,
    /// Whether the switch that has created this reverse stream is finished.
    Creation,
}

/// Where a stream is in its life.
#[derive(Clone, Debug)]
pub(crate) enum StreamPhase {
    NotSetUp(StreamAbsence),
    SetupUnfinished,
    AwaitingClone(AwaitedClone),
    /// The subscriber is a clone of the publisher, but the stream does not wait for one.
    UnjoinedClone,
    /// A cutover in the other direction creates this stream, and has not finished.
    PreparedReverse {
        switch: Option<UnfinishedSwitch>,
        is_ready: bool,
    },
    Active,
    Switching(UnfinishedSwitch),
    /// Its lanes are fenced against all consumers.
    Ended(StreamEnding),
    /// A switch or a reversal has ended and removed it.
    Removed(StreamEnding),
    Unknown(OpenQuestion, Stop),
}

impl StreamPhase {
    pub(super) fn decide(facts: StreamFacts) -> Self {
        use StreamFact::{Absent, Present, Unknown};
        if let Present(awaited) = facts.awaited_clone {
            return Self::AwaitingClone(awaited);
        }
        match (facts.stream, facts.creating_switch, facts.ending) {
            (Present(stream), creating, ending) => Self::decide_stored(stream, creating, ending),
            (_, Present(switch), _) => Self::PreparedReverse {
                switch: Some(switch),
                is_ready: false,
            },
            (Unknown(cause), ..) => Self::Unknown(OpenQuestion::Existence, cause),
            (Absent, _, Some(ending)) => Self::Removed(ending),
            (Absent, Unknown(cause), None) => Self::Unknown(OpenQuestion::Absence, cause),
            (Absent, Absent, None) => match (facts.awaited_clone, facts.cloned_rows) {
                (_, Present(())) => Self::UnjoinedClone,
                (Unknown(cause), _) | (_, Unknown(cause)) => {
                    Self::Unknown(OpenQuestion::Absence, cause)
                }
                _ => Self::NotSetUp(facts.absence),
            },
        }
    }

    fn decide_stored(
        stream: StoredStream,
        creating_switch: StreamFact<UnfinishedSwitch>,
        ending: Option<StreamEnding>,
    ) -> Self {
        let is_ready = stream.is_ready;
        match (stream.switch, ending, creating_switch) {
            (Some(switch), ..) if switch.phase.is_decided() => Self::Switching(switch),
            // The subscriber may take writes, so no undecided switch may resume the clients.
            (_, Some(ending), _) => Self::Ended(ending),
            (Some(switch), None, _) => Self::Switching(switch),
            (None, None, StreamFact::Unknown(cause)) => {
                Self::Unknown(OpenQuestion::Creation, cause)
            }
            (None, None, StreamFact::Present(switch)) => Self::PreparedReverse {
                switch: Some(switch),
                is_ready,
            },
            _ if is_ready => Self::Active,
            _ if stream.is_reversal => Self::PreparedReverse {
                switch: None,
                is_ready,
            },
            _ => Self::SetupUnfinished,
        }
    }

    /// The name in the manual and in JSON, which is stable.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::NotSetUp(_) => "not_set_up",
            Self::SetupUnfinished => "setup_unfinished",
            Self::AwaitingClone(_) => "awaiting_clone",
            Self::UnjoinedClone => "unjoined_clone",
            Self::PreparedReverse { .. } => "prepared_reverse",
            Self::Active => "active",
            Self::Switching(_) => "switching",
            Self::Ended(_) => "ended",
            Self::Removed(_) => "removed",
            Self::Unknown(..) => "unknown",
        }
    }

    /// Whether the stream still exists, but no consumer may apply it any more.
    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self, Self::Ended(_)) || self.find_lasting_end().is_some()
    }

    /// The end to remember when the stream is removed, if a cutover has fenced it.
    pub(crate) fn find_lasting_end(&self) -> Option<StreamEnd> {
        match self {
            Self::Switching(switch) => switch.phase.is_decided().then_some(StreamEnd::Switched),
            Self::Ended(ending) => match ending.record.end {
                StreamEnd::Reversing | StreamEnd::Reversed => Some(StreamEnd::Reversed),
                StreamEnd::Switching | StreamEnd::Switched => Some(StreamEnd::Switched),
                StreamEnd::Promoted | StreamEnd::ReversalFailed => None,
            },
            _ => None,
        }
    }
}

//! Permanent errors: the closed list of reasons why a part of walbraid stops, and their text.
//!
//! A [`Stop`] is an error that an operator must act on. It follows PostgreSQL's style: a lower-case
//! primary message that identifies the object, then DETAIL and HINT as sentences. Its [`StopKind`]
//! gives the exit code of the process and a name that scripts can match. Both are stable.
//!
//! A producer that stops writes a [`Notice`] to the lane if it still can, so that the consumer's
//! side can report why nothing arrives. A notice is not a link: the chain ignores it, and a newer
//! claim clears it.
//!
//! These errors never contain row values or passwords. The caller decides whether a failure is
//! transient.

mod lane_stop;

use std::fmt;

pub use self::lane_stop::{BatchPosition, FailedTransaction, LaneStop, StopFacts};

/// The hint for a stream that cannot continue.
pub const RECREATE_STREAM: &str =
    "Run \"walbraid resync --all\" to restart the stream from a new copy of all tables.";

/// The hint for a topic that is missing or has never been written to.
pub const SET_UP_OR_RESYNC: &str = "Check the \"kafka\" settings, and run \"walbraid setup\". It \
    creates a new stream, or continues a drained one with its slot. If changes were lost with the \
    topic, run \"walbraid resync --all\".";

macro_rules! stop_kinds {
    ($($(#[$doc:meta])* $variant:ident = $code:literal, $name:literal;)*) => {
        /// Every definite failure of both sides.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum StopKind {
            $($(#[$doc])* $variant,)*
        }

        impl StopKind {
            /// All kinds, in the order of their exit codes.
            pub const ALL: &'static [StopKind] = &[$(StopKind::$variant),*];

            /// The exit code of a process that ends for this reason.
            pub fn exit_code(self) -> u8 {
                match self { $(StopKind::$variant => $code,)* }
            }

            /// The stable name, in kebab case.
            pub fn name(self) -> &'static str {
                match self { $(StopKind::$variant => $name,)* }
            }

            /// The kind of this name.
            pub fn from_name(name: &str) -> Option<StopKind> {
                match name { $($name => Some(StopKind::$variant),)* _ => None }
            }
        }
    };
}

stop_kinds! {
    /// A broken invariant of our own.
    Internal = 1, "internal";
    /// Wrong command line or configuration.
    Usage = 2, "usage";
    /// `wait`: the time is over.
    WaitTimedOut = 3, "wait-timed-out";
    /// `wait`: the pipeline stopped.
    PipelineStopped = 4, "pipeline-stopped";
    /// A PostgreSQL server cannot be reached.
    ServerUnreachable = 10, "server-unreachable";
    /// A PostgreSQL server refused the role or its password.
    Authentication = 11, "authentication";
    /// The role lacks a right.
    MissingRight = 12, "missing-right";
    /// `wal_level` of the publisher is not `logical`.
    WalLevel = 13, "wal-level";
    /// No free replication slot or walsender.
    NoFreeSlotOrWalsender = 14, "no-free-slot-or-walsender";
    /// The publication is missing or empty.
    Publication = 15, "publication";
    /// The slot is used by another session.
    SlotInUse = 16, "slot-in-use";
    /// The slot does not exist.
    SlotMissing = 17, "slot-missing";
    /// The slot was invalidated by the server.
    SlotInvalidated = 18, "slot-invalidated";
    /// The slot belongs to another plugin or database.
    SlotForeign = 19, "slot-foreign";
    /// The topic does not exist.
    TopicMissing = 20, "topic-missing";
    /// The topic's partitions or settings are not those configured.
    TopicMismatch = 21, "topic-mismatch";
    /// No broker can be reached.
    KafkaUnreachable = 22, "kafka-unreachable";
    /// A record is larger than the broker takes.
    RecordTooLarge = 23, "record-too-large";
    /// The Schema Registry cannot be reached.
    RegistryUnreachable = 24, "registry-unreachable";
    /// The Schema Registry refuses a schema, or gives another one than was registered.
    RegistryIncompatible = 25, "registry-incompatible";
    /// A table, column or type is missing on the subscriber.
    SubscriberShape = 26, "subscriber-shape";
    /// The subscriber refuses a row.
    RowRefused = 27, "row-refused";
    /// The chain of the log is broken.
    ChainBreak = 28, "chain-break";
    /// The lane holds another incarnation of the stream.
    Incarnation = 29, "incarnation";
    /// The log's position is not on the publisher's timeline.
    Timeline = 30, "timeline";
    /// The lane belongs to another owner.
    LaneOwnedElsewhere = 31, "lane-owned-elsewhere";
    /// The slot's confirmed position is ahead of what the log holds.
    SlotAheadOfLog = 32, "slot-ahead-of-log";
    /// Bytes that cannot be decoded.
    Undecodable = 33, "undecodable";
    /// Retention removed records that were not applied.
    LogTruncated = 34, "log-truncated";
    /// The subscriber is read-only.
    SubscriberReadOnly = 35, "subscriber-read-only";
    /// A disk is full.
    DiskFull = 36, "disk-full";
    /// `setup` has not been run.
    NotSetUp = 37, "not-set-up";
    /// The Kafka user lacks a right.
    KafkaAuthorization = 38, "kafka-authorization";
    /// No more replication origins are allowed on the subscriber.
    OriginLimit = 39, "origin-limit";
    /// An apply conflict under a policy of `error`.
    Conflict = 40, "conflict";
    /// Any other definite error of the subscriber.
    SubscriberError = 41, "subscriber-error";
    /// Open transactions of the publisher kept the slot from being made.
    OpenTransactions = 42, "open-transactions";
    /// A prepared transaction that the store does not know, or cannot keep.
    Prepared = 43, "prepared";
    /// The directory of the producer's spools cannot be used.
    Spool = 44, "spool";
}

impl StopKind {
    /// Whether every error of this kind is fixed by a new slot and a new copy of all tables.
    pub fn is_loss_of_stream(self) -> bool {
        matches!(
            self,
            Self::SlotMissing
                | Self::SlotInvalidated
                | Self::SlotAheadOfLog
                | Self::TopicMissing
                | Self::LogTruncated
                | Self::ChainBreak
                | Self::Incarnation
                | Self::Timeline
                | Self::NotSetUp
        )
    }
}

impl fmt::Display for StopKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A definite failure: what happened, to which object, and what a person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// Which failure.
    pub kind: StopKind,
    /// Primary message: lower case, no full stop, naming the object.
    pub message: String,
    /// More about it, in sentences.
    pub detail: Option<String>,
    /// What to do, in sentences.
    pub hint: Option<String>,
}

impl Stop {
    /// A stop with a primary message alone.
    pub fn new(kind: StopKind, message: impl Into<String>) -> Stop {
        Stop {
            kind,
            message: message.into(),
            detail: None,
            hint: None,
        }
    }

    /// Adds the DETAIL.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Stop {
        self.detail = Some(detail.into());
        self
    }

    /// Adds the HINT.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Stop {
        self.hint = Some(hint.into());
        self
    }

    /// The exit code of a process that ends with this stop.
    pub fn exit_code(&self) -> u8 {
        self.kind.exit_code()
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ERROR:  {}", self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, "\nDETAIL:  {detail}")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, "\nHINT:  {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Stop {}

/// What a producer that stops leaves in the lane. `kind` is a [`StopKind::name`]; a reader takes
/// names it does not know as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Name of the [`StopKind`].
    pub kind: String,
    /// Primary message.
    pub message: String,
    /// DETAIL.
    pub detail: Option<String>,
    /// HINT.
    pub hint: Option<String>,
}

impl From<&Stop> for Notice {
    fn from(stop: &Stop) -> Notice {
        Notice {
            kind: stop.kind.name().to_owned(),
            message: stop.message.clone(),
            detail: stop.detail.clone(),
            hint: stop.hint.clone(),
        }
    }
}

/// The remedy for an error, as far as a command acts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// `resync --all` replaces the slot and empties the topic.
    RecreateStream,
    /// An operator follows the hint.
    Other,
}

impl Remedy {
    /// The value of the header [`crate::headers::REMEDY`].
    pub fn name(self) -> &'static str {
        match self {
            Self::RecreateStream => "recreate-stream",
            Self::Other => "other",
        }
    }

    /// The remedy of this name. A later release's is [`Self::Other`].
    pub fn from_name(name: &[u8]) -> Self {
        if name == Self::RecreateStream.name().as_bytes() {
            Self::RecreateStream
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wording_of_a_hint_decides_only_for_a_notice_without_the_header() {
        use Remedy::{Other, RecreateStream};
        for (hint, header, expected) in [
            ("Start afresh.", Some("recreate-stream"), RecreateStream),
            (
                "Do not run \"walbraid resync --all\".",
                Some("other"),
                Other,
            ),
            (RECREATE_STREAM, Some("of-a-later-release"), Other),
            (RECREATE_STREAM, None, RecreateStream),
            ("Add tables.", None, Other),
        ] {
            let notice = Notice::from(&Stop::new(StopKind::Publication, "").hint(hint));
            let found = Remedy::of_notice(&notice, header.map(str::as_bytes));
            assert_eq!(found, expected, "{hint} {header:?}");
        }
    }

    #[test]
    fn names_and_codes_are_one_to_one() {
        for (index, kind) in StopKind::ALL.iter().enumerate() {
            assert_eq!(StopKind::from_name(kind.name()), Some(*kind));
            for other in &StopKind::ALL[index + 1..] {
                assert!(kind.exit_code() < other.exit_code(), "{kind} {other}");
            }
        }
        assert_eq!(StopKind::from_name("chain_break"), None);
    }

    #[test]
    fn text_has_the_form_of_postgresql() {
        let stop = Stop::new(
            StopKind::SlotMissing,
            "replication slot \"a\" does not exist",
        )
        .detail("It was there at 0/1.")
        .hint("Run setup.");
        assert_eq!(
            stop.to_string(),
            "ERROR:  replication slot \"a\" does not exist\nDETAIL:  It was there at 0/1.\nHINT:  \
             Run setup."
        );
    }
}

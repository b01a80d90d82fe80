//! Carries the facts of a stop from the place where it arises to the lane's row.
//!
//! On its way, a stop passes through released types that hold only a [`Stop`] or a [`Notice`]. So
//! the code that builds it notes its facts here, and the writer of the row looks them up. The kind
//! and the message serve as a key; the message is compared, but never interpreted.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use walbraid_schemas::notice::{LaneStop, Notice, Remedy, Stop, StopFacts};

/// A backlog can hold any number of notices. Only the newest errors can still reach a row.
const STOPS_MAX: usize = 256;

#[derive(Debug)]
struct KnownStop {
    kind: String,
    message: String,
    facts: StopFacts,
}

/// The facts of a bundle's recent stops and notices. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownStops(Arc<Mutex<VecDeque<KnownStop>>>);

impl KnownStops {
    /// Keeps the facts, and returns the stop for its further way.
    pub fn note(&self, located: LaneStop) -> Stop {
        let LaneStop { stop, facts } = located;
        self.insert(stop.kind.name(), &stop.message, facts);
        stop
    }

    /// Keeps the remedy of a producer's notice.
    pub fn note_notice(&self, notice: &Notice, remedy: Remedy) {
        self.insert(&notice.kind, &notice.message, remedy.into());
    }

    /// The stop with the facts that were noted, or else with those that follow from its kind.
    pub fn find(&self, stop: &Stop) -> LaneStop {
        let stop = stop.clone();
        match self.get(stop.kind.name(), &stop.message) {
            Some(facts) => LaneStop { stop, facts },
            None => stop.into(),
        }
    }

    /// The facts that were noted for a notice.
    pub fn find_notice(&self, notice: &Notice) -> Option<StopFacts> {
        self.get(&notice.kind, &notice.message)
    }

    fn insert(&self, kind: &str, message: &str, facts: StopFacts) {
        let mut stops = self.lock();
        stops.retain(|one| one.kind != kind || one.message != message);
        stops.truncate(STOPS_MAX - 1);
        stops.push_front(KnownStop {
            kind: kind.to_owned(),
            message: message.to_owned(),
            facts,
        });
    }

    fn get(&self, kind: &str, message: &str) -> Option<StopFacts> {
        let stops = self.lock();
        let found = stops
            .iter()
            .find(|one| one.kind == kind && one.message == message);
        found.map(|one| one.facts.clone())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<KnownStop>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::notice::BatchPosition;
    use walbraid_schemas::{RECREATE_STREAM, StopKind};

    use super::*;

    #[test]
    fn facts_come_from_the_origin_or_the_kind_and_never_from_the_hint() {
        use Remedy::{Other, RecreateStream};
        use StopKind::{ChainBreak, RowRefused, Undecodable};
        let (known, partition, offset) = (KnownStops::default(), 2, 7);
        let batch = BatchPosition { partition, offset };
        known.note(LaneStop::at_batch(Stop::new(Undecodable, "a"), batch));
        for (kind, message, hint, expected) in [
            (Undecodable, "a", "Reworded.", (RecreateStream, Some(batch))),
            (Undecodable, "b", RECREATE_STREAM, (Other, None)),
            (RowRefused, "a", RECREATE_STREAM, (Other, None)),
            (ChainBreak, "c", "Reworded.", (RecreateStream, None)),
        ] {
            let facts = known.find(&Stop::new(kind, message).hint(hint)).facts;
            assert_eq!((facts.remedy, facts.batch), expected, "{kind} {message}");
        }
    }

    #[test]
    fn only_the_newest_distinct_notices_are_kept() {
        let known = KnownStops::default();
        let notice = |number: usize| Notice::from(&Stop::new(StopKind::Spool, number.to_string()));
        for number in (0..=STOPS_MAX).chain([STOPS_MAX]) {
            known.note_notice(&notice(number), Remedy::Other);
        }
        assert_eq!(known.find_notice(&notice(0)), None);
        assert_eq!(known.find_notice(&notice(1)), Some(Remedy::Other.into()));
    }
}

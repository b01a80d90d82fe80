//! Decides whether a subscriber can continue in a topic that starts at the slot's position.

use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::NO_CLAIM;

/// The subscriber's position in one lane.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LaneProgress {
    pub(super) applied_lsn: Lsn,
    /// No transaction of the lane ends between `applied_lsn` and this LSN.
    pub(super) read_lsn: Lsn,
    pub(super) claim_number: i64,
}

/// The subscriber's position, and the work for which it needs its present topics.
#[derive(Debug, PartialEq)]
pub(super) struct SubscriberProgress {
    pub(super) lanes: Vec<LaneProgress>,
    pub(super) has_copy: bool,
    pub(super) has_prepared: bool,
}

/// Why a stream is not drained.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum DrainObstacle {
    Behind(Lsn),
    /// Only the former topic can show that the publisher has not been restored.
    Ahead(Lsn),
    Copy,
    Prepared,
}

impl SubscriberProgress {
    /// The LSN at which all lanes expect a topic's first record, if they do.
    pub(super) fn find_awaited_start(&self) -> Option<Lsn> {
        let start = self.lanes.first()?.applied_lsn;
        let awaits = |one: &LaneProgress| one.claim_number == NO_CLAIM && one.applied_lsn == start;
        self.lanes.iter().all(awaits).then_some(start)
    }

    /// Whether its position is from a topic that came before the one that begins at `start`.
    /// The topic in which it was set up begins at or before `setup_lsn`.
    pub(super) fn precedes(&self, start: Lsn, setup_lsn: Lsn) -> bool {
        let is_below = self.lanes.iter().any(|one| one.applied_lsn < start);
        (start > setup_lsn || start == setup_lsn && is_below)
            && self.find_awaited_start() != Some(start)
            && self.lanes.iter().all(|one| one.applied_lsn <= start)
    }

    pub(super) fn find_obstacle(&self, start: Lsn) -> Option<DrainObstacle> {
        for lane in &self.lanes {
            if lane.read_lsn < start {
                return Some(DrainObstacle::Behind(lane.read_lsn));
            }
            if lane.applied_lsn > start {
                return Some(DrainObstacle::Ahead(lane.applied_lsn));
            }
        }
        let copy = self.has_copy.then_some(DrainObstacle::Copy);
        copy.or(self.has_prepared.then_some(DrainObstacle::Prepared))
    }
}

impl DrainObstacle {
    pub(super) fn describe(self, start: Lsn) -> String {
        match self {
            Self::Behind(lsn) => {
                format!("The subscriber has read up to {lsn}, but must reach {start}.")
            }
            Self::Ahead(lsn) => {
                format!("The subscriber is at {lsn}, but the producer has confirmed only {start}.")
            }
            Self::Copy => "A table copy has not finished.".to_owned(),
            Self::Prepared => "A prepared transaction awaits its outcome.".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DrainObstacle::{Ahead, Behind};
    use super::*;

    const START: Lsn = Lsn(50);

    fn build_progress(lanes: &[(u64, u64, i64)]) -> SubscriberProgress {
        let lanes = lanes
            .iter()
            .map(|&(applied, read, claim_number)| LaneProgress {
                applied_lsn: Lsn(applied),
                read_lsn: Lsn(read),
                claim_number,
            });
        SubscriberProgress {
            lanes: lanes.collect(),
            has_copy: false,
            has_prepared: false,
        }
    }

    #[test]
    fn a_subscriber_stays_in_the_topic_in_which_it_was_set_up() {
        for (case, setup_lsn, lanes) in [
            ("new", 50, &[(50, 50, NO_CLAIM)][..]),
            ("idle", 50, &[(50, 90, 1)]),
            ("joined or cloned", 70, &[(50, 70, 1), (50, 70, NO_CLAIM)]),
            ("added lane", 50, &[(50, 90, NO_CLAIM), (80, 90, NO_CLAIM)]),
        ] {
            let progress = build_progress(lanes);
            assert!(!progress.precedes(START, Lsn(setup_lsn)), "{case}");
        }
    }

    #[test]
    fn every_lane_must_have_read_to_the_start_and_applied_nothing_after_it() {
        for (lanes, precedes, obstacle) in [
            (&[(40, 50, 1)][..], true, None),
            (&[(50, 50, 1)], true, None),
            (&[(40, 60, 1), (10, 50, NO_CLAIM)], true, None),
            (&[(10, 50, NO_CLAIM)], true, None),
            (&[(50, 60, NO_CLAIM), (50, 50, NO_CLAIM)], false, None),
            (&[(40, 50, 1), (40, 49, 1)], true, Some(Behind(Lsn(49)))),
            (
                &[(50, 51, NO_CLAIM), (51, 51, 1)],
                false,
                Some(Ahead(Lsn(51))),
            ),
        ] {
            let progress = build_progress(lanes);
            assert_eq!(progress.precedes(START, Lsn(10)), precedes, "{lanes:?}");
            assert_eq!(progress.find_obstacle(START), obstacle, "{lanes:?}");
        }
    }

    #[test]
    fn a_copy_or_a_prepared_transaction_needs_the_former_topics() {
        let mut progress = build_progress(&[(40, 50, 1)]);
        progress.has_prepared = true;
        assert_eq!(progress.find_obstacle(START), Some(DrainObstacle::Prepared));
        progress.has_copy = true;
        assert_eq!(progress.find_obstacle(START), Some(DrainObstacle::Copy));
    }
}

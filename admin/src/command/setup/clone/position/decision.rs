//! Decides a clone's LSN from what the two servers report.
//!
//! Only a fork from the publisher's timeline history proves an LSN. Timeline numbers prove nothing:
//! a clone inherits the publisher's earlier forks, and two promoted servers can choose one number.

use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::clones::{CloneLsnSource, CloneStart};
use walbraid_wire::replication::TimelineSwitch;

/// A server's timeline and its ancestors, oldest first.
#[derive(Debug)]
pub(super) struct TimelineHistory {
    pub(super) ancestors: Vec<TimelineSwitch>,
    pub(super) current: u32,
}

impl TimelineHistory {
    /// Each timeline, with the LSN at which the server left it.
    fn steps(&self) -> impl Iterator<Item = (u32, Option<Lsn>)> {
        let ancestors = self.ancestors.iter();
        let ancestors = ancestors.map(|step| (step.timeline, Some(step.switch_lsn)));
        ancestors.chain([(self.current, None)])
    }
}

/// The evidence for a clone's LSN. A history that could not be read holds the error's message.
#[derive(Debug)]
pub(super) struct PositionFacts {
    pub(super) clone: Result<TimelineHistory, String>,
    pub(super) publisher: Result<TimelineHistory, String>,
    /// The value of `--from-clone`.
    pub(super) given: Option<Lsn>,
    /// The result of Aurora's or RDS's function.
    pub(super) provider: Option<Lsn>,
    /// `pg_last_wal_replay_lsn()` on the clone.
    pub(super) replay: Option<Lsn>,
}

/// A clone's LSN.
#[derive(Debug)]
pub(super) struct PositionDecision {
    pub(super) start: CloneStart,
    /// A line for the user: why the LSN is not proven, or that the option was overruled.
    pub(super) remark: Option<String>,
}

/// The end of the history that both servers share.
#[derive(Default)]
struct HistorySplit {
    /// Where the clone left the last shared timeline.
    clone: Option<Lsn>,
    /// Where the publisher left it.
    publisher: Option<Lsn>,
    /// Whether the clone left a later timeline too. It may have been written to in between.
    has_later_fork: bool,
}

fn find_split(clone: &TimelineHistory, publisher: &TimelineHistory) -> Option<HistorySplit> {
    let mut split = None;
    let last_fork = clone.ancestors.last().map(|step| step.timeline);
    for ((ours, clone), (theirs, publisher)) in clone.steps().zip(publisher.steps()) {
        if ours != theirs {
            break;
        }
        split = Some(HistorySplit {
            clone,
            publisher,
            has_later_fork: clone.is_some() && last_fork != Some(ours),
        });
        if clone != publisher {
            break;
        }
    }
    split
}

impl PositionFacts {
    pub(super) fn decide(&self) -> Result<PositionDecision, Stop> {
        let (split, doubt) = self.compare_histories();
        let candidates = [
            (split.clone, CloneLsnSource::TimelineFork),
            (self.given, CloneLsnSource::Option),
            (self.provider, CloneLsnSource::Provider),
            (self.replay, CloneLsnSource::ReplayPosition),
        ];
        let first = candidates
            .into_iter()
            .find_map(|(lsn, source)| Some((lsn?, source)));
        let Some((lsn, source)) = first else {
            return Err(unknown_position(&doubt));
        };
        if let Some(left) = split.publisher.filter(|left| lsn > *left) {
            return Err(past_failover(lsn, left));
        }
        let is_proven = split.clone.is_some() && !split.has_later_fork;
        let remark = match is_proven {
            true => self.given.filter(|given| *given != lsn).map(|given| {
                format!("ignoring --from-clone={given}: the clone's timeline forks at {lsn}")
            }),
            false => Some(format!("the clone's position cannot be proven: {doubt}")),
        };
        let start = CloneStart {
            lsn,
            source,
            is_proven,
        };
        Ok(PositionDecision { start, remark })
    }

    /// Also returns the explanation that applies if they prove nothing.
    fn compare_histories(&self) -> (HistorySplit, String) {
        let unread = |server: &str, error: &str| {
            let doubt = format!("the {server}'s timeline history could not be read ({error})");
            (HistorySplit::default(), doubt)
        };
        match (&self.clone, &self.publisher) {
            (Err(error), _) => unread("clone", error),
            (_, Err(error)) => unread("publisher", error),
            (Ok(clone), Ok(publisher)) => {
                let split = find_split(clone, publisher);
                let doubt = match &split {
                    Some(split) if split.has_later_fork => {
                        "it was promoted more than once, and may be a copy of a subscriber"
                    }
                    Some(_) => "it was not promoted to a timeline of its own",
                    None => "it shares no timeline with the publisher",
                };
                (split.unwrap_or_default(), doubt.to_owned())
            }
        }
    }
}

fn unknown_position(doubt: &str) -> Stop {
    Stop::new(StopKind::Usage, "could not determine the clone's LSN")
        .detail(format!(
            "The clone has no replay position, which a restart discards, and {doubt}."
        ))
        .hint(
            "Pass --from-clone=LSN with the value that pg_last_wal_replay_lsn() returned after \
             the clone's first start. If you do not have it, create another clone, and start it \
             as a standby and promote it.",
        )
}

fn past_failover(lsn: Lsn, left: Lsn) -> Stop {
    let message = format!("the clone's LSN {lsn} is not in the publisher's timeline history");
    Stop::new(StopKind::Timeline, message)
        .detail(format!(
            "The publisher left the clone's timeline at {left}, so the clone may have \
             transactions that the publisher lost."
        ))
        .hint("Create another clone from the current publisher.")
}

#[cfg(test)]
mod tests {
    use super::*;

    type Outcome = Result<(u64, CloneLsnSource), StopKind>;

    /// "1 100 2" is timeline 2, which left timeline 1 at 100. "denied" could not be read.
    fn history(text: &str) -> Result<TimelineHistory, String> {
        let words = Vec::from_iter(text.split(' '));
        let (current, ancestors) = words.split_last().unwrap();
        let ancestors = ancestors.chunks(2).map(|step| TimelineSwitch {
            timeline: step[0].parse().unwrap(),
            switch_lsn: Lsn(step[1].parse().unwrap()),
        });
        Ok(TimelineHistory {
            ancestors: ancestors.collect(),
            current: current.parse().map_err(|_| text.to_owned())?,
        })
    }

    /// `lsns` holds the option, the provider's value and the replay position, with 0 for none.
    fn decide(clone: &str, publisher: &str, lsns: [u64; 3]) -> Result<PositionDecision, Stop> {
        let [given, provider, replay] = lsns.map(|lsn| (lsn > 0).then_some(Lsn(lsn)));
        let facts = PositionFacts {
            clone: history(clone),
            publisher: history(publisher),
            given,
            provider,
            replay,
        };
        facts.decide()
    }

    #[test]
    fn only_a_fork_from_the_publishers_history_is_proven() {
        let fork = |lsn: u64| -> Outcome { Ok((lsn, CloneLsnSource::TimelineFork)) };
        let replay: Outcome = Ok((500, CloneLsnSource::ReplayPosition));
        let lost: Outcome = Err(StopKind::Timeline);
        for (case, clone, publisher, expected) in [
            ("promoted", "1 100 2", "1", fork(100)),
            ("after a failover", "1 50 2 100 3", "1 50 2", fork(100)),
            ("before a failover", "1 100 2", "1 200 2", fork(100)),
            ("at a failover", "1 100 3", "1 100 2", fork(100)),
            ("past a failover", "1 300 2", "1 200 2", lost),
            ("promoted twice past it", "1 300 2 400 3", "1 200 2", lost),
            ("backup", "1", "1", replay),
            ("inherited forks", "1 50 2 70 3", "1 50 2 70 3", replay),
            ("backup before a failover", "1", "1 500 2", replay),
            ("backup past a failover", "1", "1 499 2", lost),
            ("unrelated histories", "4 100 5", "1", replay),
            ("clone unread", "denied", "1", replay),
            ("publisher unread", "1 100 2", "denied", replay),
        ] {
            let start = decide(clone, publisher, [0, 0, 500]).map(|decision| decision.start);
            let outcome = start.map_err(|stop| stop.kind).map(|start| {
                let is_fork = start.source == CloneLsnSource::TimelineFork;
                assert_eq!(start.is_proven, is_fork, "{case}");
                (start.lsn.0, start.source)
            });
            assert_eq!(outcome, expected, "{case}");
        }
    }

    #[test]
    fn a_second_fork_voids_the_proof() {
        for (clone, publisher) in [("1 100 2 300 3", "1"), ("1 50 2 100 3 300 4", "1 50 2")] {
            let decision = decide(clone, publisher, [0, 0, 500]).unwrap();
            assert_eq!(
                (decision.start.lsn.0, decision.start.is_proven),
                (100, false)
            );
            assert!(decision.remark.unwrap().contains("more than once"));
        }
    }

    #[test]
    fn unproven_sources_are_used_in_order() {
        for (lsns, expected) in [
            ([1, 2, 3], Ok((1, CloneLsnSource::Option))),
            ([0, 2, 3], Ok((2, CloneLsnSource::Provider))),
            ([0, 0, 3], Ok((3, CloneLsnSource::ReplayPosition))),
            ([0, 0, 0], Err(StopKind::Usage)),
        ] {
            let outcome = decide("1", "1", lsns).map(|one| (one.start.lsn.0, one.start.source));
            assert_eq!(outcome.map_err(|stop| stop.kind), expected, "{lsns:?}");
        }
    }

    #[test]
    fn a_remark_explains_an_overruled_option_and_a_missing_proof() {
        let overruled = decide("1 100 2", "1", [90, 0, 0]).unwrap();
        assert_eq!(overruled.start.lsn, Lsn(100));
        assert!(overruled.remark.unwrap().contains("--from-clone=0/5A"));
        assert_eq!(decide("1 100 2", "1", [100, 0, 0]).unwrap().remark, None);
        let unread = decide("denied", "1", [90, 0, 0]).unwrap();
        assert!(unread.remark.unwrap().contains("(denied)"));
    }
}

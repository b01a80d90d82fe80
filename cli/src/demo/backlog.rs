//! Records how the restarted consumer applies its backlog, and checks that units overlapped.
//!
//! The recording is the one that `walbraid dag` requests. It is requested while the consumer is
//! down, so it begins within moments of the restart. Only the units of transactions that committed
//! before the restart count. If there are few, or several lanes share the workers, then no overlap
//! can be expected, and its absence is no failure.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_admin::command::wait;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, Session};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::diagnostics::recording::{self, Answer, Recording, Request};

use super::graph::BacklogGraph;
use crate::report::output::block;

const RECORDED_TRANSACTIONS_MAX: u64 = 200;
/// In this many units of the shop's load, some are certain to overlap.
const OVERLAP_UNITS_MIN: usize = 16;
/// A recording ends by its number of transactions, however long the restart takes.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a drained consumer gets to store its recording.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_POLL: Duration = Duration::from_millis(100);

/// The result of checking a recording for parallel apply.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum OverlapVerdict {
    Shown,
    NotShown(&'static str),
    Missing,
}

/// A pending request for the recordings of all lanes.
pub(super) struct BacklogRecording {
    subscriber: Session,
    requests: Vec<Request>,
    lanes: u64,
    /// The publisher's position at the restart.
    end_lsn: Lsn,
}

impl BacklogRecording {
    /// Call it just before the restart. `backlog` transactions have committed since the kill.
    pub(super) async fn request(config: &Config, backlog: u64, lanes: u64) -> Result<Self, Stop> {
        let subscriber = session::subscriber(config, "walbraid demo").await?;
        // The consumer may apply some before it sees the request, and no more may follow.
        let transactions = (backlog / lanes / 2).clamp(1, RECORDED_TRANSACTIONS_MAX) as usize;
        let requests =
            recording::ask(&subscriber, &config.stream, transactions, RECORDING_TIMEOUT).await?;
        Ok(Self {
            subscriber,
            requests,
            lanes,
            end_lsn: wait::publisher_lsn(config).await?,
        })
    }

    /// Prints the result and a piece of the graph. Fails if an expected overlap is missing.
    pub(super) async fn confirm(self) -> Result<(), Stop> {
        let recordings = self.collect().await?;
        let graphs = recordings
            .iter()
            .map(|recording| BacklogGraph::of(recording, self.end_lsn));
        let graph = graphs
            .max_by_key(BacklogGraph::count_overlapping)
            .unwrap_or_default();
        let units = graph.count_units();
        match judge_overlap(&graph, self.lanes) {
            OverlapVerdict::Shown => block(format_args!(
                "parallel apply {} workers applied the backlog; {} of {units} recorded units \
                 overlapped with another\n\n{}\n",
                graph.count_workers(),
                graph.count_overlapping(),
                graph.draw_piece()
            )),
            OverlapVerdict::NotShown(reason) => {
                block(format_args!("parallel apply not shown: {reason}"));
            }
            OverlapVerdict::Missing => {
                let message = format!("no two of the backlog's {units} recorded units overlapped");
                return Err(Stop::new(StopKind::Internal, message).hint(
                    "Each worker needs a replication origin on the subscriber; see \"walbraid \
                     help tuning\".",
                ));
            }
        }
        Ok(())
    }

    /// The complete recordings. A lane that had too few transactions has none.
    async fn collect(&self) -> Result<Vec<Recording>, Stop> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let mut recordings = Vec::new();
        for request in &self.requests {
            loop {
                match recording::answer(&self.subscriber, request).await? {
                    Answer::Recorded(recording) => break recordings.push(recording),
                    _ if Instant::now() >= deadline => break,
                    _ => tokio::time::sleep(ANSWER_POLL).await,
                }
            }
            recording::withdraw(&self.subscriber, request).await?;
        }
        Ok(recordings)
    }
}

fn judge_overlap(graph: &BacklogGraph<'_>, lanes: u64) -> OverlapVerdict {
    if graph.count_overlapping() > 0 {
        OverlapVerdict::Shown
    } else if graph.count_units() < OVERLAP_UNITS_MIN {
        OverlapVerdict::NotShown("too little of the backlog was recorded; raise --rate")
    } else if lanes > 1 {
        OverlapVerdict::NotShown("the lanes share the workers, and each is recorded separately")
    } else {
        OverlapVerdict::Missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::graph::tests::record_units;

    #[test]
    fn a_large_backlog_must_overlap_and_a_small_one_may() {
        let check = |case, recording: Recording, end_lsn, lanes, expected| {
            let graph = BacklogGraph::of(&recording, Lsn(end_lsn));
            let found = match judge_overlap(&graph, lanes) {
                OverlapVerdict::Shown => "shown",
                OverlapVerdict::NotShown(_) => "not shown",
                OverlapVerdict::Missing => "fails",
            };
            assert_eq!(found, expected, "{case}");
        };
        // Units start 10 ms apart.
        check("parallel", record_units(99, 4, 15), 100, 1, "shown");
        check("two units", record_units(2, 4, 15), 100, 1, "shown");
        check("lanes", record_units(99, 2, 15), 100, 4, "shown");
        check("one worker", record_units(99, 1, 15), 100, 1, "fails");
        check("in turns", record_units(99, 4, 10), 100, 1, "fails");
        check("few units", record_units(9, 4, 10), 100, 1, "not shown");
        check("no units", record_units(0, 4, 15), 100, 1, "not shown");
        check("no backlog", record_units(99, 4, 15), 0, 1, "not shown");
        check("serial lanes", record_units(99, 1, 15), 100, 8, "not shown");
        let mut undone = record_units(99, 4, 10);
        undone.units[0].attempts[0].ended_ms = Some(35);
        undone.units[0].attempts[0].end = "failed".to_owned();
        check("rolled back", undone, 100, 1, "fails");
    }
}

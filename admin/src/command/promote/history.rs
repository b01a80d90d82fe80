//! Finds out how much of the publisher's history the subscriber has.
//!
//! Each lane has a prefix of its own transactions. The lanes together have a prefix of the history
//! only up to the first transaction that one of them lacks.

use std::time::SystemTime;

use walbraid_reader::log::release::ApplyLimit;
use walbraid_reader::log::transactions::survey::{TopicSurvey, commits_changes, read_commit_time};
use walbraid_reader::log::transactions::{Start, TransactionReader};
use walbraid_schemas::{LinkKind, Lsn, Stop};
use walbraid_subscriber::config::LaneOrder;
use walbraid_subscriber::hold;
use walbraid_subscriber::store::lanes::status::{self, LaneStatus};
use walbraid_subscriber::store::promotions::AppliedHistory;
use walbraid_subscriber::store::streams::Stream;

use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};
use crate::stream::lifecycle::{self, StreamCommand};

/// A stream, with a session on its subscriber.
pub(super) struct SubscriberStream {
    /// It names the topic that `setup` recorded, which is the one that a consumer reads.
    pub(super) config: Config,
    pub(super) sql: Session,
    pub(super) stream: Stream,
}

/// The lanes' rows, with the progress that is visible now.
pub(super) struct LanePositions(Vec<LaneStatus>);

/// The result of comparing the lanes with the topic.
pub(super) struct HistoryAudit {
    pub(super) history: AppliedHistory,
    /// Whether the next transaction is in the topic, and before the limit.
    pub(super) has_more: bool,
}

/// The lane has every transaction of its own up to here.
fn find_reached(lane: &LaneStatus) -> Lsn {
    lane.applied_lsn.max(lane.reached_lsn())
}

impl LanePositions {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Every transaction up to here is applied.
    pub(super) fn find_floor(&self) -> Lsn {
        self.0.iter().map(find_reached).min().unwrap_or_default()
    }

    /// The latest commit time in the rows. An applied transaction can have a later one.
    pub(super) fn find_latest_time(&self) -> Option<SystemTime> {
        let times = self.0.iter().filter_map(|lane| lane.applied_commit_time);
        times.max()
    }

    /// The lane that has the newest transaction.
    pub(super) fn find_newest(&self) -> Option<&LaneStatus> {
        self.0.iter().max_by_key(|lane| lane.applied_lsn)
    }

    /// The history according to the rows alone. In total order, the newest transaction implies all
    /// earlier ones.
    fn summarize(&self, order: LaneOrder) -> AppliedHistory {
        let floor = self.find_floor();
        let newest = self.find_newest().map_or(floor, |lane| lane.applied_lsn);
        let is_prefix = newest <= floor || order == LaneOrder::Total;
        let complete_lsn = if is_prefix { newest } else { floor };
        let earlier = self
            .0
            .iter()
            .filter(|lane| lane.applied_lsn <= complete_lsn);
        let last = earlier.max_by_key(|lane| lane.applied_lsn);
        AppliedHistory {
            complete_lsn,
            complete_time: last.and_then(|lane| lane.applied_commit_time),
            reached_lsn: floor.max(complete_lsn),
            transactions_beyond: is_prefix.then_some(0),
            is_short_of_target: false,
        }
    }
}

impl SubscriberStream {
    pub(super) async fn open(config: &Config, application: &str) -> Result<Self, Stop> {
        let sql = session::subscriber(config, application).await?;
        let stream = lifecycle::require_stream(config, &sql, StreamCommand::Inspect).await?;
        let mut config = config.clone();
        config.consumer.kafka.topic.clone_from(&stream.topic);
        config.producer.kafka.topic.clone_from(&stream.topic);
        Ok(Self {
            config,
            sql,
            stream,
        })
    }

    pub(super) fn survey_topic(&self, lane_count: usize) -> TopicSurvey<'_> {
        TopicSurvey {
            config: &self.config.consumer.kafka,
            incarnation: self.stream.incarnation,
            lane_count: lane_count as u32,
        }
    }

    pub(super) async fn read_positions(&self) -> Result<LanePositions, Stop> {
        let mut lanes = status::read(&self.sql, &self.stream.name).await?;
        let progress = hold::progress(&self.sql, &self.stream.name).await;
        let progress = progress.or_stop("subscriber")?;
        for lane in &mut lanes {
            lane.applied_lsn = progress
                .get(&lane.lane)
                .copied()
                .unwrap_or(lane.applied_lsn);
        }
        Ok(LanePositions(lanes))
    }

    /// The commit time of the lane's newest transaction. The row's own can be a second older.
    async fn find_time(&self, lane: &LaneStatus) -> Result<Option<SystemTime>, Stop> {
        let (survey, lsn) = (self.survey_topic(1), lane.applied_lsn);
        let time = survey.find_commit_time(lane.lane, lsn..=lsn).await?;
        Ok(time.or(lane.applied_commit_time))
    }

    /// The history according to the subscriber alone.
    pub(super) async fn read_history(&self) -> Result<AppliedHistory, Stop> {
        let order = status::order(&self.sql, &self.stream.name).await?;
        Ok(self.read_positions().await?.summarize(order))
    }

    /// Follows the topic's transactions from the slowest lane to the first one that is missing.
    pub(super) async fn audit_history(&self, limit: ApplyLimit) -> Result<HistoryAudit, Stop> {
        let lanes = self.read_positions().await?;
        let mut history = lanes.summarize(LaneOrder::Dependency);
        let start = Start::After(history.reached_lsn);
        let mut reader = TransactionReader::open(&self.config.consumer.kafka, start, false).await?;
        let mut has_more = false;
        while let Some(reader) = &mut reader
            && let Some(piece) = reader.next_piece().await?
            && !limit.excludes(&piece.part)
        {
            if !piece.part.last {
                continue;
            }
            let lane = lanes.0.get(piece.lane as usize);
            let is_message = matches!(piece.part.kind, LinkKind::Message | LinkKind::Transaction)
                && !commits_changes(&piece.part);
            if !is_message && lane.is_none_or(|lane| find_reached(lane) < piece.end_lsn) {
                has_more = true;
                break;
            }
            (history.complete_lsn, history.reached_lsn) = (piece.end_lsn, piece.end_lsn);
            history.complete_time = read_commit_time(&piece.part).or(history.complete_time);
        }
        let (survey, mut beyond) = (self.survey_topic(lanes.0.len()), 0);
        for lane in &lanes.0 {
            if lane.applied_lsn == history.complete_lsn && lane.applied_lsn > self.stream.start_lsn
            {
                history.complete_time = self.find_time(lane).await?.or(history.complete_time);
            } else if lane.applied_lsn > history.reached_lsn {
                let later = Lsn(history.reached_lsn.0 + 1)..=lane.applied_lsn;
                beyond += survey.count_commits(lane.lane, later).await?;
            }
        }
        history.transactions_beyond = i64::try_from(beyond).ok();
        Ok(HistoryAudit { history, has_more })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::stream_state::tests::lane;

    #[test]
    fn lanes_in_dependency_order_are_complete_only_up_to_the_slowest() {
        // The second lane's quiet LSN, the order, and the expected history.
        for (quiet, order, complete, beyond) in [
            (90, LaneOrder::Dependency, 80, Some(0)),
            (60, LaneOrder::Dependency, 60, None),
            (60, LaneOrder::Total, 80, Some(0)),
        ] {
            let at = |number, applied, quiet| LaneStatus {
                applied_lsn: Lsn(applied),
                quiet_until_lsn: Lsn(quiet),
                ..lane(number, applied)
            };
            let history = LanePositions(vec![at(0, 80, 90), at(1, 50, quiet)]).summarize(order);
            let found = (history.complete_lsn, history.transactions_beyond);
            assert_eq!(found, (Lsn(complete), beyond), "{quiet} {order:?}");
        }
    }
}

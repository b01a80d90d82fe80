//! Transactions that a teardown would discard before they reach the subscriber's tables.
//!
//! A place that cannot be inspected counts as a possible loss. Each loss needs the user's consent,
//! at a terminal or with `--yes`, unless [`way_back`] shows that no live server lacks the rows.

use walbraid_consumer::table_sync::{self, State};
use walbraid_producer::log::reader::LaneEnd;
use walbraid_producer::log::{survey, unapplied};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::hold;
use walbraid_subscriber::prepared::pending::list_pending;
use walbraid_subscriber::store::paused_jobs;
use walbraid_subscriber::store::streams::Stream;

use super::shared::StreamSharing;
use super::{OnLoss, way_back};
use crate::config::Config;
use crate::operator;
use crate::operator::options::TeardownArgs;
use crate::servers::session::{OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::table_sync::copy_targets::list;
use crate::stream::stream_state::{BacklogFinding, SlotState};
use crate::text::append_sentence;

const DRAIN_HINT: &str = "To lose nothing, first run the stream's processes until \"walbraid \
    wait\" returns. If the publisher is lost, run \"walbraid promote\".";

/// Finds what a subscriber's teardown discards.
pub(super) struct SubscriberLosses<'a> {
    pub(super) config: &'a Config,
    pub(super) subscriber: &'a Session,
    /// Set if the slot is to be dropped.
    pub(super) publisher: Option<&'a Session>,
    pub(super) stream: &'a Stream,
    pub(super) sharing: &'a StreamSharing,
    /// An export that goes with the stream needs what the slot holds after this position.
    pub(super) export_lsn: Option<Lsn>,
}

impl SubscriberLosses<'_> {
    /// Fails unless the user accepts the losses that matter.
    pub(super) async fn confirm(
        &self,
        backlog: &[BacklogFinding],
        options: &TeardownArgs,
        on_loss: OnLoss,
    ) -> Result<(), Stop> {
        let (config, stream) = (self.config, self.stream);
        let mut losses =
            Vec::from_iter(backlog.iter().filter_map(|one| describe_loss(stream, one)));
        losses.extend(name_stored(self.subscriber, stream, options).await?);
        if !losses.is_empty()
            && way_back::is_backlog_spare(config, options, self.subscriber, stream).await?
        {
            warn_of_losses(&losses.join("; "));
            losses.clear();
        }
        if let Some((publisher, after)) = self.publisher.zip(self.export_lsn) {
            let in_slot = inspect_slot(config, publisher, stream, after).await?;
            losses.extend(in_slot.filter(|loss| !losses.contains(loss)));
        }
        losses.extend(self.sharing.describe_abandoned());
        let jobs = paused_jobs::read(self.subscriber, &stream.name).await?;
        if !jobs.is_empty() {
            losses.push(format!(
                "a cutover has paused pg_cron jobs of the publisher, which stay inactive: {}",
                list(&jobs)
            ));
        }
        confirm(&losses, on_loss).await
    }
}

/// The ends of the topic's lanes. Empty if the topic is missing.
pub(super) async fn read_lane_ends(config: &Config) -> Result<Vec<LaneEnd>, Stop> {
    match survey::inspect_all(&config.producer.kafka, PATIENCE).await {
        Err(stop) if stop.kind == StopKind::TopicMissing => Ok(Vec::new()),
        ends => ends,
    }
}

/// The end of the last transaction that the lanes hold.
pub(super) fn find_last_link(ends: &[LaneEnd]) -> Option<Lsn> {
    ends.iter().filter_map(|end| end.link_lsn).max()
}

/// Whether the lanes hold changes after `read_lsn`, or logical messages that may be exported.
pub(super) async fn has_unread_records(
    config: &Config,
    ends: &[LaneEnd],
    read_lsn: Lsn,
) -> Result<bool, Stop> {
    let kafka = &config.producer.kafka;
    for (lane, end) in (0..).zip(ends) {
        let Some(newest) = end
            .newest
            .as_ref()
            .filter(|_| end.link_lsn > Some(read_lsn))
        else {
            continue;
        };
        let incarnation = newest.envelope.incarnation;
        let is_read = if exports_messages(config) {
            unapplied::has_nothing_after(kafka, incarnation, lane, read_lsn, PATIENCE).await?
        } else {
            unapplied::has_only_messages_after(kafka, (incarnation, lane), read_lsn, PATIENCE)
                .await?
        };
        if !is_read {
            return Ok(true);
        }
    }
    Ok(false)
}

fn exports_messages(config: &Config) -> bool {
    (config.export.iter()).any(|export| !export.events.message_prefixes.is_empty())
}

/// Describes what the slot holds after a position. That includes the export's logical messages,
/// of which no table has a copy.
pub(super) async fn inspect_slot(
    config: &Config,
    publisher: &Session,
    stream: &Stream,
    after: Lsn,
) -> Result<Option<String>, Stop> {
    let slot = SlotState::read(config, publisher, &stream.slot).await?;
    if let Some(finding) = slot.peek(config, publisher, after, PATIENCE).await? {
        return Ok(describe_loss(stream, &finding));
    }
    let Some(export) = config.export.as_ref().filter(|_| exports_messages(config)) else {
        return Ok(None);
    };
    let messages = slot.peek_messages(config, publisher, after).await?;
    let mut prefixes = messages.prefixes.iter();
    if prefixes.any(|prefix| export.events.includes_message(prefix)) {
        let name = &stream.slot;
        return Ok(Some(format!("slot \"{name}\" holds unexported messages")));
    }
    let unread = BacklogFinding::SlotUnread("its backlog is too long to inspect".to_owned());
    Ok(describe_loss(stream, &unread).filter(|_| !messages.is_complete))
}

/// `None` for a place in which the teardown discards nothing.
fn describe_loss(stream: &Stream, finding: &BacklogFinding) -> Option<String> {
    let slot = format!("slot \"{}\"", stream.slot);
    let topic = format!("topic \"{}\"", stream.topic);
    let maybe = |place: &str, why: &str| format!("{place} may hold unapplied transactions ({why})");
    Some(match finding {
        BacklogFinding::RowsInSlot => format!("{slot} holds unapplied transactions"),
        BacklogFinding::SchemaChangesInSlot => maybe(&slot, "it holds schema changes"),
        BacklogFinding::SlotUnread(why) => maybe(&slot, why),
        BacklogFinding::TopicUnread(stop) => maybe(&topic, &stop.message),
        BacklogFinding::InTopic { from, to } => {
            format!("{topic} holds unapplied transactions from {from} to {to}")
        }
        BacklogFinding::Prepared { count, .. } => {
            format!("the subscriber stores unapplied prepared transactions ({count})")
        }
        BacklogFinding::Lost(_)
        | BacklogFinding::ForeignTopic
        | BacklogFinding::PublisherNotAsked => return None,
    })
}

/// Names what has reached the subscriber, but not its tables.
async fn name_stored(
    subscriber: &Session,
    stream: &Stream,
    options: &TeardownArgs,
) -> Result<Vec<String>, Stop> {
    let mut copies = table_sync::read(subscriber, &stream.name).await?;
    copies.retain(|one| one.state != State::Ready);
    // Before the first consumer, nothing is parked, and the publisher has all rows.
    let progress = hold::progress(subscriber, &stream.name)
        .await
        .or_stop("subscriber")?;
    if !options.without_slot && progress.values().all(|lsn| *lsn <= stream.start_lsn) {
        copies.retain(|one| one.state != State::Pending);
    }
    let tables = Vec::from_iter(copies.iter().map(|one| &one.table));
    let pending = list_pending(subscriber, &stream.name).await?;
    let gids = Vec::from_iter(pending.iter().map(|one| format!("{:?}", one.gid)));
    let mut losses = Vec::new();
    if !gids.is_empty() {
        losses.push(format!(
            "prepared transactions without an outcome: {}",
            list(&gids)
        ));
    }
    if !tables.is_empty() {
        losses.push(format!(
            "tables whose copy is unfinished, and whose changes are parked: {}",
            list(&tables)
        ));
    }
    Ok(losses)
}

/// Fails unless the user accepts the losses.
pub(super) async fn confirm(losses: &[String], on_loss: OnLoss) -> Result<(), Stop> {
    if losses.is_empty() {
        return Ok(());
    }
    let losses = losses.join("; ");
    let OnLoss::Ask(operator) = on_loss else {
        warn_of_losses(&losses);
        return Ok(());
    };
    let consequence = format!("This teardown discards data for good: {losses}.");
    let answer = operator::confirm(operator, "teardown", &consequence, false).await;
    answer.map_err(|mut stop| {
        append_sentence(&mut stop.hint, DRAIN_HINT);
        stop
    })
}

fn warn_of_losses(losses: &str) {
    tracing::warn!(
        event = "changes_not_applied",
        "{losses}; after teardown they will never be applied"
    );
}

/// In a mesh, marks the tables of a stream that may not have drained, for the other streams.
pub(super) async fn mark_tables(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    let stream = &config.stream;
    let marked =
        table_sync::mark_undrained(subscriber, stream, &config.consumer.replication).await?;
    if let count @ 1.. = marked.len() {
        tracing::warn!(
            event = "stream_not_drained",
            hint = "If this node stays in the mesh, run `walbraid verify` for the remaining \
                    streams into it. That clears the marks of equal tables; resync the others.",
            "stream \"{stream}\" may not have drained, so its tables ({count}) are marked out of \
             sync"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::{Incarnation, Lsn};

    use super::*;

    #[test]
    fn a_loss_is_certain_possible_or_none() {
        let stream = Stream {
            name: "shop".to_owned(),
            incarnation: Incarnation([0; 16]),
            publisher_system_identifier: String::new(),
            publisher_database: String::new(),
            slot: "s".to_owned(),
            topic: "t".to_owned(),
            start_lsn: Lsn(1),
        };
        let stop = Stop::new(StopKind::KafkaUnreachable, "no broker");
        let (from, to) = (Lsn(1), Lsn(16));
        let prepared = BacklogFinding::Prepared {
            count: 2,
            may_be_committed: false,
        };
        for (finding, expected) in [
            (
                BacklogFinding::RowsInSlot,
                Some(r#"slot "s" holds unapplied transactions"#),
            ),
            (
                BacklogFinding::SchemaChangesInSlot,
                Some(r#"slot "s" may hold unapplied transactions (it holds schema changes)"#),
            ),
            (
                BacklogFinding::SlotUnread("timeout".to_owned()),
                Some(r#"slot "s" may hold unapplied transactions (timeout)"#),
            ),
            (
                BacklogFinding::InTopic { from, to },
                Some(r#"topic "t" holds unapplied transactions from 0/1 to 0/10"#),
            ),
            (
                BacklogFinding::TopicUnread(stop.clone()),
                Some(r#"topic "t" may hold unapplied transactions (no broker)"#),
            ),
            (
                prepared,
                Some("the subscriber stores unapplied prepared transactions (2)"),
            ),
            (BacklogFinding::Lost(stop), None),
            (BacklogFinding::ForeignTopic, None),
            (BacklogFinding::PublisherNotAsked, None),
        ] {
            assert_eq!(describe_loss(&stream, &finding).as_deref(), expected);
        }
    }
}

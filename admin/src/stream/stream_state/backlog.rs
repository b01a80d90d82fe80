//! Whether a stream is drained: its subscriber has applied all that the publisher has committed.
//!
//! A transaction can wait in the slot, in the topic or in the store of prepared transactions. The
//! slot's position is read first, so a transaction that has left the slot is found in the topic.
//! If none is found, the slot must also continue the topic, or some were lost between the two.

use std::time::Duration;

use walbraid_producer::claim::slot_position;
use walbraid_producer::inspect;
use walbraid_producer::log::{reader, survey, unapplied};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::hold;
use walbraid_subscriber::store::lanes::status;
use walbraid_subscriber::store::streams::Stream;

use super::slot::POLL;
use super::{SlotState, StreamAnswer, StreamState, poll_within};
use crate::config::Config;
use crate::servers::session::{OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::startup::resume;
use crate::servers::subscriber::fan_out;
use crate::servers::subscriber::progress::request_heartbeat;

/// A place that holds, or may hold, unapplied transactions.
#[derive(Clone, Debug)]
pub(crate) enum BacklogFinding {
    RowsInSlot,
    /// They may concern only tables that the stream does not publish.
    SchemaChangesInSlot,
    InTopic {
        from: Lsn,
        to: Lsn,
    },
    /// The subscriber stores prepared transactions. A peek at the slot does not show their commit.
    Prepared {
        count: i64,
        may_be_committed: bool,
    },
    SlotUnread(String),
    TopicUnread(Stop),
    /// The slot, the topic or unapplied records are gone.
    Lost(Stop),
    /// The topic's newest records belong to another stream.
    ForeignTopic,
    PublisherNotAsked,
}

impl StreamState {
    /// Reads the slot and the backlog. The progress is the one that `subscriber` sees, which may
    /// have a snapshot open. `peek_limit` is passed to [`SlotState::peek`].
    pub(crate) async fn read_backlog(
        config: &Config,
        publisher: Option<&Session>,
        subscriber: &Session,
        stream: &Stream,
        peek_limit: Duration,
    ) -> Result<Self, Stop> {
        let (mut slot, mut is_confirmed) = (None, false);
        if let Some(publisher) = publisher {
            // This can fail on a publisher that refuses new transaction IDs. The peek reports that.
            let end = inspect::committed_lsn(publisher).await.ok();
            let mut may_be_asleep = true;
            // A slot cannot be peeked at while a producer reads it, so the producer must confirm.
            poll_within(PATIENCE, POLL, async || {
                let now = slot.insert(SlotState::read(config, publisher, &stream.slot).await?);
                is_confirmed = now.unfit.is_none() && end.is_some() && now.confirmed_lsn() >= end;
                if now.is_read() && std::mem::take(&mut may_be_asleep) {
                    request_heartbeat(config, publisher).await;
                }
                Ok((is_confirmed || !now.is_read()).then_some(()))
            })
            .await?;
        }
        let mut found = Vec::new();
        let accounted = find_in_lanes(config, subscriber, stream, is_confirmed, &mut found).await;
        let accounted = accounted.unwrap_or_else(|stop| {
            found.push(BacklogFinding::TopicUnread(stop));
            stream.start_lsn
        });
        match publisher.zip(slot.as_ref()) {
            None => found.push(BacklogFinding::PublisherNotAsked),
            Some(_) if is_confirmed => {}
            Some((publisher, slot)) => {
                found.extend(slot.peek(config, publisher, accounted, peek_limit).await?);
            }
        }
        let mut state = Self {
            slot,
            backlog: Some(found),
            ..Self::default()
        };
        if state.is_drained() == StreamAnswer::Yes {
            let gap = find_gap(config, stream).await;
            state.backlog.get_or_insert_default().extend(gap);
        }
        Ok(state)
    }

    pub(crate) fn backlog(&self) -> &[BacklogFinding] {
        self.backlog.as_deref().unwrap_or_default()
    }

    /// `No` needs a transaction that was seen, and `Yes` needs every place to be seen empty.
    pub(crate) fn is_drained(&self) -> StreamAnswer {
        let mut is_known = self.backlog.is_some();
        for finding in self.backlog() {
            match finding {
                BacklogFinding::RowsInSlot | BacklogFinding::InTopic { .. } => {
                    return StreamAnswer::No;
                }
                BacklogFinding::Prepared {
                    may_be_committed, ..
                } => is_known &= !may_be_committed,
                _ => is_known = false,
            }
        }
        if is_known {
            StreamAnswer::Yes
        } else {
            StreamAnswer::Unknown
        }
    }
}

/// Makes the check with which a producer starts: expired records and an advanced slot fail it.
async fn find_gap(config: &Config, stream: &Stream) -> Option<BacklogFinding> {
    let mut producer = fan_out::producer_config(config).await;
    producer.publisher.slot.clone_from(&stream.slot);
    producer.kafka.topic.clone_from(&stream.topic);
    resume::allow_resuming(&mut producer, config);
    match slot_position::look(&producer).await {
        Ok(None) => None,
        Ok(Some(stop)) if stop.kind.is_loss_of_stream() => Some(BacklogFinding::Lost(stop)),
        Ok(Some(stop)) | Err(stop) => Some(BacklogFinding::SlotUnread(stop.message)),
    }
}

/// Returns the position up to which every transaction is applied, or among the findings.
async fn find_in_lanes(
    config: &Config,
    subscriber: &Session,
    stream: &Stream,
    is_slot_confirmed: bool,
    found: &mut Vec<BacklogFinding>,
) -> Result<Lsn, Stop> {
    let progress = hold::progress(subscriber, &stream.name).await;
    let progress = progress.or_stop("subscriber")?;
    // Lane 0 stores the prepared transactions of all lanes.
    let prepared = status::prepared(subscriber, &stream.name, 0).await?;
    if let count @ 1.. = prepared.transactions {
        found.push(BacklogFinding::Prepared {
            count,
            may_be_committed: !is_slot_confirmed,
        });
    }
    let mut kafka = config.producer.kafka.clone();
    kafka.topic.clone_from(&stream.topic);
    let mut ends = match survey::inspect_all(&kafka, PATIENCE).await {
        Err(stop) if stop.kind == StopKind::TopicMissing => {
            found.push(BacklogFinding::Lost(stop));
            return Ok(progress.into_values().min().unwrap_or_default());
        }
        ends => ends?,
    };
    // An empty lane 0 does not tell how many lanes there are.
    for number in progress.keys().skip(ends.len()) {
        kafka.lane = number.cast_signed();
        ends.push(reader::inspect_within(&kafka, PATIENCE).await?);
    }
    // The slot still holds whatever the shortest lane lacks.
    let (mut last_link, mut shortest) = (stream.start_lsn, Lsn(u64::MAX));
    for (number, end) in (0..).zip(ends) {
        let from = progress.get(&number).copied().unwrap_or(stream.start_lsn);
        if end.is_position_unknown() {
            let message = format!("the newest records of lane {number} have no position");
            let hint = "Start the producer, which writes one.";
            let stop = Stop::new(StopKind::Usage, message).hint(hint);
            found.push(BacklogFinding::TopicUnread(stop));
        }
        let is_own = (end.newest).is_some_and(|one| one.envelope.incarnation == stream.incarnation);
        let (mut last, place) = (from, (stream.incarnation, number));
        match end.link_lsn.filter(|to| *to > from) {
            Some(_) if !is_own => found.push(BacklogFinding::ForeignTopic),
            // Two-way streams exchange messages until they stop. No table depends on them.
            Some(to)
                if !unapplied::has_only_messages_after(&kafka, place, from, PATIENCE).await? =>
            {
                found.push(BacklogFinding::InTopic { from, to });
                last = to;
            }
            _ => {}
        }
        let written = end.published_lsn.filter(|_| is_own);
        last_link = last_link.max(last);
        shortest = shortest.min(last.max(written.unwrap_or_default()));
    }
    Ok(last_link.min(shortest))
}

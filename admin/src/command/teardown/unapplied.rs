//! Transactions that a teardown would discard before they reach the subscriber's tables.
//!
//! A place that cannot be inspected counts as a possible loss. At a terminal the user must confirm;
//! elsewhere the command warns and continues, so that scripts keep working.

use walbraid_consumer::table_sync::{self, State};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::prepared::pending::list_pending;
use walbraid_subscriber::store::streams::Stream;

use crate::command::teardown::OnLoss;
use crate::config::Config;
use crate::servers::copies::copy_targets::list;
use crate::servers::session::Session;
use crate::stream::stream_state::BacklogFinding;

/// `None` for a place in which the teardown discards nothing.
pub(super) fn describe_loss(stream: &Stream, finding: &BacklogFinding) -> Option<String> {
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
pub(super) async fn name_stored(
    subscriber: &Session,
    stream: &Stream,
) -> Result<Vec<String>, Stop> {
    let mut copies = table_sync::read(subscriber, &stream.name).await?;
    copies.retain(|one| one.state != State::Ready);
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

/// Warns of the losses, and fails if a user at a terminal does not accept them.
pub(super) async fn confirm(stream: &str, losses: &[String], on_loss: OnLoss) -> Result<(), Stop> {
    if losses.is_empty() {
        return Ok(());
    }
    let losses = losses.join("; ");
    let question = format!(
        "WARNING:  {losses}\nAfter teardown they will never be applied.\n\
         Remove stream \"{stream}\" anyway?"
    );
    let answer = match on_loss {
        OnLoss::Ask(operator) => operator.ask(question).await,
        OnLoss::Warn | OnLoss::Ignore => None,
    };
    match answer {
        None => {
            tracing::warn!(
                event = "changes_not_applied",
                "{losses}; after teardown they will never be applied"
            );
            Ok(())
        }
        Some(true) => Ok(()),
        Some(false) => {
            let hint = "To apply the transactions first, run the producer and the consumer until \
                        \"walbraid wait\" returns. If the publisher is lost, run \
                        \"walbraid promote\".";
            Err(Stop::new(StopKind::Usage, "teardown canceled; nothing was removed").hint(hint))
        }
    }
}

/// In a mesh, marks the tables of a stream that may not have drained, for the other streams.
pub(super) async fn mark_tables(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    let stream = &config.stream;
    let marked = table_sync::mark_undrained(subscriber, stream, &config.consumer_options).await?;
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

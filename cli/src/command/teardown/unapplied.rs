//! Transactions that a teardown would discard before they reach the subscriber's tables.
//!
//! They can wait in the slot, in the topic or in the store of prepared transactions. A place that
//! cannot be inspected counts as a possible loss. At a terminal the user must confirm; elsewhere
//! the command warns and continues, so that scripts keep working.

use std::io::{self, IsTerminal, Write};

use walbraid_consumer::policy::Failure;
use walbraid_consumer::status;
use walbraid_consumer::stream::Stream;
use walbraid_producer::{inspect, lane, slot};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::Config;
use crate::servers::session::{OrStop, Session};
use crate::servers::{progress, refusal};

/// Describes each place that holds, or may hold, unapplied transactions.
pub(super) async fn find(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: &Session,
    stream: &Stream,
) -> Result<Vec<String>, Stop> {
    let mut losses = Vec::new();
    let mut accounted = stream.start_lsn;
    for lane in 0..config.producer.kafka.partitions.unsigned_abs() {
        match in_lane(config, subscriber, stream, lane, &mut losses).await {
            Ok(lsn) => accounted = accounted.max(lsn),
            Err(stop) => losses.push(format!(
                "lane {lane} may hold unapplied transactions ({})",
                stop.message
            )),
        }
    }
    if let Some(publisher) = publisher {
        losses.extend(in_slot(config, publisher, stream, accounted).await?);
    }
    Ok(losses)
}

/// Returns the position up to which transactions are applied or in the topic.
async fn in_lane(
    config: &Config,
    subscriber: &Session,
    stream: &Stream,
    number: u32,
    losses: &mut Vec<String>,
) -> Result<Lsn, Stop> {
    let applied = progress::applied(subscriber, &stream.name, number).await?;
    let applied = applied.unwrap_or_default().max(stream.start_lsn);
    let prepared = status::prepared(subscriber, &stream.name, number).await;
    if let count @ 1.. = prepared.map_err(Failure::into_stop)?.transactions {
        losses.push(format!(
            "the subscriber stores unapplied prepared transactions ({count})"
        ));
    }
    let mut kafka = config.producer.kafka.clone();
    kafka.topic.clone_from(&stream.topic);
    kafka.lane = number.cast_signed();
    let end = match lane::inspect_within(&kafka, refusal::PATIENCE).await {
        Err(stop) if stop.kind == StopKind::TopicMissing => return Ok(applied),
        end => end?,
    };
    let is_own = end
        .newest
        .is_some_and(|newest| newest.envelope.incarnation == stream.incarnation);
    let Some(last) = end.link_lsn.filter(|last| is_own && *last > applied) else {
        return Ok(applied);
    };
    losses.push(format!(
        "topic \"{}\" holds unapplied transactions from {applied} to {last}",
        stream.topic
    ));
    Ok(last)
}

async fn in_slot(
    config: &Config,
    publisher: &Session,
    stream: &Stream,
    accounted: Lsn,
) -> Result<Option<String>, Stop> {
    let name = &stream.slot;
    let mut settings = config.producer.publisher.clone();
    settings.slot.clone_from(name);
    let found = slot::inspect(publisher, name).await.or_stop("publisher")?;
    // A missing or invalidated slot has nothing left to lose.
    if slot::unfit(found.as_ref(), name, settings.connect.database()).is_some() {
        return Ok(None);
    }
    let limit = format!("SET statement_timeout = {}", refusal::PATIENCE.as_millis());
    publisher.batch_execute(&limit).await.or_stop("publisher")?;
    let has_changes = inspect::slot_has_changes(publisher, &settings, accounted).await;
    publisher
        .batch_execute("SET statement_timeout = 0")
        .await
        .or_stop("publisher")?;
    let maybe = |why: &str| format!("slot \"{name}\" may hold unapplied transactions ({why})");
    Ok(match has_changes.or_stop("publisher") {
        Ok(Some(false)) => None,
        Ok(Some(true)) => Some(format!("slot \"{name}\" holds unapplied transactions")),
        Ok(None) => Some(maybe("its backlog is too long to inspect")),
        Err(stop) => Some(maybe(&stop.message)),
    })
}

/// Warns of the losses, and fails if a user at a terminal does not accept them.
pub(super) async fn confirm(stream: &str, losses: &[String], yes: bool) -> Result<(), Stop> {
    if losses.is_empty() {
        return Ok(());
    }
    let losses = losses.join("; ");
    if yes || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        tracing::warn!("{losses}; after teardown they will never be applied");
        return Ok(());
    }
    let question = format!(
        "WARNING:  {losses}\nAfter teardown they will never be applied.\n\
         Remove stream \"{stream}\" anyway? [y/N] "
    );
    let answer = tokio::task::spawn_blocking(move || {
        io::stderr().write_all(question.as_bytes()).ok()?;
        io::stdin().lines().next()?.ok()
    });
    let answer = answer.await.ok().flatten().unwrap_or_default();
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Stop::new(StopKind::Usage, "teardown canceled; nothing was removed").hint(
            "To apply the transactions first, run the producer and the consumer until \"walbraid \
             wait\" returns.",
        )),
    }
}

//! Transactions that a teardown would discard before they reach the subscriber's tables.
//!
//! They can wait in the slot, in the topic or in the store of prepared transactions. A place that
//! cannot be inspected counts as a possible loss. At a terminal the user must confirm; elsewhere
//! the command warns and continues, so that scripts keep working.

use walbraid_consumer::policy::Failure;
use walbraid_consumer::status;
use walbraid_consumer::stream::Stream;
use walbraid_producer::config::Kafka;
use walbraid_producer::{inspect, lane, slot};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::Config;
use crate::report::prompt;
use crate::servers::session::{OrStop, Session};
use crate::servers::{capture, progress, refusal};

/// Describes each place that holds, or may hold, unapplied transactions.
pub(super) async fn find(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: &Session,
    stream: &Stream,
) -> Result<Vec<String>, Stop> {
    let mut losses = Vec::new();
    let mut kafka = config.producer.kafka.clone();
    kafka.topic.clone_from(&stream.topic);
    let ends = match lane::inspect_all(&kafka, refusal::PATIENCE).await {
        Err(stop) if stop.kind == StopKind::TopicMissing => vec![Ok(None)],
        Err(stop) => vec![Err(stop)],
        Ok(ends) => ends.into_iter().map(|end| Ok(Some(end))).collect(),
    };
    // The slot still holds whatever the shortest lane lacks.
    let (mut last_link, mut shortest) = (stream.start_lsn, Lsn(u64::MAX));
    for (lane, end) in (0..).zip(ends) {
        let written = end.iter().flatten().find_map(|end| end.published_lsn);
        match in_lane(subscriber, &kafka, stream, lane, end, &mut losses).await {
            Ok(lsn) => {
                last_link = last_link.max(lsn);
                shortest = shortest.min(lsn.max(written.unwrap_or_default()));
            }
            Err(stop) => losses.push(format!(
                "lane {lane} may hold unapplied transactions ({})",
                stop.message
            )),
        }
    }
    let accounted = last_link.min(shortest);
    if let Some(publisher) = publisher {
        losses.extend(in_slot(config, publisher, stream, accounted).await?);
    }
    Ok(losses)
}

/// Returns the position up to which transactions are applied or in the topic.
async fn in_lane(
    subscriber: &Session,
    kafka: &Kafka,
    stream: &Stream,
    number: u32,
    end: Result<Option<lane::LaneEnd>, Stop>,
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
    let Some(end) = end? else {
        return Ok(applied);
    };
    let is_own = end
        .newest
        .is_some_and(|newest| newest.envelope.incarnation == stream.incarnation);
    let Some(last) = end.link_lsn.filter(|last| is_own && *last > applied) else {
        return Ok(applied);
    };
    // Two-way streams exchange messages until they stop. No table lacks anything without them.
    let place = (stream.incarnation, number);
    if lane::has_only_messages_after(kafka, place, applied, refusal::PATIENCE).await? {
        return Ok(applied);
    }
    losses.push(format!(
        "topic \"{}\" holds unapplied transactions from {applied} to {last}",
        stream.topic
    ));
    Ok(last)
}

pub(super) async fn in_slot(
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
    let mut has_ddl = Ok(false);
    if config.producer_options.replicates_ddl && matches!(has_changes, Ok(Some(false))) {
        has_ddl = capture::slot_has_schema_changes(publisher, &settings, accounted).await;
    }
    publisher
        .batch_execute("SET statement_timeout = 0")
        .await
        .or_stop("publisher")?;
    let maybe = |why: &str| format!("slot \"{name}\" may hold unapplied transactions ({why})");
    Ok(match has_changes.or_stop("publisher") {
        Ok(Some(false)) => match has_ddl.or_stop("publisher") {
            Ok(has_ddl) => has_ddl.then(|| maybe("it holds schema changes")),
            Err(stop) => Some(maybe(&stop.message)),
        },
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
    if yes || !prompt::is_interactive() {
        tracing::warn!(
            event = "changes_not_applied",
            "{losses}; after teardown they will never be applied"
        );
        return Ok(());
    }
    let question = format!(
        "WARNING:  {losses}\nAfter teardown they will never be applied.\n\
         Remove stream \"{stream}\" anyway?"
    );
    match prompt::ask(&question).await {
        true => Ok(()),
        false => Err(Stop::new(StopKind::Usage, "teardown canceled; nothing was removed").hint(
            "To apply the transactions first, run the producer and the consumer until \"walbraid \
             wait\" returns.",
        )),
    }
}

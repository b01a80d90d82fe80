//! The target of `--until`, and `walbraid consume --until`.
//!
//! A time excludes the first transaction, in LSN order, that has this commit time or a later one,
//! and all that follow it. Commit times need not ascend, so the last applied one proves nothing.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio_util::sync::CancellationToken;
use walbraid_consumer::pipeline::sole::SoleConsumer;
use walbraid_producer::inspect;
use walbraid_producer::log::survey::inspect_all;
use walbraid_reader::log::release::{ApplyLimit, ReleaseRule};
use walbraid_reader::log::transactions::survey::TimeSearchOutcome;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::store::promotions::SealedPromotion;

use super::history::SubscriberStream;
use crate::config::Config;
use crate::servers::session;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::servers::table_sync::copy_targets::list;
use crate::text::time::{count_micros, rfc3339};

const APPLICATION: &str = "walbraid consume";

/// Applies everything before the target, whatever the delay, and then ends.
pub async fn consume_until(
    config: Config,
    limit: ApplyLimit,
    metrics: Metrics,
    shutdown: CancellationToken,
) -> Result<(), Stop> {
    let stream = SubscriberStream::open(&config, APPLICATION).await?;
    let config = &stream.config;
    let mut consumer = SoleConsumer::open(&config.consumer, metrics).await?;
    consumer.require_alone().await?;
    inspect_all(&config.producer.kafka, PATIENCE).await?;
    refuse_past(&stream, limit, Lsn::INVALID).await?;
    let rule = ReleaseRule {
        limit: bound_by_publisher(config, limit).await,
        complete_lsn: stream.read_positions().await?.find_floor(),
        ..ReleaseRule::default()
    };
    if consumer.apply_log(rule, &shutdown).await?.is_none() {
        let stop = Stop::new(StopKind::WaitTimedOut, "stopped before the target");
        return Err(stop.hint("Run the command again. It continues where it stopped."));
    }
    // The first session may have been idle for hours.
    let stream = SubscriberStream::open(config, APPLICATION).await?;
    let copies = CopyProgress::read(&stream.sql, &config.stream).await?;
    let unfinished = Vec::from_iter(copies.unfinished().iter().map(|one| &one.table));
    if !unfinished.is_empty() {
        let message = format!("these tables are not at the target: {}", list(&unfinished));
        return Err(Stop::new(StopKind::PipelineStopped, message)
            .detail("Their copies are unfinished, or from after the target.")
            .hint("Restore these tables from a backup, not from this subscriber."));
    }
    let positions = stream.read_positions().await?;
    let lsn = positions.find_newest().map(|lane| lane.applied_lsn);
    tracing::info!(
        event = "target_reached",
        applied_lsn = %lsn.unwrap_or_default(),
        hint = "A consumer without --until would continue past the target.",
        "applied every transaction before the target"
    );
    Ok(())
}

/// Fails if the target has not happened yet. A fence for it would only end replication.
pub(super) async fn refuse_future(config: &Config, limit: ApplyLimit) -> Result<(), Stop> {
    let read_position = async || {
        let publisher = session::primary(config, APPLICATION).await.ok()?;
        inspect::wal_position(&publisher).await.ok()
    };
    let position = tokio::time::timeout(PATIENCE, read_position()).await;
    let (end, now) = position.ok().flatten().unzip();
    let now = now.unwrap_or_else(SystemTime::now);
    if limit.time_us <= Some(count_micros(now))
        && limit.lsn.zip(end).is_none_or(|(lsn, end)| lsn <= end)
    {
        return Ok(());
    }
    let stop = Stop::new(StopKind::Usage, "the target is in the future");
    Err(stop.hint("Check its date and time zone, or take its LSN from \"walbraid tail\"."))
}

/// Fails if the subscriber has applied a transaction that the target excludes, or if that cannot be
/// known. An earlier call has checked up to `checked_lsn`. Returns how far this one has.
pub(super) async fn refuse_past(
    stream: &SubscriberStream,
    limit: ApplyLimit,
    checked_lsn: Lsn,
) -> Result<Lsn, Stop> {
    let positions = stream.read_positions().await?;
    let Some(applied) = positions.find_newest().map(|lane| lane.applied_lsn) else {
        return Ok(checked_lsn);
    };
    refuse_recorded(applied, positions.find_latest_time(), limit)?;
    let Some(time_us) = limit.time_us else {
        return Ok(applied);
    };
    // A lane that is behind counts too: its late transaction excludes the others' later ones.
    let survey = stream.survey_topic(positions.count());
    let search = survey.search_time(time_us, checked_lsn..applied, stream.stream.start_lsn);
    match Box::pin(search).await? {
        TimeSearchOutcome::AllOlder => Ok(applied),
        TimeSearchOutcome::Found {
            commit_lsn,
            time_us,
        } => {
            let time = rfc3339(UNIX_EPOCH + Duration::from_micros(time_us.unsigned_abs()));
            Err(describe_past(format!(
                "The transaction at {commit_lsn} committed at {time}, and the subscriber has \
                 applied transactions up to {applied}."
            )))
        }
        TimeSearchOutcome::Expired => {
            let message = "cannot tell whether the subscriber is already past the target";
            Err(Stop::new(StopKind::Usage, message)
                .detail(
                    "Commit times can go backwards, and the topic no longer has all applied \
                     transactions that may have committed after that time.",
                )
                .hint("Give the target as the commit_lsn that \"walbraid tail\" shows."))
        }
    }
}

/// Like [`refuse_past`], for a sealed promotion. The topic is not needed for its own target.
pub(super) async fn refuse_sealed_past(
    stream: &SubscriberStream,
    sealed: &SealedPromotion,
    limit: ApplyLimit,
) -> Result<(), Stop> {
    let history = &sealed.history;
    refuse_recorded(history.complete_lsn, history.complete_time, limit)?;
    let is_implied = |time_us| sealed.target_time_us.is_some_and(|own| own <= time_us);
    if !limit.time_us.is_none_or(is_implied) {
        refuse_past(stream, limit, Lsn::INVALID).await?;
    }
    Ok(())
}

/// Fails if the target excludes an applied position, or the commit time of an applied transaction.
fn refuse_recorded(applied: Lsn, time: Option<SystemTime>, limit: ApplyLimit) -> Result<(), Stop> {
    if limit.lsn.is_some_and(|lsn| applied > lsn) {
        let detail = format!("It has applied the transaction that ends at {applied}.");
        return Err(describe_past(detail));
    }
    match limit.time_us.zip(time) {
        Some((limit_us, time)) if count_micros(time) >= limit_us => Err(describe_past(format!(
            "It has applied a transaction that committed at {}.",
            rfc3339(time)
        ))),
        _ => Ok(()),
    }
}

fn describe_past(detail: String) -> Stop {
    let hint = "Applied transactions cannot be undone. Use a subscriber with a longer delay, or a \
                backup.";
    let stop = Stop::new(StopKind::Usage, "the subscriber is already past the target");
    stop.detail(detail).hint(hint)
}

/// Only a later commit shows that a time has passed, and an idle publisher has none. Its present
/// position therefore ends the reading too, if the time is over by its clock.
pub(super) async fn bound_by_publisher(config: &Config, mut limit: ApplyLimit) -> ApplyLimit {
    let Some(time_us) = limit.time_us else {
        return limit;
    };
    let find_end = async || -> Option<Lsn> {
        let publisher = session::primary(config, APPLICATION).await.ok()?;
        let (_, now) = inspect::wal_position(&publisher).await.ok()?;
        let end = inspect::committed_lsn(&publisher).await.ok()?;
        inspect::request_heartbeat(&publisher).await;
        (count_micros(now) > time_us).then_some(end)
    };
    limit.lsn = tokio::time::timeout(PATIENCE, find_end())
        .await
        .ok()
        .flatten();
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_is_past_a_target_that_excludes_its_last_transaction() {
        let time = Some(UNIX_EPOCH + Duration::from_micros(7));
        for (lsn, time_us, is_past) in [
            (Some(50), None, false),
            (Some(49), None, true),
            (None, Some(8), false),
            (None, Some(7), true),
        ] {
            let lsn = lsn.map(Lsn);
            let refused = refuse_recorded(Lsn(50), time, ApplyLimit { lsn, time_us });
            assert_eq!(refused.is_err(), is_past, "{lsn:?} {time_us:?}");
        }
    }
}

//! Sets up the reverse stream of a cutover in two halves, because it starts later than its slot.
//!
//! The first half is an ordinary setup that ends once the slot and the baseline exist. The slot
//! then collects the other stream's changes, which must not go back. They cannot: the topic has no
//! first record, the stream is not ready, and a user's setup refuses to go on.
//!
//! The second half writes the first record at the start, and makes the stream ready there. These
//! two decide where the stream begins. The slot is advanced only to save decoding: after a crash
//! or a failover it may stand earlier again, and readers then drop what precedes the start.
//!
//! The stream of a moved export has the same halves. Its state takes the place of the subscriber.

use std::time::Duration;

use tokio::sync::OnceCell;
use uuid::Uuid;
use walbraid_producer::claim::slot_position;
use walbraid_producer::log::{reader, topic};
use walbraid_producer::source::slot;
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};
use walbraid_subscriber::store::streams::{self, Stream};

use super::source::SourceSetup;
use super::{SetupProgress, SetupRun, set_up_stream};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SetupArgs;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::resume;
use crate::servers::subscriber::marks;

const APPLICATION: &str = "walbraid cutover";

/// The first half. The creation of the slot waits at most `timeout` for a transaction.
pub(crate) async fn prepare(
    config: &Config,
    timeout: Duration,
    operator: &'static dyn Operator,
) -> Result<(), Stop> {
    let mut config = config.clone();
    let wait_ms = &mut config.producer.publisher.slot_lock_timeout_ms;
    *wait_ms = limit_slot_wait(*wait_ms, timeout);
    let options = SetupArgs {
        is_reversal: true,
        ..SetupArgs::default()
    };
    match Box::pin(set_up_stream(&config, &options, operator)).await {
        Err(stop) if stop.kind == StopKind::OpenTransactions => Err(stop.hint(
            "End those transactions on the new server, or raise --timeout and \
             \"publisher.slot_lock_timeout_ms\".",
        )),
        outcome => outcome.map(drop),
    }
}

/// The shorter of the two limits, in milliseconds. The setting's 0 stands for no limit.
fn limit_slot_wait(configured_ms: u32, timeout: Duration) -> u32 {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let timeout_ms = timeout_ms.unsigned_abs().max(1);
    match configured_ms {
        0 => timeout_ms,
        _ => configured_ms.min(timeout_ms),
    }
}

/// Replaces the baseline of a prepared stream. No migration may lie between it and the start.
pub(crate) async fn renew_baseline(config: &Config) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, APPLICATION).await?;
    let (stream, inventory) = (&config.stream, marks::inventory(config).await?);
    Ok(walbraid_subscriber::marks::set_baseline(&subscriber, stream, inventory).await?)
}

/// The position of the slot of `owner`, a prepared stream. Fails if the slot has been lost.
pub(crate) async fn require_slot(config: &Config, new: &Session, owner: &str) -> Result<Lsn, Stop> {
    let settings = &config.producer.publisher;
    let (name, database) = (&settings.slot, settings.connect.database());
    let found = slot::inspect(new, name).await.or_stop("subscriber")?;
    let is_fit = slot::unfit(found.as_ref(), name, database).is_none();
    let position = found.and_then(|slot| slot.confirmed_flush_lsn);
    position.filter(|_| is_fit).ok_or_else(|| {
        let message = format!("the subscriber has lost slot \"{name}\" of {owner}");
        Stop::new(StopKind::SlotMissing, message)
            .hint("Repeat the command. Under Patroni, first declare the slot on that cluster.")
    })
}

/// The second half, which can be repeated. Returns the reason why the stream cannot run, if there
/// is one. A lost slot is not replaced, so the stream is then like any other that has lost its
/// slot.
pub(crate) async fn finish(
    config: &Config,
    start: Lsn,
    operator: &'static dyn Operator,
) -> Result<Option<Stop>, Stop> {
    let subscriber = session::subscriber(config, APPLICATION).await?;
    let Some((stream, is_ready)) = streams::find_if_installed(&subscriber, &config.stream).await?
    else {
        let message = format!("stream \"{}\" was removed meanwhile", config.stream);
        return Ok(Some(Stop::new(StopKind::NotSetUp, message)));
    };
    if !is_ready {
        let publisher = session::primary(config, APPLICATION).await?;
        let setup = SetupRun {
            config,
            copy: None,
            schema_extent: None,
            is_reversal: true,
            accepts_locale: false,
            publisher: &publisher,
            subscriber: &subscriber,
            identity: session::identify(config).await?,
            has_cloned_rows: OnceCell::new(),
        };
        let mut made = SetupProgress::new(operator).quiet_if(true);
        Box::pin(setup.start_at(stream, start, &mut made)).await?;
    }
    let mut producer = config.producer.clone();
    resume::allow_resuming(&mut producer, config);
    Box::pin(slot_position::look(&producer)).await
}

/// Like [`finish`], for a moved export whose state has been handed over.
pub(crate) async fn finish_export(
    config: &Config,
    start: Lsn,
    operator: &'static dyn Operator,
) -> Result<Option<Stop>, Stop> {
    let publisher = session::primary(config, APPLICATION).await?;
    let identity = session::identify(config).await?;
    let source = SourceSetup {
        config,
        publisher: &publisher,
        identity: &identity,
    };
    let mut made = SetupProgress::new(operator).quiet_if(true);
    if topic::inspect(&config.producer.kafka).await?.is_none() {
        source.create_topic(async { Ok(()) }, &mut made).await?;
    }
    if reader::inspect(&config.producer.kafka)
        .await?
        .newest
        .is_none()
    {
        source.advance_slot(start).await?;
        let incarnation = Incarnation(Uuid::new_v4().into_bytes());
        source
            .first_heartbeat(incarnation, start, &mut made)
            .await?;
    }
    Box::pin(slot_position::look(&config.producer)).await
}

impl SourceSetup<'_> {
    async fn advance_slot(&self, start: Lsn) -> Result<(), Stop> {
        let settings = &self.config.producer.publisher;
        let found = slot::inspect(self.publisher, &settings.slot).await;
        let found = found.or_stop("publisher")?;
        if self.usable(found.as_ref(), &settings.slot).is_ok() {
            // The session of a killed run may still be advancing it.
            self.settled_slot(&settings.slot).await?;
            slot::advance(settings, start).await.or_stop("publisher")?;
        }
        Ok(())
    }
}

impl SetupRun<'_> {
    async fn start_at(
        &self,
        mut stream: Stream,
        start: Lsn,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        if let Some(stop) = stream.other_than(&self.configured()) {
            return Err(stop);
        }
        let (source, producer) = (self.source(), &self.config.producer);
        if topic::inspect(&producer.kafka).await?.is_none() {
            let claim = async { Ok(streams::claim_topic(self.subscriber, &stream.name).await?) };
            source.create_topic(claim, made).await?;
        }
        // Once the topic has its first record, a producer may hold the slot.
        if reader::inspect(&producer.kafka).await?.newest.is_none() {
            source.advance_slot(start).await?;
        }
        stream.start_lsn = source
            .first_heartbeat(stream.incarnation, start, made)
            .await?;
        if stream.start_lsn != start {
            let (topic, first) = (&stream.topic, stream.start_lsn);
            let message = format!("topic \"{topic}\" starts at {first} instead of {start}");
            return Err(Stop::new(StopKind::Internal, message));
        }
        self.make_ready(&stream, made).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_the_slot_always_has_a_limit_that_postgresql_accepts() {
        for (configured_ms, timeout_s, expected_ms) in [
            (30_000, 60, 30_000),
            (30_000, 2, 2_000),
            (0, 60, 60_000),
            (30_000, 0, 1),
            (0, u64::MAX, 2_147_483_647),
        ] {
            let found = limit_slot_wait(configured_ms, Duration::from_secs(timeout_s));
            assert_eq!(found, expected_ms, "{configured_ms} ms, {timeout_s} s");
        }
    }
}

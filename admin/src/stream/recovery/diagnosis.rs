//! Decides which recovery a stream needs, without changing it.
//!
//! An unreachable server is an error, never a reason to recreate anything.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_producer::claim::slot_position;
use walbraid_producer::log::reader::{self, Found};
use walbraid_producer::log::topic;
use walbraid_producer::source::slot::{self, Slot};
use walbraid_producer::source::{facts, publication};
use walbraid_producer::{inspect, join};
use walbraid_schemas::envelope::headers;
use walbraid_schemas::error::Remedy;
use walbraid_schemas::{Body, Stop, StopKind};
use walbraid_subscriber::database::holder;
use walbraid_subscriber::store::lanes::status;
use walbraid_subscriber::store::lanes::stops::{self, StoppedLane};
use walbraid_subscriber::store::streams::Stream;

use super::{APPLICATION, RecoveryAction, RestartPoint};
use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::{resume, same_database};
use crate::servers::subscriber::fan_out;

/// How long a running producer may take to write a heartbeat, or to fail at it.
const PRODUCER_PATIENCE: Duration = Duration::from_secs(60);
const CATCH_UP: Duration = Duration::from_secs(10);
const PRODUCER_POLL: Duration = Duration::from_millis(500);

/// The recovery that the stream needs. `None` if requesting the copies is enough, which it never
/// is if the subscriber `must_restart`.
pub(crate) async fn diagnose(
    config: &Config,
    subscriber: &Session,
    stream: &Stream,
    must_restart: bool,
) -> Result<Option<RecoveryAction>, Stop> {
    if !config.sides.publisher {
        let lanes = stops::read(subscriber, &stream.name).await?;
        return refuse_if_broken(&lanes).map(|()| None);
    }
    let settings = &config.producer.publisher;
    let configured = Stream {
        slot: settings.slot.clone(),
        topic: config.producer.kafka.topic.clone(),
        ..stream.clone()
    };
    if let Some(stop) = stream.other_than(&configured) {
        return Err(stop);
    }
    let publisher = session::primary(config, APPLICATION).await?;
    same_database::refuse(&publisher, subscriber).await?;
    let facts = facts::facts(&publisher).await.or_stop("publisher")?;
    let found = publication::existing(&publisher, &facts, &settings.publications).await;
    let unpublished =
        publication::unpublished(&settings.publications, &found.or_stop("publisher")?);
    if let Some(stop) = facts::unfit(&facts).or(unpublished) {
        return Err(stop);
    }
    let system_identifier = session::identify(config).await?.system_identifier;
    let examination = StreamExamination {
        config,
        subscriber,
        stream,
        system_identifier,
        must_restart,
    };
    let (wal_end, _) = inspect::wal_position(&publisher)
        .await
        .or_stop("publisher")?;
    let began = Instant::now();
    loop {
        let slot = publisher.inspect_slot(&stream.slot).await?;
        let recovery = match examination.run(slot.as_ref()).await {
            Ok(recovery) => recovery,
            Err(error) => Some(recover_from_batch(error)?),
        };
        let is_held = slot.is_some_and(|slot| slot.active_pid.is_some());
        let may_improve = match &recovery {
            Some(RecoveryAction::Recreate { .. }) => true,
            // The slot trails the topic, so it may not have passed a recent break yet.
            Some(RecoveryAction::Rejoin(start)) => {
                start.lsn < wal_end && began.elapsed() < CATCH_UP
            }
            Some(RecoveryAction::EmptyTopic { .. }) | None => false,
        };
        if !(is_held && may_improve) {
            return Ok(recovery);
        }
        if began.elapsed() > PRODUCER_PATIENCE {
            publisher.refuse_held_slot(&stream.slot).await?;
            return Err(slot::in_use(&stream.slot, None));
        }
        // New WAL makes an idle producer write. It then either refills the topic or exits.
        publisher.run("SELECT pg_current_xact_id()").await?;
        tokio::time::sleep(PRODUCER_POLL).await;
    }
}

struct StreamExamination<'a> {
    config: &'a Config,
    subscriber: &'a Session,
    stream: &'a Stream,
    system_identifier: String,
    must_restart: bool,
}

impl StreamExamination<'_> {
    async fn run(&self, slot: Option<&Slot>) -> Result<Option<RecoveryAction>, Stop> {
        let mut producer = fan_out::producer_config(self.config).await;
        resume::allow_resuming(&mut producer, self.config);
        let kafka = &self.config.producer.kafka;
        let found = topic::find(kafka).await?;
        let newest = match found {
            Some(_) => reader::inspect(kafka).await?.newest,
            None => None,
        };
        let key = newest.as_ref().and_then(|newest| newest.key.as_deref());
        match key.and_then(|key| headers::parse_key(key.as_bytes())) {
            Some((name, incarnation)) if incarnation == self.stream.incarnation => {
                name.clone_into(&mut producer.stream);
            }
            Some((name, _)) if name != producer.stream => {
                let message = format!("topic \"{}\" belongs to stream \"{name}\"", kafka.topic);
                let stop = Stop::new(StopKind::TopicMismatch, message);
                return Err(stop.hint("Check the \"kafka\" settings."));
            }
            _ => {}
        }
        let recreate = |cause| {
            Some(RecoveryAction::Recreate {
                cause,
                producer_stream: producer.stream.clone(),
            })
        };
        let database = producer.publisher.connect.database();
        let of_slot = slot::unfit(slot, &self.stream.slot, database)
            .map(loss)
            .transpose()?;
        let of_topic = topic::unfit(found.as_ref(), kafka, &producer.limits)
            .map(loss)
            .transpose()?;
        if let Some(cause) = of_slot.or(of_topic) {
            return Ok(recreate(cause));
        }
        if let Some(newest) = &newest
            && let Some(cause) = self.loss_in_log(newest).await?
        {
            return Ok(recreate(cause));
        }
        if let Some(cause) = self.unreadable_batch().await? {
            return Ok(Some(RecoveryAction::EmptyTopic { cause }));
        }
        if let Some(stop) = slot_position::look(&producer).await? {
            return loss(stop).map(recreate);
        }
        let is_held = slot.is_some_and(|slot| slot.active_pid.is_some());
        let Some(incarnation) = newest.map(|newest| newest.envelope.incarnation) else {
            // The check above has shown that a stopped producer can resume from this subscriber.
            return Ok(recreate(format!("topic \"{}\" is empty", kafka.topic)).filter(|_| is_held));
        };
        if incarnation == self.stream.incarnation && !self.must_restart && self.is_applied().await?
        {
            return Ok(None);
        }
        let Some(confirmed) = slot.and_then(|slot| slot.confirmed_flush_lsn) else {
            return Err(slot::in_use(&self.stream.slot, None));
        };
        match join::start_positions(kafka, incarnation, Some(confirmed)).await {
            Ok((lsn, positions)) => Ok(Some(RecoveryAction::Rejoin(RestartPoint {
                incarnation,
                lsn,
                positions,
            }))),
            Err(stop) => loss(stop).map(recreate),
        }
    }

    /// The error of a consumer that stopped at an unreadable batch, if the topic still holds it.
    async fn unreadable_batch(&self) -> Result<Option<String>, Stop> {
        let lanes = stops::read(self.subscriber, &self.stream.name).await;
        for lane in lanes? {
            let Some(batch) = &lane.facts.batch else {
                continue;
            };
            let mut kafka = self.config.producer.kafka.clone();
            kafka.lane = batch.partition;
            let end = reader::inspect(&kafka).await?;
            if end.offsets.contains(&batch.offset) {
                return Ok(Some(lane.message().to_owned()));
            }
        }
        Ok(None)
    }

    /// A replaced publisher, or WAL that the producer has reported it cannot get past.
    async fn loss_in_log(&self, newest: &Found) -> Result<Option<String>, Stop> {
        let envelope = &newest.envelope;
        if envelope.incarnation == self.stream.incarnation
            && self.system_identifier != self.stream.publisher_system_identifier
        {
            let cause = "the publisher is a different server, or it was upgraded";
            return Ok(Some(cause.to_owned()));
        }
        let Body::Notice(notice) = &envelope.body else {
            return Ok(None);
        };
        let kafka = &self.config.producer.kafka;
        let remedy = inspect::read_remedy(kafka, newest.offset, notice.clone()).await?;
        Ok((remedy == Remedy::RecreateStream).then(|| notice.reason.message.clone()))
    }

    /// Whether a consumer is applying every lane. If not, its backlog need not be readable, since
    /// the copies replace it.
    async fn is_applied(&self) -> Result<bool, Stop> {
        let name = &self.stream.name;
        let lanes = status::read(self.subscriber, name).await?;
        let holders = holder::holders(self.subscriber, name).await?;
        Ok(lanes.iter().all(|lane| {
            lane.stop_kind.is_none() && holders.iter().any(|one| one.lane == lane.lane)
        }))
    }
}

/// Empties the topic if the examination itself met an unreadable batch. No other bytes that it
/// cannot decode have this remedy. Any other error is returned as it is.
fn recover_from_batch(stop: Stop) -> Result<RecoveryAction, Stop> {
    if stop.facts.batch.is_some() {
        Ok(RecoveryAction::EmptyTopic {
            cause: stop.message,
        })
    } else {
        Err(stop)
    }
}

/// The message of an error that a new incarnation fixes. Any other error is returned as it is.
fn loss(error: Stop) -> Result<String, Stop> {
    if error.kind.is_loss_of_stream() {
        Ok(error.message)
    } else {
        Err(error)
    }
}

/// Without the publisher, only the errors that the consumer has recorded are known.
fn refuse_if_broken(lanes: &[StoppedLane]) -> Result<(), Stop> {
    let is_broken = |lane: &&StoppedLane| lane.facts.remedy == Remedy::RecreateStream;
    match lanes.iter().find(is_broken) {
        Some(lane) => Err(Stop::new(StopKind::Usage, "\"publisher.url\" is not set")
            .detail(format!("The stream cannot continue: {}.", lane.message()))
            .hint("Like setup, a recovery needs access to both databases.")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::RECREATE_STREAM;
    use walbraid_schemas::error::BatchPosition;
    use walbraid_schemas::error::Reason;

    use super::*;
    use crate::stream::stream_state::tests::stopped;

    /// A stop in the released words that once decided, and the same stop in other words.
    fn list_wordings(kind: StopKind) -> [Stop; 2] {
        let released = Stop::new(kind, "cannot read the record batch at offset 7");
        [released.hint(RECREATE_STREAM), Stop::new(kind, "reworded")]
    }

    #[test]
    fn the_recovery_follows_from_kind_and_remedy_under_any_wording() {
        for (kind, remedy, expected) in [
            (StopKind::Undecodable, Remedy::RecreateStream, "empty"),
            (StopKind::Undecodable, Remedy::Other, "fail"),
            (StopKind::ChainBreak, Remedy::RecreateStream, "recreate"),
            (StopKind::SlotMissing, Remedy::RecreateStream, "recreate"),
            (StopKind::Publication, Remedy::RecreateStream, "fail"),
            (StopKind::KafkaUnreachable, Remedy::Other, "fail"),
        ] {
            for stop in list_wordings(kind) {
                let mut error = stop.with_remedy(remedy);
                if expected == "empty" {
                    error = error.at_batch(BatchPosition {
                        partition: 2,
                        offset: 7,
                    });
                }
                let found = match loss(error.clone()).map_err(recover_from_batch) {
                    Ok(_) => "recreate",
                    Err(Ok(RecoveryAction::EmptyTopic { .. })) => "empty",
                    Err(_) => "fail",
                };
                assert_eq!(found, expected, "{error:?}");
            }
        }
    }

    #[test]
    fn without_the_publisher_the_stored_remedy_decides_under_any_wording() {
        for (remedy, is_refused) in [(Remedy::RecreateStream, true), (Remedy::Other, false)] {
            for stop in list_wordings(StopKind::Prepared) {
                let (mut row, facts) = (stopped(0, 1), remedy.into());
                row.reason = Some(Reason::from(&stop));
                let refusal = refuse_if_broken(&[StoppedLane { row, facts }]);
                assert_eq!(refusal.is_err(), is_refused, "{remedy:?} {stop}");
            }
        }
    }
}

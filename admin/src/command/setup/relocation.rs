//! Continues a drained stream with its slot in an empty topic, as on another Kafka cluster.
//!
//! The topic gets its first records at the slot's position, and the subscriber then moves to them.
//! Each run decides both steps from scratch, so an interrupted run and every further subscriber
//! take only the second. The incarnation stays, because the replication origins are named after it.
//!
//! The address may be wrong. A running stream is therefore refused, and until a producer has moved
//! the slot, a setup with the former address takes the subscriber back.

mod decision;

use walbraid_kafka::table_sync::Subscriber;
use walbraid_producer::hints::BEGIN_ANEW;
use walbraid_producer::join;
use walbraid_producer::log::{reader, topic};
use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{NO_CLAIM, headers};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::database::holder;
use walbraid_subscriber::store::lanes::{recovery, relocation};
use walbraid_subscriber::store::streams::{self, Stream};
use walbraid_subscriber::store::{queries, table_sync};

use self::decision::{LaneProgress, SubscriberProgress};
use super::join::BEGIN;
use super::{SetupProgress, SetupRun};
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::OrStop;
use crate::servers::subscriber::{fan_out, location};
use crate::servers::table_sync::copy_targets;
use crate::stream::recovery::export_loss;
use crate::text::append_sentence;

impl SetupRun<'_> {
    /// Writes the first records of a topic that is missing or empty. Returns false for any other.
    pub(super) async fn start_empty_topic(
        &self,
        stream: &Stream,
        made: &mut SetupProgress,
    ) -> Result<bool, Stop> {
        let config = self.config;
        if !export_loss::is_topic_unwritten(config).await? {
            return Ok(false);
        }
        location::refuse_copy(self.subscriber, &stream.name).await?;
        let source = self.source();
        let slot = self.publisher.inspect_slot(&stream.slot).await?;
        let usable = source.usable(slot.as_ref(), &stream.slot);
        usable.map_err(|stop| stop.hint(BEGIN_ANEW))?;
        let exists = topic::inspect(&config.producer.kafka).await?.is_some();
        let refusal = if exists {
            let message = format!("topic \"{}\" is empty", stream.topic);
            Stop::new(StopKind::LogTruncated, message)
        } else {
            let message = format!("topic \"{}\" does not exist", stream.topic);
            Stop::new(StopKind::TopicMissing, message)
        };
        let idle_slot = slot.filter(|slot| slot.active_pid.is_none());
        let Some(start) = idle_slot.and_then(|slot| slot.confirmed_flush_lsn) else {
            return Err(advise_draining(
                config,
                refusal.detail("The producer is running."),
            ));
        };
        let progress = self.read_progress(stream).await?;
        self.require_drained(stream, &progress, start, refusal)
            .await?;
        require_lanes(config, progress.lanes.len())?;
        config.reach_registry().await?;
        announce_move(config, true, made.operator).await?;
        source.create_topic(async { Ok(()) }, made).await?;
        require_empty_lanes(config, start).await?;
        if exists {
            relocation::disown_topic(self.subscriber, &stream.name).await?;
        }
        export_loss::mark_unknown_position(config, made.operator).await?;
        // A registry knows whether there was a list of subscribers.
        if !config.has_registry()
            && let Err(stop) = record_move(config, &config.stream).await
        {
            made.operator.report(&format!(
                "an export with a configuration of its own will start again without marks, \
                 because the move could not be recorded: {}",
                stop.message
            ));
        }
        source
            .first_heartbeat(stream.incarnation, start, made)
            .await?;
        Ok(true)
    }

    /// Moves the subscriber to the configured topic, if its position is from another one.
    /// `is_new` says that this run has started the topic, and has marked the export.
    pub(super) async fn follow_topic(
        &self,
        stream: &Stream,
        is_new: bool,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let config = self.config;
        let progress = self.read_progress(stream).await?;
        let first = match walbraid_producer::log_start(&config.producer, stream.incarnation).await {
            Err(stop) if matches!(stop.kind, StopKind::LogTruncated | StopKind::Undecodable) => {
                None
            }
            found => Some(found?),
        };
        if let Some(start) = first.filter(|start| progress.precedes(*start, stream.start_lsn)) {
            let message = format!("topic \"{}\" starts at {start}", stream.topic);
            let refusal = Stop::new(StopKind::LogTruncated, message);
            self.require_drained(stream, &progress, start, refusal)
                .await?;
            location::refuse_copy(self.subscriber, &stream.name).await?;
            self.register_again().await?;
            if !is_new && export_loss::lacks_position(config).await? {
                export_loss::mark_unknown_position(config, made.operator).await?;
            }
            let positions = vec![Position::start(stream.incarnation, start); progress.lanes.len()];
            return self
                .move_lanes(stream, &progress, &positions, start, made)
                .await;
        }
        if let Some(start) = progress.find_awaited_start()
            && start > stream.start_lsn
            && first != Some(start)
            && !self.has_consumer(stream).await?
        {
            let kafka = &config.producer.kafka;
            match join::start_positions(kafka, stream.incarnation, Some(start)).await {
                Ok((_, positions)) if positions.len() == progress.lanes.len() => {
                    self.move_lanes(stream, &progress, &positions, start, made)
                        .await?;
                }
                Err(stop) if stop.kind != StopKind::LogTruncated => return Err(stop),
                // The consumer judges a topic whose first records have expired.
                _ => {}
            }
        }
        Ok(())
    }

    /// Marks the export if only the main topic has been mirrored. The stream has then made copies,
    /// but their topics are missing.
    pub(super) async fn mark_partial_mirror(
        &self,
        stream: &Stream,
        operator: &dyn Operator,
    ) -> Result<(), Stop> {
        let config = self.config;
        if config.export.is_some()
            && !copy_targets::side_topics(config).exist().await?
            && !table_sync::read(self.subscriber, &stream.name)
                .await?
                .is_empty()
            && export_loss::lacks_position(config).await?
        {
            export_loss::mark_unknown_position(config, operator).await?;
        }
        Ok(())
    }

    async fn read_progress(&self, stream: &Stream) -> Result<SubscriberProgress, Stop> {
        let name = &stream.name;
        let mut lanes = Vec::new();
        for lane in streams::lanes(self.subscriber, name).await? {
            let stored = queries::stored_position(self.subscriber, name, lane.cast_signed()).await;
            let stored = stored.or_stop("subscriber")?;
            let applied_lsn = stored.applied_lsn.unwrap_or(stream.start_lsn);
            lanes.push(LaneProgress {
                applied_lsn,
                read_lsn: applied_lsn.max(stored.quiet_until_lsn.unwrap_or(stream.start_lsn)),
                claim_number: stored.claim_number.unwrap_or(NO_CLAIM),
            });
        }
        let copies = table_sync::read_unready(self.subscriber, name).await?;
        let has_prepared = queries::has_pending_prepared(self.subscriber, name).await;
        Ok(SubscriberProgress {
            lanes,
            has_copy: !copies.is_empty(),
            has_prepared: has_prepared.or_stop("subscriber")?,
        })
    }

    async fn has_consumer(&self, stream: &Stream) -> Result<bool, Stop> {
        let holders = holder::holders(self.subscriber, &stream.name).await?;
        Ok(!holders.is_empty())
    }

    async fn require_drained(
        &self,
        stream: &Stream,
        progress: &SubscriberProgress,
        start: Lsn,
        refusal: Stop,
    ) -> Result<(), Stop> {
        let detail = if let Some(obstacle) = progress.find_obstacle(start) {
            obstacle.describe(start)
        } else if self.has_consumer(stream).await? {
            "The consumer is running.".to_owned()
        } else {
            return Ok(());
        };
        Err(advise_draining(self.config, refusal.detail(detail)))
    }

    /// Enters a subscriber that has joined the stream into this cluster's list of subscribers.
    async fn register_again(&self) -> Result<(), Stop> {
        let config = self.config;
        let Some(id) = fan_out::joined_as(config, self.subscriber).await? else {
            return Ok(());
        };
        let producer_stream = self.find_producer_stream().await?;
        record_move(config, &producer_stream).await?;
        fan_out::register(config, &id, &producer_stream, None).await
    }

    /// The stream name under which the producer writes. A subscriber that has joined may use
    /// another, and a new cluster has no list of subscribers to tell it.
    pub(super) async fn find_producer_stream(&self) -> Result<String, Stop> {
        let config = self.config;
        if fan_out::joined_as(config, self.subscriber).await?.is_none() {
            return Ok(config.stream.clone());
        }
        let newest = reader::inspect(&config.producer.kafka).await?.newest;
        let key = newest.and_then(|one| one.key).unwrap_or_default();
        let owner = headers::parse_key(key.as_bytes());
        Ok(owner
            .map_or(config.stream.as_str(), |(name, _)| name)
            .to_owned())
    }

    async fn move_lanes(
        &self,
        stream: &Stream,
        expected: &SubscriberProgress,
        positions: &[Position],
        start: Lsn,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        self.subscriber.run(BEGIN).await?;
        if !recovery::try_lock_all(self.subscriber, &stream.name).await?
            || self.read_progress(stream).await? != *expected
        {
            let stop = Stop::new(
                StopKind::LaneOwnedElsewhere,
                "a consumer has started meanwhile",
            );
            return Err(stop.hint("Stop it, and run \"walbraid setup\" again."));
        }
        relocation::replace_positions(self.subscriber, &stream.name, positions, start).await?;
        self.subscriber.run("COMMIT").await?;
        made.say(
            true,
            &format!("position of the subscriber in this topic, at {start}"),
        );
        Ok(())
    }
}

/// Starts this cluster's list of subscribers, so that an export which joins later is marked.
pub(super) async fn record_move(config: &Config, producer_stream: &str) -> Result<(), Stop> {
    let roster = fan_out::roster(config);
    if roster.read().await?.is_empty() {
        let mut first = Subscriber::default();
        fan_out::FIRST.clone_into(&mut first.id);
        producer_stream.clone_into(&mut first.producer_stream);
        first.has_moved = true;
        roster.write(&[first]).await?;
    }
    Ok(())
}

/// Names the cluster, and asks if anyone can answer. Otherwise it proceeds only if `is_own_slot`.
pub(super) async fn announce_move(
    config: &Config,
    is_own_slot: bool,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let kafka = &config.producer.kafka;
    let servers = kafka.properties.get("bootstrap.servers");
    let servers = servers.map_or("the configured address", String::as_str);
    let slot = &config.producer.publisher.slot;
    let topic = &kafka.topic;
    let question = format!(
        "Kafka at {servers} has no records in topic \"{topic}\".\nDoes slot \"{slot}\" belong to \
         this stream, and should the stream move to this cluster?"
    );
    match operator.ask(question).await {
        Some(false) => {
            let stop = Stop::new(StopKind::Usage, "setup canceled; the stream has not moved");
            return Err(stop.hint("Check the \"kafka\" settings and \"publisher.slot\"."));
        }
        None if !is_own_slot => return Err(super::founder::foreign_slot(config)),
        _ => {}
    }
    operator.report(&format!(
        "the stream moves with slot \"{slot}\" to an empty topic \"{topic}\" at {servers}; if that \
         is wrong, start no producer, restore the \"kafka\" settings and run setup again"
    ));
    Ok(())
}

fn advise_draining(config: &Config, refusal: Stop) -> Stop {
    let mut stop = refusal.hint(format!(
        "Check \"kafka.bootstrap.servers\". To move the stream, let it catch up on its former \
         cluster, stop the producer and then the consumer, and repeat this command. If the former \
         topic is gone: {BEGIN_ANEW}"
    ));
    if let Some(loss) = export_loss::describe_outbox_loss(config) {
        append_sentence(&mut stop.hint, loss);
    }
    stop
}

fn require_lanes(config: &Config, lanes: usize) -> Result<(), Stop> {
    if usize::try_from(config.producer.kafka.partitions) == Ok(lanes) {
        return Ok(());
    }
    let message = "the number of lanes cannot change while the stream moves to an empty topic";
    let hint = format!("Set \"kafka.partitions\" to {lanes}. You can raise it after the move.");
    Err(Stop::new(StopKind::Usage, message).hint(hint))
}

/// An interrupted run can have started the lanes above 0, at the same LSN.
async fn require_empty_lanes(config: &Config, start: Lsn) -> Result<(), Stop> {
    let mut kafka = config.producer.kafka.clone();
    for lane in 1..kafka.partitions {
        kafka.lane = lane;
        if let Some(newest) = reader::inspect(&kafka).await?.newest
            && (newest.envelope.claim_offset != NO_CLAIM || newest.envelope.end_lsn != start)
        {
            let topic = &kafka.topic;
            let message = format!("topic \"{topic}\" has records in lane {lane}, but not in 0");
            let hint = "If it is a mirror, let that catch up. Otherwise recreate the topic.";
            return Err(Stop::new(StopKind::TopicMismatch, message).hint(hint));
        }
    }
    Ok(())
}

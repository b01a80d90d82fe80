//! Setup's part of the export, and the setup of a stream that has an export and no subscriber.
//!
//! Such an export enters the list of subscribers, which records what the subscriber's row would:
//! that the slot is the stream's. It does so before it creates the slot, so that an interrupted run
//! can be repeated or torn down. If the slot already serves the topic, the export joins it.

use uuid::Uuid;
use walbraid_export::{ExportConfig, check_state_topic, check_topic_collisions, create_export};
use walbraid_kafka::snapshot::Subscriber;
use walbraid_producer::join;
use walbraid_producer::log::{growth, reader, topic};
use walbraid_producer::source::slot::{self, Slot};
use walbraid_schemas::{Incarnation, Stop, StopKind};

use super::source::SourceSetup;
use super::{SetupProgress, before};
use crate::config::Config;
use crate::copies::copy_targets;
use crate::export::{list_tables, roster_id};
use crate::operator::Operator;
use crate::options::SetupArgs;
use crate::session::{OrStop, Session};
use crate::stream_slot;
use crate::subscriber::fan_out;

/// Fails if the export could not start. Changes nothing.
pub(super) async fn check_tables(config: &Config, publisher: &Session) -> Result<(), Stop> {
    let Some(export) = &config.export else {
        return Ok(());
    };
    let tables = list_tables(config, export).await?;
    if export.exports_existing_rows {
        copy_targets::require_readable(publisher, &tables).await?;
    }
    if export.hides_values() {
        let described = walbraid_producer::describe_tables(&config.producer.publisher, &tables);
        for (table, facts) in Box::pin(described).await? {
            export.check_patterns((&table, &facts))?;
        }
    }
    // The later steps report a Kafka that is unavailable.
    let has_kafka = match check_topic_collisions(export, &tables).await {
        Err(stop) if stop.kind == StopKind::TopicMismatch => return Err(stop),
        checked => checked.is_ok(),
    };
    if has_kafka
        && let Ok(Some(finding)) = check_state_topic(export).await
        && let Some(stop) = finding.stop()
    {
        return Err(stop.clone());
    }
    Ok(())
}

/// Creates the topics that the export needs besides the table topics.
pub(super) async fn create_topics(config: &Config, made: &mut SetupProgress) -> Result<(), Stop> {
    let Some(export) = &config.export else {
        return Ok(());
    };
    let has_created = copy_targets::create_side_topics(config).await?;
    let has_created = create_export(export).await? || has_created;
    let (prefix, topic) = (&export.events.topic_prefix, export.state_topic());
    made.say(
        has_created,
        &format!("export \"{prefix}\" with its state in topic \"{topic}\""),
    );
    Ok(())
}

impl SourceSetup<'_> {
    pub(super) async fn set_up_lone_export(
        &self,
        export: &ExportConfig,
        options: &SetupArgs,
        operator: &'static dyn Operator,
    ) -> Result<(), Stop> {
        if options.copy.is_some() || options.create_schema.is_some() {
            let message = "--copy and --create-schema need a subscriber";
            return Err(Stop::new(StopKind::Usage, message).hint("Set \"subscriber.url\"."));
        }
        let (config, producer) = (self.config, &self.config.producer);
        config.reach_registry().await?;
        let name = &producer.publisher.slot;
        let slot = slot::inspect(self.publisher, name)
            .await
            .or_stop("publisher")?;
        let newest = match topic::inspect(&producer.kafka).await? {
            Some(_) => reader::inspect(&producer.kafka).await?.newest,
            None => None,
        };
        let (id, roster) = (roster_id(export), fan_out::roster(config).read().await?);
        let own = roster.into_iter().find(|one| one.id == id && !one.has_left);
        let is_unknown = slot.is_some() && newest.is_none() && own.is_none();
        if is_unknown && !stream_slot::is_adoptable(config, self.publisher).await? {
            return Err(foreign_slot(config));
        }
        let mut made = SetupProgress::new(operator);
        match (slot, newest) {
            (None, Some(_)) if own.is_some() => {
                let hint =
                    "Run \"walbraid teardown\" and \"walbraid setup\" to start a new export.";
                return self.usable(None, name).map_err(|stop| stop.hint(hint));
            }
            (None, Some(newest)) => {
                return Err(before::foreign_log(
                    &producer.kafka.topic,
                    newest.envelope.incarnation,
                ));
            }
            (Some(slot), Some(_)) => {
                self.prepare_publisher(&mut made).await?;
                self.join_stream(export, &slot, own, &mut made).await?;
            }
            (_, None) => {
                self.prepare_publisher(&mut made).await?;
                let created = self.create_stream(export, own, &mut made).await;
                created.map_err(|stop| made.left(stop, false))?;
            }
        }
        create_topics(config, &mut made).await?;
        made.conclude();
        Ok(())
    }

    async fn create_stream(
        &self,
        export: &ExportConfig,
        own: Option<Subscriber>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let (config, settings) = (self.config, &self.config.producer.publisher);
        let has_created = self.create_topic(async { Ok(()) }, made).await?;
        let mut entry = self.describe_export(export, &config.stream);
        entry.created_topic = has_created || own.is_some_and(|own| own.created_topic);
        fan_out::register_founder(config, entry).await?;
        let (found, adopts) = self.find_own_slot(&settings.slot).await?;
        let start = match found {
            Some(start) => start,
            None => self.create_slot(adopts).await?,
        };
        made.note_slot(found.is_none(), adopts, &settings.slot, start);
        let incarnation = Incarnation(Uuid::new_v4().into_bytes());
        self.first_heartbeat(incarnation, start, made)
            .await
            .map(drop)
    }

    async fn join_stream(
        &self,
        export: &ExportConfig,
        slot: &Slot,
        own: Option<Subscriber>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let (config, producer) = (self.config, &self.config.producer);
        self.usable(Some(slot), &producer.publisher.slot)?;
        let confirmed = slot.confirmed_flush_lsn.unwrap_or_default();
        let owner =
            join::topic_owner(producer, &self.identity.system_identifier, confirmed).await?;
        let (producer_stream, incarnation) = owner.ok_or_else(|| foreign_slot(config))?;
        let (slot, topic) = (&producer.publisher.slot, &producer.kafka.topic);
        made.say(false, &format!("slot \"{slot}\" and topic \"{topic}\""));
        if own.is_none() {
            fan_out::register_entry(config, self.describe_export(export, &producer_stream)).await?;
            made.say(
                true,
                "entry in the list of subscribers; the producer needs [export] too",
            );
        } else if producer_stream == config.stream
            && growth::add_lanes(producer, &config.producer_options, incarnation).await?
        {
            made.say(
                true,
                &format!("partitions for {} lanes", producer.kafka.partitions),
            );
        }
        Ok(())
    }

    fn describe_export(&self, export: &ExportConfig, producer_stream: &str) -> Subscriber {
        let mut entry = Subscriber::default();
        (entry.id, entry.group) = (roster_id(export), Some(export.group()));
        producer_stream.clone_into(&mut entry.producer_stream);
        let slot = self.config.producer.publisher.slot.clone();
        entry.source = Some((self.identity.system_identifier.clone(), slot));
        entry
    }
}

fn foreign_slot(config: &Config) -> Stop {
    let (slot, topic) = (
        &config.producer.publisher.slot,
        &config.producer.kafka.topic,
    );
    let message = format!("slot \"{slot}\" exists and does not serve topic \"{topic}\"");
    Stop::new(StopKind::SlotForeign, message).hint(
        "Choose another \"publisher.slot\". walbraid cannot continue on the slot of another \
         program, such as Debezium.",
    )
}

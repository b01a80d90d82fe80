//! The part of `resync --all` that restarts a stream which is not flowing.
//!
//! Each run diagnoses the stream from scratch, so an interrupted one can be repeated. The slot and
//! the topic are replaced first, and the subscriber follows in one transaction. If the run ends
//! between the two, the next one finds a sound topic of another incarnation and joins it, as every
//! further subscriber does.
//!
//! With replicated DDL, the caller restores the schema between the two. The stream then starts
//! where the publisher's schema was read, and the consumer discards what the topic has before that.

mod diagnosis;
pub(crate) mod emptying;
pub(crate) mod export_loss;

use uuid::Uuid;
use walbraid_catalog::DeferredStatement;
use walbraid_consumer::table_sync::{self, OtherWriter, Reason, restart};
use walbraid_producer::first_heartbeat;
use walbraid_producer::log::{reader, topic};
use walbraid_producer::source::slot;
use walbraid_reader::error::Failure;
use walbraid_schemas::chain::Position;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};
use walbraid_subscriber::store::streams::{self, Stream};

use crate::operator::Operator;
use crate::text::append_sentence;

pub(crate) use self::diagnosis::diagnose;
use crate::config::Config;
use crate::servers::session::{self, Session};
use crate::servers::stream_slot;
use crate::servers::subscriber::{fan_out, marks};
use crate::servers::table_sync::copy_targets;

const APPLICATION: &str = "walbraid resync";
/// A failing producer can append a notice to the topic just after it was emptied.
const TOPIC_ATTEMPTS_MAX: u32 = 3;

/// Where the subscriber starts again.
pub(crate) struct RestartPoint {
    incarnation: Incarnation,
    lsn: Lsn,
    positions: Vec<Position>,
}

/// The state of the publisher that the subscriber's schema was given.
pub(crate) struct RestoredSchema {
    /// A position at which the publisher had this schema.
    pub(crate) lsn: Lsn,
    /// The tables that were replicated then.
    pub(crate) tables: Vec<TableName>,
    /// The statements that wait for the copies, as the subscriber stores them.
    pub(crate) deferred: Vec<(Option<TableName>, DeferredStatement)>,
}

/// What a stream needs besides new copies.
pub(crate) enum RecoveryAction {
    /// The slot and the topic are sound. Only this subscriber moves, to the slot's position.
    Rejoin(RestartPoint),
    /// The slot or the topic is unusable, so a new incarnation begins.
    Recreate {
        cause: String,
        /// The stream's name in the producer's configuration.
        producer_stream: String,
    },
    /// The topic holds a batch that cannot be read. It is emptied and then diagnosed again.
    EmptyTopic { cause: String },
}

impl RecoveryAction {
    /// A description for the confirmation.
    pub(crate) fn consequence(&self, stream: &Stream) -> String {
        match self {
            Self::Rejoin(start) => format!(
                "The subscriber skips the transactions up to {}, which the copy contains.",
                start.lsn
            ),
            Self::Recreate { cause, .. } => format!(
                "The stream cannot continue: {cause}. Slot \"{}\" will be recreated and all \
                 records of topic \"{}\" deleted. Other subscribers of the topic must then run \
                 this command too.",
                stream.slot, stream.topic
            ),
            Self::EmptyTopic { cause } => format!(
                "The stream cannot continue: {cause}. All records of topic \"{}\" will be \
                 deleted, and slot \"{}\" may be recreated. Other subscribers of the topic may \
                 then have to run this command too.",
                stream.topic, stream.slot
            ),
        }
    }

    /// Empties the topic if that is needed, and returns the recovery that remains.
    pub(crate) async fn prepare(
        self,
        config: &Config,
        subscriber: &Session,
        stream: &Stream,
        must_restart: bool,
        operator: &dyn Operator,
    ) -> Result<Option<Self>, Stop> {
        let Self::EmptyTopic { cause } = self else {
            return Ok(Some(self));
        };
        copy_targets::side_topics(config).empty_main_topic().await?;
        operator.report(&format!("emptied the topic: {cause}"));
        diagnose(config, subscriber, stream, must_restart)
            .await
            .map_err(unfinished)
    }

    /// Announces the recovery, and recreates the slot if that is needed.
    pub(crate) async fn begin(
        self,
        config: &Config,
        subscriber: &Session,
        old: &Stream,
        operator: &dyn Operator,
    ) -> Result<RestartPoint, Stop> {
        restart::begin(subscriber, &old.name).await?;
        // Someone else may have recovered the stream while the confirmation was open.
        let recovery = match self {
            Self::Recreate { .. } => diagnose(config, subscriber, old, false).await?,
            other => Some(other),
        };
        let publisher = session::primary(config, APPLICATION).await?;
        let identity = session::identify(config).await?;
        match recovery {
            Some(Self::Rejoin(start)) => {
                fan_out::refuse_prepared_ddl(&publisher).await?;
                Ok(start)
            }
            Some(Self::Recreate {
                cause,
                producer_stream,
            }) => {
                operator.report(&format!("the stream cannot continue: {cause}"));
                let mut config = config.clone();
                config.producer.stream = producer_stream;
                recreate(&config, &publisher, subscriber, identity.timeline, operator)
                    .await
                    .map_err(unfinished)
            }
            Some(Self::EmptyTopic { cause }) => {
                Err(unfinished(Stop::new(StopKind::Undecodable, cause)))
            }
            None => Err(unfinished(Stop::new(
                StopKind::Usage,
                "the stream has resumed meanwhile",
            ))),
        }
    }
}

impl RestartPoint {
    /// Moves the subscriber here. Marks the `shared` tables, and requests a copy of all others.
    /// Returns those.
    pub(crate) async fn restart(
        self,
        config: &Config,
        subscriber: &Session,
        old: &Stream,
        schema: Option<&RestoredSchema>,
        shared: &[(TableName, OtherWriter)],
        operator: &dyn Operator,
    ) -> Result<Vec<TableName>, Stop> {
        let identity = session::identify(config).await?;
        let new = Stream {
            incarnation: self.incarnation,
            start_lsn: schema.map_or(self.lsn, |schema| schema.lsn.max(self.lsn)),
            publisher_system_identifier: identity.system_identifier,
            publisher_database: identity.database.unwrap_or_default(),
            ..old.clone()
        };
        // Read after the start is fixed, so that each table is either copied or reported as new.
        let inventory = marks::inventory(config).await?;
        let mut tables = if let Some(schema) = schema {
            schema.tables.clone()
        } else {
            let publisher = session::primary(config, APPLICATION).await?;
            copy_targets::replicated(config, &publisher).await?
        };
        tables.retain(|table| shared.iter().all(|(one, _)| one != table));
        let switch = async {
            let begin = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; \
                         SET LOCAL lock_timeout = '1min'";
            subscriber.batch_execute(begin).await?;
            restart::restart(subscriber, old, &new, &self.positions).await?;
            let deferred = schema.map_or(&[][..], |schema| &schema.deferred);
            table_sync::defer_statements(subscriber, &new.name, deferred).await?;
            walbraid_subscriber::marks::set_baseline(subscriber, &new.name, inventory).await?;
            table_sync::request(subscriber, &new.name, &tables, Reason::Resync).await?;
            for (table, writer) in shared {
                table_sync::mark_withheld(subscriber, &new.name, table, writer).await?;
            }
            Ok::<_, Failure>(subscriber.batch_execute("COMMIT").await?)
        };
        switch
            .await
            .map_err(|failure| unfinished(failure.into_stop()))?;
        operator.report(&format!(
            "stream \"{}\" restarts at {}",
            new.name, new.start_lsn
        ));
        operator.report("start the producer and the consumer if they are not running");
        Ok(tables)
    }
}

async fn recreate(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
    timeline: u32,
    operator: &dyn Operator,
) -> Result<RestartPoint, Stop> {
    let (producer, kafka) = (&config.producer, &config.producer.kafka);
    config.reach_registry().await?;
    Box::pin(export_loss::mark_replaced_slot(config, operator)).await?;
    if topic::inspect(kafka).await?.is_none() {
        streams::claim_topic(subscriber, &config.stream).await?;
        topic::create(kafka, &producer.limits).await?;
        operator.report(&format!("created topic \"{}\"", kafka.topic));
    }
    let name = &producer.publisher.slot;
    let create = |settings| async move { slot::create(&settings).await };
    let lsn = stream_slot::create(config, publisher, true, create).await?;
    operator.report(&format!("created slot \"{name}\" at {lsn}"));
    let incarnation = Incarnation(Uuid::new_v4().into_bytes());
    for _ in 0..TOPIC_ATTEMPTS_MAX {
        copy_targets::side_topics(config).empty_main_topic().await?;
        first_heartbeat(producer, incarnation, timeline, lsn).await?;
        let newest = reader::inspect(kafka).await?.newest;
        if newest.is_some_and(|newest| newest.envelope.incarnation == incarnation) {
            let positions = vec![Position::start(incarnation, lsn); kafka.partitions as usize];
            return Ok(RestartPoint {
                incarnation,
                lsn,
                positions,
            });
        }
    }
    let message = format!("another producer is writing to topic \"{}\"", kafka.topic);
    Err(Stop::new(StopKind::TopicMismatch, message).hint("Stop it."))
}

/// Adds the remedy to an error that ends a recovery halfway.
pub(crate) fn unfinished(mut stop: Stop) -> Stop {
    let hint = "No copy was requested: run \"walbraid resync --all\" again.";
    append_sentence(&mut stop.hint, hint);
    stop
}

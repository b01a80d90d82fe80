//! What setup looks at before it makes anything.
//!
//! Owns the refusals that can be known beforehand: of the subscriber, the registry, the slot's name
//! and the topic. Makes nothing. What changes between the look and the making is found again there.

use walbraid_kafka::topic::TopicConfig;
use walbraid_producer::log::{reader, topic};
use walbraid_schemas::error::finding::{Finding, Statement};
use walbraid_schemas::{Incarnation, Stop, StopKind};
use walbraid_subscriber::store::schema_maps::SchemaClaim;
use walbraid_subscriber::store::streams::{self, Stream};

use super::publishing::advise_script;
use super::{SetupRun, table_sync};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::{SetupArgs, SqlServer};
use crate::schema::ddl::row_code;
use crate::schema::schema_map::SchemaMapSurvey;
use crate::servers::publisher::relations::fate::GapCause;
use crate::servers::publisher::relations::gaps::RowGap;
use crate::servers::session::{self, Session};
use crate::servers::startup::same_database;
use crate::servers::subscriber::fan_out::JoinableStream;
use crate::servers::subscriber::unknown_stream;
use crate::servers::{stream_slot, subscriber};
use crate::stream::recovery::emptying::advise_reuse;

/// Fails if a new stream would let a role's code run with more privileges than its own. Any other
/// obstacle is left to the checks that follow.
pub(super) async fn refuse_untrusted_code(
    config: &Config,
    options: &SetupArgs,
    publisher: &Session,
) -> Result<(), Stop> {
    let copies_code = config.consumer.replication.replicates_ddl || options.create_schema.is_some();
    if !copies_code || !config.sides.subscriber || options.is_reversal || options.for_clone {
        return Ok(());
    }
    let subscriber = session::subscriber(config, "walbraid setup").await?;
    if subscriber::has_foreign_schema(&subscriber).await? {
        return Ok(());
    }
    let known = streams::find_if_installed(&subscriber, &config.stream).await?;
    if matches!(known, Some((_, true))) {
        return Ok(());
    }
    let found = row_code::find_untrusted(config, publisher, &subscriber).await?;
    row_code::refuse(config, &found).map_or(Ok(()), Err)
}

impl SetupRun<'_> {
    /// Fails if something of the stream could not be made. Returns the stream to join, if any.
    pub(super) async fn look_before(
        &self,
        stream: &Stream,
    ) -> Result<Option<JoinableStream>, Stop> {
        subscriber::refuse_before_setup(self.subscriber).await?;
        same_database::refuse(self.publisher, self.subscriber).await?;
        let known = self.known(stream).await?;
        let is_ready = matches!(known, Some((_, true)));
        if !is_ready && !self.is_reversal {
            refuse_unfit_subscriber(self.config, self.subscriber).await?;
        }
        if !is_ready {
            Box::pin(self.refuse_unplanned_clone(known.is_some())).await?;
        }
        let unannounced = known.is_none().then_some(self.subscriber);
        let adopts =
            !is_ready && stream_slot::may_adopt(self.config, self.publisher, unannounced).await?;
        if !is_ready
            && !adopts
            && let Some(joinable) = self.joinable(known.is_some()).await?
        {
            self.config.reach_registry().await?;
            self.check_copy_targets().await?;
            return Ok(Some(joinable));
        }
        self.refuse_slot(&stream.slot, known.as_ref(), adopts)
            .await?;
        let incarnation = match known {
            // What of it is gone is for the look at the whole of it to say.
            Some((_, true)) => return Ok(None),
            Some((found, false)) => Some(found.incarnation),
            None => None,
        };
        self.config.reach_registry().await?;
        self.refuse_foreign_topic(incarnation).await?;
        self.check_copy_targets().await?;
        Ok(None)
    }

    /// The subscriber's schemas that the stream will use. Fails if the schema map does not fit the
    /// publisher or the other streams. The announcement compares the streams again, under a lock.
    pub(super) async fn claim_schemas(&self, operator: &dyn Operator) -> Result<SchemaClaim, Stop> {
        let survey = SchemaMapSurvey::read(self.config, self.publisher, self.subscriber).await?;
        let is_mapped = !self.config.schema_map().is_empty();
        let findings = survey.judge(is_mapped && self.is_stream_ready().await?);
        if let Some(stop) = findings.iter().find_map(Finding::stop) {
            return Err(stop.clone());
        }
        for warning in findings {
            report_warning(operator, &warning);
        }
        Ok(survey.claim)
    }

    /// The stream of that name on the subscriber, and whether it is ready.
    async fn known(&self, stream: &Stream) -> Result<Option<(Stream, bool)>, Stop> {
        let found = streams::find_if_installed(self.subscriber, &stream.name).await?;
        let other = found
            .as_ref()
            .and_then(|(found, _)| found.other_than(stream));
        other.map_or(Ok(found), Err)
    }

    /// Refuses a slot that was there before the stream was announced: it is not ours. And what a
    /// slot began with is copied while it is made, or never: not now, and not the rest of a copy
    /// that was cut off.
    async fn refuse_slot(
        &self,
        name: &str,
        known: Option<&(Stream, bool)>,
        adopts: bool,
    ) -> Result<(), Stop> {
        let Some(slot) = self.publisher.inspect_slot(name).await? else {
            return Ok(());
        };
        let Some((stream, is_ready)) = known else {
            if adopts {
                return Ok(());
            }
            return Err(unknown_stream::foreign_slot(self.config, self.subscriber, &slot).await);
        };
        let is_half = !is_ready && slot.confirmed_flush_lsn == Some(stream.start_lsn);
        if is_half || self.copy.is_some() && !adopts {
            return Err(table_sync::too_late(name, is_half));
        }
        // Without a new copy, neither the slot's position nor a new one is known to fit the rows.
        if adopts && self.copy.is_none() && !self.copies_through_kafka() {
            let message = format!("slot \"{name}\" may be Patroni's or an interrupted setup's");
            return Err(Stop::new(StopKind::SlotForeign, message)
                .detail("It is unknown whether it starts where the subscriber's rows end.")
                .hint(
                    "Run \"walbraid teardown\" and \"walbraid setup\". Then run \"walbraid resync \
                     --all\", because the new slot lacks the changes made before it.",
                ));
        }
        Ok(())
    }

    /// A topic that is there must serve as a log, and hold no other.
    async fn refuse_foreign_topic(&self, incarnation: Option<Incarnation>) -> Result<(), Stop> {
        let (kafka, limits) = (&self.config.producer.kafka, &self.config.producer.limits);
        let Some(found) = topic::inspect(kafka).await? else {
            return Ok(());
        };
        if let Some(stop) = topic::unfit_for_new(Some(&found), kafka, limits) {
            return Err(stop);
        }
        refuse_used_topic(self.config, incarnation).await
    }
}

/// Fails if the existing topic is another stream's. `own` is the incarnation of an earlier setup.
///
/// A topic whose records have expired may belong to a stream that is stopped. Only a user who names
/// that topic can have it.
pub(super) async fn refuse_used_topic(
    config: &Config,
    own: Option<Incarnation>,
) -> Result<(), Stop> {
    let kafka = &config.producer.kafka;
    let end = reader::inspect(kafka).await?;
    let is_default = config.given.is_derived("kafka.topic");
    let stop = match end.newest.map(|newest| newest.envelope.incarnation) {
        Some(other) if Some(other) != own => foreign_log(kafka, other),
        None if is_default && own.is_none() && end.offsets.end > 0 => {
            let message = format!("topic \"{}\" has been used before", kafka.topic);
            Stop::new(StopKind::TopicMismatch, message)
                .hint("If no other stream needs it, set \"kafka.topic\" to that name.")
        }
        _ => return Ok(()),
    };
    Err(unknown_stream::advise_other_name(config, stop))
}

/// Fails if the subscriber's role could not create the stream, or open a session that applies it.
pub(super) async fn refuse_unfit_subscriber(
    config: &Config,
    session: &Session,
) -> Result<(), Stop> {
    let outcome = subscriber::refuse_unfit_role(config, session).await;
    outcome.map_err(|stop| match stop.kind {
        StopKind::MissingRight if config.given.is_derived("publisher.publication") => {
            advise_script(stop, SqlServer::Subscriber)
        }
        _ => stop,
    })
}

/// Warns of the rows that the stream will lack. A new stream is refused if that has no remedy.
pub(super) async fn report_gaps(
    config: &Config,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let slot = &config.producer.publisher.slot;
    for gap in RowGap::find_all(config, publisher).await? {
        if matches!(gap.cause, GapCause::Unsupported(_))
            && publisher.inspect_slot(slot).await?.is_none()
        {
            return Err(gap.stop);
        }
        report_warning(operator, &gap.to_warning());
    }
    Ok(())
}

pub(super) fn report_warning(operator: &dyn Operator, warning: &Finding) {
    for line in warning.text().lines() {
        operator.report(line);
    }
    for statement in Statement::merge(&warning.statements) {
        operator.report(&format!("         {statement}"));
    }
}

/// The topic is another stream's.
pub(super) fn foreign_log(kafka: &TopicConfig, incarnation: Incarnation) -> Stop {
    let message = format!("topic \"{}\" holds records of another stream", kafka.topic);
    Stop::new(StopKind::TopicMismatch, message)
        .detail(format!(
            "Its newest record belongs to incarnation {incarnation}."
        ))
        .hint(format!(
            "{} Or set \"kafka.topic\" to another topic.",
            advise_reuse(kafka)
        ))
}

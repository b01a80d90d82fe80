//! The steps of claiming a lane, and the notice that a failed producer leaves in it.
//!
//! Order inside a claim, and why:
//!
//! 1. Topic, registry and the lane's newest record are looked at before the slot is taken, so that
//!    a producer that cannot write does not hold it.
//! 2. The slot is held before the claim is written: who does not hold it must not claim.
//!    Nor must who holds another one than the stream's: the claim voids what the right one writes.
//! 3. The slot is located in the topic before the claim is written, so a refused producer leaves no
//!    claim. If records arrive in between, it is located again from the acknowledged claim.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use walbraid_kafka::registry::RegistryOptions;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::lanes::LANES_MAX;
use walbraid_schemas::{Lsn, Stop, StopKind, chain};

use crate::claim::ownership::Claimant;
use crate::claim::session::Session;
use crate::claim::slot_position::SlotPosition;
use crate::config::{Config, Options};
use crate::error::{self, Failure};
use crate::log::last_claim::{self, Before};
use crate::log::notice;
use crate::log::properties;
use crate::log::publish::Writer;
use crate::log::reader::LaneReader;
use crate::log::record::{self, Life, Opened, Terms};
use crate::log::registry::SchemaRegistry;
use crate::log::survey;
use crate::log::topic::{self, Topic};
use crate::metrics::{Metrics, State};

/// What is in order before the slot is taken.
pub(crate) struct Preflight {
    pub topic: Topic,
    pub registry: Arc<SchemaRegistry>,
    pub envelope_schema_id: i32,
    pub reader: Arc<LaneReader>,
    pub before: Before,
    /// The newest record is known to be that of a single lane.
    pub is_version_1: bool,
}

/// A claim that Kafka acknowledged. It is known as soon as it is written: whatever fails behind it,
/// the notice goes under it.
pub(crate) struct Claimed {
    pub number: i64,
    pub terms: Terms,
}

/// An acknowledged claim, with the position at which the chain continues.
pub(crate) struct Placed {
    pub terms: Terms,
    pub writer: Writer,
    pub lanes: Vec<Opened>,
    /// Every link that ends at or below this LSN is in the topic.
    pub confirmed: Lsn,
    /// No earlier producer has written beyond this LSN.
    pub horizon: Lsn,
}

/// The context that the steps share.
pub(crate) struct Steps<'a> {
    pub config: &'a Config,
    pub options: &'a Options,
    pub metrics: &'a Metrics,
    pub shutdown: &'a CancellationToken,
}

impl Steps<'_> {
    pub(crate) async fn preflight(&self, options: &RegistryOptions) -> Result<Preflight, Failure> {
        let kafka = &self.config.kafka;
        // Created first, so that it connects in the meantime.
        let reader = Arc::new(LaneReader::new(kafka)?);
        let topic = topic::look(kafka).await?;
        let unfit = match self.options.lane_count(kafka) {
            1 => topic::unfit,
            2..=LANES_MAX => topic::unfit_to_grow,
            _ => {
                let message = format!("a stream can have at most {LANES_MAX} lanes");
                return Err(Stop::new(StopKind::Usage, message).into());
            }
        };
        if let Some(stop) = unfit(topic.as_ref(), kafka, &self.config.limits) {
            return Err(stop.into());
        }
        let registry = Arc::new(SchemaRegistry::new(self.config, options)?);
        let last_claim = last_claim::read(&reader, self.config, self.options.resume.as_ref());
        let (envelope_schema_id, before) = tokio::join!(registry.envelope(), last_claim);
        let (envelope_schema_id, mut before) = (envelope_schema_id?, before?);
        let is_version_1 = before.envelope_schema_id == envelope_schema_id;
        before.envelope_schema_id = envelope_schema_id;
        let topic = topic.unwrap_or_default();
        Ok(Preflight {
            topic,
            registry,
            envelope_schema_id,
            reader,
            before,
            is_version_1,
        })
    }

    /// Writes the claim and finds the slot's place in the log behind it.
    pub(crate) async fn claim(
        &self,
        preflight: &Preflight,
        session: &Session,
        claimed: &mut Option<Claimed>,
    ) -> Result<Placed, Failure> {
        self.metrics.set_state(State::Claiming);
        let terms = self.terms(preflight, session);
        let mut writer = self.writer(&preflight.topic)?;
        let placing = self.place(preflight, session, &terms, &mut writer, claimed);
        let (claim_offset, claim_number, previous_end_lsn) =
            match self.until_shutdown(placing).await {
                Ok(placed) => placed,
                Err(failure) => {
                    writer.close().await;
                    return Err(failure);
                }
            };
        Ok(Placed {
            terms,
            writer,
            lanes: vec![Opened {
                last_offset: claim_offset,
                seq: 0,
                claim_number,
                previous_end_lsn,
            }],
            confirmed: session.confirmed,
            horizon: session.timelines.wal_end,
        })
    }

    /// Writes the claim. Returns its offset, its number, and the end LSN of the link before the
    /// slot's place in the log.
    async fn place(
        &self,
        preflight: &Preflight,
        session: &Session,
        terms: &Terms,
        writer: &mut Writer,
        claimed: &mut Option<Claimed>,
    ) -> Result<(i64, i64, Lsn), Failure> {
        let Preflight { reader, before, .. } = preflight;
        let position = SlotPosition {
            config: self.config,
            system_identifier: &session.system_identifier,
            confirmed: session.confirmed,
            timelines: &session.timelines,
        };
        let end = reader.offsets().await?.end;
        let mut location = position.locate(reader, before, end).await?;
        let slot = &self.config.publisher.slot;
        let claim = self.claimant(preflight, session).claim(rand::random());
        let claim_offset = record::write_claim(terms, writer, claim).await?;
        let claimed = claimed.insert(Claimed {
            number: chain::claim_number(claim_offset, location.highest_claim),
            terms: terms.clone(),
        });
        if claim_offset != end {
            location = position.locate(reader, before, claim_offset).await?;
            claimed.number = chain::claim_number(claim_offset, location.highest_claim);
        }
        tracing::info!(
            "claimed lane {} of topic \"{}\" at offset {claim_offset}; slot \"{slot}\" is at {}",
            self.config.kafka.lane,
            self.config.kafka.topic,
            session.confirmed,
        );
        Ok((claim_offset, claimed.number, location.previous_end_lsn))
    }

    pub(super) fn claimant<'a>(
        &'a self,
        preflight: &Preflight,
        session: &'a Session,
    ) -> Claimant<'a> {
        let last = preflight.before.claim.as_ref();
        Claimant {
            options: &session.options,
            system_identifier: &session.system_identifier,
            database: &session.facts.database,
            slot: &self.config.publisher.slot,
            confirmed_lsn: session.confirmed,
            two_phase_lsn: session.two_phase_lsn,
            last_generation: last.map_or(0, |claim| claim.generation),
        }
    }

    pub(super) fn writer(&self, topic: &Topic) -> Result<Writer, Failure> {
        let Config { kafka, limits, .. } = self.config;
        let config = properties::producer(kafka, limits, topic.record_bytes_max(limits))?;
        Writer::new(&config, &kafka.topic, kafka.lane)
            .map_err(|error| error::kafka_call(&error, &kafka.topic))
    }

    pub(super) fn terms(&self, preflight: &Preflight, session: &Session) -> Terms {
        let life = Life {
            incarnation: preflight.before.incarnation,
            timeline: session.timelines.current,
            options_hash: session.options.hash(),
        };
        Terms::new(self.config, life, preflight.envelope_schema_id)
            .within(preflight.topic.retention_ms)
    }

    /// What a record says that is written under no claim of ours.
    fn terms_before(&self, before: &Before) -> Terms {
        let life = Life {
            incarnation: before.incarnation,
            timeline: before.timeline,
            options_hash: before.options_hash,
        };
        Terms::new(self.config, life, before.envelope_schema_id)
    }

    /// Tells the lane why the producer stops, if it can be told and should know.
    pub(crate) async fn leave_notice(
        &self,
        preflight: &Preflight,
        claimed: Option<Claimed>,
        stop: &Stop,
    ) {
        let before = &preflight.before;
        let is_claimed =
            claimed.is_some() || before.claim_offset != NO_CLAIM || before.expired.is_some();
        if !notice::concerns_lane(stop.kind, is_claimed) {
            return;
        }
        let (number, terms) = match claimed {
            Some(claimed) => (claimed.number, claimed.terms),
            None => (before.claim_offset, self.terms_before(before)),
        };
        if let Ok(writer) = self.writer(&preflight.topic) {
            notice::write(&terms, writer, number, stop).await;
        }
    }

    /// The same where the preflight failed: only the lane itself is needed to tell it something,
    /// and it says under which schema.
    pub(crate) async fn leave_word(&self, stop: &Stop) {
        if !notice::concerns_lane(stop.kind, true) {
            return;
        }
        let Ok(reader) = LaneReader::new(&self.config.kafka) else {
            return;
        };
        let before =
            tokio::time::timeout(notice::TIME, last_claim::read(&reader, self.config, None)).await;
        reader.close().await;
        if let (Ok(Ok(before)), Ok(writer)) = (before, self.writer(&Topic::default())) {
            // The schema id is that of the newest record, so the version must be too.
            let layout = tokio::time::timeout(notice::TIME, survey::layout(&self.config.kafka));
            let mut terms = self.terms_before(&before);
            terms.layout = layout.await.ok().and_then(Result::ok).flatten();
            notice::write(&terms, writer, before.claim_offset, stop).await;
        }
    }

    pub(crate) async fn until_shutdown<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            () = self.shutdown.cancelled() => Err(Failure::Shutdown),
            result = work => result,
        }
    }
}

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
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::envelope::lanes::LANES_MAX;
use walbraid_schemas::error::{Notice, Remedy};
use walbraid_schemas::{Claim, Lsn, Stop, StopKind, chain};

use crate::claim::ownership::Claimant;
use crate::claim::session::WalsenderSession;
use crate::claim::slot_position::SlotPosition;
use crate::config::ProducerConfig;
use crate::error::{self, ProducerFailure};
use crate::log::claim_copy::ClaimCopy;
use crate::log::last_claim::{self, PreviousClaim};
use crate::log::publish::KafkaWriter;
use crate::log::reader::LaneReader;
use crate::log::record::{self, OpenedLane, StreamIdentity, WriterConfig};
use crate::log::registry::SchemaRegistry;
use crate::log::topic::{self, Topic};
use crate::log::{notice, properties, survey};
use crate::metrics::{ProducerMetrics, ProducerState};

/// What is in order before the slot is taken.
pub(crate) struct ClaimPreflight {
    pub topic: Topic,
    pub registry: Arc<SchemaRegistry>,
    pub(crate) envelope_schema_id: i32,
    pub reader: Arc<LaneReader>,
    pub before: PreviousClaim,
    /// The newest record is known to be that of a single lane.
    pub(crate) is_version_1: bool,
}

/// A claim that Kafka acknowledged. It is known as soon as it is written: whatever fails behind it,
/// the notice goes under it.
pub(crate) struct AcknowledgedClaim {
    pub number: i64,
    pub(crate) writer_config: WriterConfig,
}

/// An acknowledged claim, with the position at which the chain continues.
pub(crate) struct PlacedClaim {
    pub(crate) writer_config: WriterConfig,
    pub writer: KafkaWriter,
    pub lanes: Vec<OpenedLane>,
    /// Every link that ends at or below this LSN is in the topic.
    pub confirmed: Lsn,
    /// No earlier producer has written beyond this LSN.
    pub horizon: Lsn,
}

/// The context that the steps share.
pub(crate) struct ClaimSteps<'a> {
    pub config: &'a ProducerConfig,
    pub metrics: &'a ProducerMetrics,
    pub shutdown: &'a CancellationToken,
}

impl ClaimSteps<'_> {
    pub(crate) async fn preflight(&self) -> Result<ClaimPreflight, ProducerFailure> {
        let kafka = &self.config.kafka;
        // Created first, so that it connects in the meantime.
        let reader = Arc::new(LaneReader::new(kafka)?);
        let topic = topic::look(kafka).await?;
        let unfit = match self.config.lane_count() {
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
        let registry = Arc::new(SchemaRegistry::new(self.config)?);
        let last_claim = last_claim::read(&reader, self.config, self.config.resume.as_ref());
        let (envelope_schema_id, before) = tokio::join!(registry.envelope(), last_claim);
        let (envelope_schema_id, mut before) = (envelope_schema_id?, before?);
        let is_version_1 = before.envelope_schema_id == envelope_schema_id;
        before.envelope_schema_id = envelope_schema_id;
        let topic = topic.unwrap_or_default();
        Ok(ClaimPreflight {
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
        preflight: &ClaimPreflight,
        session: &WalsenderSession,
        claimed: &mut Option<AcknowledgedClaim>,
    ) -> Result<PlacedClaim, ProducerFailure> {
        self.metrics.set_state(ProducerState::Claiming);
        let mut writer_config = self.writer_config(preflight, session);
        let mut writer = self.writer(&preflight.topic)?;
        let placing = self.place(preflight, session, &mut writer_config, &mut writer, claimed);
        let (claim_offset, claim_number, previous_end_lsn) =
            match self.until_shutdown(placing).await {
                Ok(placed) => placed,
                Err(failure) => {
                    writer.close().await;
                    return Err(failure);
                }
            };
        Ok(PlacedClaim {
            writer_config,
            writer,
            lanes: vec![OpenedLane {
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
        preflight: &ClaimPreflight,
        session: &WalsenderSession,
        writer_config: &mut WriterConfig,
        writer: &mut KafkaWriter,
        claimed: &mut Option<AcknowledgedClaim>,
    ) -> Result<(i64, i64, Lsn), ProducerFailure> {
        let ClaimPreflight { reader, before, .. } = preflight;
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
        let copy = ClaimCopy {
            claim: claim.clone(),
            rules: None,
        };
        writer_config.claim_datum = Some(copy.encode(writer_config)?);
        let claim_offset = record::write_claim(writer_config, writer, claim).await?;
        let claimed = claimed.insert(AcknowledgedClaim {
            number: chain::claim_number(claim_offset, location.highest_claim),
            writer_config: writer_config.clone(),
        });
        if claim_offset != end {
            location = position.locate(reader, before, claim_offset).await?;
            claimed.number = chain::claim_number(claim_offset, location.highest_claim);
        }
        tracing::info!(
            event = "lanes_claimed",
            "claimed lane {} of topic \"{}\" at offset {claim_offset}; slot \"{slot}\" is at {}",
            self.config.kafka.lane,
            self.config.kafka.topic,
            session.confirmed,
        );
        Ok((claim_offset, claimed.number, location.previous_end_lsn))
    }

    pub(super) fn claimant<'a>(
        &'a self,
        preflight: &ClaimPreflight,
        session: &'a WalsenderSession,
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

    pub(super) fn writer(&self, topic: &Topic) -> Result<KafkaWriter, ProducerFailure> {
        let ProducerConfig { kafka, limits, .. } = self.config;
        let config = properties::producer(kafka, limits, topic.batch_bytes_max(limits))?;
        KafkaWriter::new(&config, &kafka.topic, kafka.lane)
            .map_err(|error| error::kafka_call(&error, &kafka.topic))
    }

    pub(super) fn writer_config(
        &self,
        preflight: &ClaimPreflight,
        session: &WalsenderSession,
    ) -> WriterConfig {
        let identity = StreamIdentity {
            incarnation: preflight.before.incarnation,
            timeline: session.timelines.current,
            options_hash: session.options.hash(),
        };
        WriterConfig::new(self.config, identity, preflight.envelope_schema_id)
            .within(preflight.topic.retention_ms)
    }

    /// What a record says that is written under no claim of ours.
    fn previous_writer_config(&self, before: &PreviousClaim) -> WriterConfig {
        let identity = StreamIdentity {
            incarnation: before.incarnation,
            timeline: before.timeline,
            options_hash: before.options_hash,
        };
        WriterConfig::new(self.config, identity, before.envelope_schema_id)
    }

    /// Tells the lane why the producer stops, if it can be told and should know.
    pub(crate) async fn leave_notice(
        &self,
        preflight: &ClaimPreflight,
        claimed: Option<AcknowledgedClaim>,
        stop: &Stop,
    ) {
        let before = &preflight.before;
        let is_claimed =
            claimed.is_some() || before.claim_offset != NO_CLAIM || before.expired.is_some();
        if !notice::concerns_lane(stop.kind, is_claimed) {
            return;
        }
        // A mistyped name says nothing about the stream, whose slot must not be replaced for it.
        let own = &self.config.publisher;
        let is_other_source = |last: &Claim| {
            let is_new = |name: &String| !last.publications.contains(name);
            last.slot != own.slot || own.publications.iter().any(is_new)
        };
        let is_mistyped = claimed.is_none() && before.claim.as_ref().is_some_and(is_other_source);
        let mut notice = Notice::from(stop);
        if is_mistyped {
            notice.remedy = Remedy::Other;
        }
        let (number, writer_config) = match claimed {
            Some(claimed) => (claimed.number, claimed.writer_config),
            None => (before.claim_offset, self.previous_writer_config(before)),
        };
        if let Ok(writer) = self.writer(&preflight.topic) {
            notice::write(&writer_config, writer, number, notice).await;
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
            let mut writer_config = self.previous_writer_config(&before);
            writer_config.layout = layout.await.ok().and_then(Result::ok).flatten();
            notice::write(&writer_config, writer, before.claim_offset, stop.into()).await;
        }
    }

    pub(crate) async fn until_shutdown<T>(
        &self,
        work: impl Future<Output = Result<T, ProducerFailure>>,
    ) -> Result<T, ProducerFailure> {
        tokio::select! {
            () = self.shutdown.cancelled() => Err(ProducerFailure::Shutdown),
            result = work => result,
        }
    }
}

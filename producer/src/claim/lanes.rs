//! Claims all lanes of a stream.
//!
//! Each lane gets a claim record and then a heartbeat under it, after which every reader drops what
//! earlier producers still write. If another producer's record arrives in any lane between the
//! survey and that heartbeat, the plan may be outdated, and the attempt fails before it has written
//! a link. Of two producers that claim at once, at least one therefore starts again.
//!
//! Added lanes are opened last. By then the existing lanes show the new layout, so a successor of a
//! crashed producer starts the added lanes at the same LSN.

use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::{NO_CLAIM, Version};
use walbraid_schemas::{Body, Claim, Envelope, Heartbeat, Stop, StopKind, chain};

use crate::claim::plan::{self, ClaimPlan};
use crate::claim::session::WalsenderSession;
use crate::claim::slot_position::{ResumeLocation, SlotPosition};
use crate::claim::steps::{AcknowledgedClaim, ClaimPreflight, ClaimSteps, PlacedClaim};
use crate::error::ProducerFailure;
use crate::log::claim_copy::ClaimCopy;
use crate::log::publish::KafkaWriter;
use crate::log::reader::LaneReader;
use crate::log::record::{self, AddressedRecord, OpenedLane, WriterConfig};
use crate::metrics::{ProducerState, RetryCause};

impl ClaimSteps<'_> {
    /// Like [`ClaimSteps::claim`], for all lanes of the plan.
    pub(crate) async fn claim_lanes(
        &self,
        preflight: &ClaimPreflight,
        session: &WalsenderSession,
        mut plan: ClaimPlan,
        claimed: &mut Option<AcknowledgedClaim>,
    ) -> Result<PlacedClaim, ProducerFailure> {
        self.metrics.set_state(ProducerState::Claiming);
        let topic = &self.config.kafka.topic;
        let mut writer_config = self.writer_config(preflight, session);
        let layout = self
            .layout(preflight, session, &plan, &mut writer_config)
            .await?;
        // A crash of the publisher can move the slot back to WAL that had another layout.
        let confirmed = session.confirmed.max(layout.since_lsn);
        let position = SlotPosition {
            config: self.config,
            system_identifier: &session.system_identifier,
            confirmed,
            timelines: &session.timelines,
        };
        let (reader, before) = (&preflight.reader, &preflight.before);
        let resume = self.config.resume.as_ref();
        let locating = position.locate_lanes(reader, before, resume, &mut plan.survey, plan.layout);
        let mut locations = locating.await?;
        locations.resize(plan.lanes as usize, None);
        let mut claim = self.claimant(preflight, session).claim(rand::random());
        claim.confirmed_lsn = confirmed;
        let copy = ClaimCopy {
            claim: claim.clone(),
            rules: Some(Box::new(plan.rules.clone())),
        };
        writer_config.claim_datum = Some(copy.encode(&writer_config)?);
        let mut opening = LaneOpening {
            writer_config: &writer_config,
            plan: &plan,
            reader,
            writer: self.writer(&preflight.topic)?,
            claim,
            lanes: Vec::new(),
        };
        let opened = opening.all(&locations).await;
        let LaneOpening { writer, lanes, .. } = opening;
        if let Err(failure) = opened {
            writer.close().await;
            return Err(failure);
        }
        *claimed = lanes.first().map(|first| AcknowledgedClaim {
            number: first.claim_number,
            writer_config: writer_config.clone(),
        });
        let (count, slot) = (plan.lanes, &self.config.publisher.slot);
        match plan.is_draining {
            true => tracing::info!(
                event = "routing_kept",
                "keeping the previous lanes and routing of topic \"{topic}\" up to {}",
                session.timelines.wal_end
            ),
            false => tracing::info!(
                event = "lanes_claimed",
                "claimed {count} lanes of topic \"{topic}\"; slot \"{slot}\" is at {confirmed}"
            ),
        }
        Ok(PlacedClaim {
            writer_config,
            writer,
            lanes,
            confirmed,
            horizon: plan.closed_at.unwrap_or(session.timelines.wal_end),
        })
    }

    /// Keeps or replaces the layout, and enters it into `writer_config`.
    async fn layout(
        &self,
        preflight: &ClaimPreflight,
        session: &WalsenderSession,
        plan: &ClaimPlan,
        writer_config: &mut WriterConfig,
    ) -> Result<Layout, ProducerFailure> {
        if plan.lanes == 1 {
            return Ok(plan.layout);
        }
        let (options, rules) = (
            writer_config.identity.options_hash,
            plan.rules.fingerprint(),
        );
        let hash = fingerprint::of(&format!("{options};{rules};{}", plan.lanes));
        let layout = match plan.closed_at {
            _ if plan.options_hash == Some(hash) => plan.layout,
            Some(lsn) => plan
                .layout
                .next(plan.lanes, &plan.rules, lsn.max(session.confirmed)),
            None => return Err(plan::cannot_change(&writer_config.topic).into()),
        };
        writer_config.identity.options_hash = hash;
        writer_config.layout = Some(layout);
        writer_config.envelope_schema_id = preflight.registry.envelope_of(Version::V2).await?;
        Ok(layout)
    }
}

/// The lanes while their first records are written.
struct LaneOpening<'a> {
    writer_config: &'a WriterConfig,
    plan: &'a ClaimPlan,
    reader: &'a LaneReader,
    writer: KafkaWriter,
    claim: Claim,
    lanes: Vec<OpenedLane>,
}

impl LaneOpening<'_> {
    /// Opens every lane. One without a location has no start heartbeat yet.
    async fn all(&mut self, locations: &[Option<ResumeLocation>]) -> Result<(), ProducerFailure> {
        let confirmed = self.claim.confirmed_lsn;
        let (mut existing, mut added) = (Vec::new(), Vec::new());
        for ((lane, location), window) in (0..).zip(locations).zip(&self.plan.survey.windows) {
            self.lanes.push(OpenedLane {
                last_offset: window.offsets.end - 1,
                claim_number: location.map_or(NO_CLAIM, |one| one.highest_claim),
                seq: 1,
                previous_end_lsn: location.map_or(confirmed, |one| one.previous_end_lsn),
            });
            match location {
                Some(_) => existing.push(lane),
                None => added.push(lane),
            }
        }
        self.open(&existing).await?;
        let start = |lane: &u32| record::start(self.writer_config, *lane, confirmed, false);
        let starts = added.iter().map(start).collect();
        self.append(starts).await?;
        self.open(&added).await
    }

    async fn open(&mut self, lanes: &[u32]) -> Result<(), ProducerFailure> {
        let writer_config = self.writer_config;
        let claim = record::plain(writer_config, NO_CLAIM, Body::Claim(self.claim.clone()));
        let mut claims: Vec<_> = lanes
            .iter()
            .map(|lane| writer_config.address(*lane, claim.clone()))
            .collect();
        for info in claims.iter_mut().filter_map(|claim| claim.info.as_mut()) {
            info.rules = Some(Box::new(self.plan.rules.clone()));
        }
        self.append(claims).await?;
        let mut heartbeats = Vec::new();
        for &lane in lanes {
            let opened = &mut self.lanes[lane as usize];
            opened.claim_number = chain::claim_number(opened.last_offset, opened.claim_number);
            let heartbeat = Envelope {
                seq: opened.seq,
                end_lsn: self.claim.confirmed_lsn,
                previous_end_lsn: opened.previous_end_lsn,
                ..record::plain(
                    writer_config,
                    opened.claim_number,
                    Body::Heartbeat(Heartbeat {}),
                )
            };
            heartbeats.push(writer_config.address(lane, heartbeat));
        }
        self.append(heartbeats).await
    }

    /// Writes one record per lane, and fails if another producer has written since the last one.
    async fn append(&mut self, records: Vec<AddressedRecord>) -> Result<(), ProducerFailure> {
        let offsets =
            record::write_all(self.writer_config, &mut self.writer, &records, true).await?;
        let mut gaps = Vec::new();
        for (record, offset) in records.iter().zip(offsets) {
            let last = &mut self.lanes[record.lane as usize].last_offset;
            let offset = offset
                .filter(|offset| *offset > *last)
                .ok_or_else(contended)?;
            gaps.push((record.lane, std::mem::replace(last, offset) + 1..offset));
        }
        let between = self.reader.skim(&gaps).await?.into_values().flatten();
        let is_contended = between.map(|one| one.found.envelope).any(|other| {
            other.incarnation == self.writer_config.identity.incarnation
                && !matches!(other.body, Body::Notice(_))
        });
        match is_contended {
            true => Err(contended()),
            false => Ok(()),
        }
    }
}

/// The lanes changed while they were being claimed.
pub(crate) fn contended() -> ProducerFailure {
    let message = "a lane was claimed by another producer";
    ProducerFailure::Transient(RetryCause::Claim, Stop::new(StopKind::SlotInUse, message))
}

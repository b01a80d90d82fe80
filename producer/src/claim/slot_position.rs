//! Checks that the slot continues the topic, and finds the LSN at which the chain resumes.
//!
//! A producer runs this before it writes a claim, and `setup` and `check` run it to report what
//! `produce` would refuse. It writes nothing and does not take the slot.

use std::sync::Arc;
use std::time::Duration;

use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::Sql;
use walbraid_wire::replication::SystemIdentity;

use crate::config::{ProducerConfig, ResumeSource};
use crate::error::ProducerFailure;
use crate::hints::BEGIN_ANEW;
use crate::log::last_claim::{self, PreviousClaim};
use crate::log::reader::LaneReader;
use crate::log::survey::PartitionSurvey;
use crate::log::tail;
use crate::metrics::RetryCause;
use crate::source::connect::{self, PublisherTimelines};
use crate::source::facts;
use crate::source::slot::{self, Slot};
use crate::source::standby_server::{SlotSession, explain_misplaced_slot};

/// A consumer stores its position once a second, so one that is behind is read a few more times.
const REREADS: u32 = 6;
const REREAD_PAUSE: Duration = Duration::from_millis(500);

/// Why a producer would refuse slot and log, if it would. Fails when one of them cannot be asked.
pub async fn look(config: &ProducerConfig) -> Result<Option<Stop>, Stop> {
    let reader = LaneReader::new(&config.kafka)?;
    let looked = compare(config, &reader).await;
    reader.close().await;
    match looked {
        Ok(()) => Ok(None),
        Err(failure) if failure.as_definite().is_some() => Ok(Some(failure.into())),
        Err(failure) => Err(failure.into()),
    }
}

async fn compare(config: &ProducerConfig, reader: &LaneReader) -> Result<(), ProducerFailure> {
    let name = &config.publisher.slot;
    let sql = connect::sql(&config.publisher).await?;
    let is_primary = facts::refuse_stand_by(&sql).await;
    let found = inspect_slot(config, &sql).await;
    if let Err(error) = sql.close().await {
        tracing::debug!("session of the publisher ended: {error}");
    }
    is_primary.map_err(|stop| ProducerFailure::Transient(RetryCause::Publisher, stop))?;
    let found = found?;
    let database = config.publisher.connect.database();
    if let Some(stop) = slot::unfit(found.as_ref(), name, database) {
        return Err(stop.into());
    }
    let standing = found.map(|slot| (slot.active_pid, slot.confirmed_flush_lsn));
    let Some((None, Some(confirmed))) = standing else {
        return Ok(());
    };
    let before = last_claim::read(reader, config, config.resume.as_ref()).await?;
    let (identity, timelines) = identify(config, before.timeline).await?;
    let mut slot = SlotPosition {
        config,
        system_identifier: &identity.system_identifier,
        confirmed,
        timelines: &timelines,
    };
    let mut survey = PartitionSurvey::new(before.incarnation);
    if reader.partitions().await? > 1 {
        survey.refresh(reader).await?;
    }
    if let Some((layout, _)) = survey.layout() {
        survey.lanes(&config.kafka.topic)?;
        slot.confirmed = confirmed.max(layout.since_lsn);
        let resume = config.resume.as_ref();
        return slot
            .locate_lanes(reader, &before, resume, &mut survey, layout)
            .await
            .map(drop);
    }
    let end = reader.offsets().await?.end;
    slot.locate(reader, &before, end).await.map(drop)
}

/// The slot's row, from the server that should hold it.
async fn inspect_slot(
    config: &ProducerConfig,
    primary: &Sql,
) -> Result<Option<Slot>, ProducerFailure> {
    let session = SlotSession::connect(&config.publisher, primary).await?;
    let found = slot::inspect(&session, &config.publisher.slot).await?;
    session.close().await;
    if found.is_none()
        && let Some(stop) = explain_misplaced_slot(primary, &config.publisher).await
    {
        return Err(stop.into());
    }
    Ok(found)
}

/// Runs [`connect::timelines`] on a connection of its own.
async fn identify(
    config: &ProducerConfig,
    known: u32,
) -> Result<(SystemIdentity, PublisherTimelines), ProducerFailure> {
    let mut connection = connect::connect(&config.publisher, None).await?;
    let asked = connect::timelines(&mut connection, known).await;
    if let Err(error) = connection.close().await {
        tracing::debug!("replication connection ended: {error}");
    }
    Ok(asked?)
}

/// The slot, as the publisher reports it.
pub(crate) struct SlotPosition<'a> {
    pub config: &'a ProducerConfig,
    pub system_identifier: &'a str,
    pub confirmed: Lsn,
    pub(crate) timelines: &'a PublisherTimelines,
}

/// Where the chain resumes.
#[derive(Clone, Copy)]
pub(crate) struct ResumeLocation {
    /// The end of the link before the slot's confirmed LSN.
    pub previous_end_lsn: Lsn,
    /// The highest claim number in use.
    pub(crate) highest_claim: i64,
}

impl SlotPosition<'_> {
    /// Finds the slot in the records before offset `end`. Fails if it does not continue them.
    pub(crate) async fn locate(
        &self,
        reader: &LaneReader,
        before: &PreviousClaim,
        end: i64,
    ) -> Result<ResumeLocation, ProducerFailure> {
        let name = &self.config.publisher.slot;
        if let Some(stop) = before.foreign(self.system_identifier, name) {
            return Err(stop.into());
        }
        let scan = tail::scan(reader, before.incarnation, self.confirmed, end).await?;
        if let Some(source) = before.expired.as_deref().filter(|_| scan.is_empty()) {
            return self.locate_on_subscriber(source).await;
        }
        let mut timelines = self.timelines.clone();
        if timelines.left.is_empty() && scan.needs_history(timelines.current) {
            timelines.left = identify(self.config, 1).await?.1.left;
        }
        match tail::previous_end_lsn(&scan, &timelines, name) {
            Ok(previous_end_lsn) => Ok(ResumeLocation {
                previous_end_lsn,
                highest_claim: scan.highest_claim,
            }),
            // Without a claim that names the slot, it may simply be the wrong one.
            Err(stop) if before.claim.is_none() => Err(slot::or_another(stop).into()),
            Err(stop) => Err(stop.into()),
        }
    }

    /// Finds the slot in every lane of `layout`. `None` stands for a lane that the layout added,
    /// and that has no start heartbeat yet.
    pub(crate) async fn locate_lanes(
        &self,
        reader: &LaneReader,
        before: &PreviousClaim,
        resume: Option<&Arc<dyn ResumeSource>>,
        survey: &mut PartitionSurvey,
        layout: Layout,
    ) -> Result<Vec<Option<ResumeLocation>>, ProducerFailure> {
        survey.reach(reader, self.confirmed).await?;
        let (mut config, mut before) = (self.config.clone(), before.clone());
        let mut locations = Vec::new();
        for lane in 0..layout.lanes {
            let reader = survey.reader(reader, lane);
            let offsets = reader.offsets().await?;
            let is_empty = survey.newest(lane).is_none();
            if is_empty && lane > 0 && layout.epoch > 0 && self.confirmed == layout.since_lsn {
                locations.push(None);
                continue;
            }
            config.kafka.lane = lane.cast_signed();
            before.expired = resume.filter(|_| is_empty && offsets.start > 0).cloned();
            let position = SlotPosition {
                config: &config,
                system_identifier: self.system_identifier,
                confirmed: self.confirmed,
                timelines: self.timelines,
            };
            let mut location = position.locate(&reader, &before, offsets.end).await;
            if let Err(ProducerFailure::Definite(stop)) = &mut location
                && lane > 0
            {
                stop.message = format!("lane {lane}: {}", stop.message);
            }
            locations.push(Some(location?));
        }
        Ok(locations)
    }

    /// The topic has expired. Nothing is lost if the subscriber has read as far as the slot.
    async fn locate_on_subscriber(
        &self,
        source: &dyn ResumeSource,
    ) -> Result<ResumeLocation, ProducerFailure> {
        let (name, confirmed) = (self.config.publisher.slot.as_str(), self.confirmed);
        let mut point = last_claim::resume_point(source, self.config).await?;
        let stored = (point.system_identifier.as_str(), point.slot.as_str());
        if let Some(stop) = last_claim::other_source(stored, (self.system_identifier, name)) {
            return Err(stop.into());
        }
        for _ in 0..REREADS {
            if point.quiet_until_lsn >= confirmed {
                break;
            }
            tokio::time::sleep(REREAD_PAUSE).await;
            point = last_claim::resume_point(source, self.config).await?;
        }
        let (applied, read) = (point.applied_lsn, point.quiet_until_lsn);
        let stop = if read < confirmed {
            let topic = &self.config.kafka.topic;
            let message = format!("records of topic \"{topic}\" expired before they were read");
            Stop::new(StopKind::LogTruncated, message).detail(format!(
                "The subscriber has read up to {read}, and slot \"{name}\" is at {confirmed}."
            ))
        } else if applied > self.timelines.wal_end {
            let message = format!("the subscriber is at {applied}, past the publisher's WAL");
            Stop::new(StopKind::Timeline, message).detail("The publisher was restored.")
        } else {
            return Ok(ResumeLocation {
                previous_end_lsn: applied.min(confirmed),
                highest_claim: point.claim_number,
            });
        };
        Err(stop.hint(BEGIN_ANEW).into())
    }
}

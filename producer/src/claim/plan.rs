//! Decides with which lanes and rules the next claim writes.
//!
//! After a crash the lanes end at different LSNs, and the next producer sends the transactions in
//! between again. With other rules it would put some into other lanes, where readers would drop
//! them as repeats or apply them twice. So the rules change only where all lanes are *closed*: a
//! producer has passed everything that earlier ones can have written, and ended every lane at one
//! LSN. Otherwise the producer first *drains*: it keeps the old rules until it can close the lanes.

use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::envelope::lanes::{Layout, Rules};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::claim::steps::{ClaimPreflight, ClaimSteps};
use crate::config::{ProducerConfig, ResumeSource};
use crate::error::ProducerFailure;
use crate::log::survey::PartitionSurvey;
use crate::log::{growth, last_claim};
use crate::source::two_phase::SettledClaim;

/// How a claim on a stream with several lanes, or one that is about to have them, begins.
#[derive(Debug, Clone)]
pub(crate) struct ClaimPlan {
    pub survey: PartitionSurvey,
    /// The layout in force. A single lane has [`Layout::first`].
    pub layout: Layout,
    /// The options hash of the layout's records.
    pub options_hash: Option<i64>,
    /// Where the layout may change.
    pub closed_at: Option<Lsn>,
    /// The number of lanes to write.
    pub lanes: u32,
    pub rules: Rules,
    pub(crate) is_draining: bool,
}

impl ClaimPlan {
    /// The configuration with the publications and the origin filter of the plan's rules.
    pub(crate) fn apply_to(&self, config: &mut ProducerConfig) {
        config
            .publisher
            .publications
            .clone_from(&self.rules.publications);
        config.publisher.local_origin_only = self.rules.local_origin_only;
    }
}

impl ClaimSteps<'_> {
    /// Plans the next claim; `None` for a stream that has one lane and keeps it. An `earlier` plan
    /// saves reading the lanes that have not changed.
    pub(crate) async fn plan(
        &self,
        preflight: &ClaimPreflight,
        settled: Option<SettledClaim>,
        earlier: Option<&ClaimPlan>,
    ) -> Result<Option<ClaimPlan>, ProducerFailure> {
        let (reader, before, kafka) = (&preflight.reader, &preflight.before, &self.config.kafka);
        let configured = self.config.lane_count();
        let is_single = configured == 1 && preflight.is_version_1;
        if kafka.lane != 0 || is_single && reader.partitions().await? <= 1 {
            return Ok(None);
        }
        let mut survey = earlier.map_or(PartitionSurvey::new(before.incarnation), |one| {
            one.survey.clone()
        });
        survey.refresh(reader).await?;
        if configured > 1 && growth::request(self.config, &preflight.registry, &survey).await? {
            survey.refresh(reader).await?;
        }
        survey.lanes(&kafka.topic)?;
        let (layout, closed_at) = match (survey.layout(), survey.newest(0), &before.expired) {
            (Some((layout, _)), ..) => (layout, survey.closed_at()),
            (None, None, Some(source)) => self.expired(&survey, source.as_ref()).await?,
            (None, newest, _) => {
                let newest = newest.map(|one| &one.found.envelope);
                let closed_at = newest.and_then(|newest| match newest.claim_offset {
                    NO_CLAIM => Some(newest.end_lsn),
                    claim => Some(settled.filter(|own| own.claim_offset == claim)?.confirmed),
                });
                (Layout::first(1, Lsn::INVALID), closed_at)
            }
        };
        let (mut lanes, mut rules) = (survey.requested().max(layout.lanes), self.rules());
        if lanes == 1 {
            return Ok(None);
        }
        // A single lane can change its publications at any claim.
        let has_other_rules = layout.lanes > 1 && rules.fingerprint() != layout.rules_fingerprint;
        let is_draining = closed_at.is_none() && (lanes != layout.lanes || has_other_rules);
        if is_draining {
            lanes = layout.lanes;
        }
        if is_draining && has_other_rules {
            let old = survey.rules(reader, &layout).await?;
            rules = old.ok_or_else(|| cannot_change(&kafka.topic))?;
        }
        Ok(Some(ClaimPlan {
            options_hash: survey.layout().map(|(_, hash)| hash),
            survey,
            layout,
            closed_at,
            lanes,
            rules,
            is_draining,
        }))
    }

    fn rules(&self) -> Rules {
        let mut rules = Rules::default();
        rules
            .publications
            .clone_from(&self.config.publisher.publications);
        rules.publications.sort();
        rules.publications.dedup();
        rules.local_origin_only = self.config.publisher.local_origin_only;
        rules.key.clone_from(&self.config.routing.key);
        rules.table_keys.clone_from(&self.config.routing.table_keys);
        rules
    }

    /// Retention has removed the layout. The lanes count as closed at the furthest LSN that the
    /// subscriber has read; locating the slot then checks that it has read every lane that far.
    async fn expired(
        &self,
        survey: &PartitionSurvey,
        source: &dyn ResumeSource,
    ) -> Result<(Layout, Option<Lsn>), ProducerFailure> {
        let used = survey
            .windows
            .iter()
            .take_while(|one| one.offsets.start > 0);
        let lanes = used.count().max(1) as u32;
        let (mut config, mut furthest) = (self.config.clone(), Lsn::INVALID);
        for lane in 0..lanes {
            config.kafka.lane = lane.cast_signed();
            let point = last_claim::resume_point(source, &config).await?;
            furthest = furthest.max(point.quiet_until_lsn);
        }
        Ok((Layout::first(lanes, furthest), Some(furthest)))
    }
}

/// The lanes are not closed, and the settings that they were written with cannot be restored.
pub(crate) fn cannot_change(topic: &str) -> Stop {
    let message = format!("topic \"{topic}\" was written with other settings");
    Stop::new(StopKind::Usage, message)
        .detail(
            "The last producer did not shut down cleanly, and its settings cannot be restored from \
             the topic. Changing them now could lose or repeat transactions.",
        )
        .hint(
            "Run the producer with the previous [publisher] and [lanes] settings until it has \
             caught up, stop it with SIGTERM, then change them.",
        )
}

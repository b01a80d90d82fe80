//! The steps of setup that need no subscriber: the topic, the slot and the first record.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_producer::log::{reader, topic};
use walbraid_producer::source::slot::{self, Slot};
use walbraid_schemas::{Incarnation, Lsn, Stop};
use walbraid_wire::replication::SystemIdentity;

use super::{SetupProgress, before};
use crate::config::Config;
use crate::servers::session::Session;
use crate::servers::stream_slot;

/// How often a slot that another session holds is looked at.
const SLOT_POLL_MS: u64 = 200;

/// The publisher's side of one run of setup.
pub(super) struct SourceSetup<'a> {
    pub(super) config: &'a Config,
    pub(super) publisher: &'a Session,
    pub(super) identity: &'a SystemIdentity,
}

impl SourceSetup<'_> {
    /// Awaits `claim` before it creates the topic. Returns whether it was missing.
    pub(super) async fn create_topic(
        &self,
        claim: impl Future<Output = Result<(), Stop>>,
        made: &mut SetupProgress,
    ) -> Result<bool, Stop> {
        let (kafka, limits) = (&self.config.producer.kafka, &self.config.producer.limits);
        let mut found = topic::inspect(kafka).await?;
        let missing = found.is_none();
        if missing {
            claim.await?;
            topic::create(kafka, limits).await?;
            found = topic::inspect(kafka).await?;
        }
        if let Some(stop) = topic::unfit_for_new(found.as_ref(), kafka, limits) {
            return Err(stop);
        }
        let partitions = match kafka.partitions {
            1 => "1 partition".to_owned(),
            many => format!("{many} partitions"),
        };
        made.say(
            missing,
            &format!("topic \"{}\" with {partitions}", kafka.topic),
        );
        Ok(missing)
    }

    /// Where the stream's own slot stands, if there is one, and whether a slot is to be adopted.
    pub(super) async fn find_own_slot(&self, name: &str) -> Result<(Option<Lsn>, bool), Stop> {
        let found = self.settled_slot(name).await?;
        let adopts =
            found.is_some() && stream_slot::is_adoptable(self.config, self.publisher).await?;
        Ok((found.filter(|_| !adopts), adopts))
    }

    /// Where the slot stands, if there is one, once nobody holds it: a run that was ended while it
    /// made the slot leaves a walsender behind, which notices it a second later. Until then the
    /// slot has no consistent point, and it goes with that walsender.
    pub(super) async fn settled_slot(&self, name: &str) -> Result<Option<Lsn>, Stop> {
        let patience_ms = u64::from(self.config.producer.publisher.slot_lock_timeout_ms);
        let began = Instant::now();
        let mut told = false;
        loop {
            let Some(slot) = self.publisher.inspect_slot(name).await? else {
                return Ok(None);
            };
            self.usable(Some(&slot), name)?;
            if let (None, Some(start)) = (slot.active_pid, slot.confirmed_flush_lsn) {
                return Ok(Some(start));
            }
            if patience_ms > 0 && began.elapsed() >= Duration::from_millis(patience_ms) {
                self.publisher.refuse_held_slot(name).await?;
                return Err(slot::in_use(name, None));
            }
            if !told {
                tracing::warn!(
                    event = "slot_release_awaited",
                    "slot \"{name}\" is held by another session; waiting for it to be \
                                released"
                );
                told = true;
            }
            tokio::time::sleep(Duration::from_millis(SLOT_POLL_MS)).await;
        }
    }

    /// Returns the consistent point of the new slot.
    pub(super) async fn create_slot(&self, adopts: bool) -> Result<Lsn, Stop> {
        let create = |settings| async move { slot::create(&settings).await };
        stream_slot::create(self.config, self.publisher, adopts, create).await
    }

    pub(super) fn usable(&self, slot: Option<&Slot>, name: &str) -> Result<(), Stop> {
        let database = self.identity.database.as_deref().unwrap_or_default();
        slot::unfit(slot, name, database).map_or(Ok(()), Err)
    }

    /// Where the log starts.
    pub(super) async fn first_heartbeat(
        &self,
        incarnation: Incarnation,
        start: Lsn,
        made: &mut SetupProgress,
    ) -> Result<Lsn, Stop> {
        let config = &self.config.producer;
        let newest = reader::inspect(&config.kafka).await?.newest;
        let there = match newest {
            None => false,
            Some(found) if found.envelope.incarnation == incarnation => true,
            Some(found) => {
                return Err(before::foreign_log(
                    &config.kafka,
                    found.envelope.incarnation,
                ));
            }
        };
        let timeline = self.identity.timeline;
        let start = match there {
            true => walbraid_producer::log_start(config, incarnation).await?,
            false => {
                walbraid_producer::first_heartbeat(config, incarnation, timeline, start).await?;
                start
            }
        };
        made.say(!there, &format!("first record of the topic at {start}"));
        Ok(start)
    }
}

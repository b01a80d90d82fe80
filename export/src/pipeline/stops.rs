//! Reports the errors that a person must fix, and waits for that with `export.on_error = "wait"`.
//!
//! Every attempt starts like a healthy session, although it may be about to fail like the one
//! before. The export therefore stays stopped, in its state topic and in the metrics, until an
//! attempt is past the error.

use std::sync::atomic::Ordering;
use std::time::Duration;

use walbraid_reader::error::Failure;
use walbraid_reader::error::repair::{FIXED_AFTER_IDLE, RepairAttempts};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::ExportConfig;
use crate::context::SessionContext;
use crate::state::{ExportStop, STOP_KEY, encode};
use crate::state_topic::write_records;
use crate::topics::TopicAdmin;

/// It stays in the state topic, so it must also be true once the exporter is gone.
const RETRY_NOTE: &str = "A running exporter retries by itself, but reads its configuration only \
                          at startup.";

/// The error that the exporter waits at.
struct AwaitedRepair {
    attempts: RepairAttempts,
    /// The commit LSN of the transaction that failed, if the error was in one.
    commit_lsn: Option<Lsn>,
    exported_lsn: Lsn,
    /// The length of the failed attempt.
    took: Duration,
}

/// The stop of one exporter.
pub(super) struct StopTracker<'a> {
    context: &'a SessionContext,
    awaited: Option<AwaitedRepair>,
    /// Whether the state topic may have the stop of a waiting exporter, which no session removes.
    may_have_record: bool,
}

impl<'a> StopTracker<'a> {
    pub(super) fn new(context: &'a SessionContext) -> Self {
        Self {
            context,
            awaited: None,
            may_have_record: true,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.awaited.is_some()
    }

    /// Leaves the error to the exporter that has the partition.
    pub(super) fn stand_by(&mut self) {
        *self = Self::new(self.context);
        self.context.metrics.stopped.set(0);
    }

    /// Reports the error, and returns the pause before the next attempt. Fails if there is none.
    /// `took` is the length of the failed attempt, and `is_owner` whether that was a session.
    pub(super) async fn plan_retry(
        &mut self,
        stop: Stop,
        took: Duration,
        is_owner: bool,
    ) -> Result<Duration, Failure> {
        let (config, metrics) = (&self.context.config, &self.context.metrics);
        // Two members with one instance id would keep fencing each other.
        if !config.waits_on_error || stop.kind == StopKind::LaneOwnedElsewhere {
            return Err(Failure::Definite(stop));
        }
        metrics.stopped.set(1);
        let hint = format!("{} {RETRY_NOTE}", stop.hint.as_deref().unwrap_or_default());
        let earlier = self.awaited.as_ref().map(|one| &one.attempts);
        let attempts = RepairAttempts::count_failure(earlier, stop.hint(hint.trim_start()));
        if attempts.is_new() {
            log_stop(&attempts.stop);
        }
        let exported_lsn = read_exported_lsn(self.context);
        let link_lsn = Lsn(self.context.last_link_lsn.load(Ordering::Relaxed));
        let commit_lsn = Some(link_lsn).filter(|lsn| *lsn >= exported_lsn && !lsn.is_invalid());
        let mut record = ExportStop::new(&attempts.stop, false);
        // The error of a standby is removed by the exporter that works.
        (record.is_waiting, record.commit_lsn) = (is_owner, commit_lsn);
        record_stop(config, &record).await;
        let pause = attempts.choose_pause(took);
        self.may_have_record = true;
        self.awaited = Some(AwaitedRepair {
            attempts,
            commit_lsn,
            exported_lsn,
            took,
        });
        Ok(pause)
    }

    /// Ends the wait if the session, which has run for `age`, is past the error.
    pub(super) async fn check_resumed(&mut self, age: Duration) {
        let metrics = &self.context.metrics;
        let exported_lsn = read_exported_lsn(self.context);
        let is_past = |awaited: &mut AwaitedRepair| {
            let has_advanced = match awaited.commit_lsn {
                Some(lsn) => exported_lsn > lsn,
                // Changes can advance beside a copy that is about to fail.
                None => exported_lsn > awaited.exported_lsn && metrics.tables_pending.get() == 0,
            };
            has_advanced || age >= FIXED_AFTER_IDLE + 2 * awaited.took
        };
        if self.awaited.take_if(is_past).is_some() {
            metrics.stopped.set(0);
            tracing::info!(event = "export_resumed", "the stopped export has resumed");
        }
        metrics.active.set(i64::from(!self.is_stopped()));
        if self.remove_passed_stop().await {
            self.may_have_record = false;
        }
    }

    /// Removes the stop record, unless this exporter waits at an error. Returns whether it did.
    pub(super) async fn remove_passed_stop(&self) -> bool {
        let removal = [(STOP_KEY.to_owned(), None)];
        self.may_have_record
            && !self.is_stopped()
            && write_records(&self.context.config, &removal).await.is_ok()
    }
}

fn read_exported_lsn(context: &SessionContext) -> Lsn {
    Lsn(context.metrics.exported_lsn.get().cast_unsigned())
}

fn log_stop(stop: &Stop) {
    tracing::error!(
        event = "export_stopped",
        kind = stop.kind.name(),
        detail = stop.detail.as_deref(),
        hint = stop.hint.as_deref(),
        "{}; retrying until the cause is fixed",
        stop.message
    );
}

/// Tells `status` and `wait` why nothing is exported, unless Kafka is the reason.
pub(super) async fn record_stop(config: &ExportConfig, stop: &ExportStop) {
    let write = async {
        if TopicAdmin::new(config)?
            .exists(&config.state_topic())
            .await?
        {
            write_records(config, &[(STOP_KEY.to_owned(), Some(encode(stop)))]).await?;
        }
        Ok::<_, walbraid_kafka::Error>(())
    };
    if let Err(error) = write.await {
        tracing::debug!("could not record why the export stopped: {}", error.stop);
    }
}

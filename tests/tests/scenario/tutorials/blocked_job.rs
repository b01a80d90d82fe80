//! A pg_cron job whose run waits for a lock, as it would for a long query, before it writes.

use walbraid_tests::session::Session;
use walbraid_tests::wait::PATIENCE;

use super::reader::TutorialReader;

/// The first statement of such a job.
pub(super) const AWAIT_LOCK: &str = "SELECT pg_advisory_xact_lock(7)";

const IS_BLOCKED: &str = "SELECT EXISTS (
    SELECT FROM pg_stat_activity WHERE application_name = 'pg_cron' AND wait_event = 'advisory')";

/// Holds the lock on the publisher.
pub(super) struct BlockedJob {
    holder: Session,
}

impl BlockedJob {
    pub(super) async fn block(reader: &TutorialReader) -> Self {
        let holder = reader.bed.publisher().await;
        // A switch ends all other sessions, which would release the lock.
        holder
            .run("SET application_name = pg_dump; SELECT pg_advisory_lock(7)")
            .await;
        Self { holder }
    }

    /// pg_cron starts its jobs at each full minute.
    pub(super) async fn await_run(&self) {
        self.holder
            .await_true_within(IS_BLOCKED, 2 * PATIENCE)
            .await;
    }

    /// Checks that the run is gone although it never got the lock.
    pub(super) async fn assert_ended(self) {
        assert!(!self.holder.holds(IS_BLOCKED).await);
    }
}

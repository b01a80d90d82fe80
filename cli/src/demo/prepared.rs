//! The transaction that stays prepared on the publisher while the consumer is killed.
//!
//! It inserts one row into `visit`. That table has no key, so a second application would show as a
//! second row. The shoppers and the migration take no lock that conflicts with it.
//!
//! A prepared transaction outlives its session, keeps its locks, and blocks the creation of slots.
//! So every end of the demo calls [`PreparedVisit::abandon`], and the removal of the shop calls
//! [`roll_back`] for a demo that was killed. Nothing is ever prepared on the subscriber.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, Session};
use walbraid_schemas::{Stop, StopKind};

use crate::report::output::{block, line};

const GID: &str = "walbraid_demo";
/// Identifies the transaction's row. No shopper visits this page.
const PAGE: &str = "/two-phase";

/// A lane's row reports a flush only once a second, which can be after `wait` has returned.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
const FLUSH_POLL: Duration = Duration::from_millis(100);

const CAPABILITIES: &str = "
SELECT current_setting('server_version_num')::int >= 150000 AS can_decode,
       current_setting('max_prepared_transactions')::int
           > (SELECT count(*) FROM pg_prepared_xacts WHERE gid <> $1) AS can_prepare";

const SUBSCRIBER_STATE: &str = "
WITH stream_lanes AS (SELECT id, flushed_lsn FROM walbraid.lanes WHERE stream = $1),
stored AS (
    SELECT prepare_end_lsn FROM walbraid.prepared p
    WHERE lane_id IN (SELECT id FROM stream_lanes) AND gid = $2 AND commit_end_lsn IS NULL
        AND pieces = (SELECT count(*) FROM walbraid.prepared_pieces r
                      WHERE r.lane_id = p.lane_id AND r.gid = p.gid))
SELECT EXISTS (SELECT FROM stored) AS is_stored,
       EXISTS (SELECT FROM stored, stream_lanes WHERE flushed_lsn >= prepare_end_lsn) AS is_flushed,
       (SELECT count(*) FROM walbraid_demo.visit WHERE page = $3) AS visible_rows";

/// A moment at which the demo checks the subscriber.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PreparedStage {
    Prepared,
    ConsumerKilled,
    ConsumerBack,
    Committed,
}

/// The transaction's state on the subscriber.
#[derive(Clone, Copy, Debug)]
struct SubscriberState {
    /// The store has it as pending, with all its records.
    is_stored: bool,
    /// The subscriber has flushed that entry to disk.
    is_flushed: bool,
    visible_rows: i64,
}

/// The demo's prepared transaction.
pub(super) struct PreparedVisit {
    publisher: Session,
    /// Why the publisher cannot take part, if it cannot. All steps then do nothing.
    obstacle: Option<&'static str>,
    /// PREPARE TRANSACTION was sent, and COMMIT PREPARED has not returned.
    may_be_pending: bool,
}

impl PreparedVisit {
    /// Finds out whether the publisher can prepare a transaction and decode it at PREPARE.
    pub(super) async fn connect(config: &Config) -> Result<Self, Stop> {
        let publisher = session::publisher(config, "walbraid demo").await?;
        let row = publisher.fetch_one(CAPABILITIES, &[&GID]).await?;
        let obstacle = if !row.get::<_, bool>("can_decode") {
            Some("the publisher needs PostgreSQL 15 or newer")
        } else if !row.get::<_, bool>("can_prepare") {
            Some("the publisher's max_prepared_transactions is too low")
        } else {
            None
        };
        Ok(Self {
            publisher,
            obstacle,
            may_be_pending: false,
        })
    }

    pub(super) fn is_possible(&self) -> bool {
        self.obstacle.is_none()
    }

    /// Call it after the initial copy, whose snapshot would wait for the transaction.
    pub(super) async fn prepare(&mut self) -> Result<(), Stop> {
        if !self.is_possible() {
            return Ok(());
        }
        self.may_be_pending = true;
        let script = format!(
            "BEGIN; INSERT INTO walbraid_demo.visit (page, at) VALUES ('{PAGE}', now());
             PREPARE TRANSACTION '{GID}'"
        );
        self.publisher.run(&script).await?;
        line(format_args!(
            "PREPARE TRANSACTION '{GID}' on the publisher: it inserts one row"
        ));
        Ok(())
    }

    pub(super) async fn commit(&mut self) -> Result<(), Stop> {
        if !self.is_possible() {
            return Ok(());
        }
        let statement = format!("COMMIT PREPARED '{GID}'");
        self.publisher.run(&statement).await?;
        self.may_be_pending = false;
        line(format_args!("        {statement} on the publisher"));
        Ok(())
    }

    /// Fails unless the subscriber has what it must have at `stage`.
    pub(super) async fn check(&self, config: &Config, stage: PreparedStage) -> Result<(), Stop> {
        if !self.is_possible() {
            return Ok(());
        }
        let subscriber = session::subscriber(config, "walbraid demo").await?;
        let began = Instant::now();
        let state = loop {
            let state = read_state(&subscriber, &config.stream).await?;
            if !state.is_stored || state.is_flushed || began.elapsed() >= FLUSH_TIMEOUT {
                break state;
            }
            tokio::time::sleep(FLUSH_POLL).await;
        };
        if let Some(problem) = find_problem(stage, state) {
            let message = format!("prepared transaction \"{GID}\" {problem}");
            return Err(Stop::new(StopKind::Internal, message));
        }
        match stage {
            PreparedStage::Prepared => {
                line("the subscriber has it on disk, in walbraid.prepared; its row is invisible");
            }
            PreparedStage::ConsumerKilled => {}
            PreparedStage::ConsumerBack => {
                line("        consumer is back; the transaction is still prepared and invisible");
            }
            PreparedStage::Committed => block(
                "prepared       held durably and invisible through the kill; visible exactly once \
                 after its commit",
            ),
        }
        Ok(())
    }

    /// Prints the summary's line, after the last check. The subscriber must be drained.
    pub(super) async fn confirm(&self, config: &Config) -> Result<(), Stop> {
        if let Some(obstacle) = self.obstacle {
            block(format_args!("prepared       not shown: {obstacle}"));
        }
        self.check(config, PreparedStage::Committed).await
    }

    /// Rolls the transaction back if this demo has left it prepared.
    pub(super) async fn abandon(self, config: &Config) -> Result<(), Stop> {
        if !self.may_be_pending {
            return Ok(());
        }
        // An interrupt can leave a statement running. This waits for it, unless the session is
        // lost, so the rollback uses a new one.
        let _ = self.publisher.run("SELECT").await;
        roll_back(&session::publisher(config, "walbraid demo").await?).await
    }
}

/// Rolls back the demo's prepared transaction, if the publisher's database has one.
pub(super) async fn roll_back(publisher: &Session) -> Result<(), Stop> {
    let select = "SELECT FROM pg_prepared_xacts WHERE gid = $1 AND database = current_database()";
    if publisher.fetch_optional(select, &[&GID]).await?.is_some() {
        publisher.run(&format!("ROLLBACK PREPARED '{GID}'")).await?;
    }
    Ok(())
}

async fn read_state(subscriber: &Session, stream: &str) -> Result<SubscriberState, Stop> {
    let row = subscriber
        .fetch_one(SUBSCRIBER_STATE, &[&stream, &GID, &PAGE])
        .await?;
    Ok(SubscriberState {
        is_stored: row.get("is_stored"),
        is_flushed: row.get("is_flushed"),
        visible_rows: row.get("visible_rows"),
    })
}

/// Describes a wrong state, as the end of a sentence whose subject is the transaction.
fn find_problem(stage: PreparedStage, state: SubscriberState) -> Option<String> {
    let moment = match stage {
        PreparedStage::Prepared => "after PREPARE TRANSACTION",
        PreparedStage::ConsumerKilled => "after the kill",
        PreparedStage::ConsumerBack => "after the consumer's restart",
        PreparedStage::Committed => "after COMMIT PREPARED",
    };
    let problem = match (stage, state.visible_rows) {
        (PreparedStage::Committed, 0) => "is lost: its row is not on the subscriber",
        (PreparedStage::Committed, 1) if state.is_stored => "is still pending on the subscriber",
        (PreparedStage::Committed, 1) => return None,
        (PreparedStage::Committed, _) => "was applied more than once",
        (_, 1..) => "is visible on the subscriber before its commit,",
        _ if !state.is_stored => "is lost: the subscriber does not store it",
        _ if !state.is_flushed => "is not flushed on the subscriber",
        _ => return None,
    };
    Some(format!("{problem} {moment}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transaction_is_held_until_its_commit_and_then_visible_once() {
        use PreparedStage::{Committed, ConsumerBack, ConsumerKilled, Prepared};
        for (stage, is_stored, is_flushed, visible_rows, expected) in [
            (Prepared, true, true, 0, None),
            (ConsumerKilled, true, true, 0, None),
            (ConsumerBack, true, true, 0, None),
            (Committed, false, false, 1, None),
            (Prepared, true, false, 0, Some("is not flushed")),
            (Prepared, false, false, 0, Some("is lost")),
            (ConsumerKilled, false, false, 0, Some("is lost")),
            (ConsumerBack, false, false, 0, Some("is lost")),
            (ConsumerBack, true, true, 1, Some("is visible")),
            (Committed, false, false, 0, Some("is lost")),
            (Committed, true, true, 1, Some("is still pending")),
            (Committed, false, false, 2, Some("was applied more")),
        ] {
            let state = SubscriberState {
                is_stored,
                is_flushed,
                visible_rows,
            };
            let found = find_problem(stage, state);
            let fits = match (&found, expected) {
                (Some(found), Some(expected)) => found.starts_with(expected),
                (found, expected) => found.is_none() && expected.is_none(),
            };
            assert!(fits, "{stage:?} {state:?}: {found:?}");
        }
    }
}

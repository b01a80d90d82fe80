//! Carries out the user's decisions on the prepared transactions that have no outcome.
//!
//! Only their transaction manager knows what the lost publisher did, so there is no default.

use std::time::SystemTime;

use walbraid_consumer::pipeline::sole::SoleConsumer;
use walbraid_reader::log::fetch::CommitDecision;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::prepared::pending::{PendingTransaction, list_pending};

use super::history::SubscriberStream;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::operator::options::promotion::PromoteArgs;
use crate::text::time::{count_micros, rfc3339};
use walbraid_schemas::process::shell::shell_word;

pub(super) fn refuse_contradiction(options: &PromoteArgs) -> Result<(), Stop> {
    let mut commits = options.commit_prepared.iter();
    let Some(gid) = commits.find(|gid| options.rollback_prepared.contains(gid)) else {
        return Ok(());
    };
    let message = format!("prepared transaction {gid:?} cannot be both committed and rolled back");
    Err(Stop::new(StopKind::Usage, message))
}

fn list_decided(options: &PromoteArgs) -> impl Iterator<Item = &String> {
    options
        .commit_prepared
        .iter()
        .chain(&options.rollback_prepared)
}

/// Commits and rolls back in the order of the PREPAREs. Returns whether none remains.
pub(super) async fn decide(
    stream: &SubscriberStream,
    consumer: &mut SoleConsumer,
    options: &PromoteArgs,
    operator: &dyn Operator,
) -> Result<bool, Stop> {
    let pending = list_pending(&stream.sql, &stream.config.stream).await?;
    for gid in list_decided(options).filter(|gid| pending.iter().all(|one| one.gid != **gid)) {
        operator.report(&format!(
            "note      prepared transaction {gid:?} is not pending: it has ended, or never arrived"
        ));
    }
    for one in pending {
        if options.commit_prepared.contains(&one.gid) {
            let decision = CommitDecision {
                gid: one.gid.clone(),
                xid: one.xid,
                prepare_end_lsn: one.prepare_end_lsn,
                time_us: count_micros(SystemTime::now()),
            };
            consumer.commit_prepared(decision).await?;
            operator.report(&format!("committed prepared transaction {:?}", one.gid));
        } else if options.rollback_prepared.contains(&one.gid) {
            one.roll_back(&stream.sql).await?;
            operator.report(&format!("discarded prepared transaction {:?}", one.gid));
        }
    }
    Ok(list_pending(&stream.sql, &stream.config.stream)
        .await?
        .is_empty())
}

/// One obstacle for each pending transaction. A rehearsal leaves out those that are decided.
pub(super) async fn list_obstacles(
    stream: &SubscriberStream,
    options: &PromoteArgs,
    has_target: bool,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let mut pending = list_pending(&stream.sql, &stream.config.stream).await?;
    pending.retain(|one| !options.check || list_decided(options).all(|gid| *gid != one.gid));
    let advice = if has_target {
        "had not ended at the target. It may be the mistake, so look at it with `walbraid tail`"
    } else {
        "its outcome is unknown. Ask its transaction manager"
    };
    let describe = |one: PendingTransaction| {
        let (time, word) = (rfc3339(one.prepared_at), shell_word(&one.gid));
        let text = format!(
            "transaction {:?} was prepared at {time}, and {advice}, and add \
             --commit-prepared={word} or --rollback-prepared={word}",
            one.gid
        );
        CutoverObstacle::new(ObstacleKind::Prepared, one.gid, text)
    };
    Ok(pending.into_iter().map(describe).collect())
}

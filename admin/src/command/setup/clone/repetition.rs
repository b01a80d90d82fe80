//! Recognizes a clone that has joined the stream before, or is a copy of one that has.
//!
//! Such a server keeps the fork in its timeline history, although it has applied more.

use walbraid_kafka::table_sync::Subscriber;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::clones::{self, CloneStart};

use crate::command::setup::SetupRun;
use crate::operator::Operator;
use crate::servers::subscriber::fan_out::{self, COPY_HINT};

impl SetupRun<'_> {
    /// Checks `--from-clone` on a database whose stream is ready.
    pub(in crate::command::setup) async fn check_repetition(
        &self,
        given: Option<Lsn>,
        operator: &dyn Operator,
    ) -> Result<(), Stop> {
        let (config, clone) = (self.config, self.subscriber);
        if let Some((stream, _)) = self.find_own_stream().await? {
            self.require_anchor(&stream).await?;
        }
        let Some(stored) = clones::read(clone, &config.stream).await? else {
            let message = "the database is already a subscriber of this stream, or a copy of one";
            return Err(Stop::new(StopKind::Usage, message).hint(format!(
                "{COPY_HINT} If it is the original, omit --from-clone."
            )));
        };
        if let Some(id) = fan_out::joined_as(config, clone).await? {
            let roster = fan_out::roster(config).read().await?;
            fan_out::refuse_other_group(&roster, &id, &config.consumer.kafka.group_id.clone())?;
        }
        let lsn = continue_from(stored, given)?.lsn;
        if let Some(given) = given.filter(|given| *given != lsn) {
            operator.report(&format!(
                "ignoring --from-clone={given}: the clone's timeline forks at {lsn}"
            ));
        }
        Ok(())
    }

    /// Withdraws the proof if another subscriber has started at the same LSN.
    pub(super) async fn compare_with_roster(
        &self,
        start: &mut CloneStart,
        own_id: Option<&str>,
        operator: &dyn Operator,
    ) -> Result<(), Stop> {
        let mut others = fan_out::roster(self.config).read().await?;
        others.retain(|one| own_id != Some(one.id.as_str()));
        let next_xid = fan_out::read_next_xid(self.subscriber).await?;
        if has_twin(&others, start.lsn, next_xid)? && start.is_proven {
            start.is_proven = false;
            operator.report(
                "the clone's position cannot be proven: a subscriber has started there before, \
                 and this may be that server or a copy of it",
            );
        }
        Ok(())
    }
}

/// Whether one of `others` started at `lsn`. Fails if this server has come as far as such a
/// subscriber had when it left. A new restore of the same backup has used fewer transaction IDs.
fn has_twin(others: &[Subscriber], lsn: Lsn, next_xid: i64) -> Result<bool, Stop> {
    let twins = || others.iter().filter(|one| one.clone_lsn == Some(lsn.0));
    if !twins().any(|one| one.leaving_xid.is_some_and(|xid| xid <= next_xid)) {
        return Ok(twins().next().is_some());
    }
    let message = "the clone has followed this stream before";
    Err(Stop::new(StopKind::Usage, message)
        .detail(format!(
            "It joined at {lsn}, and applied later transactions until a teardown. They would be \
             applied again."
        ))
        .hint("Take a new clone of the publisher."))
}

/// The position that an earlier setup has stored. The option cannot move it.
pub(super) fn continue_from(stored: CloneStart, given: Option<Lsn>) -> Result<CloneStart, Stop> {
    if stored.is_proven || given.is_none_or(|given| given == stored.lsn) {
        return Ok(stored);
    }
    let message = format!("an earlier setup has stored position {}", stored.lsn);
    Err(Stop::new(StopKind::Usage, message).hint(
        "To keep it, run \"walbraid setup --from-clone\" without an LSN. If it is wrong, run \
         \"walbraid teardown\", and start again with a new clone.",
    ))
}

#[cfg(test)]
mod tests {
    use walbraid_subscriber::store::clones::CloneLsnSource;

    use super::*;

    #[test]
    fn a_repeated_setup_never_moves_the_position() {
        for (is_proven, given, is_accepted) in [
            (false, None, true),
            (false, Some(7), true),
            (false, Some(8), false),
            (true, Some(8), true),
        ] {
            let stored = CloneStart {
                lsn: Lsn(7),
                source: CloneLsnSource::Option,
                is_proven,
            };
            let start = continue_from(stored, given.map(Lsn)).ok();
            assert_eq!(start, is_accepted.then_some(stored), "{given:?}");
        }
    }

    #[test]
    fn a_subscriber_with_the_same_start_casts_doubt_or_forbids_the_join() {
        for (case, clone_lsn, leaving_xid, expected) in [
            ("no clone", None, None, Some(false)),
            ("another start", Some(8), Some(90), Some(false)),
            ("present, or nothing applied", Some(7), None, Some(true)),
            ("new restore", Some(7), Some(101), Some(true)),
            ("followed", Some(7), Some(100), None),
        ] {
            let mut entry = Subscriber::default();
            (entry.clone_lsn, entry.leaving_xid) = (clone_lsn, leaving_xid);
            assert_eq!(has_twin(&[entry], Lsn(7), 100).ok(), expected, "{case}");
        }
    }
}

//! Refuses parts (the records of a transaction) that this version cannot apply.

use walbraid_schemas::envelope::{LinkKind, Part};
use walbraid_schemas::error::{Stop, StopKind};

/// Returns the error with which the lane must stop, if the part is malformed or unsupported.
pub(super) fn find_refusal(part: &Part) -> Option<Stop> {
    let at = part.commit_lsn;
    let (what, is_prepared) = match part.kind {
        LinkKind::Transaction | LinkKind::Message => return None,
        // The consumer has applied the schema change, and sends it empty so that no gap appears.
        LinkKind::Ddl
            if part.changes.is_empty() && part.fragment.is_none() && part.gid.is_none() =>
        {
            return None;
        }
        LinkKind::Prepare => ("a PREPARE TRANSACTION", true),
        LinkKind::CommitPrepared => ("a COMMIT PREPARED", true),
        LinkKind::RollbackPrepared => ("a ROLLBACK PREPARED", true),
        LinkKind::Ddl => ("a schema change", false),
    };
    if !is_prepared {
        let message = format!("the topic contains {what} at {at}, which this version cannot apply");
        let stop = Stop::new(StopKind::Undecodable, message);
        return Some(stop.hint("Upgrade the consumer to the producer's version."));
    }
    let is_complete = part.kind == LinkKind::Prepare || (part.number == 0 && part.last);
    let has_ids = part.gid.is_some() && part.xid != 0;
    if has_ids && is_complete {
        return None;
    }
    let message = format!("the topic contains {what} at {at} that cannot be read");
    let detail = match has_ids {
        true => "A single record was expected.",
        false => "The gid or xid is missing.",
    };
    Some(Stop::new(StopKind::Undecodable, message).detail(detail))
}

//! Tracks whether the records' mappings to the subscriber's tables are still current.
//!
//! A record is mapped when it is read. If a table changes afterwards, the old mapping may cause no
//! error, yet cut values to a column's former width. So after `Event::TablesChanged`, no outdated
//! unit is sent. The units that were already sent may commit, and then a takeover reads the rest
//! from the topic again. A sent unit that needs a retry is read again too.

use walbraid_schemas::lsn::Lsn;

use super::coordinator::CommitCoordinator;

#[derive(Debug, Default)]
pub(super) struct MappingTrust {
    /// A change that was not sent to a worker yet was mapped to an outdated table definition.
    is_outdated: bool,
    /// The units up to this commit LSN were formed with mappings that are now outdated.
    outdated_until: Lsn,
    /// The commit LSN of the last transaction whose failure made the engine reread the catalog.
    reread_for: Option<Lsn>,
    /// The pending takeover must map all tables again: an unnoticed change may explain a failure.
    distrusts_all: bool,
}

impl MappingTrust {
    /// Marks the mappings of all records read so far as outdated. `has_waiting_changes` is true if
    /// some of their changes are not in a unit yet.
    pub(super) fn outdate(&mut self, has_waiting_changes: bool, units: &CommitCoordinator) {
        self.is_outdated |= has_waiting_changes;
        if let Some(newest) = units.newest().and_then(|one| one.unit.transactions.last()) {
            self.outdated_until = newest.commit_lsn;
        }
    }

    /// Whether to reread the topic now: an unsent change is outdated, and no worker has the head.
    pub(super) fn needs_reread(&mut self, units: &CommitCoordinator) -> bool {
        let unsent = units.oldest_unsent();
        self.is_outdated |= unsent.is_some_and(|next| next.commit_lsn <= self.outdated_until);
        self.is_outdated && units.head().is_none_or(|head| !head.is_sent())
    }

    /// Notes that the whole catalog is read again, because this transaction has failed.
    pub(super) fn distrust_all(&mut self, commit_lsn: Lsn) {
        self.reread_for = Some(commit_lsn);
        self.distrusts_all = true;
    }

    pub(super) fn was_reread_for(&self, commit_lsn: Lsn) -> bool {
        self.reread_for == Some(commit_lsn)
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(super) fn distrusts_all(&self) -> bool {
        self.distrusts_all
    }

    /// Trusts the new mappings after a takeover. `reread_for` stays, so that the same failure stops
    /// the lane the next time.
    pub(super) fn restart(&mut self) {
        *self = Self {
            reread_for: self.reread_for,
            ..Self::default()
        };
    }
}

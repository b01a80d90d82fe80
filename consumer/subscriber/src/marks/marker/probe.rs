//! Finds out whether a periodic save has anything to do, without borrowing the tracker.

use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use super::MarkTracker;
use crate::store::marks::{self, Mark};

/// Compares the stored marks with those that a tracker has reported.
pub struct MarkProbe {
    stream: String,
    /// `None` if the tracker needs a save whatever is stored.
    reported: Option<Vec<Mark>>,
}

impl MarkProbe {
    /// The probe for the tracker's current state.
    pub fn new(tracker: &MarkTracker) -> Self {
        let queues = [&tracker.to_add, &tracker.to_remove, &tracker.to_keep];
        let has_work = !tracker.is_loaded
            || tracker.needs_save
            || tracker.baseline_changed
            || queues.iter().any(|queue| !queue.is_empty())
            || (tracker.is_leader && tracker.is_list_due());
        Self {
            stream: tracker.stream.clone(),
            reported: (!has_work).then(|| tracker.reported.clone()),
        }
    }

    /// Whether [`MarkTracker::save`] should be called.
    pub async fn needs_save(&self, sql: &Sql) -> Result<bool, Failure> {
        match &self.reported {
            Some(reported) => Ok(marks::select(sql, &self.stream).await? != *reported),
            None => Ok(true),
        }
    }
}

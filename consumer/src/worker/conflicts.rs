//! Reports a worker's conflicts to the metrics, the log and the side session.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use walbraid_apply::resolution::{ConflictType, Resolved};
use walbraid_apply::worker::{Reply, Summary};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_wire::ServerError;

/// The SQLSTATEs of the INFO messages of `walbraid.resolve`.
const RESOLVED: &str = "WB011";
const UNRESOLVED: &str = "WB012";

/// A worker logs each type of conflict on a table at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ConflictReporter {
    pub(super) inbox: ConflictInbox,
    logged: HashMap<(String, ConflictType), Instant>,
}

impl ConflictReporter {
    pub(super) fn new(inbox: ConflictInbox) -> Self {
        Self {
            inbox,
            logged: HashMap::new(),
        }
    }

    /// Converts a resolved conflict's notice to a reply. Passes an unresolved one to the inbox.
    pub(super) fn notice(&self, notice: ServerError) -> Option<Reply> {
        match notice.sqlstate.code() {
            RESOLVED => Resolved::parse(&notice.message)
                .map(Box::new)
                .map(Reply::Resolved),
            UNRESOLVED => {
                let record = notice.detail?;
                let fields: serde_json::Value = serde_json::from_str(&record).ok()?;
                let commit_lsn = fields["remote_commit_lsn"].as_str()?.parse().ok()?;
                self.inbox
                    .unresolved(commit_lsn, ConflictType::named(&notice.message)?, record);
                None
            }
            _ => None,
        }
    }

    pub(super) fn report(&mut self, summary: &Summary, stream: &str, metrics: &LaneMetrics) {
        let counts = &summary.counts;
        if counts.missing() > 0 {
            metrics
                .conflicts(ConflictType::UpdateMissing)
                .inc_by(counts.missing_updates);
            metrics
                .conflicts(ConflictType::DeleteMissing)
                .inc_by(counts.missing_deletes);
            summary
                .missing_rows
                .iter()
                .for_each(|row| self.inbox.missing(row));
        }
        for (relation, resolved, count) in &summary.resolved {
            metrics.conflicts(resolved.conflict).inc_by(*count);
            if resolved.conflict == ConflictType::DeleteMissing {
                metrics.missing_deletes.inc_by(*count);
            } else if resolved.conflict.is_missing_row() {
                metrics.missing_updates.inc_by(*count);
            }
            self.log(stream, relation, resolved);
        }
    }

    fn log(&mut self, stream: &str, relation: &str, resolved: &Resolved) {
        let key = (relation.to_owned(), resolved.conflict);
        if self
            .logged
            .get(&key)
            .is_some_and(|at| at.elapsed() < LOG_INTERVAL)
        {
            return;
        }
        self.logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        self.logged.insert(key, Instant::now());
        let message = format!(
            "conflict detected on relation \"{relation}\": conflict={}, resolution={}: the remote \
             change was {}",
            resolved.conflict.name(),
            resolved.resolution.name(),
            if resolved.applied {
                "applied"
            } else {
                "skipped"
            }
        );
        match &resolved.note {
            Some(detail) => {
                tracing::warn!(event = "conflict_resolved", stream, detail, "{message}");
            }
            None => tracing::info!(event = "conflict_resolved", stream, "{message}"),
        }
    }
}

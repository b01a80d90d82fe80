//! The progress of an index that the consumer builds beside the stream.

use std::fmt;

use serde_json::{Value, json};
use walbraid_consumer::table_sync::index_builds::PendingIndex;
use walbraid_schemas::Stop;

use crate::servers::session::Session;

/// Every role sees the locks, but only some see another role's progress.
const PROGRESS: &str = "
SELECT pg_blocking_pids($1), phase,
       CASE WHEN starts_with(phase, 'waiting') THEN NULL
            WHEN tuples_total > 0 THEN 100 * tuples_done / tuples_total
            WHEN blocks_total > 0 THEN 100 * blocks_done / blocks_total END
FROM (SELECT) one LEFT JOIN pg_stat_progress_create_index ON pid = $1";

/// A pending index. It is displayed as a sentence that starts with "index".
pub struct IndexProgress {
    pending: PendingIndex,
    /// The processes whose locks or snapshots the build waits for. A prepared transaction is 0.
    blockers: Vec<i32>,
    phase: Option<String>,
    /// The progress within the phase.
    percent: Option<i64>,
}

impl IndexProgress {
    pub(super) async fn read(subscriber: &Session, pending: PendingIndex) -> Result<Self, Stop> {
        let (mut blockers, mut phase, mut percent) = (Vec::new(), None, None);
        if let Some(pid) = pending.pid {
            let row = subscriber.fetch_one(PROGRESS, &[&pid]).await?;
            (blockers, phase, percent) = (row.get(0), row.get(1), row.get(2));
        }
        Ok(Self {
            pending,
            blockers,
            phase,
            percent,
        })
    }

    pub fn to_json(&self) -> Value {
        json!({
            "index": self.pending.build.index.to_string(),
            "table": self.pending.build.table.to_string(),
            "pid": self.pending.pid,
            "phase": self.phase,
            "percent": self.percent,
            "blocked_by": self.blockers,
        })
    }
}

impl fmt::Display for IndexProgress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (pending, build) = (&self.pending, &self.pending.build);
        write!(formatter, "index {} on {} ", build.index, build.table)?;
        let Some(pid) = pending.pid else {
            return formatter.write_str(if pending.is_due {
                "has yet to be built"
            } else {
                "is built once its table is copied"
            });
        };
        write!(formatter, "is being built (pid {pid} on the subscriber)")?;
        if let Some(phase) = &self.phase {
            write!(formatter, ": {phase}")?;
        }
        if let Some(percent) = self.percent {
            write!(formatter, ", {percent} %")?;
        }
        let name = |pid: &i32| match pid {
            0 => "a prepared transaction".to_owned(),
            pid => format!("the transaction of pid {pid}"),
        };
        if !self.blockers.is_empty() {
            let names = Vec::from_iter(self.blockers.iter().map(name)).join(", ");
            write!(formatter, "; it waits for {names}")?;
        }
        Ok(())
    }
}

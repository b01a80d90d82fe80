//! The schema change that the consumer is applying, as the subscriber's statistics show it.
//!
//! The statement's text is never read: the same session also writes rows.

use std::fmt;

use serde_json::{Value, json};
use tokio_postgres::Row;
use walbraid_consumer::ddl::SESSION_PURPOSE;
use walbraid_schemas::Stop;

use crate::session::{OrStop, Session};

/// Every role sees the locks, but only some see another role's times and progress.
const RUNNING: &str = "
SELECT lane, a.pid, (extract(epoch FROM clock_timestamp() - xact_start) * 1000)::int8 AS elapsed_ms,
       pg_blocking_pids(a.pid) AS blockers, nullif(p.relid, 0)::regclass::text AS relation, phase,
       CASE WHEN tuples_total > 0 THEN 100 * tuples_done / tuples_total
            WHEN blocks_total > 0 THEN 100 * blocks_done / blocks_total END AS percent
FROM walbraid.lanes l
JOIN pg_stat_activity a ON application_name = concat_ws(' ', 'walbraid', stream, lane, $2::text)
LEFT JOIN pg_stat_progress_create_index p ON p.pid = a.pid
WHERE stream = $1 AND a.datname = current_database()
  AND coalesce(backend_type, 'client backend') = 'client backend'
  AND a.pid IN (SELECT pid FROM pg_locks WHERE locktype = 'virtualxid')
ORDER BY xact_start LIMIT 1";

/// An open transaction with schema changes.
pub struct RunningSchemaChange {
    lane: i32,
    pid: i32,
    elapsed_ms: Option<i64>,
    /// The processes whose locks it waits for. A prepared transaction is 0.
    blockers: Vec<i32>,
    index_build: Option<IndexBuild>,
}

struct IndexBuild {
    table: String,
    phase: String,
    /// The progress within the phase.
    percent: Option<i64>,
}

impl RunningSchemaChange {
    pub async fn read(subscriber: &Session, stream: &str) -> Result<Option<Self>, Stop> {
        let found = subscriber
            .query_opt(RUNNING, &[&stream, &SESSION_PURPOSE])
            .await;
        Ok(found.or_stop("subscriber")?.as_ref().map(Self::from_row))
    }

    fn from_row(row: &Row) -> Self {
        let table: Option<String> = row.get("relation");
        let build = |(table, phase)| IndexBuild {
            table,
            phase,
            percent: row.get("percent"),
        };
        Self {
            lane: row.get("lane"),
            pid: row.get("pid"),
            elapsed_ms: row.get("elapsed_ms"),
            blockers: row.get("blockers"),
            index_build: table.zip(row.get("phase")).map(build),
        }
    }

    pub fn to_json(&self) -> Value {
        let build = |one: &IndexBuild| {
            json!({
                "table": one.table,
                "phase": one.phase,
                "percent": one.percent,
            })
        };
        json!({
            "lane": self.lane,
            "pid": self.pid,
            "elapsed_ms": self.elapsed_ms,
            "blocked_by": self.blockers,
            "index_build": self.index_build.as_ref().map(build),
        })
    }
}

impl fmt::Display for RunningSchemaChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a schema change is being applied")?;
        if let Some(elapsed_ms) = self.elapsed_ms {
            write!(formatter, " for {} s", elapsed_ms / 1000)?;
        }
        write!(formatter, " (pid {} on the subscriber)", self.pid)?;
        if let Some(build) = &self.index_build {
            write!(formatter, ": index on {}, {}", build.table, build.phase)?;
            if let Some(percent) = build.percent {
                write!(formatter, ", {percent} %")?;
            }
        }
        let name = |pid: &i32| match pid {
            0 => "a prepared transaction".to_owned(),
            pid => format!("pid {pid}"),
        };
        if !self.blockers.is_empty() {
            let names = Vec::from_iter(self.blockers.iter().map(name)).join(", ");
            write!(formatter, "; it waits for a lock of {names}")?;
        }
        Ok(())
    }
}

//! The schema change that the consumer is applying, as the subscriber's statistics show it.
//!
//! The statement's text is never read: the same session also writes rows.

use std::fmt;

use serde_json::{Value, json};
use walbraid_consumer::ddl::SESSION_PURPOSE;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::lanes::sessions::{self, IndexBuild, OpenTransaction};

use crate::servers::session::{OrStop, Session};

/// An open transaction with schema changes.
pub struct RunningSchemaChange(OpenTransaction);

impl RunningSchemaChange {
    pub async fn read(subscriber: &Session, stream: &str) -> Result<Option<Self>, Stop> {
        let found = sessions::find_open_transaction(subscriber, stream, SESSION_PURPOSE).await;
        Ok(found.or_stop("subscriber")?.map(Self))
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
            "lane": self.0.lane,
            "pid": self.0.pid,
            "elapsed_ms": self.0.elapsed_ms,
            "blocked_by": self.0.blockers,
            "index_build": self.0.index_build.as_ref().map(build),
        })
    }
}

impl fmt::Display for RunningSchemaChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a schema change is being applied")?;
        if let Some(elapsed_ms) = self.0.elapsed_ms {
            write!(formatter, " for {} s", elapsed_ms / 1000)?;
        }
        write!(formatter, " (pid {} on the subscriber)", self.0.pid)?;
        if let Some(build) = &self.0.index_build {
            write!(formatter, ": index on {}, {}", build.table, build.phase)?;
            if let Some(percent) = build.percent {
                write!(formatter, ", {percent} %")?;
            }
        }
        let name = |pid: &i32| match pid {
            0 => "a prepared transaction".to_owned(),
            pid => format!("pid {pid}"),
        };
        if !self.0.blockers.is_empty() {
            let names = Vec::from_iter(self.0.blockers.iter().map(name)).join(", ");
            write!(formatter, "; it waits for a lock of {names}")?;
        }
        Ok(())
    }
}

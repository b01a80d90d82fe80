//! The open transaction of a lane's session, as the server's statistics show it.

use tokio_postgres::{Client, Error, Row};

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

/// An open transaction of a lane.
pub struct OpenTransaction {
    pub lane: i32,
    pub pid: i32,
    pub elapsed_ms: Option<i64>,
    /// The processes whose locks it waits for. A prepared transaction is 0.
    pub blockers: Vec<i32>,
    pub index_build: Option<IndexBuild>,
}

/// The index build that a transaction runs.
pub struct IndexBuild {
    pub table: String,
    pub phase: String,
    /// The progress within the phase.
    pub percent: Option<i64>,
}

/// The oldest open transaction among the stream's sessions of this purpose.
pub async fn find_open_transaction(
    client: &Client,
    stream: &str,
    purpose: &str,
) -> Result<Option<OpenTransaction>, Error> {
    let found = client.query_opt(RUNNING, &[&stream, &purpose]).await?;
    Ok(found.as_ref().map(read_row))
}

fn read_row(row: &Row) -> OpenTransaction {
    let table: Option<String> = row.get("relation");
    let build = |(table, phase)| IndexBuild {
        table,
        phase,
        percent: row.get("percent"),
    };
    OpenTransaction {
        lane: row.get("lane"),
        pid: row.get("pid"),
        elapsed_ms: row.get("elapsed_ms"),
        blockers: row.get("blockers"),
        index_build: table.zip(row.get("phase")).map(build),
    }
}

//! Ends the runs that continue on the publisher after their jobs have been deactivated.
//!
//! Unless it uses background workers, pg_cron only closes the connection of such a run. The backend
//! then finishes its command, and commits.

use std::time::Duration;

use walbraid_schemas::Stop;

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::extensions::jobs::JobTable;
use crate::servers::script::{attempt, do_block};
use crate::servers::session::Session;
use crate::stream::stream_state::poll_within;

/// The time for a run to exit. It includes the second in which pg_cron ends its own workers.
const EXIT_TIME_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(250);

/// The backends of runs that belong to no active job. A job can change its application's name, so
/// its logged run identifies it too.
const LEFT_RUNS: &str = "
SELECT pid FROM pg_stat_activity
WHERE datname = current_database() AND ('pg_cron' IN (application_name, backend_type) OR pid IN (
        SELECT pid FROM pg_stat_activity JOIN cron.job_run_details ON job_pid = pid
        WHERE start_time >= backend_start - interval '1 s'))
    AND NOT EXISTS (SELECT FROM cron.job WHERE active AND username = usename
        AND (state IS NULL OR starts_with(command, query)))";

/// Rolls back the runs that the role may end, and returns an obstacle for each other one. A run
/// that has just committed is not among them, so a search for writes must follow.
pub(in crate::command::cutover) async fn end_runs(
    publisher: &Session,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let jobs = JobTable::read(publisher).await?;
    if !jobs.is_some_and(|table| table.is_readable) {
        return Ok(Vec::new());
    }
    let end = attempt("PERFORM pg_terminate_backend(run);", "NULL;");
    let end = do_block(&format!(
        "DECLARE run int; BEGIN FOR run IN {LEFT_RUNS} LOOP {end} END LOOP; END;"
    ));
    let mut left = Vec::new();
    poll_within(EXIT_TIME_MAX, POLL, async || {
        publisher.run(&end).await?;
        left = publisher.fetch_all(LEFT_RUNS, &[]).await?;
        Ok(left.is_empty().then_some(()))
    })
    .await?;
    let pids = left.iter().map(|row| row.get("pid"));
    Ok(pids.map(describe_run).collect())
}

fn describe_run(pid: i32) -> CutoverObstacle {
    let text = format!(
        "a pg_cron job still runs on the publisher, and could commit after the cutover. Let it \
         end, or run SELECT pg_terminate_backend({pid}) there as an administrator."
    );
    CutoverObstacle::new(ObstacleKind::Job, "running", text)
}

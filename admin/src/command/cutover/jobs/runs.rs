//! Ends the runs that continue on the publisher after their jobs have been deactivated.

use walbraid_schemas::Stop;

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::extensions::jobs::JobTable;
use crate::servers::script::{attempt, do_block};
use crate::servers::session::Session;

/// A job can change its application's name, so its logged run identifies it too.
const LEFT_RUNS: &str = "
SELECT pid FROM pg_stat_activity a
WHERE datname = current_database() AND ('pg_cron' IN (application_name, backend_type) OR EXISTS (
        SELECT FROM cron.job_run_details
        WHERE job_pid = pid AND start_time >= backend_start - interval '1 s'))
    AND NOT EXISTS (SELECT FROM cron.job WHERE active AND username = usename
        AND (state IS NULL OR starts_with(command, query)))";

/// Rolls back the runs that the role may end.
pub(super) async fn end_runs(publisher: &Session) -> Result<(), Stop> {
    let end = attempt("PERFORM pg_terminate_backend(run, 5000);", "NULL;");
    let body = format!("DECLARE run int; BEGIN FOR run IN {LEFT_RUNS} LOOP {end} END LOOP; END;");
    publisher.run(&do_block(&body)).await
}

/// One obstacle for each run that is left. A drain must follow, for those that have just committed.
pub(in crate::command::cutover) async fn find_obstacles(
    publisher: &Session,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let mut found = Vec::new();
    if JobTable::read(publisher)
        .await?
        .is_some_and(|table| table.is_readable)
    {
        for row in publisher.fetch_all(LEFT_RUNS, &[]).await? {
            let pid: i32 = row.get("pid");
            let text = format!(
                "a pg_cron job still runs on the publisher, and could commit after the cutover. \
                 Let it end, or run SELECT pg_terminate_backend({pid}) there as an administrator."
            );
            found.push(CutoverObstacle::new(ObstacleKind::Job, "running", text));
        }
    }
    Ok(found)
}

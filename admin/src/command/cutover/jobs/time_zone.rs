//! Compares the time zones in which both servers' pg_cron reads its schedules.

use tokio_postgres::error::SqlState;
use walbraid_schemas::Stop;

use super::plan::JobMove;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::{OrStop, Session};

/// Before version 1.5, pg_cron lacks the setting, and uses GMT.
const SELECT_ZONE: &str = "SELECT regexp_replace(
    coalesce(current_setting('cron.timezone', true), 'GMT'), '^(Etc/)?(UTC|GMT)$', 'GMT', 'i'
) AS zone";

const UNREADABLE: &str = "walbraid's role may not read cron.timezone, which decides when the jobs \
    run. As an administrator, compare SHOW cron.timezone on both servers. If they agree, accept \
    this.";

/// An obstacle if a job could run at another time of day after its move.
pub(super) async fn compare_zones(
    publisher: &Session,
    subscriber: &Session,
    moves: &[JobMove],
) -> Result<Option<CutoverObstacle>, Stop> {
    let is_affected = |one: &JobMove| depends_on_zone(&one.source.definition.schedule);
    if !moves.iter().any(is_affected) {
        return Ok(None);
    }
    let old = read_zone(publisher).await?;
    let text = match old.zip(read_zone(subscriber).await?) {
        Some((old, new)) if old.eq_ignore_ascii_case(&new) => return Ok(None),
        Some((old, new)) => format!(
            "pg_cron's jobs would run in time zone {new} instead of {old}. Set cron.timezone on \
             the subscriber, and restart it."
        ),
        None => UNREADABLE.to_owned(),
    };
    Ok(Some(CutoverObstacle::new(
        ObstacleKind::Job,
        "timezone",
        text,
    )))
}

/// `None` if the role lacks `pg_read_all_settings`, which would also show it passwords.
async fn read_zone(server: &Session) -> Result<Option<String>, Stop> {
    match server.query_one(SELECT_ZONE, &[]).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(None),
        row => Ok(Some(row.or_stop(server.server())?.get("zone"))),
    }
}

/// Whether the schedule names hours or days.
fn depends_on_zone(schedule: &str) -> bool {
    match Vec::from_iter(schedule.split_whitespace())[..] {
        [macro_name] => !matches!(macro_name, "@hourly" | "@reboot" | "@restart"),
        // An interval, such as "30 seconds".
        [_, _] => false,
        [_, ref fields @ ..] => fields.iter().any(|field| *field != "*"),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_schedule_with_hours_or_days_depends_on_the_time_zone() {
        for (schedule, expected) in [
            ("* * * * *", false),
            ("*/5  * * * *", false),
            ("30 seconds", false),
            ("@hourly", false),
            ("@daily", true),
            ("0 3 * * *", true),
            ("* * * * 6", true),
        ] {
            assert_eq!(depends_on_zone(schedule), expected, "{schedule}");
        }
    }
}

//! Makes a new node's writes later than the groups that its subscriber has applied.
//!
//! A group's rows share its latest commit time, which is never ahead of the subscriber's clock. No
//! group begins once a second stream is registered. A write with an earlier time could lose to a
//! group's row on the subscriber, and win against the same row elsewhere.

use std::time::{Duration, SystemTime};

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::Rules;
use walbraid_subscriber::store::streams;

use crate::config::Config;
use crate::servers::session::{OrStop, Session};

/// Waits until the publisher's clock has reached the subscriber's present time.
pub(super) async fn await_publisher_clock(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<(), Stop> {
    let settings = &config.consumer.replication.conflicts;
    if !settings.any(Rules::compares_times)
        || (streams::is_last(subscriber, &config.stream).await).or_stop("subscriber")?
    {
        return Ok(());
    }
    let (awaited, now) = (read_clock(subscriber).await?, read_clock(publisher).await?);
    tokio::time::sleep(choose_wait(awaited, now, settings.max_clock_skew)?).await;
    Ok(())
}

async fn read_clock(session: &Session) -> Result<SystemTime, Stop> {
    let row = session.fetch_one("SELECT clock_timestamp()", &[]).await?;
    Ok(row.get(0))
}

fn choose_wait(awaited: SystemTime, now: SystemTime, max_skew: Duration) -> Result<Duration, Stop> {
    let behind = awaited.duration_since(now).unwrap_or_default();
    if behind <= max_skew {
        return Ok(behind);
    }
    let message = format!(
        "the publisher's clock is {:.1} s behind the subscriber's, which is more than \
         \"conflicts.max_clock_skew\"",
        behind.as_secs_f64()
    );
    Err(Stop::new(StopKind::Usage, message)
        .hint("Synchronize the clocks, and repeat setup before the publisher takes writes."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setup_waits_for_a_clock_that_is_behind_by_no_more_than_the_allowed_skew() {
        let seconds = Duration::from_secs;
        let at = |second| SystemTime::UNIX_EPOCH + seconds(second);
        for (now, wait) in [(99, Some(0)), (10, Some(0)), (5, Some(5)), (4, None)] {
            let chosen = choose_wait(at(10), at(now), seconds(5));
            assert_eq!(chosen.ok(), wait.map(seconds), "{now}");
        }
    }
}

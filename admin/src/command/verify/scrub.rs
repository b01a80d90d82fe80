//! The scrub: compares the rows in the background, in slices of about a second.
//!
//! A slice screens ranges of keys without pausing the consumer, and compares those that differ
//! again at one LSN. If one still differs, a second slice confirms that before the table is marked.
//! The scrub writes only to schema `walbraid`, and holds no session between slices. A lease there
//! gives each slice to one of the stream's consumers.

mod guard;
mod listing;
mod range;
mod slice;
mod table;

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_schemas::Stop;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::scrubs::{self, ScrubRecord, SliceEnd};
use walbraid_subscriber::store::table_sync::read_unready_progress;

use self::listing::TableListing;
use self::slice::ScrubSlice;
use self::table::TableEffort;
use super::align::ServerPair;
use crate::config::Config;
use crate::operator::options::diagnosis::VerifyArgs;
use crate::servers::session::{self, Session};
use crate::servers::subscriber::scrub::ScrubReport;
use crate::stream::lifecycle::{StreamPhase, read_stored_phase};

/// The `application_name` of the sessions. With that of `verify`, an idle producer would write a
/// heartbeat at every interval.
const APPLICATION: &str = "walbraid scrub";
/// A slice counts as at least this long, which keeps the consumer's pauses rare.
const WORK_MIN: Duration = Duration::from_millis(600);
/// A slice is canceled after this time, and another process may take the next.
const LEASE: Duration = Duration::from_secs(40);
/// A stream that lags by more than this cannot be compared.
const ALIGNMENT_TIME_MAX: Duration = Duration::from_secs(3);
/// The time for a mark to arrive that explains a difference.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(3);
/// The metrics are refreshed at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Bounds the pause after a slice that has mostly waited for a server.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Compares rows until the future is dropped. `consumer.scrub_percent` must be above zero.
pub async fn scrub_rows(config: &Config, show: impl Fn(&ScrubReport, &[Mark])) -> ! {
    let mut monitor = ScrubMonitor {
        config,
        memory: ScrubMemory::default(),
        due_at: Instant::now() + choose_pause(Duration::ZERO, config.scrub_percent) / 3,
        delay: Duration::ZERO,
    };
    loop {
        match timeout(2 * LEASE, Box::pin(monitor.run_round(&show))).await {
            Ok(Ok(())) => {}
            // The consumer itself reports a subscriber that it cannot use.
            Ok(Err(stop)) => tracing::debug!("could not scrub: {stop}"),
            Err(_) => tracing::debug!("could not scrub: no answer"),
        }
        let left = monitor.due_at.checked_duration_since(Instant::now());
        let pause = left.unwrap_or_else(|| choose_pause(Duration::ZERO, config.scrub_percent));
        sleep(pause.min(SLEEP_MAX)).await;
    }
}

/// The pause after which `work` has taken its share of the time.
fn choose_pause(work: Duration, percent: u32) -> Duration {
    (work.max(WORK_MIN) * (100 - percent) / percent).min(PAUSE_MAX)
}

/// The facts that a process keeps between its slices. Losing them costs only time.
#[derive(Default)]
struct ScrubMemory {
    listing: TableListing,
    /// By the table's OID on the subscriber.
    efforts: HashMap<u32, TableEffort>,
}

struct ScrubMonitor<'a> {
    config: &'a Config,
    memory: ScrubMemory,
    due_at: Instant,
    /// The part of the current slice's time that was no work.
    delay: Duration,
}

impl ScrubMonitor<'_> {
    async fn run_round(&mut self, show: impl Fn(&ScrubReport, &[Mark])) -> Result<(), Stop> {
        let config = self.config;
        let began = Instant::now();
        let subscriber = session::subscriber(config, APPLICATION).await?;
        subscriber.run(super::align::CONTROL).await?;
        if began >= self.due_at
            && walbraid_subscriber::store::schema::is_installed(&subscriber).await?
            && let Some(record) = scrubs::claim_slice(&subscriber, &config.stream, LEASE).await?
        {
            let end = timeout(LEASE, Box::pin(self.run_slice(&subscriber, &record))).await;
            let end = end.unwrap_or_else(|_| Err(session::describe_silence("a server", LEASE)));
            let end = end.unwrap_or_else(|stop| SliceEnd {
                is_on_course: false,
                rest_reason: Some(stop.message),
            });
            let work = began
                .elapsed()
                .saturating_sub(std::mem::take(&mut self.delay));
            let pause = choose_pause(work, config.scrub_percent);
            tracing::debug!(?work, ?end, "a slice of the scrub has ended");
            scrubs::release_slice(&subscriber, &config.stream, end, pause).await?;
            self.due_at = Instant::now() + pause;
        }
        let marks = marks::read(&subscriber, &config.stream).await?;
        show(&ScrubReport::read(config, &subscriber).await?, &marks);
        Ok(())
    }

    async fn run_slice(
        &mut self,
        subscriber: &Session,
        record: &ScrubRecord,
    ) -> Result<SliceEnd, Stop> {
        if let Some(reason) = find_rest_reason(self.config, subscriber).await? {
            return Ok(SliceEnd {
                is_on_course: true,
                rest_reason: Some(reason.to_owned()),
            });
        }
        let options = VerifyArgs {
            jobs: 1,
            timeout: ALIGNMENT_TIME_MAX,
            ..VerifyArgs::default()
        };
        let pair = Box::pin(ServerPair::connect(
            self.config,
            APPLICATION,
            &options,
            None,
        ))
        .await?;
        if pair.read_standstill().await?.is_some() {
            return Ok(SliceEnd {
                is_on_course: false,
                rest_reason: Some("the stream is not running".to_owned()),
            });
        }
        let mut slice = Box::pin(ScrubSlice::open(&pair, &mut self.memory, record.pass)).await?;
        let suspects = Box::pin(slice.find_suspects()).await;
        let mut is_on_course = Box::pin(slice.store_results()).await?;
        let mut rest_reason = suspects.as_ref().err().map(|stop| stop.message.clone());
        if let Ok(suspects) = suspects
            && !suspects.is_empty()
        {
            self.delay = CONFIRMATION_DELAY;
            sleep(CONFIRMATION_DELAY).await;
            let stamps = listing::read_stamps(&pair, &suspects).await?;
            self.memory.listing.expire();
            let pass = scrubs::read(subscriber, &self.config.stream).await?.pass;
            let mut slice = Box::pin(ScrubSlice::open(&pair, &mut self.memory, pass)).await?;
            rest_reason = Box::pin(slice.confirm_suspects(stamps))
                .await
                .err()
                .map(|stop| stop.message);
            // A cutover may have ended meanwhile.
            if find_rest_reason(self.config, subscriber).await?.is_none() {
                is_on_course |= Box::pin(slice.store_results()).await?;
            }
        }
        Ok(SliceEnd {
            is_on_course,
            rest_reason,
        })
    }
}

/// Why the servers may differ by design, or cannot be compared at all.
async fn find_rest_reason(
    config: &Config,
    subscriber: &Session,
) -> Result<Option<&'static str>, Stop> {
    Ok(Some(if !config.sides.publisher {
        "rows are not compared, because the consumer has no \"publisher.url\""
    } else if config.consumer.replication.is_delayed() {
        "the rows of a delayed subscriber are not compared"
    } else if config.consumer.replication.may_be_two_way() {
        "the rows of a two-way stream are not compared"
    } else if scrubs::read(subscriber, &config.stream).await?.is_cut_over {
        "the stream was cut over; if the applications did not move, run setup again"
    } else if !matches!(
        Box::pin(read_stored_phase(config, subscriber)).await?,
        StreamPhase::Active
    ) {
        "the stream is being set up or switched, or has ended"
    } else if is_copying(config, subscriber).await? {
        "tables are being copied"
    } else {
        return Ok(None);
    }))
}

/// The copy of an excluded table is never finished.
async fn is_copying(config: &Config, subscriber: &Session) -> Result<bool, Stop> {
    let copies = read_unready_progress(subscriber, &config.stream).await?;
    let options = &config.consumer.replication;
    Ok(copies
        .iter()
        .any(|one| !options.excludes(&one.table.schema, &one.table.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_keeps_the_share_of_time() {
        for (work_ms, percent, pause_ms) in [
            (1000, 2, 49_000),
            (5, 2, 29_400),
            (2000, 50, 2000),
            (40_000, 1, 600_000),
        ] {
            assert_eq!(
                choose_pause(Duration::from_millis(work_ms), percent).as_millis(),
                pause_ms
            );
        }
    }
}

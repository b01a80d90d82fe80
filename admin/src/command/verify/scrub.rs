//! The scrub: compares the rows in the background, in slices of about a second.
//!
//! A slice screens ranges of keys without pausing the consumer, and compares those that differ
//! again at one LSN. If one still differs, a second slice confirms that before the table is marked.
//! A table whose keys do not follow its pages is read whole at one LSN, which takes a longer slice.
//! The scrub writes only to schema `walbraid`, and holds no session between slices. A lease there
//! gives each slice to one of the stream's consumers.

mod guard;
mod listing;
mod method;
mod range;
mod slice;
mod table;

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_schemas::Stop;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::scrubs::{self, ScrubRecord, SliceEnd, SlicePause};

use self::guard::{SILENCE_MAX, SliceClock};
use self::listing::TableListing;
use self::method::TableEffort;
use self::slice::ScrubSlice;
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
/// Another process may take the next slice if this one has not extended its lease for this long.
const LEASE: Duration = Duration::from_secs(40);
/// A stream that lags by more than this cannot be compared.
const ALIGNMENT_TIME_MAX: Duration = Duration::from_secs(60);
/// The time for a mark to arrive that explains a difference.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(3);
/// The metrics are refreshed at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Bounds the pause after a long slice, so that the other tables do not wait for hours.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Compares rows until the future is dropped. `consumer.scrub_percent` must be above zero.
pub async fn scrub_rows(config: &Config, show: impl Fn(&ScrubReport, &[Mark])) -> ! {
    let mut monitor = ScrubMonitor {
        config,
        memory: ScrubMemory::default(),
        due_at: Instant::now() + choose_pause(Duration::ZERO, config.scrub_percent) / 3,
    };
    loop {
        // The consumer itself reports a subscriber that it cannot use.
        if let Err(stop) = Box::pin(monitor.run_round(&show)).await {
            tracing::debug!("could not scrub: {stop}");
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

/// The pauses after a slice. Where [`PAUSE_MAX`] cuts the pause for a whole read short, half of the
/// share makes up for the rest, and the slices get the other half meanwhile.
fn plan_pauses(
    duration: Duration,
    clock: &SliceClock,
    is_whole_deferred: bool,
    percent: u32,
) -> SlicePause {
    let waited = clock.waited.get();
    let work = duration.saturating_sub(waited) * (1 + u32::from(is_whole_deferred));
    let owed = clock.read_whole.get() * (100 - percent) / percent;
    SlicePause {
        // A snapshot that waits for a lagging consumer is open at most half of the time.
        slice: choose_pause(work, percent).max(waited),
        whole: owed + owed.saturating_sub(PAUSE_MAX),
    }
}

/// Fails if `request` takes longer than a server's answer can.
async fn limit_silence<T>(request: impl Future<Output = Result<T, Stop>>) -> Result<T, Stop> {
    let answer = timeout(SILENCE_MAX, Box::pin(request)).await;
    answer.map_err(|_| session::describe_silence("the subscriber", SILENCE_MAX))?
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
}

impl ScrubMonitor<'_> {
    async fn run_round(&mut self, show: impl Fn(&ScrubReport, &[Mark])) -> Result<(), Stop> {
        let config = self.config;
        let stream = &config.stream;
        let began = Instant::now();
        let subscriber = limit_silence(session::subscriber(config, APPLICATION)).await?;
        let report = async || {
            let marks = marks::read(&subscriber, stream).await?;
            show(&ScrubReport::read(config, &subscriber).await?, &marks);
            Ok(())
        };
        let claim = async {
            subscriber.run(super::align::CONTROL).await?;
            if began < self.due_at || !schema::is_installed(&subscriber).await? {
                return Ok(None);
            }
            Ok(scrubs::claim_slice(&subscriber, stream, LEASE).await?)
        };
        if let Some(record) = limit_silence(claim).await? {
            let clock = SliceClock::start();
            let keep_lease = async {
                while clock.measure_overrun() < SILENCE_MAX {
                    sleep(LEASE / 4).await;
                    let extend =
                        async { Ok(scrubs::extend_slice(&subscriber, stream, LEASE).await?) };
                    limit_silence(extend).await?;
                    limit_silence(report()).await?;
                }
                Err(session::describe_silence("a server", SILENCE_MAX))
            };
            let end = tokio::select! {
                end = Box::pin(self.run_slice(&subscriber, &record, &clock)) => end,
                end = keep_lease => end,
            };
            let end = end.unwrap_or_else(|stop| SliceEnd {
                is_exempt: false,
                rest_reason: Some(stop.message),
            });
            let duration = began.elapsed();
            let pause = plan_pauses(
                duration,
                &clock,
                record.is_whole_deferred,
                config.scrub_percent,
            );
            tracing::debug!(?duration, ?end, "a slice of the scrub has ended");
            let release =
                async { Ok(scrubs::release_slice(&subscriber, stream, end, &pause).await?) };
            limit_silence(release).await?;
            self.due_at = Instant::now() + pause.slice;
        }
        limit_silence(report()).await
    }

    async fn run_slice(
        &mut self,
        subscriber: &Session,
        record: &ScrubRecord,
        clock: &SliceClock,
    ) -> Result<SliceEnd, Stop> {
        if let Some(reason) = find_rest_reason(self.config, subscriber).await? {
            return Ok(SliceEnd {
                is_exempt: true,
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
                is_exempt: false,
                rest_reason: Some("the stream is not running".to_owned()),
            });
        }
        let mut slice = Box::pin(ScrubSlice::open(&pair, &mut self.memory, clock, record)).await?;
        let suspects = Box::pin(slice.find_suspects()).await;
        Box::pin(slice.store_results()).await?;
        let mut rest_reason = suspects.as_ref().err().map(|stop| stop.message.clone());
        if let Ok(suspects) = suspects
            && !suspects.is_empty()
        {
            clock.waited.update(|time| time + CONFIRMATION_DELAY);
            sleep(CONFIRMATION_DELAY).await;
            let stamps = listing::read_stamps(&pair, &suspects).await?;
            self.memory.listing.expire();
            let record = scrubs::read(subscriber, &self.config.stream).await?;
            let mut slice =
                Box::pin(ScrubSlice::open(&pair, &mut self.memory, clock, &record)).await?;
            rest_reason = Box::pin(slice.confirm_suspects(stamps))
                .await
                .err()
                .map(|stop| stop.message);
            // A cutover may have ended meanwhile.
            if find_rest_reason(self.config, subscriber).await?.is_none() {
                Box::pin(slice.store_results()).await?;
            }
        }
        Ok(SliceEnd {
            is_exempt: false,
            rest_reason,
        })
    }
}

/// Why the servers may differ by design, or cannot be compared at all.
pub async fn find_rest_reason(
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
    } else {
        return Ok(None);
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pauses_keep_the_share_of_time() {
        for (case, [duration, waited, whole], is_deferred, percent, expected) in [
            ("plain", [1, 0, 0], false, 2, [49, 0]),
            ("short", [0, 0, 0], false, 2, [29, 0]),
            ("half", [2, 0, 0], false, 50, [2, 0]),
            ("silent server", [40, 0, 0], false, 1, [600, 0]),
            ("lag", [51, 50, 0], false, 50, [50, 0]),
            ("short read", [10, 0, 10], false, 2, [490, 490]),
            ("long read", [100, 0, 100], false, 2, [600, 9200]),
            ("after a long read", [1, 0, 0], true, 2, [98, 0]),
        ] {
            let clock = SliceClock::start();
            clock.waited.set(Duration::from_secs(waited));
            clock.read_whole.set(Duration::from_secs(whole));
            let pause = plan_pauses(Duration::from_secs(duration), &clock, is_deferred, percent);
            assert_eq!(
                [pause.slice, pause.whole].map(|one| one.as_secs()),
                expected,
                "{case}"
            );
        }
    }
}

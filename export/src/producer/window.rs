//! Limits the unacknowledged events to those that Kafka takes in a few seconds.
//!
//! An event's timeout runs while it is queued. Under a quota, the end of a full queue would time
//! out in every attempt. If only the window limits the rate, it doubles with each round trip.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// One batch in flight, and the next one.
pub(super) const WINDOW_BYTES_MIN: u64 = 2 << 20;
const PERIOD: Duration = Duration::from_secs(3);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

struct DeliverySample {
    at: Instant,
    reported_bytes: u64,
}

/// The recent progress of one producer.
#[derive(Default)]
pub(super) struct SendWindow {
    samples: VecDeque<DeliverySample>,
}

impl SendWindow {
    /// The bytes that may be unacknowledged, given those of all delivery reports so far.
    pub(super) fn measure_limit(&mut self, now: Instant, reported_bytes: u64) -> u64 {
        let samples = &mut self.samples;
        while samples.front().is_some_and(|one| now - one.at > PERIOD) {
            samples.pop_front();
        }
        if samples
            .back()
            .is_none_or(|one| now - one.at >= SAMPLE_INTERVAL)
        {
            samples.push_back(DeliverySample {
                at: now,
                reported_bytes,
            });
        }
        let earlier = samples
            .front()
            .map_or(reported_bytes, |one| one.reported_bytes);
        reported_bytes.saturating_sub(earlier).max(WINDOW_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_holds_a_few_seconds_of_what_kafka_takes() {
        const FAST: u64 = 24 << 10;
        // Each phase has a number of round trips, and the most KiB that Kafka takes in one.
        for (round_trip_ms, phases, expected_mib) in [
            (1, vec![(5, FAST)], 32),
            (400, vec![(5, FAST)], 32),
            (1_000, vec![(20, 256)], 2),
            (1_000, vec![(20, 2_048)], 6),
            (1_000, vec![(20, FAST), (3, 256)], 2),
            (1_000, vec![(20, FAST), (3, 0)], 2),
        ] {
            let mut window = SendWindow::default();
            let mut now = Instant::now();
            let mut reported = 0;
            for &(round_trips, kib) in &phases {
                for _ in 0..round_trips {
                    reported += window.measure_limit(now, reported).min(kib << 10);
                    now += Duration::from_millis(round_trip_ms);
                }
            }
            let limit = window.measure_limit(now, reported);
            assert_eq!(limit >> 20, expected_mib, "{round_trip_ms} ms, {phases:?}");
        }
    }
}

//! Chooses between narrow and wide fetches, from the waits for Kafka and the records' compression.
//!
//! librdkafka keeps one fetch in flight, so the fetch size and the round trip limit the rate. It
//! also decompresses a whole response at once, so the fetch size and the compression ratio decide
//! its memory. A narrow fetch fits the memory limit at every ratio of lz4. A wide one is chosen
//! only while round trips limit the rate, and the records compress little.
//!
//! A fetch returns at least one whole batch. If it times out, only a longer timeout can help.

use std::time::{Duration, Instant};

/// A shorter wait for a response is not caused by distance.
const SLOW_WAIT: Duration = Duration::from_millis(8);

/// The period in which slow waits must take half of the time, and the bytes that must arrive in it.
const WAIT_PERIOD: Duration = Duration::from_millis(150);
const BUSY_BYTES: usize = 16 << 10;

/// Wide fetches end after a period in which narrow ones would have had little to do.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
const IDLE_BYTES: usize = 2 << 20;

/// The records that are compressed together to estimate the ratio.
const SAMPLE_BYTES: usize = 256 << 10;

/// The ratios up to which wide fetches start, and above which they end. At the latter, a wide
/// response takes the reader's share of the memory limit.
const WIDEN_RATIO_MAX: usize = 8;
const WIDE_RATIO_MAX: usize = 16;

/// How long the timeout stays extended. It delays the detection of a hung broker.
const SLOW_LINK_PERIOD: Duration = Duration::from_secs(600);

/// The size and the timeout of a client's fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchMode {
    Narrow,
    Wide,
    /// Narrow, with a longer timeout.
    SlowLink,
}

/// Observes one fetch thread.
#[derive(Debug)]
pub(super) struct FetchSizer {
    mode: FetchMode,
    /// When the current period began, and its slow waits and bytes so far.
    since: Instant,
    waited: Duration,
    read_bytes: usize,
    /// Whether round trips limited the rate in the last period.
    is_limited: bool,
    sample: Vec<u8>,
    compressed: Vec<u8>,
}

impl FetchSizer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            mode: FetchMode::Narrow,
            since: now,
            waited: Duration::ZERO,
            read_bytes: 0,
            is_limited: false,
            sample: Vec::new(),
            compressed: Vec::new(),
        }
    }

    /// The mode that the next fetches should have.
    pub(super) fn mode(&self) -> FetchMode {
        self.mode
    }

    /// Observes that a request has timed out.
    pub(super) fn note_timeout(&mut self, now: Instant) {
        self.change_mode(now, FetchMode::SlowLink);
    }

    /// Observes that records have arrived with the normal timeout.
    pub(super) fn note_timely_fetch(&mut self, now: Instant) {
        if self.mode == FetchMode::SlowLink {
            self.change_mode(now, FetchMode::Narrow);
        }
    }

    /// Observes a poll that returned `payloads`. `waited` is how long it took, if Kafka was known
    /// to have more records when it began.
    pub(super) fn observe<'a>(
        &mut self,
        now: Instant,
        waited: Option<Duration>,
        payloads: impl Iterator<Item = &'a [u8]>,
    ) {
        self.waited += waited.filter(|one| *one >= SLOW_WAIT).unwrap_or_default();
        for payload in payloads {
            self.read_bytes += payload.len();
            if self.is_limited || self.mode == FetchMode::Wide {
                self.add_to_sample(now, payload);
            }
        }
        let period = now.saturating_duration_since(self.since);
        match self.mode {
            FetchMode::Narrow if period >= WAIT_PERIOD => {
                self.is_limited = self.waited >= period / 2 && self.read_bytes >= BUSY_BYTES;
                self.start_period(now);
            }
            FetchMode::Wide if period >= IDLE_PERIOD && self.read_bytes < IDLE_BYTES => {
                self.change_mode(now, FetchMode::Narrow);
            }
            FetchMode::Wide if period >= IDLE_PERIOD => self.start_period(now),
            FetchMode::SlowLink if period >= SLOW_LINK_PERIOD => {
                self.change_mode(now, FetchMode::Narrow);
            }
            FetchMode::Narrow | FetchMode::Wide | FetchMode::SlowLink => {}
        }
    }

    fn add_to_sample(&mut self, now: Instant, payload: &[u8]) {
        self.sample.extend_from_slice(payload);
        if self.sample.len() < SAMPLE_BYTES {
            return;
        }
        let room = lz4_flex::block::get_maximum_output_size(self.sample.len());
        self.compressed.resize(room, 0);
        let compressed = lz4_flex::block::compress_into(&self.sample, &mut self.compressed);
        let ratio = self.sample.len().div_ceil(compressed.unwrap_or(0).max(1));
        self.sample.clear();
        match self.mode {
            FetchMode::Narrow if ratio <= WIDEN_RATIO_MAX => {
                self.change_mode(now, FetchMode::Wide);
            }
            FetchMode::Wide if ratio > WIDE_RATIO_MAX => {
                self.change_mode(now, FetchMode::Narrow);
            }
            FetchMode::Narrow | FetchMode::Wide | FetchMode::SlowLink => {}
        }
    }

    fn change_mode(&mut self, now: Instant, mode: FetchMode) {
        (self.mode, self.is_limited) = (mode, false);
        self.start_period(now);
    }

    fn start_period(&mut self, now: Instant) {
        (self.since, self.waited, self.read_bytes) = (now, Duration::ZERO, 0);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn random_response() -> Vec<u8> {
        let mut response = vec![0; SAMPLE_BYTES];
        StdRng::seed_from_u64(1).fill_bytes(&mut response);
        response
    }

    /// The mode after each phase: a number of polls, their duration, whether Kafka had a backlog,
    /// and what each returned.
    fn modes(phases: &[(u32, u64, bool, &[u8])]) -> Vec<FetchMode> {
        let mut now = Instant::now();
        let mut sizer = FetchSizer::new(now);
        let run = |&(polls, ms, is_behind, response): &(u32, u64, bool, &[u8])| {
            for _ in 0..polls {
                let took = Duration::from_millis(ms);
                now += took;
                sizer.observe(now, is_behind.then_some(took), response.chunks(700));
            }
            sizer.mode()
        };
        phases.iter().map(run).collect()
    }

    #[test]
    fn fetches_widen_only_for_a_distant_backlog_that_compresses_little() {
        let (random, repetitive) = (random_response(), vec![7; SAMPLE_BYTES]);
        for (phase, expected) in [
            ((5, 50, true, &random[..]), FetchMode::Wide),
            ((200, 2, true, &random[..]), FetchMode::Narrow),
            ((20, 50, false, &random[..]), FetchMode::Narrow),
            ((20, 50, true, &repetitive[..]), FetchMode::Narrow),
            ((20, 100, true, &[][..]), FetchMode::Narrow),
        ] {
            assert_eq!(modes(&[phase]), [expected], "{:?}", (phase.0, phase.1));
        }
    }

    #[test]
    fn wide_fetches_end_at_repetitive_records_and_in_an_idle_stream() {
        use FetchMode::{Narrow, Wide};
        let (random, repetitive) = (random_response(), vec![7; 2 * SAMPLE_BYTES]);
        let phases = [
            (5, 50, true, &random[..]),
            (50, 500, false, &random[..]),
            (1, 1, true, &repetitive[..]),
            (5, 50, true, &random[..]),
            (201, 100, false, &random[..100]),
        ];
        assert_eq!(modes(&phases), [Wide, Wide, Narrow, Wide, Narrow]);
    }

    #[test]
    fn a_timeout_is_extended_until_a_fetch_is_timely_or_the_period_ends() {
        let (start, response) = (Instant::now(), random_response());
        for (seconds, is_timely, expected) in [
            (30, false, FetchMode::SlowLink),
            (30, true, FetchMode::Narrow),
            (600, false, FetchMode::Narrow),
        ] {
            let (mut sizer, waited) = (FetchSizer::new(start), Duration::from_secs(seconds));
            sizer.note_timeout(start);
            sizer.observe(start + waited, Some(waited), response.chunks(700));
            if is_timely {
                sizer.note_timely_fetch(start + waited);
            }
            assert_eq!(sizer.mode(), expected, "{seconds} s");
        }
    }
}

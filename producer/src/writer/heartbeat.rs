//! When a heartbeat is due.
//!
//! Owns the rule; does not read a clock, write a record or confirm anything. Two needs meet here.
//! On an idle publication of a busy server the confirmed LSN must follow the WAL, or the slot holds
//! WAL without end: when the walsender's keepalives moved while nothing was pending, one heartbeat
//! every `interval_ms`. On a server where nothing moves at all, retention must never empty the
//! lane, or the slot's place in the log is lost: one record every `idle_interval_ms`, whatever
//! happens.
//!
//! Other databases can keep the WAL moving all year. An idle stream therefore *paces* those
//! heartbeats, unless somebody waits for one or much WAL has accumulated.
//!
//! In two-way replication, the WAL never stands still: the opposite stream's consumer records its
//! progress there, and each heartbeat gives it more to record. Such a stream therefore follows the
//! WAL only shortly after a link, on request, or when much WAL has accumulated.
//!
//! The caller answers a request in the WAL at once, without this schedule.
//!
//! Invariant, kept by the caller: a heartbeat is written only while no transaction is open; the LSN
//! it names is one up to which the walsender has sent everything.

use walbraid_schemas::Lsn;

/// For how long after a link a stream follows the WAL at every interval.
const ACTIVE_MS: u64 = 3_000;

/// WAL that an idle two-way stream may leave unconfirmed.
const BOOKKEEPING_BYTES_MAX: u64 = 4 << 20;

/// WAL after which a paced stream writes a heartbeat early.
const PACED_BYTES_MAX: u64 = 1 << 30;

/// A heartbeat takes about 210 bytes in each lane. With the default interval, these numbers keep
/// four lanes at 1.5 GB a year.
const PACED_INTERVALS_PER_LANE: u64 = 5;
const PACED_INTERVALS_MAX: u64 = 18;

/// The longest time between two records: as configured, or less where the topic would remove the
/// last record before; never less than the ordinary interval.
pub(crate) fn idle_interval_ms(told_ms: u64, interval_ms: u64, retention_ms: Option<i64>) -> u64 {
    match retention_ms.map(u64::try_from) {
        Some(Ok(retention_ms)) => told_ms.min((retention_ms / 4).max(interval_ms)),
        // Nothing is removed by age, or it may not be known.
        _ => told_ms,
    }
}

/// Decides when a heartbeat is due.
#[derive(Debug)]
pub(crate) struct HeartbeatSchedule {
    interval_ms: u64,
    idle_interval_ms: u64,
    last_heartbeat_ms: u64,
    last_record_ms: u64,
    covered: Lsn,
    quiet_until: Lsn,
    ignores_bookkeeping: bool,
    active_until_ms: u64,
    requested: Lsn,
    /// A record is due at each interval.
    pub is_forced: bool,
    /// The time between the heartbeats of an idle stream while the WAL moves.
    paced_interval_ms: u64,
}

impl HeartbeatSchedule {
    /// Starts at `now_ms` with a log that covers the WAL up to `covered`.
    pub(crate) fn new(
        interval_ms: u64,
        idle_interval_ms: u64,
        covered: Lsn,
        now_ms: u64,
    ) -> HeartbeatSchedule {
        HeartbeatSchedule {
            interval_ms,
            idle_interval_ms,
            last_heartbeat_ms: now_ms,
            last_record_ms: now_ms,
            covered,
            quiet_until: covered,
            ignores_bookkeeping: false,
            active_until_ms: now_ms + ACTIVE_MS,
            requested: covered,
            is_forced: false,
            paced_interval_ms: interval_ms,
        }
    }

    /// The stream is two-way.
    pub(crate) fn ignore_bookkeeping(&mut self) {
        self.ignores_bookkeeping = true;
    }

    /// Paces the heartbeats of so many lanes, or none.
    pub(crate) fn pace(&mut self, lanes: Option<u32>) {
        let intervals = lanes.map_or(1, |lanes| PACED_INTERVALS_PER_LANE * u64::from(lanes));
        let intervals = intervals.clamp(1, PACED_INTERVALS_MAX);
        self.paced_interval_ms = self.interval_ms.saturating_mul(intervals);
    }

    /// Somebody waits for a heartbeat that covers `lsn`.
    pub(crate) fn request(&mut self, lsn: Lsn) {
        self.requested = self.requested.max(lsn);
    }

    /// The stream has written something other than a plain heartbeat.
    pub(crate) fn stay_active(&mut self, now_ms: u64) {
        self.active_until_ms = now_ms + ACTIVE_MS.max(self.interval_ms);
    }

    /// A keepalive with nothing open and nothing pending: no link ends in the WAL up to `wal_end`.
    pub(crate) fn quiet(&mut self, wal_end: Lsn) {
        self.quiet_until = self.quiet_until.max(wal_end);
    }

    /// A link that ends at `end_lsn` was written.
    pub(crate) fn link(&mut self, end_lsn: Lsn, now_ms: u64) {
        self.cover(end_lsn, now_ms);
        self.stay_active(now_ms);
    }

    fn cover(&mut self, end_lsn: Lsn, now_ms: u64) {
        self.covered = self.covered.max(end_lsn);
        self.quiet_until = self.quiet_until.max(end_lsn);
        self.last_record_ms = now_ms;
    }

    /// A heartbeat that ends at `end_lsn` was written.
    pub(crate) fn beat(&mut self, end_lsn: Lsn, now_ms: u64) {
        self.cover(end_lsn, now_ms);
        self.last_heartbeat_ms = now_ms;
    }

    /// The LSN that the next heartbeat names.
    pub(crate) fn quiet_until(&self) -> Lsn {
        self.quiet_until
    }

    /// When the next heartbeat is due.
    pub(crate) fn due_at_ms(&self) -> u64 {
        if self.is_forced {
            return self.last_record_ms + self.interval_ms;
        }
        let idle = self.last_record_ms + self.idle_interval_ms;
        let next = self.last_heartbeat_ms + self.interval_ms;
        let bytes = self.quiet_until.bytes_since(self.covered);
        if bytes == 0 {
            idle
        } else if next <= self.active_until_ms
            || self.requested > self.covered
            || bytes > PACED_BYTES_MAX
        {
            idle.min(next)
        } else if self.ignores_bookkeeping && bytes <= BOOKKEEPING_BYTES_MAX {
            idle
        } else {
            idle.min(self.last_heartbeat_ms + self.paced_interval_ms)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beats() -> HeartbeatSchedule {
        HeartbeatSchedule::new(1_000, 60_000, Lsn(100), 0)
    }

    #[test]
    fn wal_that_moves_is_named_once_an_interval() {
        let mut beats = beats();
        assert_eq!(beats.due_at_ms(), 60_000);
        beats.quiet(Lsn(200));
        assert_eq!((beats.due_at_ms(), beats.quiet_until()), (1_000, Lsn(200)));
        beats.beat(Lsn(200), 1_000);
        assert_eq!(beats.due_at_ms(), 61_000);
        beats.quiet(Lsn(300));
        assert_eq!(beats.due_at_ms(), 2_000);
    }

    #[test]
    fn an_idle_stream_is_paced_unless_somebody_waits_or_wal_piles_up() {
        let check = |change: fn(&mut HeartbeatSchedule), pause_ms: u64| {
            let mut beats = beats();
            beats.pace(Some(4));
            beats.beat(Lsn(200), 10_000);
            beats.quiet(Lsn(300));
            change(&mut beats);
            assert_eq!(beats.due_at_ms() - 10_000, pause_ms);
        };
        check(|_| {}, 18_000);
        check(|beats| beats.pace(Some(1)), 5_000);
        check(|beats| beats.pace(None), 1_000);
        let slow_down = |beats: &mut HeartbeatSchedule| {
            beats.interval_ms = 2_000;
            beats.pace(Some(4));
        };
        check(slow_down, 36_000);
        check(|beats| beats.request(Lsn(300)), 1_000);
        check(|beats| beats.request(Lsn(200)), 18_000);
        check(|beats| beats.link(Lsn(250), 10_500), 1_000);
        check(|beats| beats.quiet(Lsn(201 + PACED_BYTES_MAX)), 1_000);
        check(|beats| beats.idle_interval_ms = 2_000, 2_000);
    }

    #[test]
    fn a_record_is_written_well_before_the_topic_removes_the_last() {
        let check = |retention_ms, expected| {
            let interval_ms = idle_interval_ms(300_000, 1_000, retention_ms);
            assert_eq!(interval_ms, expected, "{retention_ms:?}");
        };
        check(None, 300_000);
        check(Some(-1), 300_000);
        check(Some(604_800_000), 300_000);
        check(Some(60_000), 15_000);
        check(Some(0), 1_000);
    }

    #[test]
    fn an_idle_two_way_stream_follows_the_wal_only_on_request_or_when_it_piles_up() {
        let mut beats = beats();
        beats.ignore_bookkeeping();
        beats.beat(Lsn(200), ACTIVE_MS);
        beats.quiet(Lsn(300));
        assert_eq!(beats.due_at_ms(), 63_000);
        beats.request(Lsn(400));
        assert_eq!(beats.due_at_ms(), 4_000);
        beats.beat(Lsn(300), 10_000);
        beats.quiet(Lsn(500));
        assert_eq!(beats.due_at_ms(), 11_000);
        beats.beat(Lsn(500), 11_000);
        beats.quiet(Lsn(500 + BOOKKEEPING_BYTES_MAX));
        assert_eq!(beats.due_at_ms(), 71_000);
        beats.quiet(Lsn(501 + BOOKKEEPING_BYTES_MAX));
        assert_eq!(beats.due_at_ms(), 12_000);
        beats.link(Lsn(1 << 30), 20_000);
        beats.quiet(Lsn((1 << 30) + 1));
        assert_eq!(beats.due_at_ms(), 12_000);
    }

    #[test]
    fn a_link_puts_the_idle_heartbeat_off() {
        let mut beats = beats();
        beats.link(Lsn(150), 30_000);
        assert_eq!(beats.due_at_ms(), 90_000);
    }

    #[test]
    fn a_keepalive_behind_the_last_link_says_nothing() {
        let mut beats = beats();
        beats.link(Lsn(500), 10);
        beats.quiet(Lsn(400));
        assert_eq!((beats.due_at_ms(), beats.quiet_until()), (60_010, Lsn(500)));
    }
}

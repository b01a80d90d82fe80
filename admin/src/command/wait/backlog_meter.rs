//! Shows how much of the WAL before an awaited position is left.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use walbraid_schemas::Lsn;

use crate::operator::ProgressDisplay;

/// A shorter wait shows nothing.
const QUIET_TIME: Duration = Duration::from_secs(2);

pub(super) struct BacklogMeter {
    began: Instant,
    /// The most bytes that were left at any time.
    total: u64,
}

impl BacklogMeter {
    pub(super) fn start() -> Self {
        Self {
            began: Instant::now(),
            total: 0,
        }
    }

    pub(super) fn show(&mut self, display: &dyn ProgressDisplay, reached: Lsn, target: Lsn) {
        let left = target.0.saturating_sub(reached.0);
        if reached.is_invalid() || left == 0 {
            return;
        }
        self.total = self.total.max(left);
        if self.began.elapsed() >= QUIET_TIME {
            let message = format!("{} of WAL left", HumanBytes(left));
            display.show(self.total - left, self.total, &message);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    impl ProgressDisplay for RefCell<Vec<String>> {
        fn show(&self, done: u64, total: u64, message: &str) {
            self.borrow_mut().push(format!("{done}/{total}, {message}"));
        }
    }

    #[test]
    fn a_long_wait_shows_its_share_of_the_first_known_backlog() {
        let lines = RefCell::<Vec<String>>::default();
        let mut meter = BacklogMeter::start();
        meter.began -= QUIET_TIME;
        for reached in [0, 100, 400, 500] {
            meter.show(&lines, Lsn(reached), Lsn(500));
        }
        let expected = ["0/400, 400 B of WAL left", "300/400, 100 B of WAL left"];
        assert_eq!(lines.take(), expected);
    }
}

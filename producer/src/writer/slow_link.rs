//! Detects a link that cannot carry a large batch within the request timeout.
//!
//! The client would repeat such a batch for ever, and cannot split it. So the claim ends, and the
//! next one has small batches. An outage also causes timeouts, but Kafka then answers no question.

use walbraid_schemas::{Stop, StopKind};

use crate::error::ProducerFailure;

/// The answers between two timeouts that rule out an outage. One can come just as an outage ends.
const ANSWERS_MIN: u32 = 2;

/// Observes the timeouts of one claim.
#[derive(Debug)]
pub(super) struct SlowLinkDetector {
    record_bytes_max: usize,
    batch_bytes_max: usize,
    /// Kafka's answers up to the first timeout since the last acknowledgement.
    earlier_answers: Option<u32>,
}

impl SlowLinkDetector {
    pub(super) fn new(record_bytes_max: usize, batch_bytes_max: usize) -> Self {
        Self {
            record_bytes_max,
            batch_bytes_max,
            earlier_answers: None,
        }
    }

    pub(super) fn note_acknowledgement(&mut self) {
        self.earlier_answers = None;
    }

    /// Fails if smaller batches may help. `answers` counts the questions that Kafka has answered
    /// since the last acknowledgement.
    pub(super) fn note_timeout(
        &mut self,
        answers: u32,
        pending_bytes: usize,
    ) -> Result<(), ProducerFailure> {
        let earlier = *self.earlier_answers.get_or_insert(answers);
        let (large, small) = (self.batch_bytes_max, self.record_bytes_max);
        if answers.saturating_sub(earlier) < ANSWERS_MIN || large.min(pending_bytes) <= small {
            return Ok(());
        }
        let message = format!(
            "batches of up to {large} bytes time out although Kafka responds, so they are limited \
             to {small} bytes until the producer restarts"
        );
        let stop = Stop::new(StopKind::KafkaUnreachable, message);
        Err(ProducerFailure::SlowLink(stop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: usize = 900_000;
    const LARGE: usize = 4_000_000;

    #[test]
    fn batches_shrink_only_if_a_large_one_times_out_while_kafka_answers() {
        // Each event is a timeout after so many answers, or an acknowledgement.
        for (batch_bytes, pending_bytes, events, expected) in [
            (LARGE, LARGE, &[Some(4), Some(8)][..], true),
            (LARGE, LARGE, &[Some(0), Some(1), Some(2)][..], true),
            (LARGE, LARGE, &[Some(4)][..], false),
            (LARGE, LARGE, &[Some(3), Some(3), Some(4)][..], false),
            (LARGE, LARGE, &[Some(0), None, Some(4)][..], false),
            (LARGE, SMALL, &[Some(4), Some(8)][..], false),
            (SMALL, LARGE, &[Some(4), Some(8)][..], false),
        ] {
            let mut detector = SlowLinkDetector::new(SMALL, batch_bytes);
            let mut shrinks = false;
            for event in events {
                match event {
                    Some(answers) => {
                        shrinks |= detector.note_timeout(*answers, pending_bytes).is_err();
                    }
                    None => detector.note_acknowledgement(),
                }
            }
            let case = (batch_bytes, pending_bytes, events);
            assert_eq!(shrinks, expected, "{case:?}");
        }
    }
}

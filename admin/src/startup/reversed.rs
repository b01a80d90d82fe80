//! Recognizes a stream that a reverse stream has replaced, and keeps it from starting again.

use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::streams::{self, StreamEnd};

use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::session::{self, Session};
use crate::switch_state::has_opposite_slot;

/// An unresponsive subscriber delays the exit of a failed `run` by this much.
const PATIENCE_MS: u64 = 5_000;

/// The traces of a stream on its subscriber.
#[derive(Clone, Copy, Debug)]
enum StreamTrace {
    /// It has its rows, and has not ended.
    Open,
    /// Its lanes are fenced.
    Ended(StreamEnd),
    /// It has no rows. After a complete reversal, only the reverse stream's slot is left.
    Absent { has_opposite_slot: bool },
}

impl StreamTrace {
    async fn read(config: &Config, subscriber: &Session) -> Result<Self, Stop> {
        if schema::version(subscriber).await?.is_some() {
            // In this order, a stream that is removed meanwhile counts as absent.
            if let Some(end) = streams::read_end(subscriber, &config.stream).await? {
                return Ok(Self::Ended(end));
            }
            if streams::find_any(subscriber, &config.stream)
                .await?
                .is_some()
            {
                return Ok(Self::Open);
            }
        }
        let has_opposite_slot = has_opposite_slot(config, subscriber).await?;
        Ok(Self::Absent { has_opposite_slot })
    }

    fn shows_reversal(self) -> bool {
        match self {
            Self::Open => false,
            Self::Ended(end) => matches!(end, StreamEnd::Reversed | StreamEnd::Switched),
            Self::Absent { has_opposite_slot } => has_opposite_slot,
        }
    }
}

/// Whether `cutover --reverse` has replaced the stream. False if the subscriber does not answer.
pub async fn is_reversed(config: &Config) -> bool {
    let read = Box::pin(async {
        let subscriber = session::subscriber(config, "walbraid run").await?;
        match StreamTrace::read(config, &subscriber).await {
            // The cutover may have dropped the schema between two queries.
            Err(_) => StreamTrace::read(config, &subscriber).await,
            found => found,
        }
    });
    let trace = tokio::time::timeout(Duration::from_millis(PATIENCE_MS), read).await;
    matches!(trace, Ok(Ok(trace)) if trace.shows_reversal())
}

/// Fails if the subscriber has the slot of the reverse stream.
pub(crate) async fn refuse_loop(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    if !has_opposite_slot(config, subscriber).await? {
        return Ok(());
    }
    let opposite = reverse_name(&config.producer.publisher.slot);
    let message = format!("the subscriber has slot \"{opposite}\", which replicates the other way");
    Err(Stop::new(StopKind::Usage, message)
        .detail("With both streams, every change would come back to its server.")
        .hint(
            "To change direction, cut that stream over with --reverse. If it is unrelated, choose \
             another \"publisher.slot\".",
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_a_reverse_stream_replaced_counts_as_reversed() {
        let absent = |has_opposite_slot| StreamTrace::Absent { has_opposite_slot };
        for (trace, is_reversed) in [
            (StreamTrace::Open, false),
            (StreamTrace::Ended(StreamEnd::Reversed), true),
            (StreamTrace::Ended(StreamEnd::Switched), true),
            (StreamTrace::Ended(StreamEnd::Promoted), false),
            (StreamTrace::Ended(StreamEnd::ReversalFailed), false),
            (StreamTrace::Ended(StreamEnd::Reversing), false),
            (StreamTrace::Ended(StreamEnd::Switching), false),
            (absent(true), true),
            (absent(false), false),
        ] {
            assert_eq!(trace.shows_reversal(), is_reversed, "{trace:?}");
        }
    }
}

//! Logs once that a member without a lane is a standby, and once that it takes over.

use std::time::Duration;

use tokio::time::Instant;

/// How long a member without a lane waits before it says that it is the stand-by.
const STANDBY_MS: u64 = 3_000;

/// Whether a member without a lane has said that it is the stand-by.
pub(super) enum StandbyNotice {
    /// It has a lane.
    Works,
    /// It has none since then; the group may be about to give it one.
    Waits(Instant),
    /// It has said so.
    Told,
}

impl StandbyNotice {
    /// Waits until it is time to say so.
    pub(super) async fn is_told(&mut self) {
        match self {
            Self::Works => *self = Self::Waits(Instant::now()),
            Self::Waits(_) | Self::Told => {}
        }
        match self {
            Self::Waits(since) => {
                tokio::time::sleep_until(*since + Duration::from_millis(STANDBY_MS)).await;
            }
            Self::Works | Self::Told => std::future::pending().await,
        }
    }

    pub(super) fn tell(&mut self, stream: &str, reason: &str) {
        tracing::info!(
            event = "consumer_standby",
            stream,
            "this consumer is a standby: {reason}"
        );
        *self = Self::Told;
    }

    pub(super) fn works(&mut self, stream: &str) {
        if matches!(self, Self::Told) {
            tracing::info!(
                event = "consumer_taking_over",
                stream,
                "this standby consumer is taking over"
            );
        }
        *self = Self::Works;
    }
}

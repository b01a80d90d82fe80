//! The consumer is killed once, in the middle of the load, and started again a little later.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_schemas::Stop;

use super::process::DemoProcess;
use crate::report::output::line;

/// The demo takes a step each second, so the restart comes two steps after the kill.
const OUTAGE_MS: u64 = 1_500;

/// The kill and what has become of it.
pub(super) enum KillState {
    /// It will be done.
    Waiting {
        /// When.
        due: Instant,
    },
    /// It has been done, and the consumer is not back.
    Down {
        /// When it was killed.
        killed: Instant,
    },
    /// The consumer is back.
    Over {
        /// When it was killed.
        killed: Instant,
    },
}

impl KillState {
    /// A kill at a moment to come.
    pub(super) fn at(due: Instant) -> Self {
        Self::Waiting { due }
    }

    /// When it was done, if it was.
    pub(super) fn killed(&self) -> Option<Instant> {
        match self {
            Self::Waiting { .. } => None,
            Self::Down { killed } | Self::Over { killed } => Some(*killed),
        }
    }

    /// Whether the next step would kill or restart the consumer.
    pub(super) fn is_due(&self) -> bool {
        match *self {
            Self::Waiting { due } => Instant::now() >= due,
            Self::Down { killed } => killed.elapsed() >= Duration::from_millis(OUTAGE_MS),
            Self::Over { .. } => false,
        }
    }

    /// Does what is due.
    pub(super) async fn step(&mut self, consumer: &mut DemoProcess) -> Result<(), Stop> {
        match *self {
            Self::Waiting { .. } if self.is_due() => {
                line(format_args!(
                    "        kill -9 {}  (consumer)",
                    consumer.name()
                ));
                consumer.kill().await?;
                *self = Self::Down {
                    killed: Instant::now(),
                };
                Ok(())
            }
            Self::Down { .. } if self.is_due() => self.finish(consumer).await,
            Self::Waiting { .. } | Self::Down { .. } | Self::Over { .. } => Ok(()),
        }
    }

    /// Leaves no consumer that is killed and not started.
    pub(super) async fn finish(&mut self, consumer: &mut DemoProcess) -> Result<(), Stop> {
        let Self::Down { killed } = *self else {
            return Ok(());
        };
        tokio::time::sleep_until(killed + Duration::from_millis(OUTAGE_MS)).await;
        consumer.start()?;
        line(format_args!("        restarted: {}", consumer.name()));
        *self = Self::Over { killed };
        Ok(())
    }
}

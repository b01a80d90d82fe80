//! Tells a consumer that has lost its lanes how the stream has ended.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_reader::config::Config;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::notice::{Stop, StopKind};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::store::streams::{self, StreamEnd};

/// How long a fenced consumer waits for the subscriber to say how the stream ended.
const END_PATIENCE_MS: u64 = 5_000;

/// How long it waits for the outcome of a reversal, and how often it asks.
const REVERSAL_PATIENCE_MS: u64 = 30_000;
const REVERSAL_POLL_MS: u64 = 250;

/// Replaces a fenced consumer's error with one that says how the stream ended, if it has. Waits for
/// the outcome of a reversal, on which the exit code of `run` depends.
pub(super) async fn explain_end(config: &Config, stop: Stop, shutdown: &CancellationToken) -> Stop {
    if stop.kind != StopKind::LaneOwnedElsewhere {
        return stop;
    }
    let limit = Some(Duration::from_millis(END_PATIENCE_MS));
    let deadline = Instant::now() + Duration::from_millis(REVERSAL_PATIENCE_MS);
    loop {
        let Ok(Some(end)) = in_time(limit, read_end(config)).await else {
            return stop;
        };
        if end != StreamEnd::Reversing || shutdown.is_cancelled() || Instant::now() >= deadline {
            return end.describe(&config.stream);
        }
        tokio::time::sleep(Duration::from_millis(REVERSAL_POLL_MS)).await;
    }
}

async fn read_end(config: &Config) -> Result<Option<StreamEnd>, Failure> {
    let name = format!("walbraid {} end", config.stream);
    let sql = side_session::open(&config.subscriber.side(), &name).await?;
    let end = streams::read_end(&sql, &config.stream).await;
    let _ = sql.close().await;
    end
}

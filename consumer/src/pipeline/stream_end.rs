//! Tells a consumer that has lost its lanes how the stream has ended.

use std::time::Duration;

use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::store::streams::{self, StreamEnd};

/// How long a fenced consumer waits for the subscriber to say how the stream ended.
const END_PATIENCE_MS: u64 = 5_000;

/// Replaces a fenced consumer's error with one that says how the stream ended, if it has.
pub(super) async fn explain_end(config: &ConsumerConfig, stop: Stop) -> Stop {
    if stop.kind != StopKind::LaneOwnedElsewhere {
        return stop;
    }
    let limit = Some(Duration::from_millis(END_PATIENCE_MS));
    match in_time(limit, read_end(config)).await {
        Ok(Some(end)) => end.describe(&config.stream),
        _ => stop,
    }
}

async fn read_end(config: &ConsumerConfig) -> Result<Option<StreamEnd>, Failure> {
    let name = format!("walbraid {} end", config.stream);
    let sql = side_session::open(&config.subscriber.side(), &name).await?;
    let end = streams::read_end(&sql, &config.stream).await;
    let _ = sql.close().await;
    end
}

//! Keeps a process alive while a switch needs it, after the switch has fenced its consumer.
//!
//! The switch looks for late writes in the topic and waits for the export, so `run` must keep its
//! producer and its export until the stream's end is [`StreamEnd::Switched`].

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams::{self, StreamEnd};
use walbraid_subscriber::store::switches;

use crate::config::Config;
use crate::session::{self, Session};

const POLL: Duration = Duration::from_millis(250);

/// An unresponsive subscriber delays the exit of a failed consumer by this much.
const PATIENCE: Duration = Duration::from_secs(5);

/// How far a switch of the stream has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum SwitchStage {
    /// No switch is decided, or the stream has been removed.
    Absent,
    Decided,
    Switched,
}

/// Turns a consumer's error into success if a switch has ended the stream, once that switch no
/// longer needs the process.
pub async fn outlast_switch(
    config: &Config,
    stop: Stop,
    shutdown: &CancellationToken,
) -> Result<(), Stop> {
    let mut open = None;
    let mut stage = read_stage(config, &mut open).await;
    match stage {
        None | Some(SwitchStage::Absent) => return Err(stop),
        Some(SwitchStage::Switched) => {}
        Some(SwitchStage::Decided) => tracing::info!(
            event = "stream_switching",
            hint = "If \"walbraid cutover --switch\" was interrupted, run it again.",
            "a switch has stopped the consumer; waiting for the switch to finish"
        ),
    }
    // A decided switch's record goes only with the stream.
    while matches!(stage, None | Some(SwitchStage::Decided)) {
        let pause = shutdown.run_until_cancelled(tokio::time::sleep(POLL));
        if pause.await.is_none() {
            return Ok(());
        }
        stage = read_stage(config, &mut open).await;
    }
    log_switched(config);
    Ok(())
}

/// Logs why a process ends without an error.
pub fn log_switched(config: &Config) {
    tracing::info!(
        event = "stream_switched",
        hint = "If the switch had --reverse, use the configuration file that it wrote.",
        "stream \"{}\" has been switched, so there is nothing left to run",
        config.stream
    );
}

/// `None` if the subscriber does not answer. A session that worked is kept in `open`.
async fn read_stage(config: &Config, open: &mut Option<Session>) -> Option<SwitchStage> {
    let read = Box::pin(async {
        let subscriber = match open.take() {
            Some(subscriber) => subscriber,
            None => session::subscriber(config, "walbraid consume").await.ok()?,
        };
        let record = switches::read(&subscriber, &config.stream).await.ok()?;
        if !record.is_some_and(|record| record.phase.is_decided()) {
            return Some(SwitchStage::Absent);
        }
        let end = streams::read_end(&subscriber, &config.stream).await.ok()?;
        *open = Some(subscriber);
        Some(match end {
            Some(StreamEnd::Switched) => SwitchStage::Switched,
            _ => SwitchStage::Decided,
        })
    });
    tokio::time::timeout(PATIENCE, read).await.ok()?
}

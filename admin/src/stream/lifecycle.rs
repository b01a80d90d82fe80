//! Says where a stream is in its life, which commands may run there, and what to do next.
//!
//! [`facts`] asks the servers, and [`phase`] derives the one [`StreamPhase`]. [`admission`] is the
//! table of phases and commands, and [`advice`] has the words. Admission takes no lock, so a switch
//! and a promotion ask while they hold theirs.

mod admission;
mod advice;
mod facts;
mod phase;
mod process;
mod producer_end;
mod switch;
#[cfg(test)]
mod tests;

use walbraid_schemas::Stop;
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::streams::{self, Stream};

pub use self::admission::StreamCommand;
pub(crate) use self::facts::{PhaseInquiry, has_reverse_slot, read_stored_phase};
pub(crate) use self::phase::{StreamEnding, StreamPhase};
pub use self::process::conclude_process;
pub(crate) use self::switch::UnfinishedSwitch;
use crate::config::Config;
use crate::servers::session::Session;

/// Returns the stream's phase, or fails if the command may not run in it.
pub(crate) async fn admit(
    config: &Config,
    subscriber: &Session,
    command: StreamCommand,
) -> Result<StreamPhase, Stop> {
    let phase = PhaseInquiry::new(config, command)
        .read(Ok(subscriber))
        .await;
    phase.admit(&config.stream, command)?;
    Ok(phase)
}

/// Like [`admit`], for a command that needs the stream's row.
pub async fn require_stream(
    config: &Config,
    subscriber: &Session,
    command: StreamCommand,
) -> Result<Stream, Stop> {
    admit(config, subscriber, command).await?;
    read_stream(config, subscriber).await
}

/// The stream's row, for a command that has been admitted.
pub(crate) async fn read_stream(config: &Config, subscriber: &Session) -> Result<Stream, Stop> {
    schema::require(subscriber).await?;
    Ok(streams::require(subscriber, &config.stream).await?)
}

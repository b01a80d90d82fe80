//! `cutover --reverse`: replaces a drained stream with one in the other direction.
//!
//! The reverse stream is prepared while the publisher is still open, and is removed again if the
//! cutover is refused. It gets its start after the fence, so that no change comes back.

pub(super) mod publication;
pub(super) mod removal;
mod stream;

use walbraid_schemas::Stop;

pub(super) use self::stream::ReverseStream;
use super::CutoverProcedure;
use super::exports::handover::{await_export, end_left_export};
use super::obstacle::CutoverObstacle;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::TeardownArgs;

/// Removes the stream after a cutover, and leaves its publisher closed. Returns whether it is gone.
pub(super) async fn remove_stream(
    forward: &Config,
    reverse: Option<&ReverseStream>,
    operator: &dyn Operator,
) -> Result<bool, Stop> {
    end_left_export(forward, operator).await?;
    let options = match reverse {
        Some(_) => TeardownArgs::of_reversal(),
        None => TeardownArgs::of_switch(),
    };
    let is_gone = removal::remove_ended(forward, &options, "repeat this command", operator).await;
    if is_gone {
        removal::report_readers(forward, reverse.is_some(), operator).await;
    }
    if let Some(reverse) = reverse {
        reverse.report_start(forward, operator);
    }
    Ok(is_gone)
}

impl CutoverProcedure<'_> {
    /// Finds what would keep the reverse stream from starting. Changes nothing.
    pub(super) async fn rehearse_reverse(
        &self,
        reverse: &ReverseStream,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let (config, publisher) = (self.config, &self.publisher);
        let found = reverse.rehearse(config, publisher).await;
        if found.is_empty() {
            self.operator.report("checked   the reverse stream");
        }
        await_export(config, publisher, self.start, self.options.timeout).await?;
        Ok(found)
    }
}

//! `cutover --reverse`: replaces a drained stream with one in the other direction.
//!
//! The order keeps a change from coming back, and leaves the stream intact for as long as possible:
//!
//! 1. The subscriber gets a publication and the capture, and the reverse stream is set up.
//! 2. The publisher is checked for writes again. One that was applied after step 1 would be in the
//!    new slot. If this or an earlier step fails, the reverse stream is removed.
//! 3. The stream's lanes are fenced, as in a promotion, and its progress is checked once more.
//! 4. Its export is handed over, and it is torn down once its processes have exited.
//!
//! Step 1 has two halves, which follow each other here. A switch prepares the reverse stream under
//! load, and finishes it after its pause.

pub(super) mod publication;
pub(super) mod removal;
mod stream;

use walbraid_consumer::pipeline::sole::SoleConsumer;
use walbraid_reader::metrics::Metrics;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::promotions;
use walbraid_subscriber::store::streams::{self, StreamEnd};

pub(super) use self::stream::ReverseStream;
use super::exports::handover::{await_export, end_left_export};
use super::obstacle::CutoverObstacle;
use super::unreplicated::UnreplicatedData;
use super::{CutoverProcedure, is_clear, writes};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::TeardownArgs;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::text::append_sentence;

/// Removes the stream after a switch, and leaves its publisher closed. Returns whether it is gone.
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
        promotions::require_rights(&self.subscriber).await?;
        let (config, publisher) = (self.config, &self.publisher);
        let found = reverse.rehearse(config, publisher).await;
        if found.is_empty() {
            self.operator.report("checked   the reverse stream");
        }
        await_export(config, publisher, self.start, self.options.timeout).await?;
        Ok(found)
    }

    /// Runs the steps. The stream must be drained, and have no obstacle.
    pub(super) async fn switch_direction(
        &self,
        reverse: &ReverseStream,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        reverse.create_file()?;
        let outcome = self.start_and_fence(reverse, unreplicated, found).await;
        if !is_clear(found, &self.options.accepted, &outcome) {
            return outcome.and(reverse.remove(self.operator).await);
        }
        // The record of the paused jobs ends with the stream.
        let handover = self.hand_over(found).await;
        let (config, operator) = (self.config, self.operator);
        if let Err(mut stop) = Box::pin(reverse.continue_export(config)).await {
            let advice = "The stream is reversed. Repeat the command to hand its export over.";
            append_sentence(&mut stop.hint, advice);
            return Err(stop);
        }
        self.remove_former_exports().await;
        let (options, remedy) = (TeardownArgs::of_reversal(), "run `walbraid teardown --yes`");
        if removal::remove_ended(config, &options, remedy, operator).await {
            removal::report_readers(config, true, operator).await;
        }
        reverse.report_start(config, operator);
        handover
    }

    async fn start_and_fence(
        &self,
        reverse: &ReverseStream,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let (config, operator) = (self.config, self.operator);
        let prepared = reverse.set_up(config, &self.publisher, self.options.timeout, operator);
        found.extend(Box::pin(prepared).await?);
        if is_clear(found, &self.options.accepted, &Ok(())) {
            let start = reverse.require_slot(&self.subscriber).await?;
            found.extend(Box::pin(reverse.finish(start, operator)).await?);
        }
        // A moved export does not depend on the fence, after which this cannot be repeated.
        if self.is_clear(found) {
            Box::pin(self.drain_and_move(unreplicated, found)).await?;
        }
        if !is_clear(found, &self.options.accepted, &Ok(())) {
            return Ok(());
        }
        let metrics = Metrics::new(&config.stream, &mut Default::default());
        let options = &config.consumer_options;
        let mut consumer = SoleConsumer::open(&config.consumer, options, metrics).await?;
        let outcome = self.fence(&mut consumer, found).await;
        if is_clear(found, &self.options.accepted, &outcome) {
            // The reversal stands without this record, which only tells `run` to exit with 0.
            let end = StreamEnd::Reversed;
            let _ = streams::record_end(&self.subscriber, &config.stream, end).await;
            return Ok(());
        }
        let end = StreamEnd::ReversalFailed;
        let recorded = streams::record_end(&self.subscriber, &config.stream, end).await;
        outcome.and(recorded.map_err(Stop::from))
    }

    async fn fence(
        &self,
        consumer: &mut SoleConsumer,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let config = self.config;
        consumer.fence_lanes(StreamEnd::Reversing).await?;
        self.operator
            .report("fenced    no consumer can apply the publisher's changes any more");
        if let Some(what) = writes::committed(config, &self.subscriber, self.start).await? {
            let text = format!(
                "the publisher took a write just before the fence: {what}. To follow it again, \
                 run `walbraid resync --all`."
            );
            found.push(CutoverObstacle::new(ObstacleKind::Writes, "", text));
        }
        Ok(())
    }
}

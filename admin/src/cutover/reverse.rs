//! `cutover --reverse`: replaces a drained stream with one in the other direction.
//!
//! The order keeps a change from coming back, and leaves the stream intact for as long as possible:
//!
//! 1. The subscriber gets a publication and the capture, and the reverse stream is set up.
//! 2. The publisher is checked for writes again. One that was applied after step 1 would be in the
//!    new slot. If this or an earlier step fails, the reverse stream is removed.
//! 3. The stream's lanes are fenced, as in a promotion, and its progress is checked once more.
//! 4. The stream is torn down, once its processes have noticed the fence and exited.

mod stream;

use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::pipeline::sole::SoleConsumer;
use walbraid_export::ExportWatch;
use walbraid_reader::metrics::Metrics;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::promotions;
use walbraid_subscriber::store::streams::{self, StreamEnd};

pub(super) use self::stream::ReverseStream;
use super::obstacle::CutoverObstacle;
use super::{CutoverProcedure, is_clear, writes};
use crate::copies::copy_targets::count;
use crate::options::TeardownArgs;
use crate::options::diagnosis::ObstacleKind;
use crate::subscriber::progress::request_heartbeat;
use crate::teardown::report::TeardownReport;
use crate::teardown::{self, OnLoss};
use crate::wait::export::ExportWait;

/// How long the stream's processes get to exit. `walbraid run` does, but a separate producer stays.
const EXIT_PATIENCE: Duration = Duration::from_secs(10);
const EXIT_POLL: Duration = Duration::from_millis(250);

impl CutoverProcedure<'_> {
    /// Finds what would keep the reverse stream from starting. Changes nothing.
    pub(super) async fn rehearse_reverse(
        &self,
        reverse: &ReverseStream,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        promotions::require_rights(&self.subscriber).await?;
        let problems = reverse.rehearse(self.config, &self.publisher).await;
        let mut found = Vec::from_iter(problems.iter().map(describe_problem));
        if found.is_empty() {
            self.operator.report("checked   the reverse stream");
        }
        if let Some(export) = &self.config.export {
            let deadline = Instant::now() + self.options.timeout;
            request_heartbeat(self.config, &self.publisher).await;
            let wait = ExportWait::new(self.config, export, self.start, true);
            if let marked @ 1.. = Box::pin(wait.run(Some(deadline))).await? {
                let text = format!(
                    "the export has marked {}, and the reverse stream's export would not know. \
                     `walbraid status` shows the remedy.",
                    count(marked)
                );
                found.push(CutoverObstacle::new(ObstacleKind::Mark, "export", text));
            }
        }
        Ok(found)
    }

    /// Runs the steps. The stream must be drained, and have no obstacle.
    pub(super) async fn switch_direction(
        &self,
        reverse: &ReverseStream,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        reverse.create_file()?;
        let outcome = self.start_and_fence(reverse, found).await;
        if !is_clear(found, &self.options.accepted, &outcome) {
            return outcome.and(reverse.remove(self.operator).await);
        }
        self.remove_stream(found).await?;
        for variable in self.config.given.list_direction_variables() {
            self.operator.report(&format!(
                "note      unset {variable} for the reverse stream, whose file it would override"
            ));
        }
        let run = reverse.name_command("run");
        self.operator
            .report(&format!("reversed  start the reverse stream with `{run}`"));
        Ok(())
    }

    async fn start_and_fence(
        &self,
        reverse: &ReverseStream,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let config = self.config;
        let problems = reverse
            .set_up(config, &self.publisher, self.operator)
            .await?;
        found.extend(problems.iter().map(describe_problem));
        self.drain(found).await?;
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

    /// The fence keeps a stream that stays from doing harm, but not its export.
    async fn remove_stream(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let (config, deadline) = (self.config, Instant::now() + EXIT_PATIENCE);
        let (options, mut report) = (TeardownArgs::of_reversal(), TeardownReport::default());
        let outcome = loop {
            report.kept.clear();
            let removal = teardown::tear_down(config, &options, OnLoss::Ignore, &mut report);
            match Box::pin(removal).await {
                Err(stop) if is_in_use(&stop) && Instant::now() < deadline => {}
                outcome => break outcome,
            }
            tokio::time::sleep(EXIT_POLL).await;
        };
        let (stream, operator) = (&config.stream, self.operator);
        match outcome {
            Ok(()) => operator.report(&format!("removed   stream \"{stream}\"")),
            Err(stop) => operator.report(&format!(
                "kept      stream \"{stream}\": {}. Stop its processes and run `walbraid teardown \
                 --yes`, or its slot retains WAL.",
                stop.message
            )),
        }
        for what in &report.kept {
            operator.report(&format!("kept      {what}"));
        }
        if let Some(export) = &config.export
            && ExportWatch::open(export).await?.is_some()
        {
            let text = "the former export would repeat the events of the reverse stream's. Stop \
                        it and run `walbraid teardown --export-only --yes`. Then switch, without \
                        another cutover.";
            found.push(CutoverObstacle::new(ObstacleKind::Reverse, "", text));
        }
        Ok(())
    }
}

fn is_in_use(stop: &Stop) -> bool {
    matches!(
        stop.kind,
        StopKind::LaneOwnedElsewhere | StopKind::SlotInUse
    )
}

fn describe_problem(stop: &Stop) -> CutoverObstacle {
    let parts = [&stop.detail, &stop.hint].into_iter().flatten();
    let rest = String::from_iter(parts.map(|part| format!(" {}", part.replace('\n', " "))));
    let text = format!("the reverse stream cannot start: {}.{rest}", stop.message);
    CutoverObstacle::new(ObstacleKind::Reverse, "", text)
}

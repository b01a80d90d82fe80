//! The producer and the consumer of a bed, and the commands that use their configuration.

use std::path::PathBuf;

use serde_json::Value;

use super::Bed;
use crate::config::Config;
use crate::log::event;
use crate::process::{Outcome, Process, run};
use crate::session::Session;
use crate::trouble::SLOT_IN_USE;
use crate::wait::{PATIENCE, until};
use crate::witness::Witness;

/// Producer and consumer of a bed.
pub struct Pipeline {
    /// Its configuration file.
    pub config: PathBuf,
    /// The producer, where it runs.
    pub producer: Option<Process>,
    /// The consumer, where it runs.
    pub consumer: Option<Process>,
    pub(super) witness: Option<Witness>,
}

impl Pipeline {
    /// Runs a command with the pipeline's configuration.
    pub async fn run(&self, arguments: &[&str]) -> Outcome {
        run(&self.config, arguments).await
    }

    /// The same, for a command that must exit with 0.
    pub async fn succeed(&self, arguments: &[&str]) -> Outcome {
        self.run(arguments).await.expect(0)
    }

    /// The same, for a command that must exit with `code`.
    pub async fn exit_with(&self, code: i32, arguments: &[&str]) -> Outcome {
        self.run(arguments).await.expect(code)
    }

    /// Runs a command that must exit with `code` and one error message. Returns the message.
    pub async fn fail(&self, code: i32, arguments: &[&str]) -> String {
        self.run(arguments).await.stops(code)
    }

    /// Runs `mark-synced` for the tables whose rows were on the servers before the setup. It
    /// compares no rows, so the scrub will tolerate no difference.
    pub async fn accept_unverified(&self, subscriber: &Session, stream: &str) {
        let select = format!(
            "SELECT table_schema || '.' || table_name FROM walbraid.out_of_sync
             WHERE stream = '{stream}' AND cause = 'unverified'"
        );
        let tables = subscriber.rows(&select).await;
        let mut command = vec!["mark-synced", "--set=consumer.scrub_percent=0"];
        command.extend(tables.iter().flatten().flatten().map(String::as_str));
        self.run(&command).await.expect(0);
    }

    /// Starts both processes, and waits for the first copy. `wait` would also wait for an export.
    pub(super) async fn start_and_copy(&mut self, config: &Config) {
        self.start();
        let subscriber = Session::open(config.read_text("subscriber", "url")).await;
        let is_copied = format!(
            "SELECT count(*) = 0 FROM walbraid.table_sync WHERE stream = '{}' AND state <> 'ready'",
            config.stream()
        );
        until("the first copy is done", 3 * PATIENCE, async || {
            assert!(self.producer().is_running() && self.consumer().is_running());
            subscriber.holds(&is_copied).await.then_some(())
        })
        .await;
    }

    /// The first lane, as `status --json` shows it.
    pub async fn lane(&self) -> Value {
        self.succeed(&["status", "--json"]).await.json()["lanes"][0].clone()
    }

    /// Waits until `status` shows the lane in `state`, and gives the reason.
    pub async fn reason_of(&self, state: &str) -> String {
        until(&format!("the lane is {state}"), PATIENCE, async || {
            let lane = self.lane().await;
            let reason = lane["reason"].as_str().unwrap_or_default().to_owned();
            (lane["state"] == state).then_some(reason)
        })
        .await
    }

    /// Waits until the subscriber has all that the publisher has committed so far.
    pub async fn catch_up(&self) {
        let written = self.witness.as_ref().map(Witness::written);
        self.run(&["wait", "--timeout", "100"]).await.expect(0);
        if let (Some(witness), Some(written)) = (&self.witness, written) {
            witness.assert_arrived(written).await;
        }
    }

    /// Catches up, and then stops the processes.
    pub async fn finish(&mut self) {
        self.catch_up().await;
        self.terminate().await;
    }

    /// Catches up, and fails the test unless both sides of the bed are then equal.
    pub async fn catch_up_equal(&self, bed: &Bed) {
        self.catch_up().await;
        bed.assert_equal().await;
    }

    /// The same, and then stops the processes.
    pub async fn finish_equal(&mut self, bed: &Bed) {
        self.catch_up_equal(bed).await;
        self.terminate().await;
    }

    /// The producer.
    pub fn producer(&mut self) -> &mut Process {
        self.producer.as_mut().expect("the producer runs")
    }

    /// The consumer.
    pub fn consumer(&mut self) -> &mut Process {
        self.consumer.as_mut().expect("the consumer runs")
    }

    /// Lets the scrub find the rows that the test damages next. It must have found none so far.
    pub fn expect_damage(&mut self) {
        let found = event("table_out_of_sync").with("the scrub found");
        assert_eq!(self.consumer().count_in_log(found.clone()), 0);
        self.consumer().expect_in_log(found);
    }

    /// Kills the producer and starts another, which may find the slot in use: the server process of
    /// the one before needs a moment to notice.
    pub async fn restart_producer(&mut self) {
        self.kill_producer().await;
        self.start_producer();
        self.producer().expect(&[SLOT_IN_USE]);
    }

    /// Kills the consumer and starts another.
    pub async fn restart_consumer(&mut self) {
        self.kill_consumer().await;
        self.start_consumer();
    }

    /// Kills the producer.
    pub async fn kill_producer(&mut self) {
        self.producer.take().unwrap().kill().await;
    }

    /// Kills the consumer.
    pub async fn kill_consumer(&mut self) {
        self.consumer.take().unwrap().kill().await;
    }

    /// Stops the producer cleanly.
    pub async fn terminate_producer(&mut self) {
        self.producer.take().unwrap().terminate().await;
    }

    /// Stops the consumer cleanly.
    pub async fn terminate_consumer(&mut self) {
        self.consumer.take().unwrap().terminate().await;
    }

    /// Starts a producer and a consumer.
    pub fn start(&mut self) {
        self.start_producer();
        self.start_consumer();
    }

    /// Starts a producer.
    pub fn start_producer(&mut self) {
        self.producer = Some(Process::start(&self.config, &["produce"]));
    }

    /// Starts a consumer.
    pub fn start_consumer(&mut self) {
        self.consumer = Some(Process::start(&self.config, &["consume"]));
    }

    /// Starts a producer, and returns it.
    pub fn spawn_producer(&mut self) -> &mut Process {
        self.start_producer();
        self.producer()
    }

    /// Starts a consumer, and returns it.
    pub fn spawn_consumer(&mut self) -> &mut Process {
        self.start_consumer();
        self.consumer()
    }

    /// Waits until the processes have exited with 0, as they do after a cutover.
    pub async fn await_end(&mut self) {
        self.witness = None;
        for mut process in [self.producer.take(), self.consumer.take()]
            .into_iter()
            .flatten()
        {
            assert_eq!(process.expect_in_log("").end().await, 0);
        }
    }

    /// Stops another process of the stream, such as the export, and then the pipeline.
    pub async fn terminate_with(&mut self, process: Process) {
        process.terminate().await;
        self.terminate().await;
    }

    /// Stops what runs, cleanly; what the witness saw was a prefix each time.
    pub async fn terminate(&mut self) {
        self.witness = None;
        for process in [self.producer.take(), self.consumer.take()]
            .into_iter()
            .flatten()
        {
            process.terminate().await;
        }
    }
}

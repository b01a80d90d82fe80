//! The operator's shell: a folder, the variables, and the processes that were started there.

use std::collections::BTreeMap;

use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::process::{Outcome, Process, command_without_settings, run_command};
use walbraid_tests::trouble::SLOT_IN_USE;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_tests::workspace::walbraid;

use super::judges::HistoryJudge;

/// The keys of the README's three variables.
const ADDRESSES: [&str; 3] = ["publisher.url", "subscriber.url", "kafka"];

pub(super) struct OperatorShell {
    folder: TempDir,
    /// The value of each key that has a variable.
    pub(super) settings: BTreeMap<String, String>,
    /// The commands that keep running, such as `run`.
    pub(super) commands: Vec<String>,
    /// One for each of the commands, or none while they are stopped.
    processes: Vec<Process>,
    /// The events of the warnings that the script expects.
    pub(super) warnings: Vec<&'static str>,
    /// The logs of the processes that have ended.
    ended_logs: String,
}

impl OperatorShell {
    pub(super) fn open(bed: &Bed) -> Self {
        let values = [&bed.publisher_url, &bed.subscriber_url, &bed.topic.kafka];
        let settings = ADDRESSES.map(str::to_owned).into_iter();
        Self {
            folder: TempDir::new().unwrap(),
            settings: settings.zip(values.map(String::clone)).collect(),
            commands: vec!["run".to_owned()],
            processes: Vec::new(),
            warnings: Vec::new(),
            ended_logs: String::new(),
        }
    }

    pub(super) fn keep_three_variables(&mut self) {
        self.settings.retain(|key, _| ADDRESSES.contains(&&**key));
    }

    /// Moves the settings from the variables to the file that walbraid reads by default.
    pub(super) fn write_file(&mut self, stream: &str) {
        let mut config = Config::new(stream);
        for (key, value) in std::mem::take(&mut self.settings) {
            let (section, key) = key.split_once('.').unwrap_or((&key, "bootstrap.servers"));
            config.text(section, key, &value);
        }
        config.write(&self.folder.path().join("walbraid.toml"));
    }

    /// Continues with only the file that `cutover --reverse` has written, as the manual says.
    pub(super) fn use_reverse_file(&mut self) {
        self.settings = [("config".to_owned(), "walbraid.reverse.toml".to_owned())].into();
    }

    fn prepare(&self, arguments: &[&str]) -> Command {
        let mut command = command_without_settings(walbraid(), arguments);
        for (key, value) in &self.settings {
            let name = key.replace('.', "_").to_uppercase();
            command.env(format!("WALBRAID_{name}"), value);
        }
        command.current_dir(self.folder.path());
        command
    }

    pub(super) async fn run(&self, line: &str) -> Outcome {
        let arguments = Vec::from_iter(line.split(' '));
        run_command(self.prepare(&arguments), &arguments).await
    }

    pub(super) async fn require(&self, line: &str) {
        let outcome = self.run(line).await;
        if outcome.code != 0 {
            HistoryJudge::Unattended.fail(describe_failure(line, &outcome));
        }
        eprint!("{}{}", outcome.stdout, outcome.stderr);
    }

    /// On a busy machine, a server can miss the few seconds that `status` gives it.
    pub(super) async fn read_status(&self) -> Value {
        until("all servers answer `status`", PATIENCE, async || {
            let outcome = self.run("status --json").await;
            (outcome.code == 0).then(|| outcome.stdout.parse().unwrap())
        })
        .await
    }

    /// Starts the processes if they are stopped, and waits for all readers. An export that stops at
    /// a new schema gets the command of the hint.
    pub(super) async fn catch_up(&mut self) {
        const WAIT: &str = "wait --timeout 120";
        self.start();
        let mut accepted = Value::Null;
        until("all readers have caught up", 5 * PATIENCE, async || {
            let waited = self.run(WAIT).await;
            if waited.code == 0 {
                return Some(());
            }
            let Some((_, hint)) = waited.stderr.split_once("export --accept-schema ") else {
                HistoryJudge::Unattended.fail(describe_failure(WAIT, &waited));
            };
            let stop = self.read_status().await["export"]["stop"].take();
            if !stop.is_null() && stop != accepted {
                let table = hint.split([' ', '"']).next()?;
                let accept = format!("export --accept-schema {table}");
                self.require(&accept).await;
                accepted = stop;
            }
            None
        })
        .await;
        if !self.processes.iter_mut().all(Process::is_running) {
            HistoryJudge::Unattended.fail("a process has exited".to_owned());
        }
    }

    fn spawn(&self, command: &str) -> Process {
        Process::start_command(self.prepare(&[command]), &[command])
    }

    pub(super) fn start(&mut self) {
        if self.processes.is_empty() {
            self.processes = self.commands.iter().map(|one| self.spawn(one)).collect();
        }
    }

    /// Stops the processes, unless a cutover has ended them.
    pub(super) async fn stop(&mut self, has_ended: bool) {
        for mut process in std::mem::take(&mut self.processes) {
            self.retire(&mut process);
            if has_ended {
                assert_eq!(process.expect_in_log("").end().await, 0);
            } else {
                // Before its first line, a process does not handle the signal yet.
                process.wait_for_log("").await;
                process.terminate().await;
            }
        }
    }

    /// Kills one of the processes, and starts it again.
    pub(super) async fn kill(&mut self, number: usize) {
        let Some(index) = number.checked_rem(self.processes.len()) else {
            return;
        };
        let mut process = self.processes.remove(index);
        if !process.is_running() {
            HistoryJudge::Unattended.fail(format!("{} has exited", self.commands[index]));
        }
        self.retire(&mut process);
        process.kill().await;
        let successor = self.spawn(&self.commands[index]);
        self.processes.insert(index, successor);
    }

    /// Any other warning in the log fails the history when the process is dropped.
    fn retire(&mut self, process: &mut Process) {
        process.expect(&[SLOT_IN_USE]);
        for name in &self.warnings {
            process.expect_in_log(event(name));
        }
        self.ended_logs += &process.log().join("\n");
    }

    pub(super) fn read_logs(&self) -> String {
        let lines = Vec::from_iter(self.processes.iter().flat_map(Process::log));
        lines.join("\n") + &self.ended_logs
    }
}

fn describe_failure(line: &str, outcome: &Outcome) -> String {
    let Outcome { stdout, stderr, .. } = outcome;
    format!("{line} exits with {}:\n{stdout}{stderr}", outcome.code)
}

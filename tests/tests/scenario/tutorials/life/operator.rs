//! Types the manual's commands, and runs each stream as separate processes.
//!
//! A failed test's output ends with its step, its last command, and the end of each process's log.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Instant;

use rand::RngExt;
use rand::rngs::StdRng;
use walbraid_tests::process::{Outcome, Process};
use walbraid_tests::workspace::root;

use crate::tutorials::reader::TutorialReader;

const LOG_TAIL_LINES: usize = 8;

/// A command that hangs exits with 124, and its output is kept. A switch takes two minutes
/// beside the slowest tests.
const DEADLINE: &str = r#"walbraid() { timeout -k 5 300 walbraid "$@"; }"#;

/// The commands in a page's shell blocks that contain `words`.
pub(super) fn list_commands(page: &str, words: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join("docs").join(page)).unwrap();
    let text = text.replace("\\\n", "");
    let blocks = text.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|rest| rest.split_once("```").unwrap().0.lines());
    let commands = lines.map(|line| line.split("  # ").next().unwrap().trim_end().to_owned());
    let found = Vec::from_iter(commands.filter(|command| command.contains(words)));
    assert!(!found.is_empty(), "{page} has no command with {words:?}");
    found
}

/// The first of them.
pub(super) fn find_command(page: &str, words: &str) -> String {
    list_commands(page, words).remove(0)
}

pub(super) struct SiteOperator {
    /// By configuration file and command.
    processes: BTreeMap<(String, &'static str), Process>,
    pub(super) reader: TutorialReader,
    started: Instant,
    steps: Vec<String>,
    last_command: RefCell<String>,
}

impl SiteOperator {
    pub(super) fn new(reader: TutorialReader) -> Self {
        Self {
            processes: BTreeMap::new(),
            reader,
            started: Instant::now(),
            steps: Vec::new(),
            last_command: RefCell::default(),
        }
    }

    pub(super) fn begin_step(&mut self, name: &str) {
        for (key, process) in &self.processes {
            assert_eq!(
                process.count_in_log("the scrub found"),
                0,
                "{key:?} raised a false alarm"
            );
        }
        let line = format!("=== {} s: {name}", self.started.elapsed().as_secs());
        eprintln!("{line}");
        self.steps.push(line);
    }

    pub(super) async fn try_command(&self, command: &str) -> Outcome {
        let script = format!("{DEADLINE}\n{command}");
        let outcome = self.reader.type_command(&script).await;
        *self.last_command.borrow_mut() = format!(
            "$ {command}\n{}{}exit code {}",
            outcome.stdout, outcome.stderr, outcome.code
        );
        outcome
    }

    pub(super) async fn run_command(&self, command: &str) -> Outcome {
        self.try_command(command).await.expect(0)
    }

    pub(super) async fn follow_page(&self, page: &str, commands: &[&str]) {
        for words in commands {
            self.run_command(&find_command(page, words)).await;
        }
    }

    pub(super) fn start_processes(&mut self, file: &str, commands: &[&'static str]) {
        for &command in commands {
            let path = self.reader.locate(file);
            let mut arguments = vec![command];
            // With init's share of time, the scrub would rarely meet a step.
            if std::fs::read_to_string(&path)
                .unwrap()
                .contains("scrub_percent = ")
            {
                arguments.push("--set=consumer.scrub_percent=20");
            }
            let mut process = Process::start(&path, &arguments);
            process.expect_in_log("");
            let former = self.processes.insert((file.to_owned(), command), process);
            assert!(former.is_none(), "{command} of {file} runs already");
        }
    }

    pub(super) async fn stop_processes(&mut self, file: &str) {
        let keys = Vec::from_iter(self.processes.keys().filter(|key| key.0 == file).cloned());
        for key in keys {
            self.processes.remove(&key).unwrap().terminate().await;
        }
    }

    /// Those of these processes that were started must end by themselves.
    pub(super) async fn await_exits(&mut self, file: &str, commands: &[&'static str], code: i32) {
        self.begin_step(&format!("{commands:?} of {file} end"));
        for &command in commands {
            let key = (file.to_owned(), command);
            if let Some(process) = self.processes.get_mut(&key) {
                assert_eq!(process.end().await, code, "{command} of {file}");
            }
            self.processes.remove(&key);
        }
    }

    /// Kills and restarts each process with a chance of one half.
    pub(super) async fn kill_processes(&mut self, random: &mut StdRng) {
        let mut victims = Vec::from_iter(self.processes.keys().cloned());
        victims.retain(|_| random.random_bool(0.5));
        self.begin_step(&format!("kill {victims:?}"));
        for key in victims {
            self.processes.remove(&key).unwrap().kill().await;
            self.start_processes(&key.0, &[key.1]);
        }
    }

    pub(super) fn assert_running(&mut self) {
        for (key, process) in &mut self.processes {
            assert!(process.is_running(), "{key:?} has ended");
        }
    }
}

impl Drop for SiteOperator {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        // Each process prints its whole log when it is dropped, so that comes first.
        let mut tails = Vec::new();
        for (key, process) in std::mem::take(&mut self.processes) {
            let log = process.log();
            let tail = log[log.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
            tails.push(format!("=== last lines of {key:?}\n{tail}"));
        }
        eprintln!("{}\n{} FAILED", tails.join("\n"), self.steps.join("\n"));
        eprintln!("=== last command\n{}", self.last_command.borrow());
    }
}

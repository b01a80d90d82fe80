//! The processes under test: the built binary, with what it writes.
//!
//! A process that is dropped must have been quiet: a line of level WARN or ERROR that its test did
//! not expect fails the test. What passes by itself is expected by its name (`trouble`), the one
//! message of a stop by its exit code. Most tests also accept a temporary failure that is over.

use std::fs::File;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{ExitStatus, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::log::{LogPattern, event};
use crate::trouble::{TOLERANCE, Tolerance, Trouble};
use crate::wait::{PATIENCE, until};
use crate::workspace::walbraid;

/// How a command of the binary ended.
#[derive(Debug)]
pub struct Outcome {
    /// Its exit code.
    pub code: i32,
    /// What it wrote to standard output.
    pub stdout: String,
    /// What it wrote to standard error.
    pub stderr: String,
}

impl Outcome {
    /// Fails the test unless the command ended with `code`.
    pub fn expect(self, code: i32) -> Self {
        let Self { stdout, stderr, .. } = &self;
        assert_eq!(self.code, code, "it wrote:\n{stdout}\n{stderr}");
        self
    }

    /// Its standard output, parsed as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Fails the test unless the command ended with `code` and one message; gives the message.
    pub fn stops(self, code: i32) -> String {
        let outcome = self.expect(code);
        message(outcome.stderr.lines())
    }
}

fn command(config: &Path, arguments: &[&str]) -> Command {
    command_of(walbraid(), config, arguments)
}

fn command_of(binary: &Path, config: &Path, arguments: &[&str]) -> Command {
    let mut command = command_without_settings(binary, arguments);
    // With the variable, hints name their commands without the path.
    command.arg("--config").arg(config);
    command.env("WALBRAID_CONFIG", config);
    command
}

/// A command that has neither a configuration file nor a variable with a key.
pub fn command_without_settings(binary: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary);
    // A variable of the harness or of a shell would be taken for a key of the configuration.
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("WALBRAID_")) {
        command.env_remove(name);
    }
    command
        .args(arguments)
        // Otherwise the lines of many copies, and those of long reports, would only be counted.
        .env("WALBRAID_LOG", "info")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

/// Runs a command of the binary to its end.
pub async fn run(config: &Path, arguments: &[&str]) -> Outcome {
    run_under(&[], config, arguments).await
}

/// The same in a shell with these variables.
pub async fn run_under(variables: &[(&str, &str)], config: &Path, arguments: &[&str]) -> Outcome {
    let mut command = command(config, arguments);
    command.envs(variables.iter().copied());
    run_command(command, arguments).await
}

/// Runs a prepared command, which has these arguments, to its end.
pub async fn run_command(mut command: Command, arguments: &[&str]) -> Outcome {
    // A command with a timeout of its own gets that long.
    let mut after = arguments.iter().skip_while(|one| **one != "--timeout");
    let own = after.nth(1).and_then(|seconds| seconds.parse().ok());
    let limit = PATIENCE + own.map_or(PATIENCE, Duration::from_secs).max(PATIENCE);
    let output = timeout(limit, command.output()).await;
    let Output {
        status,
        stdout,
        stderr,
    } = output
        .unwrap_or_else(|_| panic!("walbraid {arguments:?} does not end"))
        .unwrap();
    Outcome {
        code: code(status),
        stdout: String::from_utf8(stdout).unwrap(),
        stderr: String::from_utf8(stderr).unwrap(),
    }
}

/// A signal's number is negative.
fn code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().unwrap_or_else(|| -status.signal().unwrap())
}

/// A command of the binary that runs until it is told to stop.
pub struct Process {
    name: String,
    child: Child,
    lines: Arc<Mutex<Vec<String>>>,
    readers: Vec<JoinHandle<()>>,
    expected: Vec<LogPattern>,
    troubles: Vec<Trouble>,
    tolerance: Tolerance,
}

impl Process {
    /// Starts it.
    pub fn start(config: &Path, arguments: &[&str]) -> Self {
        Self::start_binary(walbraid(), config, arguments)
    }

    /// Starts the command with another build of walbraid.
    pub fn start_binary(binary: &Path, config: &Path, arguments: &[&str]) -> Self {
        Self::start_command(command_of(binary, config, arguments), arguments)
    }

    /// Starts a prepared command, which has these arguments.
    pub fn start_command(mut command: Command, arguments: &[&str]) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Self::spawn(command, arguments)
    }

    /// Starts it where the disk that its log goes to is full.
    pub fn start_unheard(config: &Path, arguments: &[&str]) -> Self {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut command = command(config, arguments);
        command.stdout(full.try_clone().unwrap()).stderr(full);
        Self::spawn(command, arguments)
    }

    fn spawn(mut command: Command, arguments: &[&str]) -> Self {
        let mut child = command.spawn().expect("walbraid cannot be run");
        let lines = Arc::new(Mutex::new(Vec::new()));
        let mut readers = Vec::new();
        if let Some(stdout) = child.stdout.take() {
            readers.push(collect(stdout, Arc::clone(&lines)));
        }
        if let Some(stderr) = child.stderr.take() {
            readers.push(collect(stderr, Arc::clone(&lines)));
        }
        Self {
            name: arguments.join(" "),
            child,
            lines,
            readers,
            expected: Vec::new(),
            troubles: Vec::new(),
            tolerance: TOLERANCE.get(),
        }
    }

    /// Lets it tell of these troubles.
    pub fn expect(&mut self, troubles: &[Trouble]) -> &mut Self {
        self.troubles.extend(troubles);
        self
    }

    /// Waits until every `trouble` it told of is over, and fails the test unless there were that
    /// many.
    pub async fn recovers(&self, trouble: Trouble, times: RangeInclusive<usize>) {
        let what = format!("{} says that it is over: {trouble:?}", self.name);
        until(&what, PATIENCE, async || {
            let begun = self.count_lines(|line| trouble.begins(line));
            let over = self.count_lines(|line| trouble.is_over(line));
            (begun == over && over >= *times.start()).then_some(())
        })
        .await;
        self.tells(trouble, times);
    }

    /// Whether it has told of one.
    pub fn has_told(&self, trouble: Trouble) -> bool {
        self.count_lines(|line| trouble.begins(line)) > 0
    }

    /// Fails the test unless it told of that many; whether they are over is not asked, because
    /// whose trouble it was may be gone by now.
    pub fn tells(&self, trouble: Trouble, times: RangeInclusive<usize>) {
        let begun = self.count_lines(|line| trouble.begins(line));
        assert!(times.contains(&begun), "{begun} times {trouble:?}");
    }

    /// Lets it write matching lines of level WARN or ERROR.
    pub fn expect_in_log(&mut self, pattern: impl Into<LogPattern>) -> &mut Self {
        self.expected.push(pattern.into());
        self
    }

    /// Lets it log this event at level WARN or ERROR.
    pub fn expect_event(&mut self, name: &'static str) -> &mut Self {
        self.expect_in_log(event(name))
    }

    /// Waits until it has logged this event.
    pub async fn await_event(&self, name: &'static str) {
        self.wait_for_log(event(name)).await;
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id().expect("the process has ended")
    }

    /// Everything it has written.
    pub fn log(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }

    /// How many lines match.
    pub fn count_in_log(&self, pattern: impl Into<LogPattern>) -> usize {
        let pattern = pattern.into();
        self.count_lines(|line| pattern.matches(line))
    }

    fn count_lines(&self, counts: impl Fn(&str) -> bool) -> usize {
        let lines = self.lines.lock().unwrap();
        lines.iter().filter(|line| counts(line)).count()
    }

    /// Waits until it has written a matching line.
    pub async fn wait_for_log(&self, pattern: impl Into<LogPattern>) {
        let pattern = pattern.into();
        let what = format!("{} writes {pattern:?}", self.name);
        until(&what, PATIENCE, async || {
            (self.count_lines(|line| pattern.matches(line)) > 0).then_some(())
        })
        .await;
    }

    /// Waits until it has ended by itself.
    pub async fn end(&mut self) -> i32 {
        self.end_within(PATIENCE).await
    }

    /// Waits until it has ended by itself, not longer than `deadline`.
    pub async fn end_within(&mut self, deadline: Duration) -> i32 {
        let status = timeout(deadline, self.child.wait())
            .await
            .unwrap_or_else(|_| panic!("{} does not end within {deadline:?}", self.name))
            .unwrap();
        for reader in self.readers.drain(..) {
            reader.await.unwrap();
        }
        code(status)
    }

    /// Waits until it has ended by itself with `code` and one message; gives the message.
    pub async fn stops(&mut self, code: i32) -> String {
        assert_eq!(self.end().await, code, "{}", self.name);
        let log = self.log();
        let message = message(log.iter().map(String::as_str));
        let primary = message.lines().next().unwrap_or_default();
        self.expect_in_log(primary);
        message
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Stops it as a service manager does, and waits; it must end well.
    pub async fn terminate(mut self) {
        self.signal("TERM");
        assert_eq!(
            self.end().await,
            0,
            "{} ends badly when it is told to stop",
            self.name
        );
    }

    /// Kills it.
    pub async fn kill(mut self) {
        self.child.start_kill().unwrap();
        self.end().await;
    }

    /// Freezes it.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// Lets a frozen process go on.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    fn signal(&self, signal: &str) {
        signal_process(self.pid(), signal);
    }

    fn unexpected(&self) -> Vec<String> {
        let is_expected = |line: &str| {
            // What a process says of the tables that it finds is no trouble of its own.
            // A mark by `verify` repeats the result of a command, which the test has seen.
            // So does the report of a lock, which only a test's own session can hold.
            line.contains(" WARN walbraid::command::run::early: ")
                || event("apply_blocked").matches(line)
                || event("table_out_of_sync")
                    .with("verify found")
                    .matches(line)
                || self.expected.iter().any(|pattern| pattern.matches(line))
                || self.troubles.iter().any(|trouble| trouble.begins(line))
        };
        let lines = self.log();
        let accepted = self.tolerance.find_accepted(&lines);
        let is_finding = |(position, line): &(usize, String)| {
            is_loud(line) && !is_expected(line) && !accepted.contains(position)
        };
        let findings = lines.into_iter().enumerate().filter(is_finding);
        findings.map(|(_, line)| line).collect()
    }
}

/// Peak resident memory of a process so far, in bytes (`VmHWM`); none when it is gone.
#[must_use]
pub fn peak_resident_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    let kilobytes: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kilobytes * 1024)
}

impl Drop for Process {
    fn drop(&mut self) {
        // Shown for a test that fails, now or later.
        eprintln!("--- {} wrote:\n{}", self.name, self.log().join("\n"));
        if std::thread::panicking() {
            return;
        }
        let unexpected = self.unexpected();
        assert!(
            unexpected.is_empty(),
            "{} wrote:\n{}",
            self.name,
            unexpected.join("\n")
        );
    }
}

/// The one message with which a command ends, in PostgreSQL's form.
fn message<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let lines: Vec<&str> = lines.collect();
    let is_primary = |line: &&&str| line.starts_with("ERROR:  ");
    assert_eq!(lines.iter().filter(is_primary).count(), 1, "{lines:#?}");
    let begins = lines.iter().take_while(|line| !is_primary(line)).count();
    let message = &lines[begins..];
    assert!(!message[0].ends_with('.'), "{message:#?}");
    if let Some(rest) = message.get(1) {
        assert!(
            ["DETAIL:  ", "HINT:  "]
                .iter()
                .any(|part| rest.starts_with(part)),
            "{message:#?}"
        );
    }
    message.join("\n")
}

/// Sends a signal, by its name, to a process of this test.
pub fn signal_process(pid: u32, signal: &str) {
    let command = format!("kill -{signal} {pid}");
    let status = std::process::Command::new("sh")
        .args(["-c", &command])
        .status()
        .unwrap();
    assert!(status.success(), "{command}");
}

fn collect(
    stream: impl AsyncRead + Unpin + Send + 'static,
    lines: Arc<Mutex<Vec<String>>>,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut reader = BufReader::new(stream).lines();
        while let Ok(Some(line)) = reader.next_line().await {
            lines.lock().unwrap().push(line);
        }
    })
}

/// Whether a line of the log, in text or JSON, is a warning or worse.
pub(crate) fn is_loud(line: &str) -> bool {
    const LEVELS: [&str; 5] = ["WARN", "WARNING", "ERROR", "FATAL", "PANIC"];
    let word = |word: &str| LEVELS.contains(&word.trim_end_matches(':'));
    line.split_whitespace().take(4).any(word)
        || line.contains("\"level\":\"WARN\"")
        || line.contains("\"level\":\"ERROR\"")
        || line.contains("panicked at")
}

/// Waits for the process's listener, and returns its URL without a final slash.
pub async fn await_listener(process: &Process) -> String {
    process.wait_for_log(event("metrics_served")).await;
    let log = process.log().join("\n");
    let (_, url) = log.split_once("metrics are served at ").unwrap();
    url.split_once("/metrics").unwrap().0.to_owned()
}

/// Waits until a route of the process responds with the status, and returns the body.
pub async fn await_route(process: &Process, route: &str, status: u16) -> String {
    let url = await_listener(process).await + route;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    until(&url, PATIENCE, async || {
        let response = client.get(&url).send().await.ok()?;
        let is_expected = response.status().as_u16() == status;
        response.text().await.ok().filter(|_| is_expected)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loud_lines() {
        let check = |line, loud| assert_eq!(is_loud(line), loud, "{line}");
        check("2026-01-01T00:00:00.000000Z  WARN walbraid: lost", true);
        check("ERROR:  relation \"a\" does not exist", true);
        check(
            "{\"timestamp\":\"2026\",\"level\":\"ERROR\",\"fields\":{}}",
            true,
        );
        check("thread 'main' panicked at src/main.rs:1:1:", true);
        check(
            "2026-01-01T00:00:00.000000Z  INFO walbraid: no ERROR here, a word in a text",
            false,
        );
        check("", false);
    }
}

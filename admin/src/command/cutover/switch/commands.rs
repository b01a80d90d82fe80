//! Runs the commands that pause, redirect and resume the clients.

use std::fmt;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_schemas::{Stop, StopKind};

use super::progress::{ClientLocation, SwitchProgress};
use crate::config::{ClientCommand, Config, TARGET_VARIABLES};
use crate::operator::Operator;
use crate::operator::options::promotion::PromoteArgs;
use crate::operator::shell::ShellProcess;
use crate::servers::session::{self, Session};

/// How often a command is tried while the clients wait for it.
const TRIES_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time for each command after a promotion without `--timeout`.
const PROMOTION_LIMIT: Duration = Duration::from_secs(60);

/// The database to which the clients move.
pub(super) struct SwitchTarget {
    host: String,
    port: String,
    database: String,
}

impl fmt::Display for SwitchTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}/{}", self.host, self.port, self.database)
    }
}

impl SwitchTarget {
    pub(super) fn of(config: &Config, subscriber: &Session) -> Self {
        let (host, port) = subscriber.server_address();
        Self {
            host,
            port: port.to_string(),
            database: config.consumer.subscriber.connect.database().to_owned(),
        }
    }

    /// Runs a command once. `supervise` waits for it, and may give up, which kills it.
    pub(super) async fn run_once(
        &self,
        command: &ClientCommand,
        supervise: impl AsyncFnOnce(&mut ShellProcess) -> Result<Result<(), String>, Stop>,
    ) -> Result<(), Stop> {
        let fail = |why: &str| {
            let message = format!("\"{}\" failed: {why}", command.key);
            Stop::new(StopKind::Usage, message)
        };
        let values = [&self.host, &self.port, &self.database].map(String::as_str);
        let variables = Vec::from_iter(TARGET_VARIABLES.into_iter().zip(values));
        let process = ShellProcess::start_unattended(&command.text, &variables);
        let mut process = process.map_err(|error| fail(&error.to_string()))?;
        let stop = match supervise(&mut process).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => fail(&why),
            Err(stop) => stop,
        };
        let output = hide_command(&process.kill().await, &command.text);
        Err(match output.is_empty() {
            true => stop,
            false => stop.detail(format!("The command printed: {output}")),
        })
    }

    /// Runs a command, if it is set, until it succeeds. `limit` is for all tries together.
    pub(super) async fn run_with_retries(
        &self,
        command: Option<&ClientCommand>,
        limit: Duration,
    ) -> Result<(), Stop> {
        let Some(command) = command else {
            return Ok(());
        };
        let (key, start, mut tries) = (command.key, Instant::now(), 1);
        let describe_timeout = |_| {
            let seconds = limit.as_secs_f64();
            let message = format!("\"{key}\" did not exit within {seconds} s (--timeout)");
            Stop::new(StopKind::WaitTimedOut, message)
        };
        loop {
            let left = limit.saturating_sub(start.elapsed());
            let run = self.run_once(command, async |process| {
                (timeout(left, process.wait()).await).map_err(describe_timeout)
            });
            match run.await {
                Ok(()) => return Ok(()),
                Err(_) if tries < TRIES_MAX && start.elapsed() + RETRY_PAUSE < limit => tries += 1,
                Err(stop) => {
                    return Err(stop.hint(format!(
                        "Fix it, and run walbraid again with the same options. If you have done \
                         its work by hand, add --set {key}=true."
                    )));
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Some shells quote the line in which they find a syntax error.
fn hide_command(output: &str, text: &str) -> String {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| line.contains([' ', '=']));
    lines.fold(output.to_owned(), |output, line| {
        output.replace(line, "...")
    })
}

/// Fails if `--switch` would have no way to move the clients.
pub fn require_switch_command(config: &Config) -> Result<(), Stop> {
    if config.cutover.switch.is_some() {
        return Ok(());
    }
    let message = "--switch needs \"cutover.switch_command\"";
    Err(Stop::new(StopKind::Usage, message).hint(
        "Set it to a command that points the clients at this configuration's subscriber. See \
         `walbraid help configuration cutover`.",
    ))
}

/// Moves the clients to a subscriber whose promotion is safe.
pub async fn redirect_promoted(
    config: &Config,
    options: &PromoteArgs,
    operator: &dyn Operator,
    progress: &mut SwitchProgress,
) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, "walbraid promote").await?;
    let target = SwitchTarget::of(config, &subscriber);
    let limit = options.timeout.unwrap_or(PROMOTION_LIMIT);
    progress.clients = Some(ClientLocation::Paused);
    for command in [&config.cutover.switch, &config.cutover.resume] {
        target.run_with_retries(command.as_ref(), limit).await?;
    }
    (progress.clients, progress.is_complete) = (Some(ClientLocation::Subscriber), true);
    operator.report(&format!("switched  the clients to {target}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(text: &str, limit: Duration) -> Result<(), Stop> {
        let [host, port, database] = ["db2", "5433", "it's $x"].map(str::to_owned);
        let target = SwitchTarget {
            host,
            port,
            database,
        };
        let (key, text) = ("cutover.switch_command", text.to_owned());
        let command = ClientCommand { key, text };
        target.run_with_retries(Some(&command), limit).await
    }

    #[tokio::test]
    async fn a_failed_command_is_named_by_its_key_and_its_output() {
        let text = "echo \"$TARGET_HOST $TARGET_PORT $TARGET_DBNAME\"; exit 7";
        let stop = run(text, PROMOTION_LIMIT).await.unwrap_err();
        assert_eq!(
            stop.message,
            "\"cutover.switch_command\" failed: exit status: 7"
        );
        let detail = stop.detail.unwrap();
        assert_eq!(detail, "The command printed: db2 5433 it's $x");
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_killed() {
        let stop = run("sleep 600", Duration::from_millis(10)).await;
        assert_eq!(stop.unwrap_err().kind, StopKind::WaitTimedOut);
    }

    #[test]
    fn a_line_that_the_shell_quotes_is_hidden() {
        let hidden = hide_command("line 2: `KEY=secret (' fi", "fi\n  KEY=secret (\n");
        assert_eq!(hidden, "line 2: `...' fi");
    }
}

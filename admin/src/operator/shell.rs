//! Runs a user's command with `sh -c`.
//!
//! The command's text can hold a password, so no error includes it.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::process::Stdio;

use tokio::process::{Child, Command};
use uuid::Uuid;

/// Kills its process group when its input ends, which also happens if this process is killed.
const WATCHDOG: &str = "read -r line; kill -KILL 0";

/// How much of the end of an unattended command's output is shown.
const OUTPUT_BYTES_MAX: u64 = 1_000;

/// A command that has been started.
pub(crate) struct ShellProcess {
    shell: Child,
    /// `None` if it shares this process's group.
    group: Option<u32>,
    watchdog: Option<Child>,
    output: Option<File>,
}

fn build_shell(text: &str, variables: &[(&str, &str)]) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", text]).envs(variables.iter().copied());
    shell
}

impl ShellProcess {
    /// Starts a command that shares the standard streams. At a terminal it stays in the foreground
    /// group, so that it can ask for a password, and gets the terminal's signals directly.
    pub(crate) fn start(text: &str, variables: &[(&str, &str)]) -> io::Result<Self> {
        let mut shell = build_shell(text, variables);
        let has_own_group = !io::stdin().is_terminal();
        if has_own_group {
            shell.process_group(0);
        }
        let shell = shell.spawn()?;
        Ok(Self {
            group: shell.id().filter(|_| has_own_group),
            shell,
            watchdog: None,
            output: None,
        })
    }

    /// Starts a command that is independent of the terminal. Until it has exited, it is killed with
    /// its children if this value is dropped or this process dies.
    ///
    /// Its output goes to a file. A daemon that it starts would keep a pipe open, or die with it.
    pub(crate) fn start_unattended(text: &str, variables: &[(&str, &str)]) -> io::Result<Self> {
        let mut watchdog = build_shell(WATCHDOG, &[]);
        watchdog.process_group(0).stdin(Stdio::piped());
        let watchdog = (watchdog.stdout(Stdio::null()).stderr(Stdio::null())).spawn()?;
        let group = watchdog.id();
        let output = create_output().ok();
        let stream = || match &output {
            Some(file) => file.try_clone().map(Stdio::from),
            None => Ok(Stdio::null()),
        };
        let mut shell = build_shell(text, variables);
        shell.process_group(group.unwrap_or_default().cast_signed());
        shell.stdin(Stdio::null());
        let shell = shell.stdout(stream()?).stderr(stream()?).spawn()?;
        Ok(Self {
            shell,
            group,
            watchdog: Some(watchdog),
            output,
        })
    }

    /// Whether [`Self::signal`] reaches it.
    pub(crate) fn has_own_group(&self) -> bool {
        self.group.is_some()
    }

    /// Waits for the shell, but not for its background jobs, which keep running if it succeeds.
    /// The error is the reason for a failure. Loses nothing when dropped.
    pub(crate) async fn wait(&mut self) -> Result<(), String> {
        let status = self.shell.wait().await.map_err(|error| error.to_string())?;
        if !status.success() {
            return Err(status.to_string());
        }
        if let Some(watchdog) = &mut self.watchdog {
            // The signal precedes the end of its input.
            let _ = watchdog.start_kill();
        }
        Ok(())
    }

    /// Sends a signal, such as "TERM", to the command's process group, if it has its own.
    pub(crate) async fn signal(&self, name: &str) {
        let Some(group) = self.group else { return };
        // The shell's own kill, since a program of that name is not on every machine.
        let mut kill = build_shell(&format!("kill -{name} -{group}"), &[]);
        if let Err(error) = kill.stderr(Stdio::null()).status().await {
            tracing::debug!(%error, "cannot start a shell to send the signal");
        }
    }

    /// Kills an unattended command with its children. Returns the end of its output.
    pub(crate) async fn kill(mut self) -> String {
        if let Some(watchdog) = &mut self.watchdog {
            // This closes its input first.
            let _ = watchdog.wait().await;
        }
        // The shell may have left the group.
        let _ = self.shell.kill().await;
        let output = self.output.as_ref().and_then(|file| read_end(file).ok());
        output.unwrap_or_default()
    }
}

/// Creates a file without a name.
fn create_output() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("walbraid-{}", Uuid::new_v4()));
    let mut options = File::options();
    options.read(true).append(true).create_new(true).mode(0o600);
    let file = options.open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

fn read_end(file: &File) -> io::Result<String> {
    let start = file.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX);
    let mut bytes = [0; OUTPUT_BYTES_MAX as usize];
    let count = file.read_at(&mut bytes, start)?;
    Ok(String::from_utf8_lossy(&bytes[..count]).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::io::AsyncReadExt;
    use tokio::net::unix::pipe::{OpenOptions, Receiver};

    use super::*;

    /// A named pipe, which ends when all processes that opened it are gone.
    async fn create_pipe() -> (PathBuf, Receiver) {
        let path = std::env::temp_dir().join(format!("walbraid-{}", Uuid::new_v4()));
        let created = Command::new("mkfifo").arg(&path).status().await;
        assert!(created.unwrap().success());
        let receiver = OpenOptions::new().open_receiver(&path).unwrap();
        (path, receiver)
    }

    #[tokio::test]
    async fn a_failure_has_its_status_and_the_end_of_its_output() {
        let text = "printf %5000s x; echo \"$WORD\" >&2; exit 3";
        let mut process = ShellProcess::start_unattended(text, &[("WORD", "$(y)")]).unwrap();
        assert_eq!(process.wait().await, Err("exit status: 3".to_owned()));
        assert_eq!(process.kill().await, "x$(y)");
    }

    #[tokio::test]
    async fn the_children_of_a_dropped_command_are_killed() {
        let (path, mut pipe) = create_pipe().await;
        let variables = [("PIPE", path.to_str().unwrap())];
        let text = "(echo; sleep 20; echo survived) >\"$PIPE\" & wait";
        let process = ShellProcess::start_unattended(text, &variables).unwrap();
        pipe.read_u8().await.unwrap();
        drop(process);
        let mut rest = String::new();
        pipe.read_to_string(&mut rest).await.unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(rest, "");
    }

    #[tokio::test]
    async fn a_daemon_outlives_the_command_that_started_it() {
        let (path, mut pipe) = create_pipe().await;
        let variables = [("PIPE", path.to_str().unwrap())];
        let text = "exec >\"$PIPE\"; \
                    (while [ -e \"$PIPE\" ]; do sleep 0.01; done; echo survived) & true";
        let mut process = ShellProcess::start_unattended(text, &variables).unwrap();
        assert_eq!(process.wait().await, Ok(()));
        process.kill().await;
        fs::remove_file(&path).unwrap();
        let mut rest = String::new();
        pipe.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "survived\n");
    }
}

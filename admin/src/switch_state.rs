//! Explains an unfinished switch, and keeps other commands from contradicting it.
//!
//! An unfinished switch has a record on the stream's subscriber. `traces` recognizes the others.

mod traces;

use std::time::SystemTime;

use serde_json::{Value, json};
use tokio_postgres::Client;
use walbraid_producer::source::slot;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams::{self, StreamEnd};
use walbraid_subscriber::store::switches::{self, SwitchChoices, SwitchPhase};

use self::traces::{PublisherTraces, describe_switched, has_rows};
pub(crate) use self::traces::{explain_absence, find_replacement, has_opposite_slot};
pub use self::traces::{explain_error, explain_producer_error, is_switched};
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::session::{self, OrStop};
use crate::text::shell_word;
use crate::text::time::rfc3339;

const APPLICATION: &str = "walbraid status";

/// A command that could destroy or contradict a switch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum GuardedCommand {
    Setup,
    /// `without_slot` and `force` are for a publisher that is lost.
    Teardown {
        without_slot: bool,
    },
    Promote {
        force: bool,
    },
    /// Any other, with its name.
    Other(&'static str),
}

impl GuardedCommand {
    fn name(self) -> &'static str {
        match self {
            Self::Setup => "setup",
            Self::Teardown { .. } => "teardown",
            Self::Promote { .. } => "promote",
            Self::Other(name) => name,
        }
    }
}

/// A switch that is running, or was interrupted.
#[derive(Clone, Debug)]
pub struct UnfinishedSwitch {
    stream: String,
    pub(crate) phase: SwitchPhase,
    since: SystemTime,
    choices: SwitchChoices,
    pub is_running: bool,
    /// The reverse stream's slot, if the subscriber has it.
    pub(crate) reverse_slot: Option<String>,
}

impl UnfinishedSwitch {
    /// The switch of the configured stream.
    pub(crate) async fn read(config: &Config, subscriber: &Client) -> Result<Option<Self>, Stop> {
        let slot = reverse_name(&config.producer.publisher.slot);
        Self::read_on(subscriber, &config.stream, slot).await
    }

    /// The switch that creates the configured stream as its reverse stream.
    async fn read_opposite(config: &Config, publisher: &Client) -> Result<Option<Self>, Stop> {
        let slot = config.producer.publisher.slot.clone();
        Self::read_on(publisher, &reverse_name(&config.stream), slot).await
    }

    async fn read_on(client: &Client, stream: &str, slot: String) -> Result<Option<Self>, Stop> {
        let Some(record) = switches::read(client, stream).await? else {
            return Ok(None);
        };
        let found = slot::inspect(client, &slot).await.or_stop("subscriber")?;
        Ok(Some(Self {
            stream: stream.to_owned(),
            phase: record.phase,
            since: record.since,
            choices: record.choices,
            is_running: record.is_running,
            reverse_slot: found.map(|_| slot),
        }))
    }

    /// Whether someone must finish the switch: it was interrupted, and that has consequences.
    pub fn needs_repetition(&self) -> bool {
        !self.is_running && (self.phase != SwitchPhase::Preparing || self.reverse_slot.is_some())
    }

    /// The command that finishes the switch.
    fn build_command(&self) -> String {
        format!("walbraid {}", self.build_arguments())
    }

    fn build_arguments(&self) -> String {
        let mut command = "cutover --switch".to_owned();
        if self.choices.verify {
            command += " --verify";
        }
        if let Some(file) = &self.choices.reverse_file {
            command += &format!(" --reverse={}", shell_word(file));
        }
        for waiver in &self.choices.accepted {
            command += &format!(" --accept {}", shell_word(waiver));
        }
        command
    }

    /// The phase, its meaning for the clients, and the remedy.
    pub fn describe(&self) -> Stop {
        let (clients, consequence) = match self.phase {
            SwitchPhase::Preparing => ("the clients still use the publisher", ""),
            SwitchPhase::Pausing | SwitchPhase::Abandoning => (
                "the clients may be paused",
                " The publisher may be closed to writes. A repetition first resumes them there.",
            ),
            SwitchPhase::Decided => (
                "the clients may be paused",
                " The switch is decided, so they must not be resumed on the publisher.",
            ),
            SwitchPhase::Resumed => (
                "the clients use the subscriber",
                " The stream has yet to be removed, and its slot retains WAL on the publisher.",
            ),
        };
        let state = if self.is_running {
            "is running"
        } else {
            "was interrupted"
        };
        let message = format!(
            "it {state} in phase \"{}\", and {clients}",
            self.phase.name()
        );
        let mut detail = format!("That phase began at {}.{consequence}", rfc3339(self.since));
        if let Some(slot) = &self.reverse_slot {
            detail += &format!(" Slot \"{slot}\" retains WAL on the subscriber for the way back.");
        }
        Stop::new(StopKind::Usage, message)
            .detail(detail)
            .hint(self.advise())
    }

    fn advise(&self) -> String {
        let command = self.build_command();
        if self.is_running {
            return format!("Wait for `{command}` to end.");
        }
        let finish = format!("To finish it, run `{command}`.");
        match (self.phase, &self.choices.reverse_file, &self.reverse_slot) {
            (SwitchPhase::Preparing, Some(file), Some(_)) => format!(
                "{finish} To give it up, remove the reverse stream with `walbraid --config {} \
                 teardown --yes`.",
                shell_word(file)
            ),
            (SwitchPhase::Resumed, ..) => format!(
                "{finish} It reads the topic for late writes, and then asks you to stop any \
                 process that keeps the stream. Once you have dealt with late writes that it has \
                 reported, add --accept late-writes."
            ),
            _ => finish,
        }
    }

    /// The same, as an error that names the stream.
    pub(crate) fn to_stop(&self) -> Stop {
        let mut stop = self.describe();
        let stream = &self.stream;
        stop.message = format!(
            "the switch of stream \"{stream}\" is unfinished: {}",
            stop.message
        );
        stop
    }

    /// The names are stable.
    pub(crate) fn to_json(&self, render_hint: fn(&str) -> String) -> Value {
        // A command is recognized by the quote before it.
        let command = render_hint(&format!("`{}", self.build_command()));
        json!({
            "phase": self.phase.name(),
            "since": rfc3339(self.since),
            "running": self.is_running,
            "clients_may_be_paused": self.phase.may_be_paused(),
            "reverse_slot": self.reverse_slot,
            "command": command.trim_start_matches('`'),
        })
    }

    /// Whether the command may run on the stream that is being switched.
    fn allows(&self, command: GuardedCommand) -> bool {
        match (self.phase, command) {
            _ if self.is_running => false,
            (SwitchPhase::Preparing, GuardedCommand::Teardown { .. }) => {
                self.reverse_slot.is_none()
            }
            (SwitchPhase::Preparing, _) => true,
            (SwitchPhase::Resumed, GuardedCommand::Teardown { without_slot }) => without_slot,
            (phase, GuardedCommand::Promote { force }) => force && !phase.is_decided(),
            _ => false,
        }
    }

    /// Fails unless the command may run on the stream that is being switched.
    pub(crate) fn admit(&self, command: GuardedCommand) -> Result<(), Stop> {
        if self.allows(command) {
            return Ok(());
        }
        let mut stop = self.refuse(command.name());
        let way_out = match command {
            GuardedCommand::Teardown { .. }
                if self.allows(GuardedCommand::Teardown { without_slot: true }) =>
            {
                " If the publisher is lost, use --without-slot."
            }
            GuardedCommand::Promote { .. }
                if self.allows(GuardedCommand::Promote { force: true }) =>
            {
                " If the publisher is lost, use --force, and resume the clients afterwards."
            }
            _ => "",
        };
        stop.hint = stop.hint.map(|hint| hint + way_out);
        Err(stop)
    }

    fn refuse(&self, command: &str) -> Stop {
        let mut stop = self.to_stop();
        stop.message = format!("cannot run {command}, because {}", stop.message);
        stop
    }

    /// The hint for a user of the reverse stream's file, to which `--config` must not be added.
    fn advise_opposite(&self) -> String {
        let file = self.choices.config_file.as_deref();
        format!(
            "Finish it first, with the configuration file of stream \"{}\": \
             `walbraid --config {} {}`.",
            self.stream,
            shell_word(file.unwrap_or("FILE")),
            self.build_arguments()
        )
    }
}

/// Fails if the command would destroy or contradict a switch. A server that cannot be queried is
/// left for the command to report.
pub async fn guard_command(config: &Config, command: GuardedCommand) -> Result<(), Stop> {
    let Ok(subscriber) = session::subscriber(config, APPLICATION).await else {
        return Ok(());
    };
    if let Ok(Some(switch)) = UnfinishedSwitch::read(config, &subscriber).await {
        return switch.admit(command);
    }
    if matches!(
        command,
        GuardedCommand::Setup | GuardedCommand::Teardown { .. }
    ) && let Some(traces) = PublisherTraces::read(config).await
    {
        traces.refuse_opposite(command.name())?;
        // With a reverse stream, setup refuses the loop.
        if command == GuardedCommand::Setup
            && traces.is_closed
            && !has_rows(config, &subscriber).await?
            && !has_opposite_slot(config, &subscriber).await?
        {
            let mut stop = describe_switched(config);
            stop.kind = StopKind::Usage;
            return Err(stop);
        }
    }
    Ok(())
}

/// Like [`guard_command`], for a command that has no exception.
pub async fn refuse_unfinished(config: &Config, command: &'static str) -> Result<(), Stop> {
    guard_command(config, GuardedCommand::Other(command)).await
}

/// Fails if the configured stream is the reverse stream of an unfinished switch.
pub(crate) async fn refuse_opposite(
    config: &Config,
    publisher: &Client,
    command: &str,
) -> Result<(), Stop> {
    let traces = PublisherTraces::query(config, publisher).await?;
    traces.refuse_opposite(command)
}

/// Fails if a switch has stopped the stream's consumers for good.
pub(crate) async fn refuse_fenced(config: &Config, subscriber: &Client) -> Result<(), Stop> {
    match streams::read_end(subscriber, &config.stream).await? {
        Some(end @ (StreamEnd::Switching | StreamEnd::Switched)) => {
            Err(end.describe(&config.stream))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interrupted(phase: SwitchPhase, has_slot: bool) -> UnfinishedSwitch {
        UnfinishedSwitch {
            stream: "shop".to_owned(),
            phase,
            since: SystemTime::UNIX_EPOCH,
            choices: SwitchChoices::default(),
            is_running: false,
            reverse_slot: has_slot.then(|| "shop_reverse".to_owned()),
        }
    }

    #[test]
    fn only_commands_that_cannot_contradict_the_switch_may_run() {
        use GuardedCommand::{Other, Promote, Setup, Teardown};
        use SwitchPhase::{Abandoning, Decided, Pausing, Preparing, Resumed};
        let teardown = |without_slot| Teardown { without_slot };
        let promote = |force| Promote { force };
        for (phase, has_slot, command, is_allowed) in [
            (Preparing, false, teardown(false), true),
            (Preparing, true, teardown(false), false),
            (Preparing, true, Other("skip"), true),
            (Preparing, true, promote(false), true),
            (Pausing, false, Setup, false),
            (Pausing, false, teardown(true), false),
            (Pausing, false, promote(false), false),
            (Abandoning, false, promote(true), true),
            (Decided, false, promote(true), false),
            (Decided, false, teardown(true), false),
            (Resumed, true, Other("resync"), false),
            (Resumed, true, teardown(false), false),
            (Resumed, true, teardown(true), true),
        ] {
            let mut switch = interrupted(phase, has_slot);
            let admitted = switch.admit(command);
            assert_eq!(admitted.is_ok(), is_allowed, "{phase:?} {command:?}");
            switch.is_running = true;
            assert!(switch.admit(command).is_err(), "{phase:?} {command:?}");
        }
    }

    #[test]
    fn the_finishing_command_repeats_the_options_and_quotes_them() {
        let mut switch = interrupted(SwitchPhase::Decided, true);
        switch.choices = SwitchChoices {
            verify: true,
            reverse_file: Some("/a b/back.toml".to_owned()),
            config_file: None,
            accepted: vec!["rows:$(t)".to_owned()],
        };
        assert_eq!(
            switch.to_json(str::to_owned)["command"],
            "walbraid cutover --switch --verify --reverse='/a b/back.toml' --accept 'rows:$(t)'"
        );
    }
}

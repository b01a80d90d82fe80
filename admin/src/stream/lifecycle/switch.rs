//! Reads and explains the record of an unfinished switch.

use std::time::SystemTime;

use serde_json::{Value, json};
use walbraid_producer::source::slot;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::switches::{self, SwitchChoices, SwitchPhase};

use crate::servers::session::{OrStop, Session};
use crate::text::time::rfc3339;
use walbraid_schemas::process::shell::shell_word;

/// A switch that is running, or was interrupted.
#[derive(Clone, Debug)]
pub struct UnfinishedSwitch {
    stream: String,
    pub(crate) phase: SwitchPhase,
    since: SystemTime,
    pub(crate) choices: SwitchChoices,
    pub is_running: bool,
    /// The reverse stream's slot, if the subscriber has it.
    pub(crate) reverse_slot: Option<String>,
    /// Whether it has only to remove the stream, so that the processes may exit.
    pub(super) has_released_processes: bool,
}

impl UnfinishedSwitch {
    /// The switch of `stream`, whose subscriber is `server`. `slot` is its reverse stream's.
    pub(super) async fn read(
        server: &Session,
        stream: &str,
        slot: &str,
    ) -> Result<Option<Self>, Stop> {
        let Some(record) = switches::read(server, stream).await? else {
            return Ok(None);
        };
        let found = slot::inspect(server, slot).await.or_stop(server.server())?;
        Ok(Some(Self {
            stream: stream.to_owned(),
            phase: record.phase,
            since: record.since,
            choices: record.choices,
            is_running: record.is_running,
            reverse_slot: found.map(|_| slot.to_owned()),
            has_released_processes: false,
        }))
    }

    /// Whether it was interrupted before it touched the clients.
    pub(crate) fn is_dormant(&self) -> bool {
        !self.is_running && self.phase == SwitchPhase::Preparing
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
        let mut command = "cutover".to_owned();
        if self.choices.has_commands {
            command += " --switch";
        }
        if !self.choices.verify {
            command += " --no-verify";
        }
        if let Some(file) = &self.choices.reverse_file {
            command += &format!(" --reverse={}", shell_word(file));
        }
        for file in &self.choices.export_files {
            command += &format!(" --move-export {}", shell_word(file));
        }
        for waiver in &self.choices.accepted {
            command += &format!(" --accept {}", shell_word(waiver));
        }
        command
    }

    /// The phase, its meaning for the clients, and the remedy.
    pub fn describe(&self) -> Stop {
        let (clients, consequence) = match self.phase {
            SwitchPhase::Pausing | SwitchPhase::Abandoning if !self.choices.has_commands => (
                "the publisher may be closed to writes",
                " A repetition first reopens it.",
            ),
            SwitchPhase::Decided if !self.choices.has_commands => (
                "the subscriber is not ready for the applications yet",
                " The cutover is decided, so they must not be started on the publisher.",
            ),
            SwitchPhase::Resumed if !self.choices.has_commands => (
                "only the subscriber may take writes",
                " The stream has yet to be removed, and its slot retains WAL on the publisher.",
            ),
            SwitchPhase::Preparing if !self.choices.has_commands => {
                ("the publisher is still open to writes", "")
            }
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
        // The record does not say whether the command was killed, or ended at an obstacle.
        let state = if self.is_running {
            "is running"
        } else {
            "stopped"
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

    /// The hint for a user of the reverse stream's file, to which `--config` must not be added.
    pub(super) fn advise_opposite(&self) -> String {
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

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::stream::lifecycle) fn interrupted(
        phase: SwitchPhase,
        has_slot: bool,
    ) -> UnfinishedSwitch {
        UnfinishedSwitch {
            stream: "shop".to_owned(),
            phase,
            since: SystemTime::UNIX_EPOCH,
            choices: SwitchChoices {
                has_commands: true,
                verify: true,
                ..SwitchChoices::default()
            },
            is_running: false,
            reverse_slot: has_slot.then(|| "shop_reverse".to_owned()),
            has_released_processes: false,
        }
    }

    #[test]
    fn the_finishing_command_repeats_the_options_and_quotes_them() {
        let mut switch = interrupted(SwitchPhase::Decided, true);
        switch.choices = SwitchChoices {
            has_commands: true,
            verify: false,
            reverse_file: Some("/a b/back.toml".to_owned()),
            config_file: None,
            export_files: vec!["/e f.toml".to_owned()],
            accepted: vec!["rows:$(t)".to_owned()],
        };
        assert_eq!(
            switch.to_json(str::to_owned)["command"],
            "walbraid cutover --switch --no-verify --reverse='/a b/back.toml' \
             --move-export '/e f.toml' --accept 'rows:$(t)'"
        );
        switch.phase = SwitchPhase::Resumed;
        assert_eq!(
            switch.describe().message,
            "it stopped in phase \"resumed\", and the clients use the subscriber"
        );
    }
}

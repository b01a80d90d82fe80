//! Each phase's message, and the next command.
//!
//! Invariant: once the subscriber may have the clients, no hint names a command that replaces its
//! rows. No hint for a clone names a plain `setup`.

use serde_json::{Value, json};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams::StreamEnd;

use super::admission::{CommandAdmission, StreamCommand};
use super::phase::{OpenQuestion, StreamAbsence, StreamEnding, StreamPhase};
use crate::stream::pending_clone::describe_clone;
use crate::text::time::rfc3339;
use crate::text::{append_sentence, printable};
use walbraid_schemas::process::shell::shell_word;

const SETUP_HINT: &str = "Run walbraid setup.";

/// The clean-up after a switch removes the record of the stream's end.
const MAY_BE_SWITCHED: &str = "A finished switch removes its stream, and leaves nothing to do. Do \
    not run setup if the clients use the subscriber. Otherwise: ";

const MOVE_AGAIN: &str = "To move the clients to it again, first reopen it with `walbraid \
    teardown`, and empty its tables. Then: ";

impl StreamPhase {
    /// Says where the stream is, and what to do next.
    pub(crate) fn describe(&self, stream: &str) -> Stop {
        match self {
            Self::NotSetUp(absence) => absence.describe(stream),
            Self::SetupUnfinished => describe_missing(stream)
                .detail("Its setup is still running, or was interrupted.")
                .hint("Run walbraid setup again, with the same options as before."),
            Self::AwaitingClone(awaited) => awaited.to_stop(),
            Self::UnjoinedClone => describe_clone(StopKind::NotSetUp),
            Self::PreparedReverse { switch, .. } => match switch {
                Some(switch) => switch.to_stop().hint(switch.advise_opposite()),
                None => describe_prepared(stream),
            },
            Self::Active => Stop::new(StopKind::Usage, format!("stream \"{stream}\" is active")),
            Self::Switching(switch) => switch.to_stop(),
            Self::Ended(ending) => ending.describe_fenced(stream),
            Self::Removed(ending) => ending.describe_removed(stream),
            Self::Unknown(_, cause) => cause.clone(),
        }
    }

    pub(super) fn describe_refusal(
        &self,
        stream: &str,
        command: StreamCommand,
        kind: StopKind,
    ) -> Stop {
        let mut stop = self.describe(stream);
        match (self, command) {
            (Self::NotSetUp(absence), StreamCommand::Switch) if absence.closure.is_none() => {
                stop.hint = stop.hint.map(|hint| format!("{MAY_BE_SWITCHED}{hint}"));
            }
            (
                Self::Ended(ending) | Self::Removed(ending),
                StreamCommand::Cutover { reverse: true },
            ) if ending.has_reverse_slot => {
                stop.message = format!("stream \"{stream}\" has been reversed already");
            }
            // Only the slot's name has shown this end.
            (Self::Removed(ending), StreamCommand::Setup)
                if ending.is_inferred && !ending.is_publisher_closed =>
            {
                let way_out = "If that stream is unrelated, choose another \"publisher.slot\".";
                append_sentence(&mut stop.hint, way_out);
            }
            (Self::Unknown(OpenQuestion::Absence, cause), _) if kind != cause.kind => {
                stop = describe_missing(stream)
                    .detail(format!(
                        "Could not find out whether it was switched or needs a clone: {}.",
                        cause.message
                    ))
                    .hint("Run \"walbraid check\", which says whether it is ready for setup.");
            }
            _ => {}
        }
        if let Some(way_out) = self.find_way_out(command) {
            append_sentence(&mut stop.hint, way_out);
        }
        stop.kind = kind;
        stop
    }

    /// The option for a lost publisher, if the command would be admitted with it.
    fn find_way_out(&self, command: StreamCommand) -> Option<&'static str> {
        let admits = |command| self.judge(command) == CommandAdmission::Proceed;
        match command {
            StreamCommand::Teardown { .. } => {
                admits(StreamCommand::Teardown { without_slot: true })
                    .then_some("If the publisher is lost, use --without-slot.")
            }
            StreamCommand::Promote { .. } => admits(StreamCommand::Promote { force: true })
                .then_some(
                    "If the publisher is lost, use --force, and resume the clients afterwards.",
                ),
            _ => None,
        }
    }

    /// The usual remedy for a lost slot or topic is a new copy of all tables. If the stream has
    /// ended, this gives such an error the phase's hint instead.
    pub(crate) fn correct_remedy(&self, stream: &str, stop: &mut Stop) {
        if matches!(self, Self::Ended(_)) && stop.kind.is_loss_of_stream() {
            let advice = self.describe(stream);
            stop.detail = Some(format!(
                "Nothing is replicated, because {}.",
                advice.message
            ));
            stop.hint = advice.hint;
        }
    }
}

fn describe_missing(stream: &str) -> Stop {
    let message = format!("stream \"{stream}\" is not set up on the subscriber");
    Stop::new(StopKind::NotSetUp, message)
}

fn describe_prepared(stream: &str) -> Stop {
    let message = format!("stream \"{stream}\" belongs to a cutover that has not finished");
    Stop::new(StopKind::Usage, message)
        .detail("If it started now, it would send the subscriber's own changes back.")
        .hint(
            "Repeat that cutover, with the configuration of the stream in the other direction. If \
             that stream is gone, remove this one with \"walbraid teardown\".",
        )
}

impl StreamAbsence {
    fn describe(&self, stream: &str) -> Stop {
        let mut stop = describe_missing(stream);
        if !self.has_schema {
            "schema \"walbraid\" does not exist on the subscriber".clone_into(&mut stop.message);
        }
        let hint = self.suggestion.as_deref().unwrap_or(SETUP_HINT);
        match &self.closure {
            Some(closure) => stop
                .detail(format!("The clients have gone back: {closure}."))
                .hint(format!("{MOVE_AGAIN}{hint}")),
            None => stop.hint(hint),
        }
    }
}

impl StreamEnding {
    pub(crate) fn describe_fenced(&self, stream: &str) -> Stop {
        let mut stop = self.record.end.describe(stream);
        self.add_details(&mut stop);
        stop
    }

    fn describe_removed(&self, stream: &str) -> Stop {
        let event = match (&self.record.successor, self.record.end) {
            (Some(_), StreamEnd::Switched) => "has been reversed by a switch",
            (Some(_), _) | (None, StreamEnd::Reversed) => "has been reversed",
            (None, _) => "has been switched and removed",
        };
        let mut stop = Stop::new(StopKind::NotSetUp, format!("stream \"{stream}\" {event}"));
        stop = stop.detail(if self.is_publisher_closed {
            "Its subscriber takes the writes now, and its publisher is closed to writes."
        } else {
            "Its subscriber takes the writes now."
        });
        self.add_details(&mut stop);
        stop.hint(match (self.has_reverse_slot, &self.reverse_file) {
            (_, Some(file)) => format!(
                "Use that stream's configuration file, as in `walbraid --config {} status`.",
                shell_word(file)
            ),
            (true, None) => {
                "Use the configuration file that --reverse wrote. By default, its name \
                             ends in \".reverse.toml\"."
                    .to_owned()
            }
            (false, None) => "Nothing is left to run. To clean up, see `walbraid help phases \
                              after-the-end`."
                .to_owned(),
        })
    }

    fn add_details(&self, stop: &mut Stop) {
        if let Some(time) = self.record.ended_at.map(rfc3339) {
            let position = self.record.last_lsn.map(|lsn| format!(", at LSN {lsn}"));
            let position = position.unwrap_or_default();
            append_sentence(
                &mut stop.detail,
                &format!("The stream ended at {time}{position}."),
            );
        }
        if let Some(successor) = self.record.successor.as_deref().map(printable) {
            let sentence = format!("Stream \"{successor}\" was set up to replicate the other way.");
            append_sentence(&mut stop.detail, &sentence);
        }
    }

    /// The value of `end` in the JSON form of `status`. The names are stable.
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "kind": self.record.end.name(),
            "time": self.record.ended_at.map(rfc3339),
            "successor": self.record.successor,
        })
    }
}

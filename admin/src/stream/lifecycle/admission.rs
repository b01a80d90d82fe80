//! The table that says which command may run in which phase.

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams::StreamEnd;
use walbraid_subscriber::store::switches::SwitchPhase;

use self::CommandAdmission::{AwaitSwitch, Finish, Proceed, Refuse};
use self::StreamCommand::{
    ApplySchema, Consume, Cutover, Diagnose, Inspect, Produce, Promote, Repair, Resync, Run, Setup,
    SetupForClone, Skip, Status, Switch, Teardown, Wait,
};
use super::phase::{OpenQuestion, StreamEnding, StreamPhase};
use super::switch::UnfinishedSwitch;

/// A command, with the options that affect its admission.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StreamCommand {
    Setup,
    SetupForClone,
    /// `without_slot` is for a publisher that is lost.
    Teardown {
        without_slot: bool,
    },
    /// `is_whole` stands for `--all` with the URLs of both servers.
    Resync {
        is_whole: bool,
    },
    Skip,
    ApplySchema,
    /// `verify --repair`.
    Repair,
    /// The checks of a cutover, which are all that a rehearsal does.
    Cutover {
        reverse: bool,
    },
    /// The steps of a cutover, with or without `--switch`.
    Switch,
    /// `force` is for a publisher that is lost.
    Promote {
        force: bool,
    },
    /// Waits for the publisher's present position.
    Wait,
    /// Any other command that needs the stream, but changes neither it nor the user's rows.
    Inspect,
    Status,
    /// `check` and `doctor`, which have a report for every phase.
    Diagnose,
    Produce,
    Consume,
    Run,
}

impl StreamCommand {
    /// Whether the command creates or removes the stream on all of its servers.
    pub(super) fn creates_or_removes(self) -> bool {
        matches!(self, Setup | Teardown { .. } | Switch)
    }

    /// Whether the command destroys nothing, and deals with unavailable servers itself.
    pub(super) fn tolerates_unknown(self) -> bool {
        matches!(
            self,
            SetupForClone | Status | Diagnose | Produce | Consume | Run
        )
    }
}

/// The table's answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CommandAdmission {
    Proceed,
    Refuse(StopKind),
    /// The command's work is done, so it exits with 0.
    Finish,
    /// The process stays until the switch no longer needs it.
    AwaitSwitch,
}

const CONTRADICTS: CommandAdmission = Refuse(StopKind::Usage);
const LACKS_STREAM: CommandAdmission = Refuse(StopKind::NotSetUp);
const IS_FENCED: CommandAdmission = Refuse(StopKind::LaneOwnedElsewhere);

impl StreamPhase {
    /// Fails, with this phase's advice, if the command may not run.
    pub(crate) fn admit(&self, stream: &str, command: StreamCommand) -> Result<(), Stop> {
        match self.judge(command) {
            Refuse(kind) => Err(self.describe_refusal(stream, command, kind)),
            Proceed | Finish | AwaitSwitch => Ok(()),
        }
    }

    /// Whether the command has no work left in this phase.
    pub(crate) fn finishes(&self, command: StreamCommand) -> bool {
        self.judge(command) == Finish
    }

    pub(super) fn judge(&self, command: StreamCommand) -> CommandAdmission {
        match (self, command) {
            (Self::Active, _) => Proceed,
            (Self::AwaitingClone(_), Status | Produce) => Proceed,
            // The process reports which part is missing.
            (Self::NotSetUp(_) | Self::SetupUnfinished, Produce | Consume | Run) => Proceed,
            (
                Self::NotSetUp(_)
                | Self::SetupUnfinished
                | Self::AwaitingClone(_)
                | Self::UnjoinedClone,
                _,
            ) => judge_before_setup(command),
            (Self::PreparedReverse { switch, is_ready }, _) => {
                judge_prepared(switch.as_ref(), *is_ready, command)
            }
            (Self::Switching(switch), _) => judge_switching(switch, command),
            (Self::Ended(ending), _) => judge_ended(ending, command),
            (Self::Removed(ending), _) => judge_removed(ending, command),
            (Self::Unknown(question, cause), _) => judge_unknown(*question, cause.kind, command),
        }
    }
}

fn judge_before_setup(command: StreamCommand) -> CommandAdmission {
    match command {
        Setup | SetupForClone | Teardown { .. } | ApplySchema | Diagnose => Proceed,
        Resync { .. } | Skip | Repair | Cutover { .. } | Switch | Promote { .. } => LACKS_STREAM,
        Wait | Inspect | Status | Produce | Consume | Run => LACKS_STREAM,
    }
}

fn judge_prepared(
    switch: Option<&UnfinishedSwitch>,
    is_ready: bool,
    command: StreamCommand,
) -> CommandAdmission {
    let is_needed = switch.is_some_and(|switch| !switch.is_dormant());
    let unless_ready = |refusal| if is_ready { Proceed } else { refusal };
    match command {
        Setup | Teardown { .. } if is_needed => CONTRADICTS,
        Switch if is_needed && is_ready => CONTRADICTS,
        Teardown { .. } | Diagnose => Proceed,
        Setup | SetupForClone | ApplySchema => unless_ready(CONTRADICTS),
        Resync { .. } | Skip | Repair | Cutover { .. } | Switch => unless_ready(LACKS_STREAM),
        Promote { .. } | Wait | Inspect | Status => unless_ready(LACKS_STREAM),
        Produce | Consume | Run => unless_ready(LACKS_STREAM),
    }
}

fn judge_switching(switch: &UnfinishedSwitch, command: StreamCommand) -> CommandAdmission {
    let is_decided = switch.phase.is_decided();
    let proceed_if = |is_harmless| if is_harmless { Proceed } else { CONTRADICTS };
    match command {
        Consume | Run if switch.has_released_processes => Finish,
        Consume if is_decided => AwaitSwitch,
        Wait | Repair | ApplySchema if is_decided => IS_FENCED,
        Consume | Run | Produce | Wait | Repair | ApplySchema => Proceed,
        // Its lock keeps a second switch out.
        Switch | SetupForClone | Inspect | Status | Diagnose => Proceed,
        Setup | Resync { .. } | Skip | Cutover { .. } => proceed_if(switch.is_dormant()),
        Teardown { .. } if switch.is_dormant() => proceed_if(switch.reverse_slot.is_none()),
        Teardown { without_slot } => {
            proceed_if(without_slot && !switch.is_running && switch.phase == SwitchPhase::Resumed)
        }
        Promote { force } => {
            proceed_if(switch.is_dormant() || force && !switch.is_running && !is_decided)
        }
    }
}

fn judge_ended(ending: &StreamEnding, command: StreamCommand) -> CommandAdmission {
    let is_switch = matches!(
        ending.record.end,
        StreamEnd::Switching | StreamEnd::Switched
    );
    match command {
        Run if ending.is_handover() => Finish,
        Consume if ending.record.end == StreamEnd::Switched => Finish,
        Setup => Finish,
        // With both streams, every change would come back to its server.
        Resync { is_whole: true } | Cutover { reverse: true } if ending.has_reverse_slot => {
            CONTRADICTS
        }
        Resync { .. } | Wait if is_switch => IS_FENCED,
        Resync { is_whole: false } | Repair | ApplySchema | Switch | Consume | Run => IS_FENCED,
        // It asks before it discards the subscriber's writes.
        Resync { is_whole: true } => Proceed,
        SetupForClone | Teardown { .. } | Skip | Cutover { .. } | Promote { .. } => Proceed,
        Wait | Inspect | Status | Diagnose | Produce => Proceed,
    }
}

fn judge_removed(ending: &StreamEnding, command: StreamCommand) -> CommandAdmission {
    match command {
        Switch | Run => Finish,
        Consume if ending.record.end == StreamEnd::Switched => Finish,
        Setup | SetupForClone | ApplySchema => CONTRADICTS,
        Cutover { reverse: true } if ending.has_reverse_slot => CONTRADICTS,
        _ => judge_before_setup(command),
    }
}

fn judge_unknown(
    question: OpenQuestion,
    cause: StopKind,
    command: StreamCommand,
) -> CommandAdmission {
    match (question, command) {
        (OpenQuestion::Absence, Status) => LACKS_STREAM,
        _ if command.tolerates_unknown() => Proceed,
        (OpenQuestion::Existence, _) => Refuse(cause),
        (_, Teardown { without_slot: true }) => Proceed,
        (OpenQuestion::Creation, _) | (_, Setup | Teardown { .. } | ApplySchema) => Refuse(cause),
        (OpenQuestion::Absence, _) => LACKS_STREAM,
    }
}

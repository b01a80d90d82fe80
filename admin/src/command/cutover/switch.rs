//! The steps that move the clients from the publisher to the subscriber. With `--switch`, commands
//! pause, redirect and resume them. Otherwise a person has stopped them, and there are no commands.
//!
//! 1. [`preparation`] does everything slow, while the publisher is still open.
//! 2. [`pause`] holds the clients, closes the publisher, drains the stream, and decides. Until the
//!    decision is stored, every failure resumes the clients on the publisher. Afterwards, they are
//!    resumed only on the subscriber.
//! 3. [`completion`] looks for late writes, hands the exports over, finishes the reverse stream,
//!    and removes the stream.
//!
//! The phase is stored on the subscriber before the step that it announces, and every step can be
//! repeated. A new command therefore continues wherever an earlier one was killed.

mod clients;
mod commands;
mod completion;
mod pause;
mod preparation;
pub mod progress;
mod record;
mod type_oids;
mod watch;

use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams::StreamEnd;
use walbraid_subscriber::store::switches::{self, SwitchAttempt, SwitchChoices, SwitchPhase};

pub use self::commands::{redirect_promoted, require_switch_command};
use self::pause::SubscriberOpening;
use self::progress::{ClientLocation, SwitchProgress};
use self::record::RecordSession;
use super::exports::ExportMove;
use super::obstacle::CutoverObstacle;
use super::reverse::ReverseStream;
use super::rows::RowEvidence;
use super::{CutoverProcedure, ShowRows, is_clear};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SqlServer;
use crate::operator::options::diagnosis::{CutoverArgs, ObstacleKind, ObstacleWaiver};
use crate::operator::signals::Interrupts;
use crate::servers::write_gate::WriteGate;
use crate::stream::lifecycle::{StreamCommand, StreamPhase};

/// How long an update of the record is retried while no client waits for it.
const RECORD_PATIENCE: Duration = Duration::from_secs(3);

const FAILED_OVER: &str = "the subscriber has failed over during the switch, and may have lost \
    the decision to move the clients. If they point at the subscriber, save what they wrote there, \
    and point them at the publisher. Then repeat the command.";

struct SwitchProcedure<'a> {
    config: &'a Config,
    options: &'a CutoverArgs,
    operator: &'static dyn Operator,
    record: RecordSession<'a>,
    progress: &'a mut SwitchProgress,
}

/// Switches, or continues an unfinished switch.
pub(super) async fn switch_clients(
    config: &Config,
    options: &CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: ShowRows<'_>,
    progress: &mut SwitchProgress,
) -> Result<(), Stop> {
    let mut interrupts = Interrupts::listen()?;
    let record = interrupts.end(RecordSession::open(config, operator));
    let record = record.await?;
    let mut switch = SwitchProcedure {
        config,
        options,
        operator,
        record,
        progress,
    };
    Box::pin(switch.run(show_rows, &mut interrupts)).await
}

/// Fails if the configuration does not allow a switch.
pub(super) fn require_settings(config: &Config) -> Result<(), Stop> {
    if config.consumer.replication.may_be_two_way() {
        let stop = Stop::new(StopKind::Usage, "a two-way stream cannot be switched");
        return Err(
            stop.hint("Both servers take writes, so move the clients first. Then omit --switch.")
        );
    }
    require_switch_command(config)
}

impl SwitchProcedure<'_> {
    async fn run(
        &mut self,
        show_rows: ShowRows<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<(), Stop> {
        let (config, operator) = (self.config, self.operator);
        interrupts.end(Box::pin(self.refuse_other_kind())).await?;
        let attempt = interrupts.end(self.record.take_over()).await?;
        let phase = interrupts.end(self.record.read_phase()).await?;
        self.progress.clients = locate_clients(&phase);
        phase.admit(&config.stream, StreamCommand::Switch)?;
        if let StreamPhase::Removed(ending) = &phase {
            if self.options.reverse.is_some() && ending.record.successor.is_none() {
                let message = format!("stream \"{}\" has ended without a way back", config.stream);
                return Err(Stop::new(StopKind::Usage, message).hint("Omit --reverse."));
            }
            let end = phase.describe(&config.stream).message;
            operator.report(&format!("found     {end}"));
            self.progress.is_complete = true;
            return Ok(());
        }
        let StreamPhase::Switching(switch) = phase else {
            return Box::pin(self.run_attempt(show_rows, interrupts)).await;
        };
        let attempt = attempt.ok_or_else(record::describe_lost_record)?;
        operator.report("found     an unfinished switch");
        if switch.phase.is_decided() && !switch.choices.verify {
            self.progress.rows = RowEvidence::Declined;
        }
        if !switch.phase.is_decided() && !interrupts.end(self.trusts_record(&attempt)).await? {
            self.progress.clients = Some(ClientLocation::Paused);
            return Ok(());
        }
        if matches!(switch.phase, SwitchPhase::Pausing | SwitchPhase::Abandoning) {
            let mut gate = WriteGate::new(config, SqlServer::Publisher);
            pause::ignore_signals(interrupts, operator, self.go_back(&mut gate)).await?;
        } else if switch.phase == SwitchPhase::Decided {
            let mut opening = SubscriberOpening::new(config);
            let forward = self.go_forward(&attempt, &mut opening);
            pause::ignore_signals(interrupts, operator, forward).await?;
        }
        if self.progress.clients == Some(ClientLocation::Subscriber) {
            return interrupts.end(Box::pin(self.complete(&attempt))).await;
        }
        interrupts.end(Box::pin(self.clean_up(&attempt))).await?;
        Box::pin(self.run_attempt(show_rows, interrupts)).await
    }

    /// Fails if a cutover is unfinished that this command cannot continue.
    async fn refuse_other_kind(&mut self) -> Result<(), Stop> {
        match self.record.read_phase().await? {
            StreamPhase::Switching(switch)
                if !switch.is_dormant() && switch.choices.has_commands != self.options.switch =>
            {
                Err(switch.to_stop())
            }
            // That reversal may have been killed between its fence and the export's hand-over.
            StreamPhase::Ended(ending) if ending.record.end == StreamEnd::Reversed => {
                match ReverseStream::plan(self.config, self.options)? {
                    Some(reverse) => reverse.continue_export(self.config).await,
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Returns false, with an obstacle, if a failover may have lost the attempt's decision.
    async fn trusts_record(&mut self, attempt: &SwitchAttempt) -> Result<bool, Stop> {
        let record = self.record.lock_and_read(attempt).await?;
        if record.is_some_and(|record| record.has_failed_over) {
            let obstacle = CutoverObstacle::new(ObstacleKind::Failover, "", FAILED_OVER);
            self.progress.obstacles.push(obstacle);
        }
        Ok(self.is_clear())
    }

    /// Runs a switch from its beginning.
    async fn run_attempt(
        &mut self,
        show_rows: ShowRows<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<(), Stop> {
        let opening = CutoverProcedure::open(self.config, self.options, self.operator, show_rows);
        let mut procedure = interrupts.end(opening).await?;
        // The jobs are among the writers that must have stopped.
        let has_paused_jobs = !self.options.switch
            && Box::pin(procedure.jobs().pause(&self.options.accepted)).await?;
        let mut attempt = None;
        let outcome = async {
            interrupts
                .end(Box::pin(procedure.examine(self.progress)))
                .await?;
            if !self.is_clear() {
                return Ok(());
            }
            let attempt = attempt.insert(interrupts.end(self.begin(&procedure)).await?);
            let preparation = Box::pin(procedure.prepare_pause(&mut self.progress.obstacles));
            let Some(ready) = interrupts.end(preparation).await? else {
                return Ok(());
            };
            Box::pin(self.pause_and_switch(&procedure, ready, attempt, interrupts)).await
        };
        let outcome = outcome.await;
        let is_refused = self.progress.clients == Some(ClientLocation::Publisher);
        if has_paused_jobs && is_refused {
            procedure.resume_jobs().await;
        }
        drop(procedure);
        let Some(attempt) = attempt else {
            return outcome;
        };
        if !is_refused {
            outcome?;
            return interrupts.end(Box::pin(self.complete(&attempt))).await;
        }
        if let Err(stop) = interrupts.end(Box::pin(self.clean_up(&attempt))).await {
            self.operator.report(&format!(
                "kept      the preparations, which the next attempt removes: {}",
                stop.message
            ));
        }
        outcome
    }

    /// Stores the record of a new attempt.
    async fn begin(&mut self, procedure: &CutoverProcedure<'_>) -> Result<SwitchAttempt, Stop> {
        let reverse_file = procedure.reverse.as_ref().map(ReverseStream::record_path);
        let export_files = procedure.moves.iter().map(ExportMove::record_path);
        let choices = SwitchChoices {
            has_commands: self.options.switch,
            verify: self.options.compares_rows(),
            reverse_file: reverse_file.transpose()?,
            config_file: (procedure.reverse.as_ref()).and_then(ReverseStream::forward_path),
            accepted: Vec::from_iter(self.options.accepted.iter().map(spell_waiver)),
            export_files: export_files.collect::<Result<_, _>>()?,
        };
        let stream = &self.config.stream;
        self.record.lock().await?;
        (self.record)
            .run(async |session| Ok(switches::begin(session, stream, &choices).await?))
            .await
    }

    fn is_clear(&self) -> bool {
        is_clear(&self.progress.obstacles, &self.options.accepted, &Ok(()))
    }
}

/// Where the clients are when the command begins, if that is known.
fn locate_clients(phase: &StreamPhase) -> Option<ClientLocation> {
    match phase {
        StreamPhase::Switching(switch) if switch.phase.may_be_paused() => {
            Some(ClientLocation::Paused)
        }
        StreamPhase::Switching(switch) if switch.phase.is_decided() => {
            Some(ClientLocation::Subscriber)
        }
        StreamPhase::Active
        | StreamPhase::Switching(_)
        | StreamPhase::PreparedReverse { is_ready: true, .. } => Some(ClientLocation::Publisher),
        // A reversal alone does not move the clients.
        StreamPhase::Removed(ending) if ending.record.end == StreamEnd::Switched => {
            Some(ClientLocation::Subscriber)
        }
        _ => None,
    }
}

/// The value of the `--accept` option.
fn spell_waiver(waiver: &ObstacleWaiver) -> String {
    let kind = waiver.kind.label();
    match &waiver.name {
        Some(name) => format!("{kind}:{name}"),
        None => kind,
    }
}

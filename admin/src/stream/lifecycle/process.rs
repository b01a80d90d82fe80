//! Decides how `produce`, `consume` and `run` exit once their pipeline has stopped with an error.
//!
//! A process does not ask for the phase before it starts: the fence keeps it from doing harm, and
//! it must start while a server is unavailable.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_schemas::{Stop, StopKind};

use super::admission::{CommandAdmission, StreamCommand};
use super::facts::PhaseInquiry;
use super::phase::{OpenQuestion, StreamPhase};
use super::producer_end::is_producer_finished;
use crate::config::Config;
use crate::stream::export::correct_slot_hint;

const SWITCH_POLL: Duration = Duration::from_millis(250);

/// Succeeds if a switch or a reversal has ended the stream. Otherwise it returns the error, with
/// the phase's advice if the phase is its cause. The exit code stays the error's.
pub async fn conclude_process(
    config: &Config,
    command: StreamCommand,
    mut stop: Stop,
    shutdown: &CancellationToken,
) -> Result<(), Stop> {
    let has_consumer = command != StreamCommand::Produce && config.sides.subscriber;
    if !has_consumer && Box::pin(is_producer_finished(config, stop.kind)).await {
        tracing::info!(
            event = "stream_switched",
            hint = "If the cutover wrote a configuration file, use that.",
            "a cutover has removed stream \"{}\", so there is nothing left to run",
            config.stream
        );
        return Ok(());
    }
    let is_of_phase = stop.kind.is_loss_of_stream() || stop.kind == StopKind::LaneOwnedElsewhere;
    // A producer's host may not reach the subscriber.
    if command == StreamCommand::Produce && !is_of_phase {
        return Err(stop);
    }
    let inquiry = PhaseInquiry::new(config, command);
    let phase = inquiry.connect_and_read().await;
    match phase.judge(command) {
        CommandAdmission::Finish => log_end(&config.stream, &phase),
        CommandAdmission::AwaitSwitch => {
            let wait = shutdown.run_until_cancelled(Box::pin(await_switch(&inquiry)));
            if wait.await.is_some() {
                log_end(&config.stream, &phase);
            }
        }
        CommandAdmission::Refuse(_) if is_of_phase => {
            return Err(phase.describe_refusal(&config.stream, command, stop.kind));
        }
        CommandAdmission::Refuse(_) | CommandAdmission::Proceed => {
            correct_slot_hint(config, stop.kind, &mut stop.hint);
            phase.correct_remedy(&config.stream, &mut stop);
            return Err(stop);
        }
    }
    Ok(())
}

/// A switch looks for late writes in the topic and waits for the export. So `run` must keep its
/// producer and its export after the switch has fenced its consumer.
async fn await_switch(inquiry: &PhaseInquiry<'_>) {
    tracing::info!(
        event = "stream_switching",
        hint = "If \"walbraid cutover\" was interrupted, run it again.",
        "a switch has stopped the consumer; waiting for the switch to finish"
    );
    loop {
        let subscriber = inquiry.connect_subscriber().await;
        loop {
            tokio::time::sleep(SWITCH_POLL).await;
            match inquiry.read(subscriber.as_ref()).await {
                StreamPhase::Unknown(OpenQuestion::Existence, _) => break,
                phase if phase.judge(StreamCommand::Consume) == CommandAdmission::AwaitSwitch => {}
                _ => return,
            }
        }
    }
}

fn log_end(stream: &str, phase: &StreamPhase) {
    // Both the consumer and the producer of `run` can meet the end.
    static IS_LOGGED: AtomicBool = AtomicBool::new(false);
    if IS_LOGGED.swap(true, Ordering::Relaxed) {
        return;
    }
    let is_reversed = match phase {
        StreamPhase::Ended(_) => true,
        StreamPhase::Switching(switch) => {
            !switch.choices.has_commands && switch.choices.reverse_file.is_some()
        }
        StreamPhase::Removed(ending) => ending.record.successor.is_some(),
        _ => false,
    };
    if is_reversed {
        tracing::info!(
            event = "stream_reversed",
            hint = "Use the configuration file that \"walbraid cutover --reverse\" wrote.",
            "stream \"{stream}\" has been reversed, so there is nothing left to run"
        );
    } else {
        tracing::info!(
            event = "stream_switched",
            hint = "If the cutover had --reverse, use the configuration file that it wrote.",
            "stream \"{stream}\" has been switched, so there is nothing left to run"
        );
    }
}

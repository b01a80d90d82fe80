//! How far a switch has come, and how long its pause took.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::command::cutover::rows::RowEvidence;

/// The server to which the clients are connected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ClientLocation {
    Publisher,
    /// They may be paused, or locked out of the publisher.
    Paused,
    Subscriber,
}

/// The result of a cutover so far.
#[derive(Debug, Default)]
pub struct SwitchProgress {
    pub obstacles: Vec<CutoverObstacle>,
    pub rows: RowEvidence,
    /// `None` if this command has not found out.
    pub clients: Option<ClientLocation>,
    /// Whether nothing is left to do.
    pub is_complete: bool,
    pub(super) pause: PauseTimes,
}

impl SwitchProgress {
    /// The names are stable.
    pub fn to_json(&self) -> Value {
        let clients = self.clients.map(|location| match location {
            ClientLocation::Publisher => "publisher",
            ClientLocation::Paused => "paused",
            ClientLocation::Subscriber => "subscriber",
        });
        let steps = self.pause.steps.iter();
        let steps = steps.map(|(name, took)| json!({"name": name, "ms": took.as_millis()}));
        let has_ended = self.clients != Some(ClientLocation::Paused);
        let total = self.pause.sum().filter(|_| has_ended);
        json!({
            "clients": clients,
            "complete": self.is_complete,
            "pause_ms": total.map(|total| total.as_millis()),
            "pause_steps": Vec::from_iter(steps),
        })
    }
}

/// The durations of the steps of a pause. It stays empty for a pause that another command began.
#[derive(Debug, Default)]
pub(super) struct PauseTimes {
    step_start: Option<Instant>,
    steps: Vec<(&'static str, Duration)>,
}

impl PauseTimes {
    pub(super) fn start(&mut self) {
        self.step_start = Some(Instant::now());
    }

    /// Records the time since the end of the previous step.
    pub(super) fn end_step(&mut self, name: &'static str) {
        if let Some(start) = &mut self.step_start {
            let now = Instant::now();
            self.steps.push((name, now - *start));
            *start = now;
        }
    }

    fn sum(&self) -> Option<Duration> {
        self.step_start?;
        Some(self.steps.iter().map(|(_, took)| *took).sum())
    }

    /// The line of the report.
    pub(super) fn describe(&self) -> Option<String> {
        let seconds = self.sum()?.as_secs_f64();
        let steps = self.steps.iter();
        let steps = steps.map(|(name, took)| format!("{name} {} ms", took.as_millis()));
        let steps = Vec::from_iter(steps).join(", ");
        Some(format!("paused    {seconds:.3} s: {steps}"))
    }
}

//! The report that `cutover` and `promote` share: obstacles, a verdict, and their JSON form.

use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use walbraid_admin::command::cutover::is_clear;
use walbraid_admin::command::cutover::obstacle::CutoverObstacle;
use walbraid_admin::config::StreamServers;
use walbraid_admin::operator::options::diagnosis::ObstacleWaiver;
use walbraid_admin::operator::{Operator, ProgressDisplay};
use walbraid_schemas::Stop;

use super::hint::{advice, qualify_commands};
use super::output::line;
use super::terminal::Terminal;
use super::verdict::NegativeVerdict;

/// Keeps the steps for the JSON form, instead of printing them.
struct StepRecorder(Mutex<Vec<String>>);

static RECORDER: StepRecorder = StepRecorder(Mutex::new(Vec::new()));

impl StepRecorder {
    fn lock_steps(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Operator for StepRecorder {
    fn report(&self, line: &str) {
        self.lock_steps().push(qualify_commands(line));
    }

    fn show_statement(&self, sql: &str) {
        self.lock_steps().push(sql.to_owned());
    }

    fn offer_script(&self, _: &str) {}

    fn start_progress(&self, label: &'static str) -> Box<dyn ProgressDisplay> {
        Terminal.start_progress(label)
    }

    fn ask(&self, question: String) -> BoxFuture<'static, Option<bool>> {
        Terminal.ask(question)
    }
}

/// The operator that leaves standard output to the JSON form, if that is wanted.
pub(crate) fn choose_operator(is_json: bool) -> &'static dyn Operator {
    if is_json { &RECORDER } else { &Terminal }
}

/// The result of a switch to the subscriber, or of its rehearsal.
pub(crate) struct SwitchReport<'a> {
    pub(crate) obstacles: &'a [CutoverObstacle],
    pub(crate) accepted: &'a [ObstacleWaiver],
    pub(crate) servers: StreamServers,
    pub(crate) is_rehearsal: bool,
    pub(crate) outcome: Result<(), Stop>,
}

impl SwitchReport<'_> {
    pub(crate) fn is_clear(&self) -> bool {
        is_clear(self.obstacles, self.accepted, &self.outcome)
    }

    pub(crate) fn print_obstacles(&self) {
        for obstacle in self.obstacles {
            advice(obstacle.describe(self.accepted));
        }
    }

    pub(crate) fn print_verdict(&self, verdict: &str) {
        line(format_args!("{verdict} ({})", self.servers.describe()));
    }

    /// The names are stable. A rehearsal can pass, but is never safe.
    pub(crate) fn to_json(&self) -> Value {
        let describe = |one: &CutoverObstacle| one.to_json(self.accepted, qualify_commands);
        let error = self.outcome.as_ref().err();
        json!({
            "safe": self.is_clear() && !self.is_rehearsal,
            "servers": self.servers.to_json(),
            "rehearsal": self.is_rehearsal,
            "passed": self.is_clear(),
            "obstacles": Vec::from_iter(self.obstacles.iter().map(describe)),
            "steps": *RECORDER.lock_steps(),
            "error": error.map(|stop| json!({"kind": stop.kind.name(), "message": stop.message})),
        })
    }

    /// The exit code, or the error.
    pub(crate) fn conclude(self) -> Result<ExitCode, Stop> {
        let code = match self.is_clear() {
            true => ExitCode::SUCCESS,
            false => NegativeVerdict::Unsafe.into(),
        };
        self.outcome.map(|()| code)
    }
}

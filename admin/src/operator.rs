//! The interface through which a procedure reaches the user while it runs.
//!
//! A procedure that changes a server reports each step as it ends, so that an interrupted run has
//! said what it did. Final results are return values.

pub mod options;
pub(crate) mod shell;
pub mod signals;

use futures_util::future::BoxFuture;
use walbraid_schemas::{Stop, StopKind};

use crate::text::printable;

/// The person or script that runs a command.
pub trait Operator: Sync {
    /// Reports a step, in one line.
    fn report(&self, line: &str);

    /// Shows a statement that is about to run.
    fn show_statement(&self, sql: &str);

    /// Hands over a script for an administrator, if the operator can save it.
    fn offer_script(&self, script: &str);

    /// Starts a display of progress, which ends when it is dropped.
    fn start_progress(&self, label: &'static str) -> Box<dyn ProgressDisplay>;

    /// Returns the answer to a yes-or-no question, or `None` if nobody can answer.
    fn ask(&self, question: String) -> BoxFuture<'static, Option<bool>>;
}

/// Shows how far a long step is.
pub trait ProgressDisplay {
    /// Shows `done` out of `total`, which may be an estimate, followed by the message.
    fn show(&self, done: u64, total: u64, message: &str);
}

/// Fails unless `--yes` was given or the operator accepts the consequence of the action.
pub async fn confirm(
    operator: &dyn Operator,
    action: &str,
    consequence: &str,
    yes: bool,
) -> Result<(), Stop> {
    if yes {
        return Ok(());
    }
    let question = format!("{}\nContinue?", printable(consequence));
    let refuse = |why: &str| {
        Stop::new(
            StopKind::Usage,
            format!("{action} {why}; nothing was changed"),
        )
    };
    match operator.ask(question).await {
        Some(true) => Ok(()),
        Some(false) => Err(refuse("canceled")),
        None => Err(refuse("needs confirmation")
            .detail(consequence)
            .hint("Run the command in a terminal, or add --yes.")),
    }
}

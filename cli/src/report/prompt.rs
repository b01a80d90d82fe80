//! Asks the user to confirm a destructive action.

use std::io::{self, IsTerminal, Write};

use walbraid_schemas::{Stop, StopKind};

use super::log::EscapedStderr;
use super::output::printable;

/// Whether a user can see a question and answer it.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints the question on standard error. Only "y" and "yes" accept it.
pub(crate) async fn ask(question: &str) -> bool {
    let question = format!("{question} [y/N] ");
    let answer = tokio::task::spawn_blocking(move || {
        EscapedStderr.write_all(question.as_bytes()).ok()?;
        io::stdin().lines().next()?.ok()
    });
    let answer = answer.await.ok().flatten().unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Fails unless `--yes` was given or a user at a terminal accepts the consequence of the action.
pub(crate) async fn confirm(action: &str, consequence: &str, yes: bool) -> Result<(), Stop> {
    if yes {
        return Ok(());
    }
    if !is_interactive() {
        let message = format!("{action} needs confirmation; nothing was changed");
        return Err(Stop::new(StopKind::Usage, message)
            .detail(consequence)
            .hint("Run the command in a terminal, or add --yes."));
    }
    if ask(&format!("{}\nContinue?", printable(consequence))).await {
        return Ok(());
    }
    let message = format!("{action} canceled; nothing was changed");
    Err(Stop::new(StopKind::Usage, message))
}

//! Reports steps on standard output, and shows questions and progress on standard error.

use std::io::{self, IsTerminal, Write};

use futures_util::future::BoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use walbraid_admin::operator::{Operator, ProgressDisplay};
use walbraid_admin::text::printable;

use super::log::EscapedStderr;
use super::{hint, output};

const BAR_TEMPLATE: &str = "{prefix} [{bar:20}] {percent:>3}% {wide_msg}";

/// The standard streams of this process.
pub(crate) struct Terminal;

impl Operator for Terminal {
    fn report(&self, line: &str) {
        hint::advice(line);
    }

    fn show_statement(&self, sql: &str) {
        output::statement(sql);
    }

    /// A script would only flood a terminal.
    fn offer_script(&self, script: &str) {
        if !io::stdout().is_terminal() {
            output::block(script);
        }
    }

    fn start_progress(&self, label: &'static str) -> Box<dyn ProgressDisplay> {
        let style = ProgressStyle::with_template(BAR_TEMPLATE);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = if io::stderr().is_terminal() {
            ProgressBar::new(1)
        } else {
            ProgressBar::hidden()
        };
        let bar = bar.with_style(style.progress_chars("=> "));
        Box::new(TerminalBar(bar.with_prefix(label)))
    }

    /// Only "y" and "yes" accept the question.
    fn ask(&self, question: String) -> BoxFuture<'static, Option<bool>> {
        let read_answer = move || {
            write!(EscapedStderr, "{question} [y/N] ").ok()?;
            io::stdin().lines().next()?.ok()
        };
        Box::pin(async move {
            if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
                return None;
            }
            let answer = tokio::task::spawn_blocking(read_answer).await;
            let answer = answer.ok().flatten().unwrap_or_default();
            Some(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
        })
    }
}

/// Appears when it is first shown, and is erased when dropped.
struct TerminalBar(ProgressBar);

impl ProgressDisplay for TerminalBar {
    fn show(&self, done: u64, total: u64, message: &str) {
        self.0.update(|state| {
            state.set_len(total.max(done).max(1));
            state.set_pos(done);
        });
        self.0.set_message(printable(message));
    }
}

impl Drop for TerminalBar {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

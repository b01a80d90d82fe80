//! A progress bar on standard error. It draws nothing unless standard error is a terminal.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};

use super::output::printable;

const TEMPLATE: &str = "{prefix} [{bar:20}] {percent:>3}% {wide_msg}";

/// Appears at the first [`TerminalBar::show`] and is erased when dropped.
pub(crate) struct TerminalBar(ProgressBar);

impl TerminalBar {
    pub(crate) fn new(label: &'static str) -> TerminalBar {
        let style = ProgressStyle::with_template(TEMPLATE);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = match io::stderr().is_terminal() {
            true => ProgressBar::new(1),
            false => ProgressBar::hidden(),
        };
        TerminalBar(
            bar.with_style(style.progress_chars("=> "))
                .with_prefix(label),
        )
    }

    /// Shows `done` out of `total`, which may be an estimate, followed by the message.
    pub(crate) fn show(&self, done: u64, total: u64, message: &str) {
        self.0.update(|state| {
            state.set_len(total.max(done).max(1));
            state.set_pos(done);
        });
        self.0.set_message(printable(message));
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }
}

impl Drop for TerminalBar {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

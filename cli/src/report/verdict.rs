//! Exit codes of commands that ran to their end and have a negative result to report.
//!
//! They share their number space with the exit codes of errors, which leave 5 to 9 unused.

use std::process::ExitCode;

/// A negative result.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NegativeVerdict {
    Warning = 5,
    Critical = 6,
    Different = 7,
    Unsafe = 8,
}

impl From<NegativeVerdict> for ExitCode {
    fn from(verdict: NegativeVerdict) -> Self {
        Self::from(verdict as u8)
    }
}

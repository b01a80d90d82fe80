//! The options of `walbraid export`.

use clap::Args;

/// Options of `export`. With any of them, the command leaves a request for the exporter and ends.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct ExportArgs {
    /// Has the exporter delete the keys that these tables no longer have, and write their rows
    /// again, which repairs their marks; * is a wildcard
    #[arg(long, group = "request", value_name = "TABLE", num_args = 1..)]
    pub(crate) again: Vec<String>,
    /// Clears the marks of tables whose readers need no repair
    #[arg(long, group = "request", value_name = "TABLE", num_args = 1..)]
    pub(crate) clear_mark: Vec<String>,
    /// Lets these tables' next schemas pass, although the registry finds them incompatible
    #[arg(long, group = "request", value_name = "TABLE", num_args = 1..)]
    pub(crate) accept_schema: Vec<String>,
    /// Has the exporter discard its position and start like a new export
    #[arg(long, group = "request")]
    pub(crate) reset: bool,
    /// Lets --again delete the keys that --clear-mark has kept, without asking for confirmation
    #[arg(long, short, requires = "request")]
    pub(crate) yes: bool,
}

impl ExportArgs {
    /// Whether the command runs the exporter.
    pub(crate) fn runs_exporter(&self) -> bool {
        let tables = [&self.again, &self.clear_mark, &self.accept_schema];
        tables.iter().all(|list| list.is_empty()) && !self.reset
    }
}

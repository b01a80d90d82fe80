//! `walbraid wait`: waits for the subscriber and the export, and says what they have reached.

use std::io::IsTerminal;

use tokio::time::Instant;
use walbraid_admin::command::wait::export::ExportWait;
use walbraid_admin::command::wait::{CopyOutcome, publisher_lsn, wait};
use walbraid_admin::config::Config;
use walbraid_admin::servers::subscriber::marks;
use walbraid_admin::servers::table_sync::copy_targets::count;
use walbraid_admin::text::count_of;
use walbraid_schemas::{Lsn, Stop};

use crate::args;
use crate::report::output::line;
use crate::report::terminal::Terminal;

/// Runs the command and says what was reached.
pub(crate) async fn run(config: &Config, options: &args::WaitArgs) -> Result<(), Stop> {
    let deadline = options.timeout.map(|timeout| Instant::now() + timeout);
    let mut lsn = options.lsn;
    if config.lone_export().is_none() {
        let (reached, copies) = wait(config, options.lsn, options.timeout, &Terminal).await?;
        let marked = marks::warn(config, options.lsn.is_none()).await;
        print_for_scripts("flushed", reached);
        line(describe_success(reached, &copies, marked));
        lsn = Some(reached);
    }
    if let Some(export) = &config.export {
        let lsn = match lsn {
            Some(lsn) => lsn,
            None => publisher_lsn(config).await?,
        };
        let waiting =
            ExportWait::new(config, export, lsn, options.lsn.is_none()).watched_by(&Terminal);
        let caveat = match Box::pin(waiting.run(deadline)).await? {
            0 => String::new(),
            marked => format!(", but the events of {} may be incomplete", count(marked)),
        };
        print_for_scripts("exported", lsn);
        line(format_args!(
            "The export has caught up to LSN {lsn}{caveat}."
        ));
    }
    Ok(())
}

/// Prints the line from which scripts read the LSN, as `wait` has no JSON form.
fn print_for_scripts(label: &str, lsn: Lsn) {
    if !std::io::stdout().is_terminal() {
        line(format_args!("{label} {lsn}"));
    }
}

/// The closing sentence. It mentions what is wrong although the wait has succeeded.
fn describe_success(lsn: Lsn, copies: &CopyOutcome, marked: usize) -> String {
    let mut caveats = Vec::new();
    match marked {
        0 => {}
        1 => caveats.push("1 table is out of sync".to_owned()),
        _ => caveats.push(format!("{marked} tables are out of sync")),
    }
    if let failed @ 1.. = copies.failed_statements {
        caveats.push(count_of(failed, "index or constraint statement") + " failed");
    }
    let rest = if !caveats.is_empty() {
        format!(", but {}", caveats.join(" and "))
    } else if copies.was_awaited {
        ", and all table copies and index builds are finished".to_owned()
    } else {
        String::new()
    };
    format!("The subscriber has caught up to LSN {lsn}{rest}.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closing_sentence_does_not_hide_what_is_wrong() {
        let check = |was_awaited, failed_statements, marked, rest: &str| {
            let copies = CopyOutcome {
                was_awaited,
                failed_statements,
            };
            let expected = format!("The subscriber has caught up to LSN 0/10{rest}");
            assert_eq!(describe_success(Lsn(16), &copies, marked), expected);
        };
        check(false, 0, 0, ".");
        check(
            true,
            0,
            0,
            ", and all table copies and index builds are finished.",
        );
        check(true, 0, 1, ", but 1 table is out of sync.");
        let both = ", but 2 tables are out of sync and 1 index or constraint statement failed.";
        check(true, 1, 2, both);
    }
}

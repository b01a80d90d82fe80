//! Installs the DDL capture on the publisher, under `ddl.mode = "replicate"`.
//!
//! This is setup's first change. The capture therefore precedes the slot and the baseline
//! inventory, and if the role may not install it, standard output holds nothing but the SQL.

use std::io::{self, IsTerminal};

use walbraid_producer::{capture_script, capture_status};
use walbraid_schemas::{Stop, StopKind};

use super::{SetupProgress, SourceSetup};
use crate::report::output;
use crate::servers::capture;
use crate::servers::session::OrStop;

impl SourceSetup<'_> {
    /// Installs, updates, enables or grants the capture, whichever it needs.
    pub(super) async fn install_capture(&self, made: &mut SetupProgress) -> Result<(), Stop> {
        if !self.config.producer_options.replicates_ddl {
            return Ok(());
        }
        let what = "DDL capture (schema \"walbraid_ddl\") on the publisher";
        let status = capture_status(self.publisher).await.or_stop("publisher")?;
        let Some(defect) = capture::find_defect(status.as_ref()) else {
            made.say(false, what);
            return Ok(());
        };
        let role = self.publisher.query_one("SELECT current_user", &[]).await;
        let role: String = role.or_stop("publisher")?.get(0);
        let script = capture_script(&role);
        if let Some(refusal) = capture::run_script(self.publisher, &script).await? {
            return Err(ask_administrator(&script, &role, defect, &refusal));
        }
        made.say(true, what);
        if status.is_some_and(|status| !status.is_enabled) {
            tracing::warn!(
                event = "capture_disabled",
                hint = "Run `walbraid schema diff` to find them.",
                "the DDL capture was disabled, so schema changes may have been missed"
            );
        }
        Ok(())
    }
}

/// Prints the script, unless it would only flood a terminal.
fn ask_administrator(script: &str, role: &str, defect: &str, refusal: &str) -> Stop {
    let save = if io::stdout().is_terminal() {
        "Save the SQL with `walbraid setup > capture.sql`."
    } else {
        output::block(format_args!(
            "-- Installs walbraid's DDL capture. Run it as a superuser, in the publisher's \
             database.\nBEGIN;\n{}\nCOMMIT;",
            script.trim_end()
        ));
        "The SQL is on standard output: save it with `walbraid setup > capture.sql`."
    };
    let message = format!("role \"{role}\" may not install the DDL capture on the publisher");
    Stop::new(StopKind::MissingRight, message)
        .detail(format!(
            "The capture {defect}, and its event triggers need a superuser ({refusal}). Nothing \
             was changed."
        ))
        .hint(format!(
            "{save} Have a superuser run it in the publisher's database \
             (`psql -v ON_ERROR_STOP=1 -f capture.sql`), and run `walbraid setup` again, with the \
             same options."
        ))
}

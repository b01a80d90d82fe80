//! Adds an unfinished switch to the subscriber's report.

use walbraid_schemas::sql::quote;

use super::finding::{DoctorFinding, FindingLevel};
use crate::config::Config;
use crate::servers::session;
use crate::stream::lifecycle::{StreamPhase, read_stored_phase};

/// Puts the switch first, and withdraws the advice to drop the slot that it has prepared.
pub(super) async fn add_finding(config: &Config, findings: &mut Vec<DoctorFinding>) {
    let Ok(subscriber) = session::subscriber(config, "walbraid doctor").await else {
        return;
    };
    let Ok(StreamPhase::Switching(switch)) = read_stored_phase(config, &subscriber).await else {
        return;
    };
    if let Some(slot) = &switch.reverse_slot {
        let (object, name) = (format!("slot \"{slot}\""), quote::literal(slot));
        let drop = format!("SELECT pg_drop_replication_slot({name});");
        for finding in findings.iter_mut() {
            finding.sql.retain(|sql| *sql != drop);
            if finding.object == object {
                "Finish the switch that has prepared this slot.".clone_into(&mut finding.hint);
            }
        }
    }
    let level = if switch.needs_repetition() && switch.phase.may_be_paused() {
        FindingLevel::Critical
    } else {
        FindingLevel::warning_if(switch.needs_repetition())
    };
    let (stop, object) = (switch.to_stop(), format!("stream \"{}\"", config.stream));
    let finding = DoctorFinding::new(level, "unfinished_switch", &object, stop.message)
        .cost(stop.detail.unwrap_or_default())
        .hint(stop.hint.unwrap_or_default());
    findings.insert(0, finding);
}

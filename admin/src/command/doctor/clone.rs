//! Notes that the stream waits for a clone.

use super::DoctorReports;
use super::finding::{DoctorFinding, FindingLevel};
use crate::config::Config;
use crate::stream::lifecycle::{PhaseInquiry, StreamCommand, StreamPhase};

/// Adds the note to the publisher's report. A subscriber that is not there yet is no error.
pub(super) async fn add_finding(config: &Config, reports: &mut DoctorReports) {
    let Some(("publisher", Ok(report))) = reports.first_mut() else {
        return;
    };
    let inquiry = PhaseInquiry::new(config, StreamCommand::Diagnose);
    let StreamPhase::AwaitingClone(awaited) = inquiry.connect_and_read().await else {
        return;
    };
    let (stop, object) = (awaited.to_stop(), format!("stream \"{}\"", config.stream));
    let mut finding =
        DoctorFinding::new(FindingLevel::Note, "awaited_clone", &object, stop.message)
            .hint(stop.hint.unwrap_or_default());
    finding.cost.extend(stop.detail);
    report.findings.push(finding);
    reports.retain(|(server, report)| *server != "subscriber" || report.is_ok());
}

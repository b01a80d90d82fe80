//! Findings about the standby that only a comparison with its primary shows.

use walbraid_producer::source::standby_server;
use walbraid_schemas::finding::{Finding, Standing, Statement};

use super::DoctorReports;
use super::finding::{DoctorFinding, FindingLevel};
use crate::config::Config;
use crate::session;

/// Adds nothing if the primary does not answer. Its own report says so.
pub(super) async fn add_findings(config: &Config, findings: &mut Vec<DoctorFinding>) {
    if let Ok(primary) = session::primary(config, "walbraid doctor").await {
        let found = standby_server::standby_findings(&primary, &config.producer.publisher).await;
        findings.extend(found.iter().filter_map(convert_finding));
    }
}

/// The finding for a comparison that did not end in time.
pub(super) fn describe_timeout() -> DoctorFinding {
    let message = "the standby was not compared with the publisher: a server does not respond";
    let (level, subject) = (FindingLevel::Warning, standby_server::SERVER_SUBJECT);
    DoctorFinding {
        hint: "Run `walbraid check` to compare them.".to_owned(),
        ..DoctorFinding::new(level, "unfit_standby", subject, message.to_owned())
    }
}

/// Names a replay that does not advance as a cause of the feedback that the publisher holds.
pub(super) fn explain_feedback(reports: &mut DoctorReports) {
    let [(_, Ok(publisher)), ("standby", Ok(standby)), ..] = &mut reports[..] else {
        return;
    };
    let is_replay = |one: &&DoctorFinding| one.object == standby_server::REPLAY_SUBJECT;
    let Some(replay) = standby.findings.iter().find(is_replay) else {
        return;
    };
    for finding in &mut publisher.findings {
        if finding.kind == "standby_feedback" {
            let cause = &replay.message;
            finding.cost.push(format!(
                "The configured {cause}, which holds its feedback back."
            ));
        }
    }
}

fn convert_finding(found: &Finding) -> Option<DoctorFinding> {
    let level = match found.standing {
        Standing::Good(_) => return None,
        Standing::Warning { .. } => FindingLevel::Warning,
        Standing::Error(_) => FindingLevel::Critical,
    };
    let (message, detail, hint) = found.parts();
    Some(DoctorFinding {
        cost: Vec::from_iter(detail.map(str::to_owned)),
        hint: hint.unwrap_or_default().to_owned(),
        sql: Statement::merge(&found.statements),
        ..DoctorFinding::new(level, "unfit_standby", &found.subject, message.to_owned())
    })
}

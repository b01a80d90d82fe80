//! Findings about the standby that only a comparison with its primary shows.

use walbraid_producer::source::standby_server;
use walbraid_schemas::error::finding::{CheckId, Finding, Standing, Statement};

use super::finding::{DoctorFinding, FindingLevel};
use super::server::ServerReport;
use crate::config::Config;
use crate::servers::session;

/// Adds nothing if the primary does not answer. Its own report says so.
pub(super) async fn add_findings(
    config: &Config,
    publisher: Option<&mut ServerReport>,
    standby: &mut ServerReport,
) {
    let Ok(primary) = session::primary(config, "walbraid doctor").await else {
        return;
    };
    let found = standby_server::standby_findings(&primary, &config.producer.publisher).await;
    (standby.findings).extend(found.iter().filter_map(convert_finding));
    let is_replay = |one: &&Finding| one.check == Some(CheckId::StandbyReplay);
    if let Some((publisher, replay)) = publisher.zip(found.iter().find(is_replay)) {
        explain_feedback(publisher, replay);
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
fn explain_feedback(publisher: &mut ServerReport, replay: &Finding) {
    for finding in &mut publisher.findings {
        if finding.kind == "standby_feedback" {
            let (cause, _, _) = replay.parts();
            finding.cost.push(format!(
                "The configured {cause}, which holds its feedback back."
            ));
        }
    }
}

fn convert_finding(found: &Finding) -> Option<DoctorFinding> {
    let level = match found.standing {
        Standing::Good(_) => return None,
        Standing::Warning(_) => FindingLevel::Warning,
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

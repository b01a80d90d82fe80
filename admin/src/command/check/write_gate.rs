//! Says which database a switch has closed, and warns of a subscriber that is read-only otherwise.

use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use crate::config::Config;
use crate::servers::session::{OrStop, Session};
use crate::servers::write_gate::{self, GateState};

pub(super) async fn findings(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: Option<&Session>,
) -> Result<Vec<Finding>, Stop> {
    let mut findings = Vec::new();
    for session in publisher.into_iter().chain(subscriber) {
        if let Some(closure) = write_gate::read_closure(session).await? {
            let subject = format!("{}: closed", session.server());
            findings.push(Finding::good(&subject, closure.describe("database")));
        }
    }
    if let Some(subscriber) = subscriber {
        let state = GateState::read(subscriber).await.or_stop("subscriber")?;
        if write_gate::is_subscriber_read_only(config, &state).await? {
            findings.push(Finding::warning(
                "subscriber: read-only",
                "default_transaction_read_only is on for this server or database",
                "walbraid turns it off for its own sessions. Turn it off for the application \
                 before a cutover or a promotion.",
            ));
        }
    }
    Ok(findings)
}

//! Whether the stream would survive a failover of the publisher, in each form of a report.
//!
//! A risk does not make a stream unhealthy, because its commits still arrive.

use serde_json::{Value, json};
use walbraid_producer::{FailoverProtection, FailoverState};
use walbraid_schemas::error::Reason;

use crate::config::Config;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::stream_slot;

/// The protection of a stream against a failover. Empty if the publisher was not reached, or if the
/// slot is on a standby.
#[derive(Default)]
pub struct FailoverReport(Option<FailoverProtection>);

impl FailoverReport {
    /// Queries the publisher's hosts. Another part of the report names an unreachable primary.
    pub(super) async fn read(config: &Config) -> Self {
        let assessed = Box::pin(stream_slot::assess_protection(config, "walbraid status"));
        let assessed = tokio::time::timeout(PATIENCE, assessed).await;
        Self(assessed.ok().and_then(Result::ok).flatten())
    }

    /// The remark in the verdict's line, if a protection is lost.
    pub(super) fn remark(&self) -> Option<String> {
        let is_lost = self.0.as_ref()?.is_lost();
        is_lost.then(|| "not protected against a failover".to_owned())
    }

    /// The state in words. `None` if the publisher has no standby, or was not reached.
    pub fn describe(&self) -> Option<&'static str> {
        let protection = self.0.as_ref()?;
        match protection.state() {
            FailoverState::NoStandby => None,
            FailoverState::Protected if protection.describe_limit().is_some() => {
                Some("protected, with a limit")
            }
            FailoverState::Protected => Some("protected"),
            FailoverState::AtRisk => Some("at risk"),
            _ => Some("unknown"),
        }
    }

    /// The risks, whatever could not be checked, and the limit of the protection.
    pub fn list_reasons(&self) -> Vec<Reason> {
        let shown = self.0.iter().filter(|_| self.describe().is_some());
        let warnings = shown.flat_map(FailoverProtection::list_warnings);
        let limit = self.0.as_ref().and_then(FailoverProtection::describe_limit);
        let risks = warnings.map(super::describe_finding);
        Vec::from_iter(risks.chain(limit.map(Reason::of)))
    }

    /// The names are stable.
    pub(super) fn to_json(&self) -> Value {
        let Some(protection) = &self.0 else {
            return Value::Null;
        };
        let state = match protection.state() {
            FailoverState::NoStandby => "no_standby",
            FailoverState::Protected => "protected",
            FailoverState::AtRisk => "at_risk",
            _ => "unknown",
        };
        let problems = Vec::from_iter(self.list_reasons().into_iter().map(|one| one.message));
        json!({"state": state, "problems": problems})
    }
}

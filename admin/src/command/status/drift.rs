//! The drift in a report: its JSON form, and the comparison in place of the consumer's.

use serde_json::{Value, json};
use walbraid_consumer::ddl::DdlReport;

use super::report::StreamReport;
use crate::schema::drift::{DriftFallback, is_watched, list_drifted};
use crate::text::time::rfc3339;

impl StreamReport<'_> {
    /// Compares the schemas if the consumer cannot, and both servers have answered.
    pub async fn complete_drift(&mut self, fallback: &DriftFallback) {
        let Some(subscriber) = &mut self.subscriber else {
            return;
        };
        if subscriber.drift_failure.is_none() || self.publisher.is_none() {
            return;
        }
        match fallback.find_drift(self.config, &subscriber.reports).await {
            Ok((found, notes)) => {
                subscriber.reports.retain(|one| !one.is_found_drift());
                subscriber.reports.splice(..0, found);
                (subscriber.drift_failure, subscriber.schema_notes) = (None, notes);
            }
            Err(stop) => subscriber.drift_failure = Some(stop.message),
        }
    }

    /// One report for each object that has drifted.
    pub(super) fn list_drift(&self) -> Vec<&DdlReport> {
        let subscriber = self.subscriber.as_ref();
        subscriber.map_or_else(Vec::new, |one| list_drifted(&one.reports))
    }

    /// Null if no drift is known, and none was looked for.
    pub(super) fn drift_to_json(&self) -> Value {
        let found = self.list_drift();
        let is_known = (self.subscriber.as_ref()).is_some_and(|one| one.drift_failure.is_none())
            && is_watched(self.config);
        if found.is_empty() && !is_known {
            return Value::Null;
        }
        found.into_iter().map(to_json).collect()
    }

    /// Null if the schemas are not compared.
    pub(super) fn schema_notes_to_json(&self) -> Value {
        let subscriber = self.subscriber.as_ref().filter(|_| is_watched(self.config));
        subscriber.map_or(Value::Null, |one| {
            one.schema_notes.iter().map(to_json).collect()
        })
    }
}

fn to_json(finding: &DdlReport) -> Value {
    let since = rfc3339(finding.reported_at);
    json!({"object": finding.object, "reason": finding.reason, "since": since})
}

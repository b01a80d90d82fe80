//! Refuses a state topic that can lose records.
//!
//! A table's record is written only when it changes, so retention would delete it while it still
//! counts. Reading the settings needs DESCRIBE_CONFIGS, which an exporter need not have. Without
//! it, a record without a key shows the policy, because Kafka refuses that for a compacted topic.

use std::time::{Duration, Instant};

use rdkafka::admin::{AdminOptions, AlterConfig, ConfigResource, ConfigSource, ResourceSpecifier};
use walbraid_kafka::Error;
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::TopicSpec;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use super::accepts_keyless_record;
use crate::config::ExportConfig;
use crate::topics::{REQUEST_TIMEOUT, TopicAdmin};

const SETTINGS_POLL: Duration = Duration::from_millis(100);

const SUBJECT: &str = "export: state topic";
const DETAIL: &str = "It holds the export's position and the state of its tables, which retention \
                      must never delete.";
const HINT: &str = "Set cleanup.policy of the topic to \"compact\".";

/// Checks the settings of the export's state topic, if that exists.
pub async fn check_state_topic(config: &ExportConfig) -> Result<Option<Finding>, Stop> {
    let (admin, topic) = (TopicAdmin::new(config)?, config.state_topic());
    if !admin.exists(&topic).await? {
        return Ok(None);
    }
    Ok(Some(match admin.require_compaction(config).await {
        Ok(true) => Finding::good(SUBJECT, "compacted"),
        Ok(false) => Finding::warning(
            SUBJECT,
            format!("cannot read the configuration of topic \"{topic}\""),
            "Grant the Kafka user DESCRIBE_CONFIGS on the topic.",
        )
        .detail("It is compacted. Whether its cleanup.policy also has \"delete\" was not checked."),
        Err(error) if error.stop.kind == StopKind::TopicMismatch => {
            Finding::error(SUBJECT, error.stop)
        }
        Err(error) => return Err(error.stop),
    }))
}

impl TopicAdmin {
    /// Fails unless the state topic is compacted. Returns false if its settings are hidden.
    pub(crate) async fn require_compaction(&self, config: &ExportConfig) -> Result<bool, Error> {
        if self.check_state_settings(config).await? {
            return Ok(true);
        }
        if accepts_keyless_record(config).await? {
            let message = format!("topic \"{}\" is not compacted", config.state_topic());
            let hint =
                format!("{HINT} If it has that, grant the Kafka user DESCRIBE_CONFIGS on it.");
            let stop = Stop::new(StopKind::TopicMismatch, message);
            return Err(stop.detail(DETAIL).hint(hint).into());
        }
        Ok(false)
    }

    /// Makes a state topic with the brokers' default policy compacted, if the user may. Version
    /// 0.2.0 accepted such a topic. A policy that somebody has chosen stays.
    pub(crate) async fn enable_compaction(&self, config: &ExportConfig) -> Result<(), Error> {
        let topic = config.state_topic();
        let entries = self
            .read_settings(&topic)
            .await?
            .map(|one| one.entries)
            .unwrap_or_default();
        let (own, inherited): (Vec<_>, Vec<_>) = entries
            .iter()
            .partition(|one| one.source == ConfigSource::DynamicTopic);
        if !inherited
            .iter()
            .any(|one| one.name == "cleanup.policy" && one.value.as_deref() == Some("delete"))
        {
            return Ok(());
        }
        let settings = TopicSpec::for_export_state(config.kafka.replication_factor).list_all();
        // The request replaces all of the topic's own settings.
        let mut request = AlterConfig::new(ResourceSpecifier::Topic(&topic));
        for (key, value) in &settings {
            request.entries.insert(*key, value.as_str());
        }
        request.entries.extend(
            own.iter()
                .filter_map(|one| Some((&*one.name, one.value.as_deref()?))),
        );
        let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
        let altered = self.0.alter_configs([&request], &options).await;
        altered.map_err(|error| classify_call(&error, Some(&topic)))?;
        // A broker shows the change a moment later. A refusal leaves the topic to the next check.
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while Instant::now() < deadline {
            if self.check_state_settings(config).await.is_ok() {
                tracing::info!(
                    event = "export_state_compacted",
                    "topic \"{topic}\" is now compacted"
                );
                break;
            }
            tokio::time::sleep(SETTINGS_POLL).await;
        }
        Ok(())
    }

    async fn read_settings(&self, topic: &str) -> Result<Option<ConfigResource>, Error> {
        let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
        let resources = [ResourceSpecifier::Topic(topic)];
        let described = self.0.describe_configs(&resources, &options).await;
        let described = described.map_err(|error| classify_call(&error, Some(topic)))?;
        Ok(described.into_iter().flatten().next())
    }

    /// Fails if the settings let the state topic lose records. Returns false if they are hidden.
    pub(crate) async fn check_state_settings(&self, config: &ExportConfig) -> Result<bool, Error> {
        let topic = config.state_topic();
        let settings = self.read_settings(&topic).await?;
        let read = |name| settings.as_ref()?.get(name)?.value.as_deref();
        let Some(policy) = read("cleanup.policy") else {
            return Ok(false);
        };
        let retention = ["retention.ms", "retention.bytes"].map(read);
        let Some(defect) = find_defect(policy, retention) else {
            return Ok(true);
        };
        let message = format!("topic \"{topic}\" {defect}: its cleanup.policy is \"{policy}\"");
        let stop = Stop::new(StopKind::TopicMismatch, message);
        Err(stop.detail(DETAIL).hint(HINT).into())
    }
}

/// `retention` has the limits by time and by size. A negative one is no limit.
fn find_defect(policy: &str, retention: [Option<&str>; 2]) -> Option<&'static str> {
    let has = |name| policy.split(',').any(|one| one.trim() == name);
    let is_unlimited = |limit: Option<&str>| limit.is_some_and(|one| one.starts_with('-'));
    if !has("compact") {
        Some("is not compacted")
    } else if has("delete") && !retention.into_iter().all(is_unlimited) {
        Some("is compacted, but also deletes old records")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_compacted_topic_that_deletes_nothing_is_accepted() {
        for (policy, time, size, is_accepted) in [
            ("compact", Some("1000"), Some("1000"), true),
            ("compact,delete", Some("-1"), Some("-1"), true),
            ("compact,delete", Some("1000"), Some("-1"), false),
            ("delete, compact", Some("-1"), Some("1000"), false),
            ("compact,delete", None, None, false),
            ("delete", Some("-1"), Some("-1"), false),
            ("", None, None, false),
        ] {
            let defect = find_defect(policy, [time, size]);
            assert_eq!(defect.is_none(), is_accepted, "{policy} {time:?} {size:?}");
        }
    }
}

//! Creates topics, and keeps the broker's reason for a refusal.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;

use crate::client::{self, AdminError, Handle};

const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A setting that only saves disk space. Hosted services such as MSK Serverless refuse it.
const OPTIONAL_SETTING: &str = "segment.bytes";

/// Why a topic was not created.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TopicRefusal {
    /// The error code.
    pub code: Code,
    /// The explanation of the broker, or of the client if no broker responded.
    pub reason: String,
}

/// Creates a topic, and returns false if it exists. `replicas` is -1 for the brokers' default.
pub async fn create(
    admin: &Arc<impl Handle>,
    name: &str,
    (partitions, replicas): (i32, i32),
    settings: &[(&'static str, &str)],
) -> Result<bool, TopicRefusal> {
    let mut results = create_all(admin, &[name.to_owned()], (partitions, replicas), settings).await;
    results.swap_remove(0)
}

/// Like [`create`], and leaves out the setting named `optional` if Kafka refuses the settings.
#[doc(hidden)]
pub async fn create_with_optional(
    admin: &Arc<impl Handle>,
    name: &str,
    shape: (i32, i32),
    settings: &[(&'static str, &str)],
    optional: &'static str,
) -> Result<bool, TopicRefusal> {
    let mut results = request_all(admin, &[name.to_owned()], shape, settings, optional).await;
    results.swap_remove(0)
}

/// Like [`create`], for several topics in one request. The results are in the order of `names`.
#[doc(hidden)]
pub async fn create_all(
    admin: &Arc<impl Handle>,
    names: &[String],
    shape: (i32, i32),
    settings: &[(&'static str, &str)],
) -> Vec<Result<bool, TopicRefusal>> {
    request_all(admin, names, shape, settings, OPTIONAL_SETTING).await
}

async fn request_all(
    admin: &Arc<impl Handle>,
    names: &[String],
    shape: (i32, i32),
    settings: &[(&'static str, &str)],
    optional: &'static str,
) -> Vec<Result<bool, TopicRefusal>> {
    let (admin, wanted) = (Arc::clone(admin), names.to_vec());
    let own = |(key, value): &(&'static str, &str)| (*key, (*value).to_owned());
    let settings = settings.iter().map(own).collect();
    let task = tokio::task::spawn_blocking(move || {
        with_fallback(wanted, settings, optional, |names, settings| {
            let response =
                client::create_topics(&*admin, names, shape, settings, OPERATION_TIMEOUT);
            response.unwrap_or_else(|error| fail_all(names, &error))
        })
    });
    let errors = task.await;
    let errors =
        errors.unwrap_or_else(|error| fail_all(names, &(Code::Unknown, error.to_string())));
    let read_result = |name| match errors.get(name).cloned() {
        None => Ok(true),
        Some((Code::TopicAlreadyExists, _)) => Ok(false),
        Some((code, reason)) => Err(TopicRefusal { code, reason }),
    };
    names.iter().map(read_result).collect()
}

fn fail_all(names: &[String], error: &AdminError) -> HashMap<String, AdminError> {
    let fail = |name: &String| (name.clone(), error.clone());
    names.iter().map(fail).collect()
}

/// Repeats the request for the refused topics without the optional setting. Returns the errors.
fn with_fallback(
    mut names: Vec<String>,
    mut settings: Vec<(&str, String)>,
    optional: &str,
    request: impl Fn(&[String], &[(&str, String)]) -> HashMap<String, AdminError>,
) -> HashMap<String, AdminError> {
    use Code::{InvalidConfig, InvalidRequest, PolicyViolation};
    let mut errors = request(&names, &settings);
    names.retain(|name| {
        let code = errors.get(name).map(|(code, _)| *code);
        matches!(code, Some(PolicyViolation | InvalidConfig | InvalidRequest))
    });
    if !names.is_empty() && settings.iter().any(|(key, _)| *key == optional) {
        settings.retain(|(key, _)| *key != optional);
        errors.retain(|name, _| !names.contains(name));
        errors.extend(request(&names, &settings));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_optional_setting_is_given_up() {
        let create = |optional: &str, forbidden: &str| {
            let keys = ["cleanup.policy", "segment.bytes", "max.message.bytes"];
            let settings = Vec::from(keys.map(|key| (key, "1".to_owned())));
            with_fallback(
                vec!["t".to_owned()],
                settings,
                optional,
                |names, settings| {
                    let is_refused = settings.iter().any(|(key, _)| *key == forbidden);
                    let refused = if is_refused { names } else { &[] };
                    fail_all(refused, &(Code::PolicyViolation, forbidden.to_owned()))
                },
            )
        };
        for optional in [OPTIONAL_SETTING, "max.message.bytes"] {
            assert_eq!(create(optional, optional), HashMap::new());
            assert_eq!(create(optional, "cleanup.policy")["t"].1, "cleanup.policy");
        }
        assert!(create(OPTIONAL_SETTING, "max.message.bytes").contains_key("t"));
    }
}

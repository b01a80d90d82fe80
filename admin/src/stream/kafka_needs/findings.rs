//! Tests the list. A topic must exist with its ACLs, or the user must be able to create it.

use futures_util::future::join_all;
use rdkafka::error::RDKafkaErrorCode;
use walbraid_kafka::client::AclOperation;
use walbraid_kafka::topic::{TopicAvailability, TopicInspector, TopicRefusal, may_join};
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use super::script::{spell_operation, spell_topic_options};
use super::{AclResource, KafkaNeeds, NeededTopics, TopicRole};
use crate::config::Config;
use crate::text::warnings::warn_of;

pub(crate) const SUBJECT: &str = "kafka: topics and ACLs";
const SEE_LIST: &str = "\"walbraid init --print-kafka\" prints the whole list.";
const ROSTER_WITHOUT_REGISTRY: &str = " Without a schema registry, teardown and the end of a \
    switch need this ACL, even if the topic does not exist.";

/// The stream whose topics are tested.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum TestedStream {
    /// The configured one. Other checks try the privileges on its main topic.
    Configured,
    /// One that a cutover is about to create.
    Rehearsed,
    /// The way back, long before a cutover. Its problems are only warnings.
    Planned,
}

impl KafkaNeeds {
    /// One finding for each topic that has a problem.
    pub(crate) async fn test_topics(
        &self,
        config: &Config,
        stream: TestedStream,
    ) -> Result<Vec<Finding>, Stop> {
        let inspector = TopicInspector::new(&config.producer.kafka.properties)?;
        let mut requests = Vec::new();
        for topics in &self.topics {
            requests.push(inspector.examine_topics(&topics.names, &topics.spec));
        }
        let responses = join_all(requests).await;
        let mut findings = Vec::new();
        for (topics, found) in self.topics.iter().zip(responses) {
            let found = found?;
            for name in &topics.names {
                if let Some(availability) = found.get(name) {
                    findings.extend(topics.judge(config, name, availability, stream));
                }
            }
        }
        Ok(findings)
    }

    /// One error for each consumer group that the user may not join.
    pub(crate) async fn test_groups(&self, config: &Config) -> Result<Vec<Finding>, Stop> {
        let mut findings = Vec::new();
        for acl in &self.acls {
            if acl.resource != AclResource::Group || !acl.operations.contains(&AclOperation::Read) {
                continue;
            }
            let kafka = config.consumer.kafka.clone();
            let group = acl.name.clone();
            let test = move || may_join(&kafka.properties, &group, &kafka.topic);
            let ended = tokio::task::spawn_blocking(test).await;
            if !ended.map_err(|error| Stop::new(StopKind::Internal, error.to_string()))?? {
                let stop = describe_denial("consumer group", &acl.name, acl.operations);
                findings.push(Finding::error(SUBJECT, stop));
            }
        }
        Ok(findings)
    }
}

impl NeededTopics {
    pub(super) fn judge(
        &self,
        config: &Config,
        name: &str,
        availability: &TopicAvailability,
        stream: TestedStream,
    ) -> Option<Finding> {
        let is_main = self.role == TopicRole::Main;
        let (summary, stop) = match availability {
            TopicAvailability::Creatable => return None,
            TopicAvailability::Refused(refusal) => (
                "topics cannot be created",
                self.describe_refusal(name, refusal),
            ),
            TopicAvailability::Present(None) => {
                let message = format!(
                    "not checked: the brokers do not report the privileges on topic \"{name}\""
                );
                let warning = Finding::warning(SUBJECT, message, SEE_LIST);
                return Some(warning.grouped(SUBJECT, "privileges were not checked", name));
            }
            _ if is_main && stream == TestedStream::Configured => return None,
            TopicAvailability::Hidden => (
                "topics lack ACLs",
                describe_denial("topic", name, self.operations),
            ),
            TopicAvailability::Present(Some(granted)) => {
                let mut lacking = self.operations.to_vec();
                lacking.retain(|operation| !granted.contains(operation));
                // The checks of the other topics' settings warn if they cannot read them.
                if lacking.is_empty() || !is_main && lacking == [AclOperation::DescribeConfigs] {
                    return None;
                }
                ("topics lack ACLs", describe_denial("topic", name, &lacking))
            }
        };
        let (is_error, reason) = self.rate_problem(config, availability, stream);
        let stop = stop.detail(format!(
            "The topic is for {}.{reason}",
            self.role.describe()
        ));
        let finding = if is_error {
            Finding::error(SUBJECT, stop)
        } else {
            warn_of(SUBJECT, stop)
        };
        // Only these can be many, and a group does not show every name.
        Some(if self.role == TopicRole::Events {
            finding.grouped(SUBJECT, summary, name)
        } else {
            finding
        })
    }

    /// Whether a topic's problem is an error, and a sentence that says why.
    fn rate_problem(
        &self,
        config: &Config,
        availability: &TopicAvailability,
        stream: TestedStream,
    ) -> (bool, &'static str) {
        // The user of a single process runs neither setup nor teardown.
        let can_set_up =
            config.sides.publisher && (config.sides.subscriber || config.export.is_some());
        let is_missing = matches!(availability, TopicAvailability::Refused(_));
        let is_unreadable = match availability {
            TopicAvailability::Hidden => true,
            TopicAvailability::Present(Some(granted)) => !granted.contains(&AclOperation::Read),
            _ => false,
        };
        if stream == TestedStream::Planned {
            (false, " Only \"cutover --reverse\" needs it.")
        } else if self.role == TopicRole::Roster && is_unreadable && !config.has_registry() {
            (can_set_up, ROSTER_WITHOUT_REGISTRY)
        } else if self.role == TopicRole::Routed {
            (
                false,
                " The export stops at a value whose topic is missing.",
            )
        } else if !self.is_due {
            (false, " The stream can start without it.")
        } else if is_missing && !can_set_up && self.role != TopicRole::Events {
            (false, " Setup may create it as another user.")
        } else {
            (true, "")
        }
    }

    fn describe_refusal(&self, name: &str, refusal: &TopicRefusal) -> Stop {
        let problem = if self.role == TopicRole::Routed {
            "each new routing value of the outbox needs a new topic".to_owned()
        } else {
            format!("topic \"{name}\" does not exist")
        };
        let creation = format!(
            "the Kafka administrator to create it with `{}`. {SEE_LIST}",
            spell_topic_options(&self.spec)
        );
        let keys = match (refusal.code, self.role) {
            (
                RDKafkaErrorCode::TopicAuthorizationFailed
                | RDKafkaErrorCode::ClusterAuthorizationFailed,
                _,
            ) => {
                let message = format!("{problem}, and the Kafka user may not create it");
                return Stop::new(StopKind::KafkaAuthorization, message)
                    .hint(format!("Ask {creation}"));
            }
            (RDKafkaErrorCode::InvalidTopic, _) => "the topic's name",
            (_, TopicRole::Main) => {
                "\"kafka.retention_ms\", \"kafka.partitions\" or \"kafka.replication_factor\""
            }
            (_, TopicRole::Copies) => {
                "\"snapshot.retention_ms\", \"snapshot.partitions\" or \"kafka.replication_factor\""
            }
            (_, TopicRole::Events | TopicRole::Routed) => {
                "\"export.partitions\" or \"kafka.replication_factor\""
            }
            (_, TopicRole::Roster | TopicRole::ExportState) => "\"kafka.replication_factor\"",
        };
        let message = format!("{problem}, and Kafka would refuse it: {}", refusal.reason);
        Stop::new(StopKind::Usage, message).hint(format!("Change {keys}, or ask {creation}"))
    }
}

fn describe_denial(kind: &str, name: &str, lacking: &[AclOperation]) -> Stop {
    let operations = Vec::from_iter(lacking.iter().copied().map(spell_operation)).join(", ");
    let message = format!("the Kafka user lacks {operations} on {kind} \"{name}\"");
    Stop::new(StopKind::KafkaAuthorization, message).hint(format!(
        "Ask the Kafka administrator for that ACL. {SEE_LIST}"
    ))
}

//! Warns of the listed topics that can lose acknowledged records.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_export::ExportWatch;
use walbraid_kafka::topic::{TopicDurability, TopicInspector};
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use super::{KafkaNeeds, TopicRole};
use crate::config::Config;
use crate::servers::table_sync::copy_targets::list;
use crate::text::warnings::unchecked;

const SUBJECT: &str = "kafka: durability";

/// A way in which a topic can lose records.
struct DurabilityRisk {
    applies: fn(&TopicDurability) -> bool,
    /// Whether the main topic's own check has this warning.
    is_checked_for_main: bool,
    problem: &'static str,
    detail: &'static str,
    hint: &'static str,
}

const RISKS: [DurabilityRisk; 3] = [
    DurabilityRisk {
        applies: |topic| topic.replicas == 1,
        is_checked_for_main: true,
        problem: "have only one replica",
        detail: "Acknowledged records are lost if one broker's disk fails.",
        hint: "Give them three replicas.",
    },
    DurabilityRisk {
        applies: |topic| topic.min_insync_replicas == Some(1),
        is_checked_for_main: true,
        problem: "have min.insync.replicas = 1",
        detail: "A record counts as acknowledged when a single broker has it.",
        hint: "Use three replicas and set min.insync.replicas to 2.",
    },
    DurabilityRisk {
        applies: |topic| topic.has_unclean_elections == Some(true),
        is_checked_for_main: false,
        problem: "allow unclean leader elections",
        detail: "A replica that lacks acknowledged records can become the leader.",
        hint: "Set unclean.leader.election.enable to false, on the topics and as the brokers' \
               default.",
    },
];

impl KafkaNeeds {
    /// One warning for each risk that an existing topic has.
    pub(crate) async fn test_durability(&self, config: &Config) -> Vec<Finding> {
        let kafka = &config.producer.kafka;
        let tested = async {
            let labels = self.label_topics(config).await?;
            let inspector = TopicInspector::new(&kafka.properties)?;
            let topics = inspector
                .read_durability(labels.keys().cloned().collect())
                .await?;
            Ok::<_, Stop>(judge_topics(&topics, &labels, &kafka.topic))
        };
        tested
            .await
            .unwrap_or_else(|cause| vec![unchecked(SUBJECT, &cause)])
    }

    /// Each topic, and its name in a report. That of a routed topic leaves out the routing value.
    async fn label_topics(&self, config: &Config) -> Result<BTreeMap<String, String>, Stop> {
        let mut labels = BTreeMap::new();
        for topics in &self.topics {
            if topics.role != TopicRole::Routed {
                labels.extend(topics.names.iter().map(|name| (name.clone(), name.clone())));
            } else if let Some(export) = &config.export
                && let Some(watch) = ExportWatch::open(export).await?
            {
                for name in watch.list_routed_topics() {
                    labels.insert(name, export.events.outbox.topic.clone());
                }
            }
        }
        Ok(labels)
    }
}

/// Too few replicas of the main topic are normally the whole cluster's, and get only one warning.
fn judge_topics(
    topics: &BTreeMap<String, TopicDurability>,
    labels: &BTreeMap<String, String>,
    main: &str,
) -> Vec<Finding> {
    let name_topics = |applies: fn(&TopicDurability) -> bool| {
        let found = topics.iter().filter(|(_, topic)| applies(topic));
        let names = BTreeSet::from_iter(found.filter_map(|(name, _)| labels.get(name)));
        (!names.is_empty()).then(|| list(&Vec::from_iter(names)))
    };
    let mut findings = Vec::new();
    for risk in &RISKS {
        let is_reported = risk.is_checked_for_main && topics.get(main).is_some_and(risk.applies);
        if let Some(names) = name_topics(risk.applies).filter(|_| !is_reported) {
            let message = format!("these topics {}: {names}", risk.problem);
            findings.push(Finding::warning(SUBJECT, message, risk.hint).detail(risk.detail));
        }
    }
    if let Some(names) = name_topics(|topic| topic.has_unclean_elections.is_none()) {
        let message = format!("only the replicas were checked, without DESCRIBE_CONFIGS: {names}");
        findings.push(Finding::good(SUBJECT, message));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_risk_of_any_topic_is_reported_once() {
        let safe = (3, 2, false);
        for (main, other, expected) in [
            (safe, safe, None),
            ((1, 1, false), (1, 1, false), None),
            (safe, (1, 2, false), Some("only one replica: OTHER")),
            (safe, (3, 1, false), Some("= 1: OTHER")),
            (safe, (3, 2, true), Some("elections: OTHER")),
            ((3, 2, true), safe, Some("elections: MAIN")),
        ] {
            let mut topics: BTreeMap<String, TopicDurability> = BTreeMap::new();
            let mut labels = BTreeMap::new();
            for (name, (replicas, in_sync, is_unclean)) in [("main", main), ("other", other)] {
                labels.insert(name.to_owned(), name.to_uppercase());
                let topic = topics.entry(name.to_owned()).or_default();
                topic.replicas = replicas;
                topic.min_insync_replicas = Some(in_sync);
                topic.has_unclean_elections = Some(is_unclean);
            }
            let findings = judge_topics(&topics, &labels, "main");
            assert_eq!(
                findings.len(),
                usize::from(expected.is_some()),
                "{findings:?}"
            );
            assert!(format!("{findings:?}").contains(expected.unwrap_or_default()));
        }
    }
}

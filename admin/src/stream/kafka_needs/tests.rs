//! Tests of the list, its two formats, and the findings about it.

use walbraid_kafka::topic::TopicAvailability::{Creatable, Hidden, Present};
use walbraid_wire::Environment;

use super::findings::TestedStream::{Configured, Planned, Rehearsed};
use super::script::{name_resource, write_list};
use super::*;
use crate::config::init_comment::PREFIX;
use crate::config::{self, ServerSides};
use crate::operator::options::init::KafkaListFormat;

const SMALLEST: &str = r#"
stream = "shop"
[publisher]
url = "postgres://me@publisher/shop"
publication = "shop"
slot = "shop"
[kafka]
"bootstrap.servers" = "kafka:9092"
[registry]
url = "http://registry"
[subscriber]
url = "postgres://me@subscriber/shop"
"#;
const REPLICA: &str = r#"{"has_goal":true}"#;
const MIGRATION: &str = r#"{"has_goal":true,"is_migration":true,"is_reversible":true}"#;

fn configure(goal: &str, settings: &str) -> Config {
    let text = format!("{PREFIX}{goal}\n{SMALLEST}");
    let settings = ["kafka.topic=m"]
        .into_iter()
        .chain(settings.split_whitespace());
    let settings = Vec::from_iter(settings.map(str::to_owned));
    let environment = Environment::empty().with_user("me");
    config::parse("f", &text, [], &settings, &environment, ServerSides::BOTH).unwrap()
}

fn collect_topics(needs: &KafkaNeeds, role: TopicRole) -> Vec<String> {
    let topics = needs.topics.iter().filter(|one| one.role == role);
    topics.flat_map(|one| one.names.clone()).collect()
}

fn collect_acls(needs: &KafkaNeeds, resource: AclResource) -> Vec<String> {
    let acls = needs.acls.iter().filter(|one| one.resource == resource);
    acls.map(|one| one.name.clone()).collect()
}

#[test]
fn the_list_has_each_stream_that_a_cutover_would_create() {
    for (goal, settings, topics, groups) in [
        (REPLICA, "", "m", "walbraid.shop"),
        (
            "{}",
            "",
            "m m_reverse",
            "walbraid.shop walbraid.shop_reverse",
        ),
        (
            MIGRATION,
            "kafka.group.id=g",
            "m m_reverse",
            "g walbraid.shop_reverse walbraid.shop",
        ),
        (
            MIGRATION,
            "export.topic_prefix=e",
            "m m_reverse m_moved",
            "walbraid.shop m.export.e walbraid.shop_reverse m_reverse.export.e m_moved.export.e",
        ),
        (
            REPLICA,
            "export.topic_prefix=e",
            "m m_events_moved m_events",
            "walbraid.shop m.export.e m_events_moved.export.e m_events.export.e",
        ),
    ] {
        let mut found_topics = Vec::new();
        let mut found_groups = Vec::new();
        for (_, needs) in list_with_successors(&configure(goal, settings), &[]) {
            found_topics.extend(collect_topics(&needs, TopicRole::Main));
            found_groups.extend(collect_acls(&needs, AclResource::Group));
        }
        assert_eq!(found_topics.join(" "), topics);
        assert_eq!(found_groups.join(" "), groups);
    }
}

#[test]
fn every_topic_of_events_is_listed_and_has_an_acl() {
    for (settings, topics, prefixes) in [
        ("", "e.public.t", "e."),
        (
            "export.transaction_metadata=true export.message_prefixes=a",
            "e.message e.public.t e.transaction",
            "e.",
        ),
        ("export.topic_routes=public.t=all", "all", "e."),
        (
            "export.outbox_tables=public.t export.outbox_fallback_topic=rest",
            "rest",
            "e. outbox.event.",
        ),
        (
            "export.outbox_tables=public.t export.outbox_topic=out",
            "out",
            "e.",
        ),
    ] {
        let config = configure(REPLICA, &format!("export.topic_prefix=e {settings}"));
        let needs = KafkaNeeds::list(&config, &[TableName::new("public", "t")]);
        let found = collect_topics(&needs, TopicRole::Events);
        assert_eq!(found.join(" "), topics);
        assert_eq!(
            collect_acls(&needs, AclResource::TopicPrefix).join(" "),
            prefixes
        );
        let literal = collect_acls(&needs, AclResource::Topic);
        for name in found {
            assert_ne!(
                literal.contains(&name),
                needs.has_prefix_of(&name),
                "{name}"
            );
        }
    }
}

#[test]
fn a_name_stays_text_in_both_formats() {
    let config = configure(REPLICA, "kafka.group.id=a'\"$(b)");
    for (format, expected) in [
        (KafkaListFormat::Commands, r#"--group "a'\""'$(b)'"#),
        (KafkaListFormat::Strimzi, r#"name: "a'\"$(b)"}"#),
    ] {
        let text = write_list(&config, &[], format);
        assert!(text.contains(expected), "{text}");
    }
    assert_eq!(name_resource("a-b.c"), "a-b.c");
    let names = ["a_b", "A_b", "_a.b"].map(name_resource);
    assert!(names.iter().all(|name| name.starts_with("a-b-")));
    assert_eq!(BTreeSet::from(names).len(), 3);
}

#[test]
fn only_a_topic_that_is_needed_now_fails_the_test() {
    let config = configure(REPLICA, "snapshot.mode=initial");
    let needs = KafkaNeeds::list(&config, &[]);
    for (name, availability, stream, level) in [
        ("m", Creatable, Rehearsed, None),
        ("m", Hidden, Configured, None),
        ("m", Hidden, Planned, Some("warning")),
        ("m", Hidden, Rehearsed, Some("error")),
        ("m", Present(None), Configured, Some("warning")),
        (
            "m.control",
            Present(Some(vec![Read])),
            Configured,
            Some("error"),
        ),
        (
            "m.control",
            Present(Some(vec![Read, Write])),
            Configured,
            None,
        ),
        ("m.subscribers", Hidden, Rehearsed, Some("warning")),
    ] {
        let topics = needs.topics.iter().find(|one| one.names == [name]).unwrap();
        let finding = topics.judge(&config, name, &availability, stream);
        assert_eq!(
            finding.map(|one| one.level()),
            level,
            "{name} {availability:?} {stream:?}"
        );
    }
}

#[test]
fn an_unreadable_roster_fails_only_if_setup_or_teardown_depends_on_it() {
    for (traits, availability, level) in [
        ("", Hidden, "warning"),
        ("clone", Hidden, "error"),
        ("clone running", Hidden, "warning"),
        ("no-registry running", Hidden, "error"),
        ("no-registry", Present(Some(vec![Write])), "error"),
        ("no-registry", Present(Some(vec![Read])), "warning"),
        ("no-registry consumer", Hidden, "warning"),
    ] {
        let mut config = configure(REPLICA, "");
        config.init.is_clone = traits.contains("clone");
        config.sides.publisher = !traits.contains("consumer");
        if traits.contains("no-registry") {
            config.producer.kafka.registry.urls.clear();
        }
        let mut needs = KafkaNeeds::list(&config, &[]);
        if traits.contains("running") {
            needs.postpone_roster();
        }
        let roster = needs
            .topics
            .iter()
            .find(|one| one.role == TopicRole::Roster)
            .unwrap();
        let finding = roster.judge(&config, "m.subscribers", &availability, Configured);
        assert_eq!(finding.unwrap().level(), level, "{traits} {availability:?}");
    }
}

#[test]
fn a_producer_may_only_describe_the_group() {
    let mut config = configure(REPLICA, "");
    config.sides.subscriber = false;
    let text = write_list(&config, &[], KafkaListFormat::Commands);
    assert!(text.contains("--operation Describe --group"), "{text}");
    assert!(!text.contains("--operation Read --group"), "{text}");
}

#[test]
fn the_resources_have_the_fields_that_strimzi_defines() {
    let expected = r#"
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: "m.subscribers"
  labels:
    strimzi.io/cluster: my-cluster
spec:
  topicName: "m.subscribers"
  partitions: 1
  replicas: 3
  config:
    cleanup.policy: "compact"
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: "walbraid"
  labels:
    strimzi.io/cluster: my-cluster
spec:
  authorization:
    type: simple
    acls:
      # The stream
      - resource: {type: topic, patternType: literal, name: "m"}
        operations: [Read, Write, DescribeConfigs]
"#;
    let config = configure(REPLICA, "kafka.replication_factor=3");
    let text = write_list(&config, &[], KafkaListFormat::Strimzi);
    assert!(text.contains(expected), "{text}");
}

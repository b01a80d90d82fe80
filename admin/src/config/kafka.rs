//! The `[kafka]` section: the topic as we want it, and librdkafka's properties.
//!
//! Owns which properties may be set. A property passes through untouched unless a promise or a
//! memory bound stands on its value: those are forced, and typing another value is refused (the
//! forced one may be typed, it changes nothing). The producer knows which those are for itself; the
//! rest stand here. Whether a value is right librdkafka says itself: each is tried on a
//! configuration object of the linked library, which opens no connection.

use std::collections::BTreeMap;

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use walbraid_kafka::client::{SASL_PROPERTIES, validate_sasl};

use super::property::{self, PropertyScope};

/// What may be typed for a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PropertyRule {
    /// Anything librdkafka takes.
    Free,
    /// This value; the reason as a sentence.
    Forced(&'static str, &'static str),
    /// Nothing: it is derived, or named otherwise; the reason as a sentence.
    Refused(&'static str),
}

const OFFSETS: &str = "Offsets are committed only after the subscriber has flushed their \
                       transactions.";
const RESET: &str = "An offset that is out of range is looked up by LSN, never guessed.";
const QUEUE: &str = "It is derived from consumer.memory_bytes.";
const KERBEROS: &str = "GSSAPI";
const MECHANISMS: &str =
    "Use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER: Kerberos (GSSAPI) is not built in.";
const MEMBERS: &str = "The consumer group uses static membership and the classic protocol.";

/// The rules beside the producer's own.
fn rule(name: &str) -> PropertyRule {
    match name {
        "enable.auto.commit" | "auto.commit.enable" | "enable.auto.offset.store" => {
            PropertyRule::Forced("false", OFFSETS)
        }
        "auto.offset.reset" => PropertyRule::Forced("error", RESET),
        "enable.partition.eof" => PropertyRule::Forced("false", "The consumer does not use it."),
        "check.crcs" => PropertyRule::Forced(
            "true",
            "Without the check, a corrupted record would be applied.",
        ),
        "auto.commit.interval.ms"
        | "offset.store.method"
        | "offset.store.path"
        | "offset.store.sync.interval.ms" => PropertyRule::Refused(OFFSETS),
        "queued.max.messages.kbytes" | "queued.min.messages" | "receive.message.max.bytes" => {
            PropertyRule::Refused(QUEUE)
        }
        "fetch.message.max.bytes" | "max.partition.fetch.bytes" => {
            PropertyRule::Refused("Set \"fetch.max.bytes\", which also applies to each partition.")
        }
        "group.protocol" | "group.protocol.type" | "group.remote.assignor" => {
            PropertyRule::Refused(MEMBERS)
        }
        "transaction.timeout.ms" => PropertyRule::Refused(
            "Only the export uses transactions: set export.transaction_timeout_ms.",
        ),
        "metadata.broker.list" => PropertyRule::Refused("Write \"bootstrap.servers\"."),
        "topic.blacklist" => PropertyRule::Refused("Set the topic with kafka.topic."),
        _ => PropertyRule::Free,
    }
}

/// Why a name that librdkafka has is no property a file can set, if it is such a name.
pub(crate) fn no_text(name: &str) -> Option<String> {
    let handle = name.ends_with("_cb")
        || [
            "opaque",
            "interceptors",
            "default_topic_conf",
            "enabled_events",
            "msg_order_cmp",
        ]
        .contains(&name);
    if handle {
        return Some("It is a librdkafka callback or pointer and cannot be configured.".to_owned());
    }
    ["plugin.library.paths", "log.queue", "builtin.features"]
        .contains(&name)
        .then(|| "It is reserved for the program that embeds librdkafka.".to_owned())
}

/// The properties that were typed, all of them right.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KafkaProperties {
    values: BTreeMap<String, String>,
}

/// What is wrong with one property.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PropertyRefusal {
    /// The name, without the section.
    pub(crate) name: String,
    /// What is wrong; never shows the value of a secret.
    pub(crate) message: String,
    /// Why, as a sentence.
    pub(crate) hint: Option<String>,
}

impl KafkaProperties {
    /// Takes the properties that are right and says what is wrong with the others.
    pub(crate) fn validate(typed: BTreeMap<String, String>) -> (Self, Vec<PropertyRefusal>) {
        let mut refusals = Vec::new();
        let mut values = BTreeMap::new();
        for (name, value) in typed {
            match refusal(&name, &value) {
                Some(refusal) => refusals.push(refusal),
                None => drop(values.insert(name, value)),
            }
        }
        (Self { values }, refusals)
    }

    /// What is wrong with how the clients would log in. Kerberos is not built in, and librdkafka
    /// takes it where nobody names a mechanism; it would ask for itself to be compiled anew.
    pub(crate) fn mechanism(&self) -> Option<PropertyRefusal> {
        let protocol = self.get("security.protocol")?.to_ascii_lowercase();
        let names = ["sasl.mechanisms", "sasl.mechanism"];
        let typed = names.into_iter().find(|name| self.get(name).is_some());
        let mechanism = typed.and_then(|name| self.get(name));
        if !protocol.starts_with("sasl") || mechanism.unwrap_or(KERBEROS) != KERBEROS {
            return None;
        }
        let message = match typed {
            Some(name) => format!("Kafka property \"{name}\" cannot be \"{KERBEROS}\""),
            None => "key \"kafka.sasl.mechanisms\" is missing".to_owned(),
        };
        Some(PropertyRefusal {
            name: typed.unwrap_or(names[0]).to_owned(),
            message,
            hint: Some(MECHANISMS.to_owned()),
        })
    }

    /// What is missing or contradictory in the password file and token properties.
    pub(crate) fn credentials(&self) -> Option<PropertyRefusal> {
        let message = validate_sasl(&self.values).err()?;
        Some(PropertyRefusal {
            name: "sasl.mechanisms".to_owned(),
            message,
            hint: None,
        })
    }

    /// The value of one property, if it was typed.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// What a producer takes.
    pub(crate) fn for_producer(&self) -> BTreeMap<String, String> {
        self.without(PropertyScope::Consumer)
    }

    /// What a consumer takes.
    pub(crate) fn for_consumer(&self) -> BTreeMap<String, String> {
        let mut properties = self.without(PropertyScope::Producer);
        // The producer's codec decides how much a reader may fetch at once.
        if let Some(codec) = self
            .get("compression.codec")
            .or(self.get("compression.type"))
        {
            properties.insert("compression.codec".to_owned(), codec.to_owned());
        }
        properties
    }

    fn without(&self, other: PropertyScope) -> BTreeMap<String, String> {
        self.values
            .iter()
            .filter(|(name, _)| property::scope(name).is_some_and(|scope| scope != other))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }
}

fn refusal(name: &str, value: &str) -> Option<PropertyRefusal> {
    let refuse = |message: String, hint: Option<&str>| {
        Some(PropertyRefusal {
            name: name.to_owned(),
            message,
            hint: hint.map(str::to_owned),
        })
    };
    let one = BTreeMap::from([(name.to_owned(), value.to_owned())]);
    if let Some(refusal) = walbraid_producer::log::properties::refusals(&one)
        .into_iter()
        .next()
    {
        return refuse(refusal.message, Some(refusal.reason));
    }
    match rule(name) {
        PropertyRule::Free if SASL_PROPERTIES.contains(&name) => return None,
        PropertyRule::Free => {}
        PropertyRule::Forced(forced, _) if value == forced => {}
        PropertyRule::Forced(forced, reason) => {
            let message =
                format!("Kafka property \"{name}\" must be \"{forced}\", not \"{value}\"");
            return refuse(message, Some(reason));
        }
        PropertyRule::Refused(reason) => {
            return refuse(
                format!("Kafka property \"{name}\" cannot be set"),
                Some(reason),
            );
        }
    }
    match ClientConfig::new().set(name, value).create_native_config() {
        Ok(_) => None,
        Err(KafkaError::ClientConfig(_, reason, _, _)) if !secret(name) => refuse(
            format!("Kafka property \"{name}\" is refused by librdkafka: {reason}"),
            None,
        ),
        Err(_) => refuse(
            format!("Kafka property \"{name}\" is refused by librdkafka"),
            None,
        ),
    }
}

/// Whether the value of a property must not be shown.
fn secret(name: &str) -> bool {
    [
        "password",
        "secret",
        "passphrase",
        ".pem",
        "sasl.oauthbearer.config",
    ]
    .iter()
    .any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(name: &str, value: &str) -> (KafkaProperties, Vec<PropertyRefusal>) {
        KafkaProperties::validate(BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn what_may_be_set() {
        let check = |name, value, allowed: bool| {
            let (properties, refusals) = validate(name, value);
            assert_eq!(refusals.is_empty(), allowed, "{name}={value}: {refusals:?}");
            assert_eq!(properties.get(name).is_some(), allowed, "{name}={value}");
        };
        check("linger.ms", "5", true);
        check("linger.ms", "five", false);
        check("compression.codec", "zstd", true);
        check("compression.codec", "zip", false);
        check("security.protocol", "sasl_ssl", true);
        check("sasl.mechanisms", "SCRAM-SHA-512", true);
        check("acks", "all", true);
        check("acks", "-1", true);
        check("acks", "1", false);
        check("enable.idempotence", "false", false);
        check("message.timeout.ms", "300000", false);
        check("auto.offset.reset", "earliest", false);
        check("enable.auto.commit", "true", false);
        check("transactional.id", "x", false);
        check("queued.min.messages", "5", false);
        check("group.id", "mine", true);
        check("max.in.flight", "5", true);
        check("max.in.flight", "6", false);
    }

    #[test]
    fn a_login_needs_a_mechanism_that_is_built_in() {
        let check = |typed: &[(&str, &str)], expected: Option<&str>| {
            let typed = typed
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let (properties, refusals) = KafkaProperties::validate(typed.collect());
            assert_eq!(refusals, []);
            let message = properties.mechanism().map(|refusal| refusal.message);
            assert_eq!(message.as_deref(), expected);
        };
        let missing = "key \"kafka.sasl.mechanisms\" is missing";
        let kerberos = "Kafka property \"sasl.mechanism\" cannot be \"GSSAPI\"";
        let protocol = ("security.protocol", "SASL_SSL");
        check(&[], None);
        check(&[("security.protocol", "ssl")], None);
        check(&[protocol], Some(missing));
        check(&[protocol, ("sasl.mechanism", "GSSAPI")], Some(kerberos));
        check(&[protocol, ("sasl.mechanism", "PLAIN")], None);
        check(&[protocol, ("sasl.mechanisms", "SCRAM-SHA-512")], None);
    }

    #[test]
    fn each_client_gets_its_own() {
        let typed = [
            ("bootstrap.servers", "h:1"),
            ("linger.ms", "1"),
            ("group.id", "g"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (properties, refusals) = KafkaProperties::validate(BTreeMap::from(typed));
        assert_eq!(refusals, []);
        let names = |properties: BTreeMap<String, String>| -> Vec<String> {
            properties.into_keys().collect()
        };
        assert_eq!(
            names(properties.for_producer()),
            ["bootstrap.servers", "linger.ms"]
        );
        assert_eq!(
            names(properties.for_consumer()),
            ["bootstrap.servers", "group.id"]
        );
    }

    #[test]
    fn the_documentation_lists_what_is_forced() {
        let text = include_str!("../../../docs/reference/configuration.md");
        let (_, text) = text.split_once("<!-- properties -->").expect("begins");
        let (text, _) = text.split_once("<!-- /properties -->").expect("ends");
        let rows = text.lines().filter(|line| line.starts_with("| `"));
        let cells = rows.filter_map(|row| row.split('|').nth(1));
        let documented: Vec<&str> = cells
            .flat_map(|cell| cell.split(','))
            .map(|name| name.trim().trim_matches('`'))
            .collect();
        for name in &documented {
            assert!(property::scope(name).is_some(), "{name} is no property");
            assert!(
                refusal(name, "no such value").is_some(),
                "{name} may be set"
            );
        }
        for (name, _) in property::all().filter(|(name, _)| rule(name) != PropertyRule::Free) {
            assert!(documented.contains(&name), "{name} is not documented");
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        let (_, refusals) = validate("ssl.key.password", "hunter2\0");
        assert!(
            refusals
                .iter()
                .all(|refusal| !refusal.message.contains("hunter2"))
        );
    }
}

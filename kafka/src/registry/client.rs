//! The registry operations that walbraid uses. Nothing is cached.
//!
//! Callers use plain subject names. In a schema context, the client qualifies them as
//! `:.context:subject`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::registry::config::RegistryConfig;
use reqwest::{Method, Url};
use schema_registry_converter::async_impl::schema_registry::{SrSettings, post_schema};
use schema_registry_converter::schema_registry_common::{SchemaType, SuppliedSchema};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use walbraid_schemas::Stop;
use walbraid_schemas::avro::names;

use super::fault::{RegistryFault, RequestTarget};
use super::transport::RegistryTransport;
use crate::error::Error;
use crate::http::escape;

/// Subjects requested at a time.
const PAGE: usize = 1_000;

/// A client for the subjects of one topic.
pub struct RegistryClient {
    transport: RegistryTransport,
    topic: String,
    /// The prefix of subjects in requests; empty in the default context.
    qualifier: String,
    /// The prefix of listed subjects if the URL selects the context, as in `/contexts/.name`.
    url_qualifier: String,
    is_confluent_cloud: bool,
    has_warned_of_compatibility: AtomicBool,
    /// Discarded after a failure, because its credentials may have expired.
    converter: Mutex<Option<SrSettings>>,
}

/// The table subjects of a topic, including deleted ones.
#[derive(Debug)]
pub struct Subjects {
    /// Their names.
    pub names: BTreeSet<String>,
    /// Whether the registry cut its list short.
    pub is_truncated: bool,
}

#[derive(Deserialize)]
struct Registered {
    id: i32,
}

#[derive(Deserialize)]
struct Stored {
    schema: String,
}

#[derive(Deserialize)]
struct SubjectVersion {
    id: u32,
    schema: String,
}

impl RegistryClient {
    /// Creates a client without connecting.
    pub fn new(config: &RegistryConfig, topic: &str) -> Result<Self, Stop> {
        let in_url = config
            .urls
            .first()
            .and_then(|url| url.rsplit_once("/contexts/"));
        Ok(Self {
            transport: RegistryTransport::new(config)?,
            topic: topic.to_owned(),
            qualifier: qualifier(config.context.as_deref().unwrap_or_default()),
            url_qualifier: qualifier(in_url.unwrap_or_default().1),
            is_confluent_cloud: config.urls.iter().all(|url| is_confluent_cloud(url)),
            has_warned_of_compatibility: AtomicBool::new(false),
            converter: Mutex::default(),
        })
    }

    /// Like [`Self::new`], or `None` if no registry is configured.
    pub fn open_optional(config: &RegistryConfig, topic: &str) -> Result<Option<Self>, Stop> {
        if config.urls.is_empty() {
            return Ok(None);
        }
        Self::new(config, topic).map(Some)
    }

    /// The topic whose subjects this client uses.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Checks that the server is a registry and accepts the credentials.
    pub async fn reach(&self) -> Result<(), Error> {
        self.list("subjects").await.map(drop)
    }

    /// Whether the topic's envelope is registered. For a stream that is set up, false means that
    /// the registry has lost its data or is the wrong one.
    pub async fn has_envelope(&self) -> Result<bool, Error> {
        Ok(!self
            .versions(&names::envelope_subject(&self.topic))
            .await?
            .is_empty())
    }

    /// Registers a schema and returns its id.
    ///
    /// A table can change in any way, so the subject's compatibility is set to NONE if the user may
    /// do so. Some registries allow that only once the subject exists.
    pub async fn register(&self, subject: &str, schema: &str) -> Result<i32, Error> {
        let relaxed = self.set_compatibility(subject, "NONE").await;
        let Registered { id } = match self.post_version(subject, schema).await {
            Ok(registered) => registered,
            Err(fault) => {
                return Err(match relaxed {
                    Err(error) if error.is_temporary && fault.status() == Some(409) => error,
                    _ => fault.classify(RequestTarget::Subject(subject)),
                });
            }
        };
        if relaxed.is_err()
            && let Err(error) = self.set_compatibility(subject, "NONE").await
            && !self
                .has_warned_of_compatibility
                .swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                event = "compatibility_not_set",
                "compatibility of subject \"{subject}\" could not be set to NONE ({}); columns can \
                 be added and dropped, but the registry may refuse a change of type",
                error.stop.message
            );
        }
        Ok(id)
    }

    /// Like [`Self::register`], in one request if the subject's compatibility level accepts the
    /// schema. The level is set to NONE only after a refusal.
    pub async fn register_table(&self, subject: &str, schema: &str) -> Result<i32, Error> {
        match self.post_version(subject, schema).await {
            Ok(Registered { id }) => Ok(id),
            Err(fault) if fault.status() == Some(409) || fault.is_invalid_schema() => {
                self.register(subject, schema).await
            }
            Err(fault) => Err(fault.classify(RequestTarget::Subject(subject))),
        }
    }

    /// Registers a schema that other programs read, under the subject's own compatibility rule.
    ///
    /// The converter's errors do not say whether a retry can help, so a failed request is repeated
    /// through this client, which classifies the response.
    pub async fn register_checked(&self, subject: &str, schema: &str) -> Result<u32, Error> {
        if let Some(settings) = &self.configure_converter().await {
            let supplied = SuppliedSchema::new(None, SchemaType::Avro, schema.to_owned());
            if let Ok(registered) = post_schema(settings, self.segment(subject), supplied).await {
                return Ok(registered.id);
            }
        }
        // Its error can quote a URL with a password.
        tracing::debug!("repeating the registration of subject \"{subject}\"");
        *self.converter.lock().await = None;
        match self.post_version(subject, schema).await {
            Ok(Registered { id }) => Ok(id.cast_unsigned()),
            Err(fault) => Err(fault.classify(RequestTarget::Subject(subject))),
        }
    }

    /// The lock is not held during a registration, so that several can run at once.
    async fn configure_converter(&self) -> Option<SrSettings> {
        let mut converter = self.converter.lock().await;
        if converter.is_none() {
            *converter = self.transport.configure_converter().await;
        }
        converter.clone()
    }

    async fn post_version(&self, subject: &str, schema: &str) -> Result<Registered, RegistryFault> {
        let path = format!("subjects/{}/versions", self.segment(subject));
        let post = |text: &str| {
            let body = Some(json!({ "schema": text }));
            self.transport.send(Method::POST, &path, body)
        };
        // The original text comes first, because a registry can give another text another id.
        let response = post(schema).await;
        if response
            .as_ref()
            .is_err_and(RegistryFault::is_invalid_schema)
            && let Some(respaced) = protect_braces(schema)
        {
            return post(&respaced).await;
        }
        response
    }

    /// Sets a subject's compatibility level.
    pub async fn set_compatibility(&self, subject: &str, level: &str) -> Result<(), Error> {
        let path = format!("config/{}", self.segment(subject));
        let body = Some(json!({ "compatibility": level }));
        let response = self.transport.send(Method::PUT, &path, body).await;
        let response = response.map(|IgnoredAny| ());
        response.map_err(|fault| fault.classify(RequestTarget::Compatibility))
    }

    /// The compatibility level of a subject, or else that of its context or of the registry. An
    /// empty `subject` asks only for those defaults.
    pub async fn read_compatibility(&self, subject: &str) -> Result<Option<String>, Error> {
        let mut scopes = vec![self.segment(subject), self.segment(""), String::new()];
        scopes.dedup();
        for scope in scopes {
            let path = format!("config/{scope}");
            let response = self.transport.get(path.trim_end_matches('/')).await;
            // Some registries use no error code for a subject without a level of its own.
            if matches!(response, Err(RegistryFault::Unexpected(_))) && !scope.is_empty() {
                continue;
            }
            let config: Option<Value> = optional(response, RequestTarget::Compatibility)?;
            let level = config.as_ref().and_then(|config| {
                let level = config.get("compatibilityLevel");
                level.or_else(|| config.get("compatibility"))?.as_str()
            });
            if let Some(level) = level {
                return Ok(Some(level.to_owned()));
            }
        }
        Ok(None)
    }

    /// The schema with this id, or `None` if the registry does not know the id.
    pub async fn schema(&self, id: i32) -> Result<Option<String>, Error> {
        // Each context has its own ids.
        let path = match self.qualifier.as_str() {
            "" => format!("schemas/ids/{id}"),
            qualifier => format!("schemas/ids/{id}?subject={}", escape(qualifier)),
        };
        match self.transport.get(&path).await {
            Ok(Stored { schema }) => Ok(Some(schema)),
            Err(fault) if matches!(fault.status(), Some(404 | 422)) => Ok(None),
            Err(fault) => Err(fault.classify(RequestTarget::Schema(id))),
        }
    }

    /// Every version of a subject's schema.
    pub async fn schemas_of(&self, subject: &str) -> Result<Vec<String>, Error> {
        let versions = self.read_versions(subject).await?.into_iter();
        Ok(versions.map(|Stored { schema }| schema).collect())
    }

    /// The id and the schema of every version of a subject, oldest first.
    pub async fn versions_of(&self, subject: &str) -> Result<Vec<(u32, String)>, Error> {
        let versions = self.read_versions(subject).await?.into_iter();
        Ok(Vec::from_iter(
            versions.map(|SubjectVersion { id, schema }| (id, schema)),
        ))
    }

    async fn read_versions<T: DeserializeOwned>(&self, subject: &str) -> Result<Vec<T>, Error> {
        let (mut versions, mut found) = (self.versions(subject).await?, Vec::new());
        versions.sort_unstable();
        for version in versions {
            let path = format!("subjects/{}/versions/{version}", self.segment(subject));
            let response = self.transport.get(&path).await;
            found.extend(optional(response, RequestTarget::Subject(subject))?);
        }
        Ok(found)
    }

    async fn versions(&self, subject: &str) -> Result<Vec<i64>, Error> {
        let path = format!("subjects/{}/versions", self.segment(subject));
        optional(
            self.transport.get(&path).await,
            RequestTarget::Subject(subject),
        )
        .map(Option::unwrap_or_default)
    }

    /// Lists the topic's table subjects. Some registries page the list, some ignore the parameters,
    /// some refuse them, and Apicurio stops after 1,000 subjects, counting deleted ones.
    pub async fn table_subjects(&self) -> Result<Subjects, Error> {
        let prefix = self.segment(&self.topic);
        let unpaged = format!("subjects?subjectPrefix={prefix}&deleted=true");
        let mut listed: BTreeSet<String> = BTreeSet::new();
        let is_truncated = loop {
            let known = listed.len();
            let path = format!("{unpaged}&offset={known}&limit={PAGE}");
            let page: Vec<String> = match self.transport.get(&path).await {
                Ok(page) => page,
                Err(fault) if fault.status() == Some(400) => {
                    listed.extend(self.list(&unpaged).await?);
                    break false;
                }
                Err(fault) => return Err(fault.classify(RequestTarget::SubjectList)),
            };
            let is_end = page.is_empty();
            listed.extend(page);
            if listed.len() == known {
                break !is_end && known >= PAGE;
            }
        };
        let names = listed.iter().filter_map(|name| self.table_subject(name));
        Ok(Subjects {
            names: names.map(str::to_owned).collect(),
            is_truncated,
        })
    }

    /// The plain name of a listed subject, if it is a table's in this topic and context.
    fn table_subject<'a>(&self, listed: &'a str) -> Option<&'a str> {
        let name = listed.strip_prefix(&self.qualifier)?;
        let name = name.strip_prefix(&self.url_qualifier).unwrap_or(name);
        names::is_table_subject(&self.topic, name).then_some(name)
    }

    /// Deletes the topic's subjects and returns their names. The subjects of `tables`, given as
    /// schema and name, are deleted even if the registry does not list them.
    pub async fn remove_subjects(&self, tables: &[(String, String)]) -> Result<Vec<String>, Error> {
        let topic = &self.topic;
        let Subjects {
            names: mut subjects,
            is_truncated,
        } = self.table_subjects().await?;
        if is_truncated {
            tracing::warn!(
                event = "subject_list_truncated",
                "schema registry lists only some of its subjects: those of tables that are no \
                 longer published may remain, as \"{topic}.schema.table\""
            );
        }
        subjects.insert(names::envelope_subject(topic));
        subjects.extend(
            tables
                .iter()
                .map(|(schema, table)| names::table_subject(topic, schema, table)),
        );
        let mut removed = Vec::new();
        for subject in subjects {
            let path = format!("subjects/{}", self.segment(&subject));
            let response = self.transport.send(Method::DELETE, &path, None).await;
            if let Some(IgnoredAny) = optional(response, RequestTarget::Removal(&subject))? {
                removed.push(subject);
            }
        }
        Ok(removed)
    }

    /// Makes the deletion of the `removed` table subjects permanent on Confluent Cloud, which
    /// counts soft-deleted schemas against its limit. The envelope's id stays readable: a kept or
    /// mirrored topic has copies only of the tables' schemas.
    ///
    /// Any other registry may be Apicurio 2, where a permanent deletion also destroys the schemas
    /// that other clients are registering at that moment.
    pub async fn purge_table_subjects(&self, removed: &[String]) {
        if !self.is_confluent_cloud {
            return;
        }
        let topic = &self.topic;
        for subject in removed {
            if names::is_table_subject(topic, subject)
                && let Err(error) = self.purge_subject(subject).await
            {
                tracing::info!(
                    event = "subjects_soft_deleted",
                    "the subjects of topic \"{topic}\" are only soft-deleted, and may still count \
                     against the registry's limit ({})",
                    error.stop.message
                );
                return;
            }
        }
    }

    /// Deletes a soft-deleted subject permanently.
    async fn purge_subject(&self, subject: &str) -> Result<(), Error> {
        let path = format!("subjects/{}?permanent=true", self.segment(subject));
        let response = self.transport.send(Method::DELETE, &path, None).await;
        optional::<IgnoredAny>(response, RequestTarget::Removal(subject)).map(drop)
    }

    async fn list(&self, path: &str) -> Result<Vec<String>, Error> {
        self.transport
            .get(path)
            .await
            .map_err(|fault| fault.classify(RequestTarget::SubjectList))
    }

    fn segment(&self, subject: &str) -> String {
        format!("{}{}", escape(&self.qualifier), escape(subject))
    }
}

fn is_confluent_cloud(url: &str) -> bool {
    let url = Url::parse(url).ok();
    let host = url.as_ref().and_then(Url::domain);
    host.is_some_and(|host| host.ends_with(".confluent.cloud"))
}

fn qualifier(context: &str) -> String {
    match context.trim_matches([':', '/']).trim_start_matches('.') {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// The same JSON with a line break before each member's value `"{}"`, if it has any.
///
/// Apicurio 3 removes the quotes of that string if only spaces separate it from a colon. It then
/// finds an object as the default of a string, and refuses the schema.
fn protect_braces(schema: &str) -> Option<String> {
    let respaced = schema.replace(":\"{}\"", ":\n\"{}\"");
    (respaced != schema).then_some(respaced)
}

/// Turns a 404 into `None`.
fn optional<T>(
    response: Result<T, RegistryFault>,
    target: RequestTarget<'_>,
) -> Result<Option<T>, Error> {
    match response {
        Ok(value) => Ok(Some(value)),
        Err(fault) if fault.status() == Some(404) => Ok(None),
        Err(fault) => Err(fault.classify(target)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    fn client(url: &str, context: Option<&str>) -> RegistryClient {
        let config = RegistryConfig {
            urls: vec![url.to_owned()],
            context: context.map(Into::into),
            timeout_ms: 10_000,
            ..RegistryConfig::default()
        };
        RegistryClient::new(&config, "t").unwrap()
    }

    #[tokio::test]
    async fn an_unreachable_registry_is_reported_with_the_cause() {
        let bound = tokio::net::TcpSocket::new_v4().unwrap();
        bound.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}", bound.local_addr().unwrap());
        let stop = client(&url, None).reach().await.unwrap_err().stop;
        assert!(stop.message.contains("Connection refused"), "{stop}");
    }

    #[test]
    fn confluent_cloud_is_recognized_by_its_host() {
        for (url, expected) in [
            ("https://psrc-1.eu-west-1.aws.confluent.cloud", true),
            (
                "https://lsrc-1.private.Confluent.Cloud:443/contexts/.a",
                true,
            ),
            ("https://a.confluent.cloud.example", false),
            ("https://registry.example/a.confluent.cloud", false),
            ("http://127.0.0.1:8080/apis/ccompat/v7", false),
        ] {
            assert_eq!(is_confluent_cloud(url), expected, "{url}");
        }
    }

    #[tokio::test]
    async fn a_purge_spares_the_envelope_and_ends_at_a_refusal() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = client(&format!("http://{}", listener.local_addr().unwrap()), None);
        client.is_confluent_cloud = true;
        let (sender, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for status in ["200 OK", "403 Forbidden", "200 OK"] {
                let mut stream = listener.accept().unwrap().0;
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let mut head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                sender.send(head.remove(0)).unwrap();
                write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n[1]").unwrap();
            }
        });
        let removed = ["t-value", "t.s.a", "t.s.b", "t.s.c"].map(String::from);
        client.purge_table_subjects(&removed).await;
        let request = |subject| format!("DELETE /subjects/{subject}?permanent=true HTTP/1.1");
        let expected = ["t.s.a", "t.s.b"].map(request);
        assert_eq!(Vec::from_iter(requests.try_iter()), expected);
    }

    #[test]
    fn protected_braces_leave_the_json_unchanged() {
        let schema = json!({"default": "{}", "doc": r#"{"a":"{}"}"#, "symbols": [":", "{}"]});
        let respaced = protect_braces(&schema.to_string()).unwrap();
        assert_eq!(respaced.lines().count(), 2);
        assert_eq!(respaced.parse::<Value>().unwrap(), schema);
        assert_eq!(protect_braces(&respaced), None);
    }

    #[test]
    fn subjects_of_other_contexts_are_ignored() {
        let check = |url, context, expected: &[&str]| {
            let client = client(url, context);
            let listed = ["t.s.a", ":.eu:t.s.b", ":.us:t.s.c"].into_iter();
            let ours: Vec<_> = listed
                .filter_map(|name| client.table_subject(name))
                .collect();
            assert_eq!(ours, expected);
        };
        check("http://registry.example", None, &["t.s.a"]);
        check("http://registry.example", Some(".eu"), &["t.s.b"]);
        check(
            "http://registry.example/contexts/.us/",
            None,
            &["t.s.a", "t.s.c"],
        );
    }
}

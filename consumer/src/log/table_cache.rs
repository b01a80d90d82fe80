//! Tables by schema id: asked of the registry once, kept with a bound, checked by fingerprint.
//!
//! An id alone says nothing for sure: a registry that lost its data gives ids out again. So each
//! record names a schema by id and fingerprint, and what the registry answers is believed only if
//! its fingerprint is that one.
//!
//! A registry that is down, slow or answers 5xx is waited out, for ever; no error is kept, and no
//! more than one request is made for each pause. An id that it does not know is waited for a while
//! (a follower may lag).
//!
//! A registry that lost data gets it anew, under other ids, from a producer that is started after
//! that. So what an id does not lead to any more is looked for among all that the registry has of
//! the topic, by what it is; only what is not there either is a stop.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apache_avro::Schema;
use reqwest::ClientBuilder;
use schema_registry_converter::async_impl::schema_registry::{
    SrSettings, get_all_subjects, get_all_versions, get_schema_by_id,
    get_schema_by_subject_and_version,
};
use schema_registry_converter::error::SRCError;
use tokio_util::sync::CancellationToken;
use walbraid_schemas::envelope::TableRef;
use walbraid_schemas::names;
use walbraid_schemas::notice::{Stop, StopKind};
use walbraid_schemas::registry::{Addresses, Says};
use walbraid_schemas::table::Table;

use crate::config::Registry;
use crate::error::{Cause, Failure, Retry, Trouble};
use crate::metrics::LaneMetrics;

/// Tables kept; beyond it all are forgotten and asked for anew.
const TABLES_MAX: usize = 10_000;

/// How long an id that the registry does not know is waited for.
const UNKNOWN_WAIT_MS: u64 = 15_000;

/// The converter's settings, one for each address of the registry.
fn settings(config: &Registry) -> Result<Addresses<SrSettings>, Failure> {
    let usage = |message: String| Failure::definite(StopKind::Usage, message);
    let addresses = Addresses::of(config, |url| {
        let mut builder = SrSettings::new_builder(url.to_owned());
        if let Some(user) = &config.user {
            builder.set_basic_authorization(user, config.password.as_deref());
        }
        builder.set_timeout(Duration::from_millis(config.timeout_ms));
        builder
            .build_with(http(config)?)
            .map_err(|error| usage(format!("registry client: {}", error.error)))
    })?;
    addresses.ok_or_else(|| usage("registry url is not set".to_owned()))
}

fn http(config: &Registry) -> Result<ClientBuilder, Failure> {
    let mut client = ClientBuilder::new();
    if config.is_local() {
        client = client.no_proxy();
    }
    let Some(path) = &config.ca_file else {
        return Ok(client);
    };
    let unreadable = |error: &dyn std::fmt::Display| {
        let path = path.display();
        let message = format!("certificates in \"{path}\" cannot be read: {error}");
        Failure::definite(StopKind::Usage, message)
    };
    let pem = std::fs::read(path).map_err(|error| unreadable(&error))?;
    let certificates =
        reqwest::Certificate::from_pem_bundle(&pem).map_err(|error| unreadable(&error))?;
    Ok(certificates
        .into_iter()
        .fold(client, ClientBuilder::add_root_certificate))
}

fn says(error: &SRCError) -> Says {
    match status(&error.error) {
        Some(404 | 422) => Says::Unknown,
        Some(401 | 403) => Says::Refused,
        _ => Says::Nothing,
    }
}

/// The tables of the log, by what names them.
pub struct Tables {
    addresses: Addresses<SrSettings>,
    topic: String,
    tables: HashMap<TableRef, Arc<Table>>,
    /// What was found of the topic when an id led to nothing, by fingerprint.
    found: HashMap<i64, Arc<Table>>,
    envelopes: Vec<i32>,
    trouble: Trouble,
}

impl Tables {
    /// Nothing is known yet.
    pub fn new(config: &Registry, topic: &str) -> Result<Self, Failure> {
        Ok(Self {
            addresses: settings(config)?,
            topic: topic.to_owned(),
            tables: HashMap::new(),
            found: HashMap::new(),
            envelopes: Vec::new(),
            trouble: Trouble::default(),
        })
    }

    /// With the place where it is seen that the registry is waited for.
    #[must_use]
    pub fn seen(mut self, trouble: Trouble) -> Self {
        self.trouble = trouble;
        self
    }

    /// Whether records framed with this id are known to be envelopes.
    pub fn is_envelope(&self, id: i32) -> bool {
        self.envelopes.contains(&id)
    }

    /// The table, asked for until the registry answers.
    pub async fn get(
        &mut self,
        wanted: &TableRef,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<Arc<Table>, Failure> {
        if let Some(table) = self.tables.get(wanted) {
            return Ok(Arc::clone(table));
        }
        let table = match self.found.get(&wanted.fingerprint) {
            Some(table) => Arc::clone(table),
            None => self.read(wanted, shutdown, metrics).await?,
        };
        if self.tables.len() >= TABLES_MAX {
            self.tables.clear();
        }
        self.tables.insert(*wanted, Arc::clone(&table));
        Ok(table)
    }

    async fn read(
        &mut self,
        wanted: &TableRef,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<Arc<Table>, Failure> {
        let id = wanted.schema_id;
        let gone = match self.ask(id, shutdown, metrics).await {
            Ok(text) => match Table::from_avro(&text) {
                // Of the table, not of the text: registries write a schema anew when they give it
                // back.
                Ok(table) if table.fingerprint() == wanted.fingerprint => {
                    return Ok(Arc::new(table));
                }
                _ => another_schema(id),
            },
            Err(failure) => why_gone(failure)?,
        };
        let is_ours = |subject: &str| names::is_table_subject(&self.topic, subject);
        let texts = self.search(id, is_ours, shutdown, metrics).await?;
        let tables = texts.iter().filter_map(|text| Table::from_avro(text).ok());
        self.found = tables
            .map(|table| (table.fingerprint(), Arc::new(table)))
            .collect();
        let found = self.found.get(&wanted.fingerprint);
        found.cloned().ok_or(Failure::Definite(gone))
    }

    /// Fails unless records framed with this id are envelopes as this process knows them. One that
    /// `is_read` already was written with that schema, whatever the id leads to.
    pub async fn check_envelope(
        &mut self,
        id: i32,
        is_read: bool,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<(), Failure> {
        let gone = match self.ask(id, shutdown, metrics).await {
            Ok(text) if is_envelope(&text) => {
                self.envelopes.push(id);
                return Ok(());
            }
            Ok(_) if is_read => another_schema(id),
            Ok(_) => {
                let message =
                    format!("schema {id} of the registry is not the envelope of this version");
                let stop = Stop::new(StopKind::RegistryIncompatible, message)
                    .hint("Use the same version of walbraid on both sides.");
                return Err(Failure::Definite(stop));
            }
            Err(failure) => why_gone(failure)?,
        };
        if !is_read {
            return Err(Failure::Definite(gone));
        }
        let subject = names::envelope_subject(&self.topic);
        let is_ours = |name: &str| name == subject;
        let texts = self.search(id, is_ours, shutdown, metrics).await?;
        if !texts.iter().any(|text| is_envelope(text)) {
            return Err(Failure::Definite(gone));
        }
        self.envelopes.push(id);
        Ok(())
    }

    async fn ask(
        &self,
        id: i32,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<String, Failure> {
        let number = u32::try_from(id).unwrap_or_default();
        let request = |settings| get_schema_by_id(number, settings);
        let found = self.until_answered(id, request, shutdown, metrics).await?;
        Ok(found.schema)
    }

    /// All schemas of the subjects that are `ours`, in place of the one that this id led to.
    async fn search(
        &self,
        id: i32,
        ours: impl Fn(&str) -> bool,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<Vec<String>, Failure> {
        tracing::info!(
            id,
            "the registry lost a schema, which is looked for under other ids"
        );
        let all = self
            .until_answered(id, get_all_subjects, shutdown, metrics)
            .await?;
        let subjects: Vec<String> = all.into_iter().filter(|name| ours(name)).collect();
        let mut texts = Vec::new();
        for subject in &subjects {
            let request = |settings| if_known(get_all_versions(settings, subject.clone()));
            let versions = self.until_answered(id, request, shutdown, metrics).await?;
            for version in versions.unwrap_or_default() {
                let request = |settings| {
                    if_known(get_schema_by_subject_and_version(
                        settings,
                        subject,
                        Some(version),
                    ))
                };
                let found = self.until_answered(id, request, shutdown, metrics).await?;
                texts.extend(found.map(|found| found.schema));
                if texts.len() == TABLES_MAX {
                    return Ok(texts);
                }
            }
        }
        Ok(texts)
    }

    async fn until_answered<'a, T, F: Future<Output = Result<T, SRCError>>>(
        &'a self,
        id: i32,
        request: impl Fn(&'a SrSettings) -> F,
        shutdown: &CancellationToken,
        metrics: &LaneMetrics,
    ) -> Result<T, Failure> {
        let mut retry = Retry::seen("reading a schema from the registry", self.trouble.clone());
        let started = Instant::now();
        loop {
            let asked = tokio::select! {
                asked = self.addresses.ask(&request, says) => asked,
                () = shutdown.cancelled() => return Err(Failure::Shutdown),
            };
            let failure = match asked {
                Ok(found) => {
                    retry.worked();
                    return Ok(found);
                }
                Err(error) => sort(id, &error, started.elapsed()),
            };
            let Failure::Transient(transient) = failure else {
                return Err(failure);
            };
            metrics.retried(transient.cause);
            let pause = retry.failed(&transient);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = shutdown.cancelled() => return Err(Failure::Shutdown),
            }
        }
    }
}

/// None where the registry knows nothing of it: some list what was removed.
async fn if_known<T>(
    answer: impl Future<Output = Result<T, SRCError>>,
) -> Result<Option<T>, SRCError> {
    match answer.await {
        Err(error) if status(&error.error) == Some(404) => Ok(None),
        answer => answer.map(Some),
    }
}

/// Whether a schema reads as the envelope's, however it is written.
fn is_envelope(text: &str) -> bool {
    let form = |text: &str| Some(Schema::parse_str(text).ok()?.canonical_form());
    let ours = form(walbraid_schemas::envelope::SCHEMA);
    ours.is_some() && form(text) == ours
}

/// What helps where the registry does not have what the log was written with.
const REGISTER_ANEW: &str = "Start the producer anew: it registers what it writes, each table when \
                             it is changed next. Then start the consumer. What is not written any \
                             more is only in the registry's data from before it was lost.";

/// Why an id leads to nothing; another failure stays one.
fn why_gone(failure: Failure) -> Result<Stop, Failure> {
    match failure {
        Failure::Definite(stop) if stop.kind == StopKind::RegistryIncompatible => Ok(stop),
        other => Err(other),
    }
}

fn another_schema(id: i32) -> Stop {
    Stop::new(
        StopKind::RegistryIncompatible,
        format!("schema {id} of the registry is not the one that the log was written with"),
    )
    .detail("Its fingerprint is another: the registry lost its data and gave the id out again.")
    .hint(REGISTER_ANEW)
}

fn sort(id: i32, error: &SRCError, waited: Duration) -> Failure {
    let message = match &error.cause {
        Some(cause) => format!("schema {id}: {}: {cause}", error.error),
        None => format!("schema {id}: {}", error.error),
    };
    match status(&error.error) {
        Some(401 | 403) => {
            Failure::Definite(Stop::new(StopKind::RegistryUnreachable, message).hint(
                "Check \"registry.username\" and \"registry.password\", and let that user read \
                 schemas.",
            ))
        }
        Some(404) if waited < Duration::from_millis(UNKNOWN_WAIT_MS) => {
            Failure::transient(Cause::Registry, StopKind::RegistryUnreachable, message)
        }
        Some(404 | 422) => {
            let hint = format!(
                "Is \"registry.url\" the registry that the producer uses, with its path, such as \
                 /apis/ccompat/v7? If so, it has lost data. {REGISTER_ANEW}"
            );
            Failure::Definite(Stop::new(StopKind::RegistryIncompatible, message).hint(hint))
        }
        // A proxy that is being mended may answer in the registry's place.
        None if ["could not parse", "Could not get"]
            .iter()
            .any(|words| error.error.starts_with(words)) =>
        {
            let message = format!(
                "schema registry answers what is not of its interface (is a path missing in \
                 \"registry.url\", such as /apis/ccompat/v7?): {message}"
            );
            Failure::transient(Cause::Registry, StopKind::RegistryUnreachable, message)
        }
        _ => Failure::transient(Cause::Registry, StopKind::RegistryUnreachable, message),
    }
}

/// The HTTP status that the converter's message ends with.
fn status(message: &str) -> Option<u16> {
    let (_, status) = message.split_once("failed with status ")?;
    status.get(..3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(status: &str) -> SRCError {
        let message = format!("HTTP request to schema registry failed with status {status}");
        SRCError::new(&message, None, false)
    }

    #[tokio::test]
    async fn of_several_addresses_the_one_that_says_most_is_heard() {
        let config = Registry {
            urls: vec!["http://a".to_owned(), "http://b".to_owned()],
            user: None,
            password: None,
            ca_file: None,
            timeout_ms: 1,
        };
        let addresses = settings(&config).ok().unwrap();
        let check = async |answers: [Option<&str>; 2], expected: Option<u16>| {
            let answers = std::cell::RefCell::new(answers.into_iter());
            let request = |_| {
                let answer = answers.borrow_mut().next().flatten();
                let unsent = || SRCError::new("error sending request", None, true);
                std::future::ready(Err::<(), _>(answer.map_or_else(unsent, failed)))
            };
            let told = addresses.ask(request, says).await.unwrap_err();
            assert_eq!(status(&told.error), expected);
        };
        check([Some("401 Unauthorized"), None], Some(401)).await;
        check([None, Some("404 Not Found")], None).await;
        check([Some("404 Not Found"), None], None).await;
        check([Some("404 Not Found"); 2], Some(404)).await;
    }

    #[test]
    fn errors_are_sorted_by_status_and_age() {
        let answer = |status: &str, waited_ms: u64| {
            sort(1, &failed(status), Duration::from_millis(waited_ms))
        };
        let is_transient = |failure: Failure| matches!(failure, Failure::Transient(_));
        assert!(is_transient(answer("500 Internal Server Error", 0)));
        assert!(is_transient(answer("503 Service Unavailable", 1_000_000)));
        assert!(is_transient(answer("429 Too Many Requests", 0)));
        assert!(is_transient(answer("404 Not Found", 0)));
        assert!(!is_transient(answer("404 Not Found", UNKNOWN_WAIT_MS)));
        assert!(!is_transient(answer("401 Unauthorized", 0)));
        let refused = SRCError::new("error sending request", None, true);
        assert!(is_transient(sort(1, &refused, Duration::ZERO)));
        let page = SRCError::new("could not parse to RawRegisteredSchema", None, false);
        let Failure::Transient(transient) = sort(1, &page, Duration::ZERO) else {
            panic!("something else may answer for a while");
        };
        let message = transient.stop.message;
        assert!(message.contains("is a path missing"), "{message}");
    }
}

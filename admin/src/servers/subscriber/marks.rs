//! Finds the tables that are out of sync, for `check`, `wait`, `cutover` and `schema apply`.
//!
//! The producer polls the publisher's catalog, so a mark arrives a moment after the DDL, and not at
//! all while a process is down. These commands therefore also compare the catalog themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_subscriber::marks::{self, Mark};

use crate::config::Config;
use crate::servers::session::{self, Session};

const SUBJECT: &str = "subscriber: tables in sync";

/// How long `wait` gives the consumer to store a mark that is on its way.
const ARRIVAL: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(100);

/// The time limit for `wait`'s warnings.
const LIMIT: Duration = Duration::from_secs(10);

/// The tables that the stream publishes now.
pub(crate) async fn inventory(config: &Config) -> Result<Inventory, Stop> {
    let inventory = publisher_inventory(config).await?;
    Ok(inventory.rename(config.schema_map()))
}

/// Like [`inventory`], for the export, which keeps the publisher's names.
pub(crate) async fn publisher_inventory(config: &Config) -> Result<OnPublisher<Inventory>, Stop> {
    let inventory = walbraid_producer::take_inventory_or_stop(&config.producer.publisher).await;
    inventory.map(OnPublisher::new)
}

/// The marks that are stored or on their way, as far as they could be read.
#[derive(Default)]
pub(crate) struct MarkSurvey {
    pub(crate) marks: Vec<Mark>,
    /// The reasons why marks may be missing.
    pub(crate) problems: Vec<Finding>,
}

pub(crate) async fn survey_marks(config: &Config, subscriber: &Session) -> MarkSurvey {
    let mut survey = MarkSurvey::default();
    let problems = &mut survey.problems;
    // The publisher's present changes are not due on a delayed subscriber.
    let inventory = match config.sides.publisher && !config.consumer.replication.is_delayed() {
        true => inventory(config).await.map(Some),
        false => Ok(None),
    };
    let inventory = inventory.unwrap_or_else(|stop| {
        let message = format!("recent changes not checked: {}", stop.message);
        problems.push(Finding::warning(SUBJECT, message, ""));
        None
    });
    match collect(config, subscriber, inventory, Duration::ZERO).await {
        Ok(marks) => survey.marks = marks,
        Err(failure) => problems.push(Finding::error(SUBJECT, failure.into_stop())),
    }
    survey
}

pub(crate) fn describe_mark(mark: &Mark) -> Finding {
    let summary = format!("tables are out of sync ({})", mark.cause);
    Finding::warning(SUBJECT, mark.to_string(), mark.hint())
        .grouped(SUBJECT, &summary, mark.table.to_string())
        .with_check(CheckId::TableMark)
}

/// One finding for each mark.
pub(crate) async fn findings(config: &Config, subscriber: &Session) -> Vec<Finding> {
    let survey = survey_marks(config, subscriber).await;
    let mut findings = survey.problems;
    findings.extend(survey.marks.iter().map(describe_mark));
    if findings.is_empty() {
        findings.push(Finding::good(SUBJECT, "no table is marked"));
    }
    findings
}

/// The marks that are stored or on their way.
pub(crate) async fn read(config: &Config, subscriber: &Session) -> Result<Vec<Mark>, Stop> {
    let inventory = Some(inventory(config).await?);
    Ok(collect(config, subscriber, inventory, Duration::ZERO).await?)
}

/// Logs a warning for each mark, including those on their way if `ask_publisher` is set.
/// Returns the number of marked tables that it found.
pub async fn warn(config: &Config, ask_publisher: bool) -> usize {
    let unchecked = |why: &str| {
        tracing::warn!(
            event = "marks_not_checked",
            "could not check that tables are in sync: {why}"
        );
    };
    let found = async {
        let subscriber = session::subscriber(config, "walbraid wait").await?;
        let inventory = match ask_publisher {
            true => inventory(config)
                .await
                .inspect_err(|stop| unchecked(&stop.message))
                .ok(),
            false => None,
        };
        Ok::<_, Stop>(collect(config, &subscriber, inventory, ARRIVAL).await?)
    };
    match tokio::time::timeout(LIMIT, found).await {
        Ok(Ok(marks)) => {
            for (mark, text) in Mark::describe_briefly(&marks) {
                tracing::warn!(event = "table_out_of_sync", hint = mark.hint(), "{text}");
            }
            return BTreeSet::from_iter(marks.iter().map(|mark| &mark.table)).len();
        }
        Ok(Err(stop)) => unchecked(&stop.message),
        Err(_) => unchecked("a server did not respond"),
    }
    0
}

/// The stored marks, and those that `inventory` implies and that are not stored within `patience`.
pub(crate) async fn collect(
    config: &Config,
    subscriber: &Session,
    inventory: Option<Inventory>,
    patience: Duration,
) -> Result<Vec<Mark>, Failure> {
    let publications = &config.producer.publisher.publications;
    let inventory = inventory.filter(|now| now.has_publications(publications));
    let (stream, deadline) = (&config.stream, Instant::now() + patience);
    loop {
        let mut pending = match &inventory {
            Some(now) => {
                marks::pending(subscriber, stream, now, &config.consumer.replication).await?
            }
            None => Vec::new(),
        };
        let stored = marks::read(subscriber, stream).await?;
        pending.retain(|mark| {
            let mut same_table = stored.iter().filter(|known| known.table == mark.table);
            // `schema apply` acts on this cause, so no other mark stands in for it.
            let is_altered = |one: &Mark| one.kind() == MarkCause::Altered;
            !same_table.any(|known| !is_altered(mark) || is_altered(known))
        });
        if pending.is_empty() || Instant::now() >= deadline {
            return Ok([stored, pending].concat());
        }
        tokio::time::sleep(POLL).await;
    }
}

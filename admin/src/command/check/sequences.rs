//! Checks what `sequences.mode = "replicate"` needs on both servers.

use walbraid_producer::{PublishedSequence, published_sequences};
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::inspect::replicated_sequences;

use crate::config::Config;
use crate::servers::published::read_published;
use crate::servers::session::{self, OrStop, Session};

const SUBJECT: &str = "publisher: sequences";

/// Other checks report a server that cannot be reached. Before `setup`, sequences may be missing on
/// the subscriber.
pub(super) async fn findings(config: &Config, is_set_up: bool) -> Vec<Finding> {
    if !config.consumer.replication.replicates_sequences || !config.sides.publisher {
        return Vec::new();
    }
    let Ok(publisher) = session::primary(config, "walbraid check").await else {
        return Vec::new();
    };
    let mut subscriber = None;
    if config.sides.subscriber {
        subscriber = session::subscriber(config, "walbraid check").await.ok();
    }
    let found = examine(config, &publisher, subscriber.as_ref(), is_set_up).await;
    found.unwrap_or_else(|stop| vec![Finding::error(SUBJECT, stop)])
}

async fn examine(
    config: &Config,
    publisher: &Session,
    subscriber: Option<&Session>,
    is_set_up: bool,
) -> Result<Vec<Finding>, Stop> {
    let publications = &config.producer.publisher.publications;
    let sequences = published_sequences(publisher, publications).await;
    let sequences = sequences.or_stop("publisher")?;
    let mut findings = Vec::from_iter(sequences.iter().filter_map(unreadable));
    if findings.is_empty() {
        let message = format!("{} replicated", sequences.len());
        findings.push(Finding::good(SUBJECT, message));
    }
    if let Some(subscriber) = subscriber {
        let tables = read_published(config, publisher).await?;
        let names = (sequences.iter()).map(|one| OnPublisher::new(one.name.clone()));
        let renamed = Vec::from_iter(names.map(|name| name.rename(config.schema_map())));
        let names = Vec::from_iter(&renamed);
        let options = &config.consumer.replication;
        let found = replicated_sequences::check(subscriber, options, (&tables, &names), is_set_up);
        findings.extend(found.await.or_stop("subscriber")?);
    }
    Ok(findings)
}

fn unreadable(sequence: &PublishedSequence) -> Option<Finding> {
    sequence.missing_grants.first()?;
    let name = quote::readable(&sequence.name.schema, &sequence.name.name);
    let message = format!("permission denied for sequence {name}");
    let stop = Stop::new(StopKind::MissingRight, message)
        .hint("sequences.mode = \"replicate\" needs to read the sequence.");
    let summary = "permission denied for sequences";
    let finding = Finding::error(SUBJECT, stop).grouped(SUBJECT, summary, name);
    Some(sequence.missing_grants.iter().fold(finding, Finding::sql))
}

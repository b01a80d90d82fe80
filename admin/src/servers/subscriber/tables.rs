//! Runs the consumer's table checks on the tables that the publisher publishes.

use std::collections::HashSet;

use walbraid_consumer::table_sync;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::inspect::{Published, sequences, tables, trust};

use crate::config::Config;
use crate::servers::published::read_published;
use crate::servers::session::{self, OrStop, Session};

/// Checks the definitions, privileges and indexes of the subscriber's tables.
pub(crate) async fn look(config: &Config, publisher: &Session) -> Result<Vec<Finding>, Stop> {
    let mut published = read_published(config, publisher).await?;
    let subscriber = session::subscriber(config, "walbraid check").await?;
    omit_late_keys(config, &subscriber, &mut published).await;
    let subscriber = subscriber.into_sql();
    Ok(tables::check(subscriber, &config.consumer.replication, &published).await?)
}

/// Reports the owners, on either server, that could gain the privileges of walbraid's role.
pub(crate) async fn owners(
    config: &Config,
    publisher: Option<&Session>,
    subscriber: Option<&Session>,
) -> Result<Vec<Finding>, Stop> {
    let (options, mut published, mut findings) =
        (&config.consumer.replication, Vec::new(), Vec::new());
    if let Some(publisher) = publisher {
        published = read_published(config, publisher).await?;
        findings.extend(trust::check_publisher(publisher, options, &published).await?);
    }
    if let Some(subscriber) = subscriber {
        findings.extend(trust::check_subscriber(subscriber, options, &published).await?);
    }
    Ok(findings)
}

/// Reports the subscriber's sequences that lag behind the replicated rows.
pub(crate) async fn sequences(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<Vec<Finding>, Stop> {
    let published = read_published(config, publisher).await?;
    let findings = sequences::check(subscriber, &config.consumer.replication, &published).await;
    findings.or_stop("subscriber")
}

/// The names of the subscriber's tables that each UPDATE and DELETE scans in full.
pub async fn scanned_in_full(
    config: &Config,
    publisher: &Session,
    subscriber: Session,
) -> Result<Vec<String>, Stop> {
    let mut published = read_published(config, publisher).await?;
    omit_late_keys(config, &subscriber, &mut published).await;
    let subscriber = subscriber.into_sql();
    Ok(tables::scanned_in_full(subscriber, &config.consumer.replication, &published).await?)
}

/// An index that is built after the first load is not missing, as no row is looked up before. A
/// role that cannot read the deferred statements still gets the warning.
async fn omit_late_keys(config: &Config, subscriber: &Session, published: &mut [Published]) {
    let deferred = table_sync::deferred(subscriber, &config.stream)
        .await
        .unwrap_or_default();
    let keys = deferred
        .into_iter()
        .filter(|one| one.index.is_none() && one.error.is_none());
    let late: HashSet<TableName> = keys.filter_map(|one| one.table).collect();
    for one in published {
        if late.contains(&TableName::new(&*one.table.schema, &*one.table.name)) {
            one.key.clear();
        }
    }
}

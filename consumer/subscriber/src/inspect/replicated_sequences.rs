//! Checks that the subscriber's sequences can be set, for `sequences.mode = "replicate"`.

use std::collections::BTreeMap;

use crate::config::ReplicationSettings;
use tokio_postgres::{Client, Error};
use walbraid_schemas::envelope::sequences::SequenceName;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};

use super::published::Published;
use crate::sequences::{catalog, polls};

const SUBJECT: &str = "subscriber: sequences";

/// Reports the sequences that the role may not set, of those that feed `tables` or correspond to
/// `sequences`. If `expects_all`, it also reports those of `sequences` that are missing.
pub async fn check(
    subscriber: &Client,
    replication: &ReplicationSettings,
    (tables, sequences): (&[Published], &[&SequenceName]),
    expects_all: bool,
) -> Result<Vec<Finding>, Error> {
    let mut names = sequences.to_vec();
    names.retain(|name| !polls::is_excluded(replication, name));
    let fed = catalog::fed_columns(subscriber, &applied_tables(replication, tables)).await?;
    let mut locals =
        BTreeMap::from_iter(fed.into_iter().map(|one| (one.sequence.oid, one.sequence)));
    let mut findings = Vec::new();
    for (name, local) in names.iter().zip(catalog::find(subscriber, &names).await?) {
        match local {
            Some(local) => drop(locals.insert(local.oid, local)),
            None if expects_all => findings.push(missing(name)),
            None => {}
        }
    }
    for local in locals.values() {
        if let Some(grant) = &local.missing_grant {
            let message = format!("permission denied for sequence {}", local.name);
            let stop = Stop::new(StopKind::MissingRight, message)
                .hint("sequences.mode = \"replicate\" needs SELECT and UPDATE on the sequence.");
            let finding = Finding::error(SUBJECT, stop).sql(grant);
            findings.push(finding.grouped(SUBJECT, "permission denied for sequences", &local.name));
        }
    }
    Ok(findings)
}

/// The names of the tables that are not excluded.
pub(super) fn applied_tables(
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Vec<TableName> {
    let tables = tables.iter().map(|one| &one.table);
    tables
        .filter(|table| !replication.excludes(&table.schema, &table.name))
        .map(|table| TableName::new(table.schema.as_str(), table.name.as_str()))
        .collect()
}

fn missing(sequence: &SequenceName) -> Finding {
    let name = quote::readable(&sequence.schema, &sequence.name);
    let message = format!("sequence {name} does not exist on the subscriber");
    let hint = "Run `walbraid schema apply`, or list the sequence in consumer.exclude_tables.";
    Finding::warning(SUBJECT, message, hint)
        .grouped(SUBJECT, "sequences are missing", name)
        .with_check(CheckId::SequenceExistence)
}

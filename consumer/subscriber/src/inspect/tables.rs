//! Maps every published table as the consumer would, and reports what does not fit.

use std::sync::Arc;

use crate::config::ReplicationSettings;
use futures_util::future::try_join_all;
use walbraid_apply::mapping::Target;
use walbraid_apply::table::relation::Relation;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::published::{Published, TABLES, query_each};
use super::{access, definition, indexes};
use crate::database::catalog::{self, Session, TruncateScope};
use crate::database::target;

/// The tables that share their catalog queries.
const GROUP_TABLES_MAX: usize = 64;

/// Checks the definitions, privileges and indexes of `tables`. Closes the session.
pub async fn check(
    subscriber: Sql,
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Result<Vec<Finding>, Failure> {
    let session = open(subscriber).await?;
    let targets = map_all(&session, replication, &Vec::from_iter(tables)).await?;
    let access = query_each(&session, access::ACCESS, tables).await?;
    let leading = query_each(&session, indexes::LEADING, tables).await?;
    session.close().await;
    let (mut findings, mut ancestors, mut excluded) = (Vec::new(), Vec::new(), Vec::new());
    let mut fitting = 0;
    for (place, (published, target)) in tables.iter().zip(targets).enumerate() {
        let (before, access) = (findings.len(), access.get(&place));
        match target {
            Ok(mapped) if mapped.is_excluded() => {
                excluded.push(exclusion(published, replication));
                continue;
            }
            Ok(mapped) => {
                findings.extend(definition::columns(published, &mapped, replication));
                findings.extend(indexes::partition_key(published, &mapped));
                if let Some(leading) = leading.get(&place) {
                    let scan = indexes::full_scan(published, &mapped, leading);
                    findings.extend(scan.map(|one| one.with_check(CheckId::TableDefinition)));
                }
                if let Some(access) = access.filter(|_| published.operations.contains(&"TRUNCATE"))
                {
                    ancestors.extend(access::check_ancestors(mapped.relation(), access));
                }
            }
            Err(error) => findings.extend(definition::failure(published, &error)),
        }
        if let Some(access) = access {
            findings.extend(access::check(published, access));
        }
        fitting += usize::from(findings.len() == before);
    }
    ancestors.sort_by(|one, other| one.subject.cmp(&other.subject));
    ancestors.dedup();
    if fitting > 0 {
        let total = tables.len() - excluded.len();
        let mut message = format!("{fitting} of {total} fit");
        if fitting < total {
            message += " without a warning or an error";
        }
        findings.insert(0, Finding::good(TABLES, message));
    }
    Ok([findings, ancestors, excluded].concat())
}

/// The names of the tables that each UPDATE and DELETE scans in full. Closes the session.
///
/// Only tables without an index on the published key are mapped, so this is quick.
pub async fn scanned_in_full(
    subscriber: Sql,
    replication: &ReplicationSettings,
    tables: &[Published],
) -> Result<Vec<String>, Failure> {
    let session = open(subscriber).await?;
    let mut leading = query_each(&session, indexes::LEADING, tables).await?;
    leading.retain(|place, leading| indexes::lacks_index(&tables[*place].key, leading));
    let suspects: Vec<&Published> = leading.keys().map(|place| &tables[*place]).collect();
    let targets = map_all(&session, replication, &suspects).await?;
    session.close().await;
    let mut names = Vec::new();
    for ((published, target), leading) in suspects.iter().zip(targets).zip(leading.values()) {
        if target.is_ok_and(|mapped| indexes::full_scan(published, &mapped, leading).is_some()) {
            names.push(published.name());
        }
    }
    Ok(names)
}

fn exclusion(published: &Published, replication: &ReplicationSettings) -> Finding {
    let reason = match replication.excludes(&published.table.schema, &published.table.name) {
        true => "excluded by consumer.exclude_tables",
        false => "skipped as the work table of a maintenance tool",
    };
    Finding::good(&published.subject(), reason).grouped(TABLES, reason, published.name())
}

async fn open(subscriber: Sql) -> Result<Session, Failure> {
    Session::for_lookups(subscriber).await
}

async fn map_all(
    session: &Session,
    replication: &ReplicationSettings,
    tables: &[&Published],
) -> Result<Vec<Target>, Failure> {
    let mut targets = Vec::with_capacity(tables.len());
    for batch in tables.chunks(GROUP_TABLES_MAX) {
        let relations = batch.iter().zip(read_relations(session, batch).await?);
        let mapped = relations.map(|(one, relation)| map(session, replication, one, relation));
        targets.extend(try_join_all(mapped).await?);
    }
    Ok(targets)
}

/// The partitions of one table share their scope, which is therefore read once for all of them.
async fn read_relations(
    session: &Session,
    tables: &[&Published],
) -> Result<Vec<Option<Arc<Relation>>>, Failure> {
    let name = |one: &&Published| TableName::new(&*one.table.schema, &*one.table.name);
    let names = Vec::from_iter(tables.iter().map(name));
    let relations = Box::pin(catalog::read_all_for_rows(session, &names)).await?;
    let mut relations = Vec::from_iter(relations.into_iter().map(|one| one.map(Arc::new)));
    let found = Vec::from_iter(relations.iter().flatten().cloned());
    let scopes = TruncateScope::read_all(session, &found, false).await?;
    drop(found);
    for (relation, scope) in relations.iter_mut().flatten().zip(scopes) {
        scope.apply_to(Arc::make_mut(relation));
    }
    Ok(relations)
}

async fn map(
    session: &Session,
    replication: &ReplicationSettings,
    published: &Published,
    relation: Option<Arc<Relation>>,
) -> Result<Target, Failure> {
    let table = &published.table;
    let types: Vec<_> = published
        .columns
        .iter()
        .map(|one| one.value_type.clone())
        .collect();
    target::map(session, replication, table, &types, relation).await
}

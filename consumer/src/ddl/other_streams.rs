//! Lets several streams apply the same migration to one subscriber.
//!
//! They take turns at each object, so the later one plans from what the earlier one has committed.

use std::collections::BTreeMap;

use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, RuleChange, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::streams;
use walbraid_wire::Sql;

use super::context::DdlContext;
use super::describe::{find_table, quote_table};
use crate::table_sync::filled_by;

/// The class is "walo". The names in a schema share 256 locks, because the lock table is small.
const LOCK_NAMES: &str = "
SELECT pg_advisory_xact_lock(2002873455, hash) FROM (
    SELECT DISTINCT hashtext(schema) # (hashtext(name) & 255)
    FROM unnest($1::text[], $2::text[]) u (schema, name) ORDER BY 1) hashes (hash)";

/// The class is "waln".
const CLAIM_INDEX: &str = "SELECT WHERE pg_try_advisory_lock(2002873454, hashtext($1))";

/// The other streams into the subscriber. A two-way stream has its own rules, and sees none.
pub(super) struct OtherStreams {
    names: Vec<String>,
}

impl OtherStreams {
    pub(super) async fn read(session: &Session, context: &DdlContext) -> Result<Self, Failure> {
        let names = if context.config.replication.is_two_way() {
            Vec::new()
        } else {
            streams::copies::list_others(session, &context.config.stream).await?
        };
        Ok(Self { names })
    }

    /// Keeps them from changing the command's objects until the transaction ends.
    pub(super) async fn lock_subjects(
        &self,
        session: &Session,
        change: &SchemaChange,
    ) -> Result<(), Failure> {
        if self.names.is_empty() {
            return Ok(());
        }
        lock_names(session, &list_changed(change)).await
    }

    /// The command's new tables that one of them has created, copied or found empty, each with that
    /// stream. A table whose name a stream only publishes may be the subscriber's own.
    pub(super) async fn list_merged(
        &self,
        session: &Session,
        change: &SchemaChange,
    ) -> Result<BTreeMap<TableName, String>, Failure> {
        let mut merged = BTreeMap::new();
        if self.names.is_empty() {
            return Ok(merged);
        }
        for subject in &change.subjects {
            let table = subject.table_name();
            if !subject.is_new
                || !subject.is_table()
                || find_table(session, &table).await?.is_none()
            {
                continue;
            }
            for stream in &self.names {
                if filled_by(session, stream).await?.contains(&table) {
                    merged.insert(table, stream.clone());
                    break;
                }
            }
        }
        Ok(merged)
    }
}

/// The objects whose definitions, access rules or comments the command changes.
fn list_changed(change: &SchemaChange) -> Vec<TableName> {
    let subjects = change.subjects.iter().filter(|one| !one.is_needed);
    let mut names = Vec::from_iter(subjects.map(ChangeSubject::table_name));
    for entry in change.list_access() {
        if entry.rules.iter().any(RuleChange::is_changed)
            || entry.comments.iter().any(|one| one.is_changed)
        {
            names.push(entry.subject.table_name());
        }
    }
    names
}

/// Locks these names until the transaction ends. The objects need not exist.
pub(super) async fn lock_names(session: &Session, objects: &[TableName]) -> Result<(), Failure> {
    let schemas = Vec::from_iter(objects.iter().map(|one| one.schema.as_str()));
    let names = Vec::from_iter(objects.iter().map(|one| one.name.as_str()));
    session.query(LOCK_NAMES, &[&schemas, &names]).await?;
    Ok(())
}

/// Makes the session the only builder of this index, unless another stream is building it. It does
/// not wait, because a concurrent build waits for older statements.
pub(super) async fn claim_index(sql: &Sql, index: &TableName) -> Result<bool, Failure> {
    let name = quote_table(index);
    let rows = sql.query_typed(CLAIM_INDEX, &[(&name, Type::TEXT)]).await?;
    Ok(!rows.is_empty())
}

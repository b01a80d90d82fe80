//! Defers the publisher's concurrent indexes, and orders later schema changes after their builds.
//!
//! A build waits for every transaction that has written to its table, so a schema change cannot
//! wait for it inside its own. That transaction is rolled back, and read again after the build.

use tokio_postgres::error::DbError;
use walbraid_catalog::{CommandStep, IndexBuild};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ReportedName, SchemaChange};
use walbraid_schemas::sql::quote::literal;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::savepoint::attempt;

use super::describe::{quote_table, read_table_name};
use super::reports::DdlReport;
use super::schema_change::ChangeApplier;
use super::steps::describe_refusal;
use crate::table_sync::index_builds::{self, PendingIndex};

/// Whether the table `$1` has pages and the name `$2` is free.
const IS_WORTH_DEFERRING: &str = "
SELECT (pg_relation_size(to_regclass($1)) > 0) IS TRUE AND to_regclass($2) IS NULL";

const ANCESTORS: &str = "
SELECT nspname::text, relname::text
FROM pg_partition_ancestors(to_regclass($1)) JOIN pg_class c ON c.oid = relid
JOIN pg_namespace n ON n.oid = relnamespace";

/// Leaves ALTER INDEX ... ATTACH PARTITION to the builder. That command follows the build of each
/// partition's index at once, and would otherwise hold up the stream.
pub(super) async fn defer_attachment(
    session: &Session,
    change: &mut SchemaChange,
    pending: &mut [PendingIndex],
) -> Result<(), Failure> {
    let (parents, leaves): (Vec<_>, Vec<_>) =
        change.subjects.iter().partition(|one| one.is_partitioned);
    let ([leaf], "ALTER INDEX") = (&leaves[..], change.tag.as_str()) else {
        return Ok(());
    };
    let ([index], []) = (&leaf.objects[..], &leaf.renames[..]) else {
        return Ok(());
    };
    let Some(parent) = index.notes.get("parent index") else {
        return Ok(());
    };
    let is_own = |one: &PendingIndex| quote_table(&one.build.index) == index.name;
    // The last attachment also describes the parent's index as valid, which it is not yet here.
    let is_sibling = |one: &PendingIndex| one.build.parent.as_ref() == Some(parent);
    let next = match pending.iter().position(is_own) {
        Some(own) => Some(&mut pending[own]).filter(|one| one.build.parent.is_none()),
        None if parents.is_empty() => None,
        None => pending.iter_mut().rfind(|one| is_sibling(one)),
    };
    let Some(next) = next else {
        return Ok(());
    };
    let attach = format!("ALTER INDEX {parent} ATTACH PARTITION {}", index.name);
    next.build.follow_ups.push(attach);
    next.build.parent = Some(parent.clone());
    next.build.uses.insert(leaf.table_name());
    if index_builds::update(session, next).await? {
        change.subjects.clear();
    }
    Ok(())
}

/// Leaves the comments on pending indexes to the builder.
pub(super) async fn defer_comments(
    session: &Session,
    change: &mut SchemaChange,
    pending: &mut [PendingIndex],
) -> Result<(), Failure> {
    for entry in change.access.iter_mut().flatten() {
        let table = entry.subject.table_name();
        for one in pending.iter_mut().filter(|one| one.build.table == table) {
            let found = entry.comments.iter().position(|comment| {
                let part = comment.part.as_ref().filter(|_| comment.is_changed);
                part.is_some_and(|part| part.kind == "INDEX" && part.name == one.build.index.name)
            });
            let Some(place) = found else { continue };
            let text = entry.comments[place].text.as_deref();
            let text = text.map_or("NULL".to_owned(), literal);
            let index = quote_table(&one.build.index);
            let comment = format!("COMMENT ON INDEX {index} IS {text}");
            one.build.follow_ups.push(comment);
            if index_builds::update(session, one).await? {
                entry.comments.remove(place);
            }
        }
    }
    Ok(())
}

/// The ids of the builds that must end before the change is applied.
pub(super) fn find_awaited(change: &SchemaChange, pending: &[PendingIndex]) -> Vec<i32> {
    let is_awaited = |one: &&PendingIndex| {
        one.is_due && one.build.is_affected_by(change) && !one.build.is_dropped_by(change)
    };
    Vec::from_iter(pending.iter().filter(is_awaited).map(|one| one.id))
}

pub(super) fn report_failure(build: &IndexBuild, refusal: &DbError) -> DdlReport {
    let object = format!("index {}", build.index);
    let reason = format!("it failed: {}", describe_refusal(refusal));
    let name = ReportedName::new("index", &build.index.schema, &build.index.name);
    DdlReport::new("CREATE INDEX", &object, &reason, build.commit_lsn).with_name(Some(&name))
}

impl ChangeApplier<'_> {
    /// Stores the step for the index builder, if it creates a concurrent index on a table that has
    /// rows. Returns whether it did.
    pub(super) async fn defer_index(&self, step: &CommandStep) -> Result<bool, Failure> {
        let (session, stream) = (self.session, &self.context.config.stream);
        let build = (step.concurrent_index.as_ref())
            .and_then(|index| IndexBuild::new(index, self.change, self.commit_lsn));
        let Some(mut build) = build else {
            return Ok(false);
        };
        let [table, index] = [&build.table, &build.index].map(quote_table);
        let is_worth = session
            .query_one(IS_WORTH_DEFERRING, &[&table, &index])
            .await?;
        if !is_worth.try_get::<_, bool>(0)? {
            return Ok(false);
        }
        for row in session.query(ANCESTORS, &[&table]).await? {
            build.uses.insert(read_table_name(&row)?);
        }
        index_builds::insert(session, stream, &build).await?;
        Ok(true)
    }

    /// Ends the builds that the change affects and cannot wait for. It cancels those whose index is
    /// dropped. The others wait for a copy, which needs the lanes to advance, so they run here.
    pub(super) async fn end_builds(&mut self, pending: &[PendingIndex]) -> Result<(), Failure> {
        let (session, change) = (self.session, self.change);
        for one in pending
            .iter()
            .filter(|one| one.build.is_affected_by(change))
        {
            index_builds::take_over(session, one.id).await?;
            let Some(build) = index_builds::remove(session, one.id).await? else {
                continue;
            };
            if build.is_dropped_by(change) {
                tracing::info!(
                    event = "index_build_canceled",
                    "not building index {}: it was dropped",
                    build.index
                );
                continue;
            }
            let sql = build.blocking_sql();
            let mut refusal = attempt(session, &sql).await?;
            if refusal.is_some() && self.empty_table(&build.table, &build.table).await? {
                refusal = attempt(session, &sql).await?;
            }
            self.reports
                .extend(refusal.map(|refusal| report_failure(&build, &refusal)));
        }
        Ok(())
    }
}

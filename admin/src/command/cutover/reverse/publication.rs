//! Publishes the stream's tables on its subscriber, for the reverse stream or the moved export.

use std::collections::BTreeSet;

use tokio_postgres::Row;
use walbraid_producer::source::{facts, publication as published};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use crate::command::init::request::SqlRequest;
use crate::command::init::{publication, reverse};
use crate::config::Config;
use crate::servers::extensions::access::CALLABLE_DEFINER;
use crate::servers::publisher::capture::CaptureDefect;
use crate::servers::publisher::identity_changes::SCHEMA_CHANGES;
use crate::servers::publisher::scope::{PublishedScope, REVERSE_SCHEMA};
use crate::servers::publisher::{capture, keyless};
use crate::servers::script::locks;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::{self, list};

pub(in crate::command::cutover) const ASK_ADMINISTRATOR: &str = "Have each server's \
    administrator run the output of `walbraid init --goal migration --print-sql SERVER`, for the \
    publisher and the subscriber.";

/// The partitioned tables and partitions among the listed tables, each with its root.
const ROOTS: &str = "
SELECT t.schema, t.name, c.relkind = 'p' AS is_partitioned, n.nspname::text, r.relname::text
FROM unnest($1::text[], $2::text[]) t (schema, name)
JOIN pg_class c ON c.relname = t.name::name
    AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schema::name)
JOIN pg_class r ON r.oid = pg_partition_root(c.oid) JOIN pg_namespace n ON n.oid = r.relnamespace";

/// The rows of [`ROOTS`], if the new server partitions a table that the stream carries as a whole.
async fn find_needed_roots(scope: &PublishedScope, new: &Session) -> Result<Vec<Row>, Stop> {
    let mut rows = copy_targets::query(new, ROOTS, &scope.tables).await?;
    if !rows.iter().any(|row| row.get("is_partitioned")) {
        rows.clear();
    }
    Ok(rows)
}

/// The stream's tables as a publication by these roots names them, sorted.
fn list_by_roots(scope: &PublishedScope, roots: &[Row]) -> Vec<TableName> {
    let mut tables = BTreeSet::from_iter(scope.tables.iter().cloned());
    for row in roots {
        let read = |column: &str| row.get::<_, String>(column);
        // Otherwise the stream may have only some of the root's partitions.
        if scope.covers_schema(&read("nspname")) {
            tables.remove(&TableName::new(read("schema"), read("name")));
            tables.insert(TableName::new(read("nspname"), read("relname")));
        }
    }
    tables.into_iter().collect()
}

/// The publication of a configuration that has the reverse stream's name and role.
pub(in crate::command::cutover) struct ReversePublication<'a> {
    config: &'a Config,
}

impl<'a> ReversePublication<'a> {
    pub(in crate::command::cutover) fn of(config: &'a Config) -> Self {
        Self { config }
    }

    /// Commits the identities, the publication and the capture.
    pub(in crate::command::cutover) async fn create(
        &self,
        forward: &Config,
        old: &Session,
        new: &Session,
    ) -> Result<(), Stop> {
        self.set_identities(forward, old, new).await?;
        self.publish(forward, old, new).await?;
        new.batch_execute("COMMIT").await.or_stop("subscriber")
    }

    /// Gives the new publisher a publication and a capture, in a transaction that stays open.
    pub(in crate::command::cutover) async fn publish(
        &self,
        forward: &Config,
        old: &Session,
        new: &Session,
    ) -> Result<(), Stop> {
        let (config, scope) = (self.config, PublishedScope::read(forward, old).await?);
        let statements = self.choose_statements(&scope, new).await?;
        let statements = locks::run_giving_way(&statements, SCHEMA_CHANGES);
        let begun = new
            .batch_execute(&format!("BEGIN READ WRITE;\n{statements}"))
            .await;
        begun.or_stop("subscriber")?;
        // An earlier release's function installs that release's capture, which works. So does
        // one with the export's earlier filters, which `check` reports.
        let harmless = [CaptureDefect::Outdated, CaptureDefect::OtherWholeRowRule];
        let defect = capture::find_defect(config, new).await?;
        if let Some(defect) = defect.filter(|one| !harmless.contains(one)) {
            let message = format!("its DDL capture {}", defect.describe());
            return Err(Stop::new(StopKind::MissingRight, message));
        }
        self.require_same_tables(&scope, new).await
    }

    pub(super) async fn require_same_tables(
        &self,
        scope: &PublishedScope,
        new: &Session,
    ) -> Result<(), Stop> {
        let config = self.config;
        let tables = copy_targets::replicated(config, new).await?;
        // An export's events must keep their tables' names.
        let roots = if config.export.is_none() {
            find_needed_roots(scope, new).await?
        } else {
            Vec::new()
        };
        let expected = if roots.is_empty() {
            scope.tables.clone()
        } else {
            list_by_roots(scope, &roots)
        };
        let only_in = |one: &[TableName], other: &[TableName]| {
            let only = one
                .iter()
                .filter(|table| other.binary_search(*table).is_err());
            Vec::from_iter(only.map(ToString::to_string))
        };
        let differing = [only_in(&expected, &tables), only_in(&tables, &expected)].concat();
        if differing.is_empty() {
            return Ok(());
        }
        let name = config.producer.publisher.publications.concat();
        let message = format!("only one direction would publish {}", list(&differing));
        Err(Stop::new(StopKind::Publication, message).hint(format!(
            "Give publication \"{name}\" on the subscriber the same tables as the publisher's."
        )))
    }

    /// Gives the tables that `publish` will publish the identities they need, one at a time.
    async fn set_identities(
        &self,
        forward: &Config,
        old: &Session,
        new: &Session,
    ) -> Result<(), Stop> {
        if !keyless::changes_identities(self.config) {
            return Ok(());
        }
        let scope = PublishedScope::read(forward, old).await?;
        let statements = self.choose_statements(&scope, new).await?;
        match keyless::prepare_publishing(new, self.config, &statements).await? {
            Some(refusal) => {
                Err(Stop::new(StopKind::MissingRight, refusal).hint(ASK_ADMINISTRATOR))
            }
            None => Ok(()),
        }
    }

    /// The administrator's function, or else the same statements as walbraid's role.
    async fn choose_statements(
        &self,
        scope: &PublishedScope,
        new: &Session,
    ) -> Result<String, Stop> {
        let config = self.config;
        let request = if find_needed_roots(scope, new).await?.is_empty() {
            ""
        } else {
            reverse::REQUEST_ROOTS
        };
        let found = new
            .query(CALLABLE_DEFINER, &[&REVERSE_SCHEMA, &config.stream, &""])
            .await;
        if !found.or_stop("subscriber")?.is_empty() {
            return Ok(format!(
                "{request}SELECT {}",
                reverse::name_function(config)
            ));
        }
        let (settings, mut statements) = (&config.producer.publisher, request.to_owned());
        let facts = facts::facts(new).await.or_stop("subscriber")?;
        let existing = published::existing(new, &facts, &settings.publications).await;
        if existing.or_stop("subscriber")?.is_empty() {
            let mut request = SqlRequest::default();
            request.schemas.clone_from(&scope.schemas);
            (request.schemas).extend(scope.tables.iter().map(|table| table.schema.clone()));
            request.schemas.sort();
            request.schemas.dedup();
            request.is_whole = scope.has_all_tables;
            statements += &publication::statements(config, &request, settings.publications.first());
        }
        statements += &reverse::publish_roots(config);
        if capture::find_defect(config, new).await?.is_some() {
            statements += &capture::build_script(config, settings.connect.user());
        }
        Ok(statements)
    }
}

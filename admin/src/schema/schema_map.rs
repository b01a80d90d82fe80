//! Checks `subscriber.schemas` against both servers and the other streams, for `setup` and `check`.
//!
//! [`session::subscriber`] refuses a map that differs from the stored one.

mod helper_schemas;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::find_mapped_reference;
use walbraid_subscriber::database::extensions;
use walbraid_subscriber::inspect::{OBJECT_REFERENCE_HINT, Published};
use walbraid_subscriber::store::schema_maps::{self, SchemaClaim};

use self::helper_schemas::HelperSchema;
use crate::config::Config;
use crate::config::nearest::nearest;
use crate::servers::published::read_applied;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::table_sync::copy_targets::{self, list};

/// The time that [`adopt_stored`] may add to a command whose subscriber does not answer.
const PATIENCE: Duration = Duration::from_secs(2);

const SCHEMAS: &str = "SELECT nspname::text FROM pg_namespace WHERE nspname !~ '^pg_'";

/// Whether the column `$1`.`$2`.`$3` exists, and holds strings or arrays of them.
const IS_TEXT_COLUMN: &str = "
SELECT FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid
JOIN pg_attribute ON attrelid = c.oid
JOIN pg_type t ON atttypid IN (t.oid, t.typarray) AND typcategory = 'S'
WHERE nspname = $1::text::name AND relname = $2::text::name AND attname = $3::text::name";

const EXTENSIONS: &str = "
SELECT extname::text, nspname::text FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace";

/// Whether an object in one of the schemas `$2` uses a member of extension `$1`. A part of a table,
/// such as a default, has its schema only in its address.
const USES_EXTENSION: &str = "
SELECT FROM pg_extension e
JOIN pg_depend m ON (m.refclassid, m.refobjid, m.deptype) = (e.tableoid, e.oid, 'e')
JOIN pg_depend u ON (u.refclassid, u.refobjid, u.deptype) = (m.classid, m.objid, 'n')
WHERE extname = $1::text::name
  AND (u.classid, u.objid) NOT IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e')
  AND coalesce((parse_ident((pg_identify_object(u.classid, u.objid, u.objsubid)).schema))[1],
               (pg_identify_object_as_address(u.classid, u.objid, u.objsubid)).object_names[1])
      = ANY ($2::text[])
LIMIT 1";

/// The configuration with the stream's stored map, if that is another one. It keeps `status` and
/// `teardown` usable, and warns of the difference.
pub async fn adopt_stored(config: &Config) -> Option<Config> {
    if !config.sides.subscriber {
        return None;
    }
    let read = async {
        let session = session::subscriber_with_any_map(config, "walbraid").await;
        let session = session.ok()?;
        let stored = schema_maps::read(&session, &config.stream).await;
        let _ = session.close().await;
        stored.ok()?
    };
    let stored = tokio::time::timeout(PATIENCE, Box::pin(read))
        .await
        .ok()??;
    let change = schema_maps::describe_change(&config.stream, &stored, config.schema_map())?;
    tracing::warn!(
        event = "schema_map_differs",
        hint = "This command uses the stream's map. The consumer and the other commands refuse \
                this configuration.",
        "{}",
        change.message
    );
    let mut adopted = config.clone();
    Arc::make_mut(&mut adopted.consumer.replication).schema_map = stored;
    Some(adopted)
}

/// The facts by which a stream's schemas are judged. All but `claim` and `others` are empty for a
/// stream without a map.
#[derive(Default)]
pub(crate) struct SchemaMapSurvey {
    pub(crate) claim: SchemaClaim,
    /// The claims of the subscriber's other streams.
    others: BTreeMap<String, SchemaClaim>,
    publisher_schemas: BTreeSet<String>,
    /// The replicated columns whose values name objects.
    reference_columns: Vec<String>,
    /// The replicated tables of mapped schemas that belong to an extension.
    extension_tables: Vec<TableName>,
    moved_extensions: Vec<MovedExtension>,
    helper_schemas: Vec<HelperSchema>,
}

/// An extension that the stream's objects use, and that the servers have in different schemas.
struct MovedExtension {
    name: String,
    publisher_schema: String,
    subscriber_schema: String,
}

impl SchemaMapSurvey {
    /// Fails if a published schema has the name of a target. Changes nothing.
    pub(crate) async fn read(
        config: &Config,
        publisher: &Session,
        subscriber: &Session,
    ) -> Result<Self, Stop> {
        let (map, mut survey) = (config.schema_map(), Self::default());
        survey.claim.map = map.clone();
        survey.others = schema_maps::read_other_claims(subscriber, &config.stream, map).await?;
        let tables = copy_targets::replicated(config, publisher).await?;
        survey.claim.published = tables.iter().map(|table| table.schema.clone()).collect();
        if map.is_empty() {
            return Ok(survey);
        }
        let sources = Vec::from_iter(map.pairs().map(|(source, _)| source));
        for published in read_applied(config, publisher).await? {
            let columns = list_references(&published, &sources, (publisher, subscriber)).await?;
            survey.reference_columns.extend(columns);
        }
        let schemas = publisher.fetch_all(SCHEMAS, &[]).await?;
        survey.publisher_schemas = schemas.iter().map(|row| row.get(0)).collect();
        let members = extensions::read_tables(publisher).await;
        for member in members.or_stop("publisher")?.keys() {
            let target = map.find_target(&member.schema);
            let table = target.map(|schema| TableName::new(schema, &member.name));
            let replicated = table.filter(|table| tables.binary_search(table).is_ok());
            survey.extension_tables.extend(replicated);
        }
        survey.moved_extensions = survey.read_moved_extensions(publisher, subscriber).await?;
        if !survey.others.is_empty() {
            survey.helper_schemas = HelperSchema::list(&sources, (publisher, subscriber)).await?;
        }
        Ok(survey)
    }

    async fn read_moved_extensions(
        &self,
        publisher: &Session,
        subscriber: &Session,
    ) -> Result<Vec<MovedExtension>, Stop> {
        let SchemaClaim { map, published } = &self.claim;
        let sources = published.iter().filter_map(|name| map.to_publisher(name));
        let sources = Vec::from_iter(sources.chain(map.pairs().map(|(source, _)| source)));
        let present = subscriber.fetch_all(EXTENSIONS, &[]).await?;
        let present: BTreeMap<&str, &str> =
            (present.iter().map(|row| (row.get(0), row.get(1)))).collect();
        let mut moved = Vec::new();
        for row in publisher.fetch_all(EXTENSIONS, &[]).await? {
            let (name, schema): (String, String) = (row.get(0), row.get(1));
            let Some(other) = present.get(name.as_str()).filter(|other| **other != schema) else {
                continue;
            };
            let user = publisher
                .fetch_optional(USES_EXTENSION, &[&name, &sources])
                .await?;
            if user.is_some() {
                moved.push(MovedExtension {
                    name,
                    publisher_schema: schema,
                    subscriber_schema: (*other).to_owned(),
                });
            }
        }
        Ok(moved)
    }

    /// The errors and warnings. The map of a stream that `is_ready` can no longer be corrected, so
    /// a source that has been dropped is then only a warning.
    pub(crate) fn judge(&self, is_ready: bool) -> Vec<Finding> {
        let mut findings = self.judge_sources(is_ready);
        let others = self.others.iter();
        let conflicts = others.filter_map(|(name, other)| self.claim.find_conflict(name, other));
        let stops = conflicts.chain(self.list_unmappable());
        findings.extend(stops.map(|stop| CheckId::SchemaMap.report(stop)));
        findings.extend(self.moved_extensions.iter().map(MovedExtension::to_finding));
        findings.extend(self.warn_of_shared_schemas());
        findings.extend(self.helper_schemas.iter().map(HelperSchema::to_finding));
        findings
    }

    fn judge_sources(&self, is_ready: bool) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (source, _) in self.claim.map.pairs() {
            if self.publisher_schemas.contains(source) {
                continue;
            }
            let message = format!(
                "\"subscriber.schemas\" maps schema \"{source}\", which does not exist on the \
                 publisher"
            );
            findings.push(if is_ready {
                warn(message, "The map applies again once it is created.")
            } else {
                let hint = suggest_source(&self.claim.map, source, &self.publisher_schemas);
                CheckId::SchemaMap.report(Stop::new(StopKind::Usage, message).hint(hint))
            });
        }
        findings
    }

    fn list_unmappable(&self) -> Vec<Stop> {
        let mut stops = Vec::new();
        if !self.reference_columns.is_empty() {
            let message = format!(
                "published columns hold names of objects, which \"subscriber.schemas\" cannot \
                 translate: {}",
                list(&self.reference_columns)
            );
            let hint = format!("{OBJECT_REFERENCE_HINT} Create a missing table yourself for that.");
            stops.push(Stop::new(StopKind::SubscriberShape, message).hint(hint));
        }
        if !self.extension_tables.is_empty() {
            let message = format!(
                "published tables of a mapped schema belong to an extension: {}",
                list(&self.extension_tables)
            );
            let stop = Stop::new(StopKind::SubscriberShape, message)
                .detail("An extension keeps its schema, and all streams of a database share it.")
                .hint("Add these names to \"consumer.exclude_tables\".");
            stops.push(stop);
        }
        stops
    }

    /// Streams without a map may share a schema on purpose.
    fn warn_of_shared_schemas(&self) -> Vec<Finding> {
        let SchemaClaim { map, published } = &self.claim;
        let mut findings = Vec::new();
        for (stream, other) in self.others.iter().filter(|_| !map.is_empty()) {
            let is_target = |name: &str| map.find_source(name).or(other.map.find_source(name));
            let shared = published.intersection(&other.published);
            for schema in shared.filter(|name| is_target(name).is_none()) {
                let message = format!(
                    "schema \"{schema}\" is not mapped, and stream \"{stream}\" writes to it too"
                );
                let hint = "Tables with the same name get the rows of both streams. Map the \
                            schema before setup, or add its tables to \"consumer.exclude_tables\".";
                findings.push(warn(message, hint));
            }
        }
        findings
    }
}

impl MovedExtension {
    fn to_finding(&self) -> Finding {
        let (name, wanted, found) = (&self.name, &self.publisher_schema, &self.subscriber_schema);
        let message = format!(
            "extension \"{name}\" is in schema \"{wanted}\" on the publisher, but in \"{found}\" \
             on the subscriber"
        );
        let stop = Stop::new(StopKind::SubscriberShape, message)
            .detail("\"subscriber.schemas\" does not apply to extensions.")
            .hint(format!(
                "Run ALTER EXTENSION {} SET SCHEMA on one of the servers, so that all publishers \
                 and the subscriber have it in the same schema.",
                quote::identifier(name)
            ));
        CheckId::SchemaMap.report(stop)
    }
}

fn warn(message: String, hint: &str) -> Finding {
    Finding::warning(CheckId::SchemaMap.subject(), message, hint).with_check(CheckId::SchemaMap)
}

/// The table's columns whose values name objects, unless the subscriber stores them as text.
async fn list_references(
    published: &Published,
    sources: &[&str],
    (publisher, subscriber): (&Session, &Session),
) -> Result<Vec<String>, Stop> {
    let (table, mut found) = (&published.table, Vec::new());
    for (column, described) in table.columns.iter().zip(&published.columns) {
        let reference = find_mapped_reference(publisher, &described.value_type, sources);
        let Some(kind) = reference.await? else {
            continue;
        };
        let name = TableName::new(&*table.schema, &*table.name);
        let as_text = subscriber
            .fetch_optional(IS_TEXT_COLUMN, &[&name.schema, &name.name, &column.name])
            .await?;
        if as_text.is_none() {
            found.push(format!("{name}.{} ({kind})", column.name));
        }
    }
    Ok(found)
}

/// The remedy for a `source` that is not among the publisher's `schemas`.
fn suggest_source(map: &SchemaMap, source: &str, schemas: &BTreeSet<String>) -> String {
    let schemas = schemas.iter().map(String::as_str);
    let unmapped = schemas.filter(|name| map.find_target(name).is_none());
    let in_other_case = (unmapped.clone()).find(|name| name.eq_ignore_ascii_case(source));
    match in_other_case.or_else(|| nearest(source, unmapped)) {
        Some(name) => format!("Did you mean \"{name}\"? Names in the map keep their case."),
        None => "Write the publisher's name before the equals sign, or create the schema there."
            .to_owned(),
    }
}

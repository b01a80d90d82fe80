//! Decides whether a stream's publications have any table, and whether that is a mistake.
//!
//! The query takes no lock on a table, so a migration does not block `status`.

use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::servers::session::Session;

/// The tables of an extension are not a sign that the application has created its own.
const COVERAGE: &str = "
WITH publications AS (SELECT oid, puballtables FROM pg_publication WHERE pubname = ANY ($1)),
schemas AS (SELECT pnnspid FROM {schemas} JOIN publications p ON p.oid = pnpubid),
tables AS NOT MATERIALIZED (
    SELECT c.oid, relnamespace, nspname, relname
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
        AND nspname NOT IN ('walbraid', 'walbraid_ddl', 'walbraid_gate'))
SELECT has_all_tables OR EXISTS (TABLE schemas) AS has_rule, (
    SELECT format('%I.%I', nspname, relname) FROM tables t WHERE NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, t.oid, 'e'))
    ORDER BY t.oid LIMIT 1) AS unpublished_table
FROM (SELECT bool_or(puballtables) FROM publications HAVING count(*) > 0) p (has_all_tables)
WHERE NOT EXISTS (SELECT FROM pg_publication_rel JOIN publications p ON p.oid = prpubid)
    AND NOT EXISTS (SELECT FROM tables WHERE has_all_tables OR relnamespace IN (TABLE schemas))";

/// PostgreSQL 14 cannot publish a schema.
const NO_SCHEMAS: &str = "(SELECT 0::oid AS pnpubid, 0::oid AS pnnspid) s";

const ADD_TABLES_HINT: &str = "Check the database in \"publisher.url\". Add tables there with \
    ALTER PUBLICATION ... ADD TABLE, or ADD TABLES IN SCHEMA.";

/// A FROM item with the published schemas.
pub(super) fn name_schema_listings(publisher: &Session) -> &'static str {
    match publisher.server_version().number() {
        150_000.. => "pg_publication_namespace",
        _ => NO_SCHEMAS,
    }
}

/// The publications of a stream, which together have no table.
pub(crate) struct EmptyPublications {
    /// Whether a table that is created later can be published, as with FOR ALL TABLES.
    pub(crate) has_rule: bool,
    /// One of the database's tables.
    unpublished_table: Option<String>,
}

impl EmptyPublications {
    /// `None` if a table is published, or if no publication exists, which the producer reports.
    pub(crate) async fn find(config: &Config, publisher: &Session) -> Result<Option<Self>, Stop> {
        let select = COVERAGE.replace("{schemas}", name_schema_listings(publisher));
        let names = &config.producer.publisher.publications;
        let row = publisher.fetch_optional(&select, &[names]).await?;
        Ok(row.map(|row| Self {
            has_rule: row.get("has_rule"),
            unpublished_table: row.get("unpublished_table"),
        }))
    }

    /// `None` if the stream waits for the database's first table, or only exports messages.
    pub(crate) fn describe_mistake(&self, config: &Config) -> Option<Stop> {
        let needs_no_table = !config.sides.subscriber
            && (config.export.as_ref()).is_some_and(|one| !one.events.message_prefixes.is_empty());
        if self.has_rule && (needs_no_table || self.unpublished_table.is_none()) {
            return None;
        }
        let name = config.producer.publisher.publications.first()?;
        let mut message = format!("publication \"{name}\" has no tables");
        if let Some(table) = &self.unpublished_table {
            message.extend([", although the database has table ", table]);
        }
        Some(Stop::new(StopKind::Publication, message).hint(ADD_TABLES_HINT))
    }
}

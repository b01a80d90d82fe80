//! Describes the rows that the user expects and the stream does not carry, with the remedy.

use std::collections::BTreeMap;

use tokio_postgres::types::Oid;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote::{identifier, qualified};
use walbraid_schemas::{Stop, StopKind};

use super::fate::{GapCause, RowFate};
use super::{RelationList, StoredRelation};
use crate::config::Config;
use crate::servers::extensions::unsupported;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;
use crate::text::warnings::warn_of;

/// The subject of the findings.
pub(crate) const SUBJECT: &str = "publisher: unreplicated rows";

/// Tables whose rows are missing for one cause.
pub(crate) struct RowGap {
    pub(crate) cause: GapCause,
    /// The tables that look incomplete to a reader, with the subscriber's names.
    pub(crate) tables: Vec<TableName>,
    /// The tables that hold the missing rows, if all of them are unlogged.
    pub(crate) unlogged: Option<Vec<Oid>>,
    pub(crate) stop: Stop,
}

impl RowGap {
    pub(crate) async fn find_all(config: &Config, publisher: &Session) -> Result<Vec<Self>, Stop> {
        Ok(Box::pin(RelationList::read(config, publisher))
            .await?
            .list_gaps(config))
    }

    pub(crate) fn to_warning(&self) -> Finding {
        warn_of(SUBJECT, self.stop.clone())
    }
}

impl RelationList {
    pub(crate) fn list_gaps(&self, config: &Config) -> Vec<RowGap> {
        let mut groups: BTreeMap<(GapCause, Option<&str>), Vec<&StoredRelation>> = BTreeMap::new();
        for (table, fate) in self.list_fates() {
            if let RowFate::Missing(cause) = fate {
                let schema = (cause == GapCause::LostSchema).then_some(table.name.schema.as_str());
                groups.entry((cause, schema)).or_default().push(table);
            }
        }
        let mut gaps = Vec::new();
        for ((cause, _), mut holders) in groups {
            // The application's tables come before an extension's catalog.
            holders.sort_by_key(|one| one.membership.is_some());
            let incomplete = match cause {
                GapCause::Child(parent) => vec![&self.0[&parent]],
                _ => holders.clone(),
            };
            let rename = |one: &&StoredRelation| {
                OnPublisher::new(one.name.clone()).rename(config.schema_map())
            };
            gaps.push(RowGap {
                cause,
                tables: incomplete.iter().map(rename).collect(),
                unlogged: holders
                    .iter()
                    .map(|one| one.is_unlogged.then_some(one.oid))
                    .collect(),
                stop: describe_gap(config, cause, &incomplete[0].name, &holders),
            });
        }
        gaps
    }
}

fn describe_gap(
    config: &Config,
    cause: GapCause,
    table: &TableName,
    holders: &[&StoredRelation],
) -> Stop {
    let names = list(&Vec::from_iter(holders.iter().map(|one| &one.name)));
    let publication = config.producer.publisher.publications.first();
    let publication = identifier(publication.map_or("", String::as_str));
    let keys = match (&config.export, config.lone_export()) {
        (None, _) => "\"consumer.exclude_tables\"",
        (_, Some(_)) => "\"export.exclude_tables\"",
        _ => "\"consumer.exclude_tables\" and \"export.exclude_tables\"",
    };
    let describe = |message: String, statement: String| {
        Stop::new(StopKind::Publication, message).hint(format!(
            "If you do not need their rows, list them in {keys}. Otherwise run this on the \
             publisher, once each has a key or REPLICA IDENTITY FULL: {statement};"
        ))
    };
    match cause {
        GapCause::Unsupported(extension) => {
            let message = format!(
                "cannot replicate {} or their catalog: {names}",
                extension.noun
            );
            Stop::new(StopKind::Publication, message).hint(format!(
                "For a running stream, list them in {keys}. Otherwise drop publication \
                 {publication}, and start again. {}",
                unsupported::REMEDY
            ))
        }
        GapCause::Child(_) => {
            let repair = |one: &&StoredRelation| {
                let child = qualified(&one.name.schema, &one.name.name);
                if one.is_unlogged {
                    format!("ALTER TABLE {child} SET LOGGED")
                } else {
                    format!("ALTER PUBLICATION {publication} ADD TABLE ONLY {child}")
                }
            };
            describe(
                format!("table {table} has children that are not published: {names}"),
                Vec::from_iter(holders.iter().map(repair)).join("; "),
            )
        }
        GapCause::LostSchema => {
            let schema = identifier(&table.schema);
            describe(
                format!("schema {schema} has left the publication, with these tables: {names}"),
                format!("ALTER PUBLICATION {publication} ADD TABLES IN SCHEMA {schema}"),
            )
        }
    }
}

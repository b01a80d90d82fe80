//! Registers a table's Avro schema under the compatibility level of its subject.
//!
//! Debezium's schema comes first, so the usual table costs one request for each subject. If the
//! registry refuses it, the schema is adapted to the latest version, and then to all versions, as a
//! transitive level needs. The level itself is changed only for a schema that the user accepted.

use std::collections::BTreeMap;

use walbraid_debezium::{EventFormat, FieldChanges, FieldConflict, TableEncoder, topic_name};
use walbraid_kafka::registry::RegistryClient;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::ErrorCode;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::process::shell::shell_word;
use walbraid_schemas::sql::quote::qualified;
use walbraid_schemas::{Stop, StopKind};

use crate::config::ExportConfig;
use crate::state::{AcceptedSubject, ExportRequest};

const NO_COMPATIBILITY: &str = "NONE";
const GLOBAL_LEVEL_HINT: &str = "This registry applies its global compatibility level although the \
    subject's is NONE. Once the topic's readers can take the change, set the global level to NONE \
    until the export has continued. Nothing is lost meanwhile.";

/// The subject of a table's keys or values.
pub(super) struct TableSubject<'a> {
    pub(super) registry: &'a RegistryClient,
    pub(super) table: &'a TableName,
    pub(super) encoder: &'a TableEncoder,
    pub(super) name: String,
    pub(super) accepted: Option<&'a AcceptedSubject>,
}

/// A schema that the registry has taken.
pub(super) struct RegisteredSchema {
    pub(super) id: u32,
    pub(super) changes: FieldChanges,
    /// Whether the user's acceptance has been used, or has lapsed.
    pub(super) ends_acceptance: bool,
}

impl TableSubject<'_> {
    /// Registers the first compatible one of the schemas that `render` gives for changed fields.
    pub(super) async fn register_schema(
        &self,
        render: impl Fn(&FieldChanges) -> Result<String, Stop>,
    ) -> Result<RegisteredSchema, Failure> {
        let mut changes = FieldChanges::default();
        let original = render(&changes).map_err(Failure::Definite)?;
        if let Some(id) = self.try_schema(&original).await? {
            return self.finish_registration(id, changes).await;
        }
        let versions = read_versions(self.registry, &self.name).await?;
        let texts = Vec::from_iter(versions.iter().map(|(_, text)| text.as_str()));
        let (latest, mut refused) = (&texts[texts.len().saturating_sub(1)..], original.clone());
        for earlier in [latest, &texts[..]] {
            let proposed = FieldChanges::propose(&original, earlier);
            if proposed == changes {
                continue;
            }
            changes = proposed;
            refused = render(&changes).map_err(Failure::Definite)?;
            if let Some(id) = self.try_schema(&refused).await? {
                return self.finish_registration(id, changes).await;
            }
        }
        let latest_id = versions.last().map(|(id, _)| *id);
        let accepted = self.accepted.filter(|one| Some(one.latest_id) == latest_id);
        if let Some(accepted) = accepted
            && let Some(id) = self.force_schema(&original, accepted).await?
        {
            return Ok(RegisteredSchema {
                id,
                changes: FieldChanges::default(),
                ends_acceptance: true,
            });
        }
        let level = self.registry.read_compatibility(&self.name).await;
        let mut level = level.ok().flatten();
        let has_no_level = level.take_if(|level| level == NO_COMPATIBILITY).is_some();
        let is_transitive = level
            .as_ref()
            .is_none_or(|one| one.ends_with("_TRANSITIVE"));
        let conflict = FieldConflict::find(&refused, if is_transitive { &texts } else { latest });
        let mut stop = self.explain_conflict(conflict, level);
        if has_no_level || accepted.is_some() {
            stop = stop.hint(GLOBAL_LEVEL_HINT);
        }
        Err(Failure::Definite(stop))
    }

    /// The schema's id, or `None` if it is not compatible.
    pub(super) async fn try_schema(&self, schema: &str) -> Result<Option<u32>, Failure> {
        match self.registry.register_checked(&self.name, schema).await {
            Ok(id) => Ok(Some(id)),
            Err(error) if error.stop.code == Some(ErrorCode::SchemaConflict) => Ok(None),
            Err(error) => Err(error.retrying_login().into()),
        }
    }

    async fn force_schema(
        &self,
        schema: &str,
        accepted: &AcceptedSubject,
    ) -> Result<Option<u32>, Failure> {
        self.set_level(NO_COMPATIBILITY).await?;
        let registered = self.try_schema(schema).await;
        self.set_level(&accepted.level).await?;
        if let Ok(Some(_)) = registered {
            tracing::info!(
                event = "export_schema_accepted",
                "registered an incompatible schema of table {}; the compatibility of subject \
                 \"{}\" is {}",
                self.table,
                self.name,
                accepted.level
            );
        }
        registered
    }

    /// Restores the level, if an exporter was interrupted in [`Self::force_schema`].
    async fn finish_registration(
        &self,
        id: u32,
        changes: FieldChanges,
    ) -> Result<RegisteredSchema, Failure> {
        let mut ends_acceptance = false;
        if let Some(accepted) = self.accepted {
            let versions = read_versions(self.registry, &self.name).await?;
            ends_acceptance = versions
                .last()
                .is_none_or(|(id, _)| *id != accepted.latest_id);
            if ends_acceptance
                && self
                    .registry
                    .read_compatibility(&self.name)
                    .await?
                    .as_deref()
                    == Some(NO_COMPATIBILITY)
            {
                match self.set_level(&accepted.level).await {
                    // A user who may not set the level has had it set by somebody else.
                    Ok(()) | Err(Failure::Definite(_)) => {}
                    Err(failure) => return Err(failure),
                }
            }
        }
        Ok(RegisteredSchema {
            id,
            changes,
            ends_acceptance,
        })
    }

    async fn set_level(&self, level: &str) -> Result<(), Failure> {
        let set = self.registry.set_compatibility(&self.name, level).await;
        set.map_err(|mut error| {
            if !error.is_temporary {
                error.stop.hint = Some(format!(
                    "Allow the exporter's registry user to configure subject \"{}\", or have its \
                     compatibility set to NONE until the export has continued.",
                    self.name
                ));
            }
            error.into()
        })
    }

    fn explain_conflict(&self, conflict: Option<FieldConflict>, level: Option<String>) -> Stop {
        let (table, subject) = (self.table, &self.name);
        let (object, detail) = match conflict {
            Some(FieldConflict { field, detail }) => {
                let column = self.encoder.find_column(&field).unwrap_or(&field);
                (format!("column \"{column}\" of table {table}"), detail)
            }
            None => (
                format!("table {table}"),
                "No column explains it. A changed export.flatten or export.name_adjustment does, \
                 and so do schemas of another program."
                    .to_owned(),
            ),
        };
        let level = level.map(|level| format!(" The subject's compatibility is {level}."));
        let message = format!(
            "cannot export {object}: its schema is not compatible with subject \"{subject}\""
        );
        Stop::new(StopKind::RegistryIncompatible, message)
            .detail(format!("{detail}{}", level.unwrap_or_default()))
            .hint(format!(
                "Once the topic's readers can take the change, run \"walbraid export \
                 --accept-schema {}\", and start the exporter if it has ended. Nothing is lost \
                 meanwhile.",
                quote_argument(table)
            ))
    }
}

/// The id and the text of each version of a subject, oldest first.
pub(super) async fn read_versions(
    registry: &RegistryClient,
    subject: &str,
) -> Result<Vec<(u32, String)>, Failure> {
    let versions = registry.versions_of(subject).await;
    versions.map_err(|error| error.retrying_login().into())
}

/// A table's name as a pattern in a shell command.
fn quote_argument(table: &TableName) -> String {
    let names = [&table.schema, &table.name];
    let is_plain = |c: char| c.is_alphanumeric() || c == '_';
    if names.iter().all(|name| name.chars().all(is_plain)) {
        return table.to_string();
    }
    shell_word(&qualified(&table.schema, &table.name))
}

impl ExportRequest {
    /// Requests that let each table's next schema pass, whether or not it is compatible. Tables
    /// without subjects get none.
    pub async fn accept_schemas(
        config: &ExportConfig,
        tables: &[TableName],
    ) -> Result<Vec<Self>, Stop> {
        if config.events.format != EventFormat::Avro {
            let message = "--accept-schema needs export.format = \"avro\"";
            let hint = "The registry does not check the schemas of JSON events.";
            return Err(Stop::new(StopKind::Usage, message).hint(hint));
        }
        let registry =
            super::open_registry(config)?.ok_or_else(super::describe_missing_registry)?;
        let mut requests = Vec::new();
        for table in tables {
            let topic = topic_name(&config.events, &table.schema, &table.name);
            let mut subjects = BTreeMap::new();
            for subject in ["key", "value"].map(|role| format!("{topic}-{role}")) {
                let Some((latest_id, _)) = registry.versions_of(&subject).await?.pop() else {
                    continue;
                };
                let level = registry.read_compatibility(&subject).await?;
                // A transitive level would refuse every later version too.
                let level = level.as_deref().unwrap_or(NO_COMPATIBILITY);
                let level = level.trim_end_matches("_TRANSITIVE").to_owned();
                subjects.insert(subject, AcceptedSubject { latest_id, level });
            }
            if !subjects.is_empty() {
                let table = table.clone();
                requests.push(Self::AcceptSchema { table, subjects });
            }
        }
        Ok(requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_command_is_literal_for_the_shell_and_the_pattern() {
        assert_eq!(quote_argument(&TableName::new("s", "T_1")), "s.T_1");
        let quoted = quote_argument(&TableName::new("a.b", "*'\"$x"));
        assert_eq!(quoted, r#""\"a.b\".\"*'\"\""'$x"'"#);
    }
}

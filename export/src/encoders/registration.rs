//! Gives a table's encoder the forms of its keys and the ids of its schemas.
//!
//! A registration works on a copy of the table's state, so that several can wait for the registry
//! at once. Its result is stored in the Kafka transaction of the first events that use it.

use serde_json::Value as Json;
use walbraid_debezium::{EventFormat, EventSettings, FieldChanges, KeyForm, KeyLoss, TableEncoder};
use walbraid_kafka::registry::RegistryClient;
use walbraid_reader::error::Failure;
use walbraid_schemas::Table;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;

use super::require_registry;
use super::subject::{TableSubject, read_versions};
use super::topic_keys::TopicKeys;
use crate::state::TableSchemas;

pub(super) const LOST_SCHEMAS: &str = "the schema registry lost the schemas of its events";

/// The reason of a mark for keys that cannot keep their bytes.
pub(super) fn describe_loss(loss: &KeyLoss) -> String {
    match loss {
        KeyLoss::Columns => "its keys got other fields".to_owned(),
        KeyLoss::Format => "its keys changed with export.format".to_owned(),
        KeyLoss::Type(column) => {
            format!("its keys changed with the type or the settings of column \"{column}\"")
        }
        KeyLoss::Replaced(column) => {
            format!("its key's column \"{column}\" was replaced by another")
        }
        KeyLoss::Label(column) => {
            format!("an enum label of its key's column \"{column}\" was renamed or removed")
        }
    }
}

/// Whether the registry has the schema of an Avro form under the form's id.
pub(super) async fn is_registered(
    registry: &RegistryClient,
    form: &KeyForm,
) -> Result<bool, Failure> {
    let known = registry.schema(form.id.unwrap_or(0).cast_signed()).await;
    let known = known.map_err(walbraid_kafka::Error::retrying_login)?;
    // A registry may return a schema in other words than it was given.
    let parse = |text: &str| serde_json::from_str::<Json>(text).ok();
    Ok(known.is_some_and(|text| parse(&text) == parse(&form.schema)))
}

/// The preparation of one definition of a table.
pub(super) struct TableRegistration<'t> {
    pub(super) name: TableName,
    pub(super) definition: (&'t Table, &'t TableFacts),
    pub(super) encoder: TableEncoder,
    pub(super) schemas: TableSchemas,
    /// The forms of the topic's keys, oldest first.
    pub(super) forms: Vec<KeyForm>,
    /// Why rows may have other keys than in their earlier events.
    pub(super) loss: Option<String>,
    /// Whether the reason names the old and the new columns of the key.
    pub(super) has_new_key: bool,
    /// The id of the values' schema, once it is registered.
    pub(super) value_id: Option<u32>,
}

impl TableRegistration<'_> {
    /// Continues with the newest form of a topic that has no history in the state.
    pub(super) fn adopt_keys(&mut self, mut found: TopicKeys) {
        let newest = found.forms.pop();
        let has_key = self.encoder.key_columns().next().is_some();
        // An earlier release has marked the table for other columns, but not for another schema.
        let is_unnoticed = |form: &KeyForm| {
            self.schemas.key.is_none()
                || newest.as_ref().map(KeyForm::list_fields) == Some(form.list_fields())
        };
        let loss = if found.has_foreign_key {
            Some("its topic has keys in an unknown format or schema")
        } else if found.forms.iter().any(is_unnoticed) {
            Some("the earlier keys in its topic have several schemas")
        } else if found.has_records && newest.is_none() && has_key && self.schemas.key.is_none() {
            Some("the earlier events in its topic have no key")
        } else {
            None
        };
        self.loss = loss.map(str::to_owned);
        // The state says that an earlier release has already given up those keys.
        let is_current = self.schemas.key.as_ref().is_none_or(|key| !key.is_empty());
        self.forms.extend(newest.filter(|_| is_current));
    }

    /// Continues with the latest registered form, if retention has emptied the topic.
    pub(super) async fn adopt_subject(&mut self, registry: &RegistryClient) -> Result<(), Failure> {
        if self.encoder.key_schema().is_some() {
            let subject = format!("{}-key", self.encoder.topic());
            let latest = read_versions(registry, &subject).await?.pop();
            self.forms
                .extend(latest.map(|(id, schema)| KeyForm::of_avro(id, schema)));
        }
        Ok(())
    }

    /// Completes the encoder.
    pub(super) async fn register_schemas(
        mut self,
        registry: Option<&RegistryClient>,
        settings: &EventSettings,
    ) -> Result<Self, Failure> {
        let needs_form = self.compare_key();
        let mut ends_acceptance = false;
        if settings.format == EventFormat::Avro {
            let registry = require_registry(registry)?;
            self.confirm_forms(registry).await?;
            if needs_form {
                ends_acceptance |= self.register_key(registry).await?;
            }
            ends_acceptance |= self.register_value(registry, settings).await?;
        } else if needs_form {
            let form = (self.encoder).create_key_form(&self.forms, &FieldChanges::default());
            self.forms.extend(form);
        }
        if ends_acceptance {
            self.schemas.accepted.clear();
        }
        self.encoder.set_key_forms(&self.forms);
        Ok(self)
    }

    /// Notes whether existing keys can keep their bytes, and returns whether a form must be added.
    fn compare_key(&mut self) -> bool {
        let now = Vec::from_iter(self.encoder.key_columns().map(str::to_owned));
        let before = self.schemas.key.replace(now.clone());
        let before = before.or_else(|| self.forms.last().map(KeyForm::list_fields));
        let has_forms = !self.forms.is_empty();
        let comparison = self.encoder.compare_key_forms(&mut self.forms);
        let has_other_columns = !has_forms && before.as_ref().is_some_and(|key| *key != now);
        let loss = comparison
            .loss
            .or(has_other_columns.then_some(KeyLoss::Columns));
        let reason = loss.map(|loss| match loss {
            KeyLoss::Columns if before.as_ref() != Some(&now) => {
                self.has_new_key = true;
                let (before, now) = (before.unwrap_or_default().join(", "), now.join(", "));
                format!("its key changed from ({before}) to ({now})")
            }
            other => describe_loss(&other),
        });
        self.loss = reason.or(self.loss.take());
        comparison.needs_form
    }

    /// Makes sure that the registry still has each form under its id.
    async fn confirm_forms(&mut self, registry: &RegistryClient) -> Result<(), Failure> {
        let mut confirmed = Vec::new();
        for mut form in std::mem::take(&mut self.forms) {
            if !is_registered(registry, &form).await? {
                let subject = self.name_subject(registry, "key");
                let render = |_: &FieldChanges| Ok(form.schema.clone());
                let id = Some(subject.register_schema(render).await?.id);
                if std::mem::replace(&mut form.id, id) != id {
                    self.loss.get_or_insert_with(|| LOST_SCHEMAS.to_owned());
                }
            }
            confirmed.push(form);
        }
        self.forms = confirmed;
        Ok(())
    }

    /// Adds a form. Like the next function, it returns whether that ends the user's acceptance.
    async fn register_key(&mut self, registry: &RegistryClient) -> Result<bool, Failure> {
        let create = |changes: &FieldChanges| self.encoder.create_key_form(&self.forms, changes);
        let render = |changes: &FieldChanges| {
            Ok(create(changes).map(|form| form.schema).unwrap_or_default())
        };
        let subject = self.name_subject(registry, "key");
        let registered = subject.register_schema(render).await?;
        if let Some(mut form) = create(&registered.changes) {
            form.id = Some(registered.id);
            self.forms.push(form);
        }
        Ok(registered.ends_acceptance)
    }

    async fn register_value(
        &mut self,
        registry: &RegistryClient,
        settings: &EventSettings,
    ) -> Result<bool, Failure> {
        let (table, facts) = self.definition;
        let build =
            |changes: &FieldChanges| TableEncoder::with_changes(table, facts, settings, changes);
        let read_schema = |encoder: &TableEncoder| encoder.value_schema().unwrap_or("").to_owned();
        let render = |changes: &FieldChanges| {
            if changes.is_empty() {
                return Ok(read_schema(&self.encoder));
            }
            build(changes).map(|encoder| read_schema(&encoder))
        };
        let subject = self.name_subject(registry, "value");
        let registered = subject.register_schema(render).await?;
        if !registered.changes.is_empty() {
            self.encoder = build(&registered.changes).map_err(Failure::Definite)?;
        }
        // The forms have the ids of the keys.
        self.encoder.set_schema_ids(0, registered.id);
        self.value_id = Some(registered.id);
        Ok(registered.ends_acceptance)
    }

    fn name_subject<'s>(&'s self, registry: &'s RegistryClient, role: &str) -> TableSubject<'s> {
        let name = format!("{}-{role}", self.encoder.topic());
        TableSubject {
            registry,
            table: &self.name,
            encoder: &self.encoder,
            accepted: self.schemas.accepted.get(&name),
            name,
        }
    }
}

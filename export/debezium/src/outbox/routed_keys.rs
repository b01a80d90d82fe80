//! Keeps the bytes of the keys in an outbox's topics, and so the partition of each aggregate.
//!
//! Invariant: a topic's forms are only appended to, and each key is written in the oldest one that
//! holds it. Several tables and messages can write to one topic, so a form that one of them cannot
//! use stays for the others.

use std::collections::HashMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Carrier, Column, Identity, Stop, Table, Value};

use super::{OutboxRecord, RecordPart};
use crate::convert::ScratchBuffers;
use crate::key::form::scalar::{OutboxKey, ScalarEncoder, ScalarKey};
use crate::key::form::{KeyForm, KeyLayout};
use crate::settings::EventSettings;

/// The encoders of a topic are forgotten when it has had this many definitions of tables.
const DEFINITIONS_MAX: usize = 10_000;

/// The forms of the keys in a routed topic. It is stored.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct RoutedKeyHistory {
    /// The oldest comes first.
    pub forms: Vec<KeyForm>,
    /// Whether the topic had keys before this history. Messages then keep the schemas that follow
    /// from their keys' values, as they had those before.
    has_earlier_keys: bool,
    /// Those keys, until the first row is compared with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier: Option<EarlierKeys>,
}

/// The keys that Debezium or an earlier release wrote to a topic.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
struct EarlierKeys {
    /// In the order of their last use.
    forms: Vec<KeyForm>,
    has_foreign_key: bool,
    /// The length of the last key. A topic that retention has emptied has none.
    key_bytes: Option<usize>,
}

/// A reason why rows may get other keys than the earlier ones of their topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutedKeyLoss {
    /// The earlier keys have another format, type or mask.
    OtherForm,
    /// The earlier keys have several schemas, and only one can be continued.
    SeveralForms,
}

impl RoutedKeyHistory {
    /// The history of a topic in which these forms were found, in the order of their last use.
    /// `key_bytes` is the length of its last key.
    pub fn of_topic(
        mut forms: Vec<KeyForm>,
        has_foreign_key: bool,
        key_bytes: Option<usize>,
    ) -> Self {
        for form in &mut forms {
            form.layout = KeyLayout::Scalar;
        }
        let has_earlier_keys = !forms.is_empty() || has_foreign_key;
        let earlier = EarlierKeys {
            forms,
            has_foreign_key,
            key_bytes,
        };
        Self {
            forms: Vec::new(),
            has_earlier_keys,
            earlier: has_earlier_keys.then_some(earlier),
        }
    }
}

impl EarlierKeys {
    /// The form with which a column continues these keys.
    fn choose_form(
        mut self,
        column: &ScalarKey,
        has_messages: bool,
    ) -> (Option<KeyForm>, Option<RoutedKeyLoss>) {
        let own = column.create_form(&[]);
        if own.layout == KeyLayout::Raw {
            // Plain text can look like JSON without a schema.
            let is_framed = self.forms.iter().any(|form| !form.is_bare);
            return (Some(own), is_framed.then_some(RoutedKeyLoss::OtherForm));
        }
        let is_own = |form: &KeyForm| form.schema == own.schema;
        if has_messages && self.forms.iter().any(is_own) {
            self.forms.retain(is_own);
        }
        let newest = self.forms.pop();
        let loss = if self.has_foreign_key {
            Some(RoutedKeyLoss::OtherForm)
        } else {
            (!self.forms.is_empty()).then_some(RoutedKeyLoss::SeveralForms)
        };
        (newest, loss)
    }
}

/// The encoders of one column in one topic. A message that keeps its own schema has none.
type ColumnEncoders = (Arc<ScalarKey>, Option<Vec<ScalarEncoder>>);

/// Writes the keys of outbox records in the forms of their topics.
#[derive(Debug)]
pub struct RoutedKeyEncoder {
    /// By topic, and by the address of the column, which its entry keeps alive.
    topics: HashMap<String, HashMap<usize, ColumnEncoders>>,
    /// The columns that stand for a message's string, 32-bit integer and 64-bit integer.
    message_columns: [Option<Arc<ScalarKey>>; 3],
    has_messages: bool,
    scratch: ScratchBuffers,
}

impl RoutedKeyEncoder {
    /// An encoder that knows no topic yet.
    pub fn new(settings: &EventSettings) -> Self {
        let plain = EventSettings {
            format: settings.format,
            has_json_schemas: settings.has_json_schemas,
            ..EventSettings::default()
        };
        let define = |type_name: &str| {
            let column = Column {
                name: settings.outbox.key_column.clone(),
                type_name: type_name.to_owned(),
                carrier: Carrier::of(type_name),
                type_modifier: -1,
                key: false,
            };
            let table = Table {
                schema: String::new(),
                name: String::new(),
                identity: Identity::Nothing,
                columns: vec![column],
            };
            let column = ScalarKey::new((&table, &TableFacts::default()), &plain, 0);
            column.ok().map(Arc::new)
        };
        Self {
            topics: HashMap::new(),
            message_columns: ["pg_catalog.text", "pg_catalog.int4", "pg_catalog.int8"].map(define),
            has_messages: settings.outbox.takes_messages,
            scratch: ScratchBuffers::default(),
        }
    }

    /// Completes the record's key, or returns false if no loaded form of the topic holds it.
    pub fn write_key(&mut self, topic: &str, record: &mut OutboxRecord) -> bool {
        let Some((column, value)) = find_key(&self.message_columns, record.key_value.as_ref())
        else {
            return true;
        };
        let loaded = self.topics.get(topic);
        let bytes = match loaded.and_then(|all| all.get(&Arc::as_ptr(column).addr())) {
            Some((_, Some(forms))) => column.write_key(forms, value, &mut self.scratch),
            Some((_, None)) => return true,
            None => None,
        };
        let is_written = bytes.is_some();
        if is_written {
            record.key = RecordPart::of_raw(bytes);
        }
        is_written
    }

    /// Whether forms of the topic have been loaded.
    pub fn knows_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Forgets the forms of a topic that has been deleted.
    pub fn forget_topic(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// Continues the topic's earlier keys, if this is the first row since they were found.
    pub fn adopt_keys(
        &mut self,
        history: &mut RoutedKeyHistory,
        record: &OutboxRecord,
    ) -> Option<RoutedKeyLoss> {
        let column = record.key_value.as_ref()?.column.as_ref()?;
        let earlier = history.earlier.take()?;
        let key_bytes = earlier.key_bytes;
        let (form, loss) = earlier.choose_form(column, self.has_messages);
        let adopted = form.and_then(|mut form| {
            let encoder = column.build_encoder(&mut form)?;
            if let Some(length) = key_bytes.filter(|_| column.is_hashed) {
                form.columns.first_mut()?.hash_digits = Some(self.measure_hash(encoder, length)?);
            }
            Some(form)
        });
        let loss = loss.or(adopted.is_none().then_some(RoutedKeyLoss::OtherForm));
        history.forms.extend(adopted);
        loss.filter(|_| key_bytes.is_some())
    }

    /// The digits to which a hash is cut in keys of this length. `None` if no hash gives it.
    fn measure_hash(&mut self, mut encoder: ScalarEncoder, key_bytes: usize) -> Option<usize> {
        // SHA-512 has the longest hashes.
        let hash = "0".repeat(128);
        (1..=hash.len()).find(|digits| {
            encoder.hash_digits = Some(*digits);
            let key = encoder.write_key(Value::Text(&hash), &mut self.scratch);
            key.is_some_and(|key| key.len() == key_bytes)
        })
    }

    /// Prepares the topic's forms for the keys of the record's table, or of such messages.
    pub fn load_forms(&mut self, topic: &str, history: &RoutedKeyHistory, record: &OutboxRecord) {
        let Some((column, _)) = find_key(&self.message_columns, record.key_value.as_ref()) else {
            return;
        };
        let keeps_schema = history.has_earlier_keys && record.find_key_table().is_none();
        let build = |form: &KeyForm| column.build_encoder(&mut form.clone());
        let forms = (!keeps_schema).then(|| history.forms.iter().filter_map(build).collect());
        let loaded = self.topics.entry(topic.to_owned()).or_default();
        if loaded.len() >= DEFINITIONS_MAX {
            loaded.clear();
        }
        loaded.insert(Arc::as_ptr(column).addr(), (Arc::clone(column), forms));
    }

    /// The form for a key that no form of the topic holds. The caller sets its Avro id. Fails if
    /// the column's type cannot hold the value.
    pub fn create_form(
        &mut self,
        history: &RoutedKeyHistory,
        record: &OutboxRecord,
    ) -> Result<Option<KeyForm>, Stop> {
        let Some((column, value)) = find_key(&self.message_columns, record.key_value.as_ref())
        else {
            return Ok(None);
        };
        let form = column.create_form(&history.forms);
        let encoder = column.build_encoder(&mut form.clone());
        match column.write_key(encoder.as_slice(), value, &mut self.scratch) {
            Some(_) => Ok(Some(form)),
            None => Err(column.refuse_value(value)),
        }
    }
}

/// The column and the value of a key.
fn find_key<'a>(
    [text, small, large]: &'a [Option<Arc<ScalarKey>>; 3],
    key: Option<&'a OutboxKey>,
) -> Option<(&'a Arc<ScalarKey>, Value<'a>)> {
    let (key, value) = key.map(|key| (key, key.read_value()))?;
    let of_message = match value {
        Value::Int(number) if i32::try_from(number).is_ok() => small,
        Value::Int(_) => large,
        _ => text,
    };
    Some((key.column.as_ref().or(of_message.as_ref())?, value))
}

//! Gives each outbox record its topic, its key's bytes and the ids of its schemas.
//!
//! A routing value is users' text. It never reaches an error, never names a topic that has another
//! purpose, and the topics that it may create are counted in the export's state.

use std::collections::{HashMap, HashSet};

use walbraid_debezium::{
    OutboxRecord, ROUTE_VARIABLE, RecordPart, RoutedKeyEncoder, RoutedKeyHistory, is_legal_topic,
    topic_name,
};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::{ExportConfig, fold_name};
use crate::encoders::EncoderFactory;
use crate::state::ExportState;

/// The header in which a record of the fallback topic has its routing value.
const ROUTE_HEADER: &str = "walbraid.route";
/// A cache that reaches this many entries is emptied.
const CACHE_ENTRIES_MAX: usize = 10_000;

/// Why a record cannot have the topic of its routing value.
#[derive(Clone, Copy, Debug)]
enum RouteProblem {
    Missing,
    Illegal,
    Reserved,
    Collision,
    TooMany,
}

/// The routed topics of one session.
pub(crate) struct OutboxRouter<'a> {
    config: &'a ExportConfig,
    /// The topics that are known to exist.
    ready: HashSet<String>,
    /// The names that Kafka has refused.
    collisions: HashSet<String>,
    /// The id of each subject's schemas, and whether it is that of the schema's union with null.
    schema_ids: HashMap<(String, String), (u32, bool)>,
    /// The versions of the subjects for which a schema has been registered.
    versions: HashMap<String, Vec<String>>,
    keys: RoutedKeyEncoder,
    /// Whether the topics that have been deleted are no longer counted.
    has_recounted: bool,
    has_warned: bool,
}

impl<'a> OutboxRouter<'a> {
    pub(crate) fn new(config: &'a ExportConfig) -> Self {
        Self {
            config,
            ready: HashSet::new(),
            collisions: HashSet::new(),
            schema_ids: HashMap::new(),
            versions: HashMap::new(),
            keys: RoutedKeyEncoder::new(&config.events),
            has_recounted: false,
            has_warned: false,
        }
    }

    /// Completes a record of the transaction at `lsn`. Returns its topic, which then exists, and
    /// whether that is the fallback.
    pub(crate) async fn route_record(
        &mut self,
        (state, factory): (&mut ExportState, &mut EncoderFactory<'_>),
        record: &mut OutboxRecord,
        lsn: Lsn,
    ) -> Result<(String, bool), Failure> {
        let chosen = match self.name_topic(record.route.as_deref()) {
            Ok(topic) if !self.ready.contains(&topic) => {
                Box::pin(self.admit_topic(state, factory, topic)).await?
            }
            named => named,
        };
        let is_fallback = chosen.is_err();
        let topic = match (chosen, &self.config.fallback_topic) {
            (Ok(topic), _) => topic,
            (Err(problem), None) => return Err(Failure::Definite(self.describe(problem, lsn))),
            (Err(problem), Some(topic)) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    let admin = &factory.topics.admin;
                    let is_new = Box::pin(admin.create_event_topic(self.config, topic)).await?;
                    Box::pin(self.note_topic(state, factory, topic, is_new)).await?;
                    tracing::warn!(
                        event = "export_fallback_used",
                        "{}; such records go to topic \"{topic}\"",
                        self.describe(problem, lsn).message
                    );
                }
                record
                    .headers
                    .push((ROUTE_HEADER.to_owned(), record.route.take()));
                topic.clone()
            }
        };
        if !self.keys.write_key(&topic, record) {
            Box::pin(factory.write_routed_key(state, &mut self.keys, &topic, record)).await?;
        }
        for (part, role) in [(&mut record.key, "key"), (&mut record.value, "value")] {
            let Some(schema) = part.schema.clone() else {
                continue;
            };
            let entry = (format!("{topic}-{role}"), schema);
            match self.schema_ids.get(&entry) {
                Some(&(id, is_wrapped)) => {
                    if is_wrapped {
                        part.wrap_in_union();
                    }
                    part.set_schema_id(id);
                }
                None => Box::pin(self.register_part(factory, part, entry)).await?,
            }
        }
        Ok((topic, is_fallback))
    }

    /// Registers a schema that this session has not used for the subject, and completes the part.
    async fn register_part(
        &mut self,
        factory: &mut EncoderFactory<'_>,
        part: &mut RecordPart,
        (subject, schema): (String, String),
    ) -> Result<(), Failure> {
        if self.schema_ids.len() >= CACHE_ENTRIES_MAX {
            self.schema_ids.clear();
            self.versions.clear();
        }
        let mut versions = match self.versions.remove(&subject) {
            Some(versions) => versions,
            None => factory.read_schemas(&subject).await?,
        };
        let is_wrapped = part.needs_union(&Vec::from_iter(versions.iter().map(String::as_str)));
        if is_wrapped {
            part.wrap_in_union();
        }
        let registered = part.schema.clone().unwrap_or_default();
        let id = factory.register_schema(&subject, &registered).await?;
        part.set_schema_id(id);
        versions.push(registered);
        self.versions.insert(subject.clone(), versions);
        self.schema_ids.insert((subject, schema), (id, is_wrapped));
        Ok(())
    }

    /// Records a topic that exists. One that has just been created has no earlier keys.
    async fn note_topic(
        &mut self,
        state: &mut ExportState,
        factory: &EncoderFactory<'_>,
        topic: &str,
        is_new: bool,
    ) -> Result<(), Failure> {
        if is_new {
            self.keys.forget_topic(topic);
            state.change_route(topic, |route| {
                route.key_history = Some(RoutedKeyHistory::default());
                route.shape = None;
            });
        }
        factory.topics.follow_routed_topic(state, topic).await
    }

    fn name_topic(&self, route: Option<&[u8]>) -> Result<String, RouteProblem> {
        let route = route
            .filter(|route| !route.is_empty())
            .ok_or(RouteProblem::Missing)?;
        let route = str::from_utf8(route).map_err(|_| RouteProblem::Illegal)?;
        let topic = self
            .config
            .events
            .outbox
            .topic
            .replace(ROUTE_VARIABLE, route);
        is_legal_topic(&topic)
            .then_some(topic)
            .ok_or(RouteProblem::Illegal)
    }

    /// Creates a topic that this session has not used, if it is allowed.
    async fn admit_topic(
        &mut self,
        state: &mut ExportState,
        factory: &EncoderFactory<'_>,
        topic: String,
    ) -> Result<Result<String, RouteProblem>, Failure> {
        let (config, admin, folded) = (self.config, &factory.topics.admin, fold_name(&topic));
        let is_of_table = |table: &TableName| {
            !config.is_outbox(table)
                && fold_name(&topic_name(&config.events, &table.schema, &table.name)) == folded
        };
        let is_fallback = |name: &String| Some(name) == config.fallback_topic.as_ref();
        if config.is_reserved_topic(&topic)
            || config
                .fallback_topic
                .iter()
                .any(|name| fold_name(name) == folded)
            || config
                .events
                .routes
                .iter()
                .any(|route| fold_name(&route.topic) == folded)
            || state.tables().keys().any(is_of_table)
        {
            return Ok(Err(RouteProblem::Reserved));
        }
        if self.collisions.contains(&topic) {
            return Ok(Err(RouteProblem::Collision));
        }
        let is_full = |state: &ExportState| {
            let topics = state.routes();
            let counted = topics.keys().filter(|name| !is_fallback(name));
            !topics.contains_key(&topic) && counted.count() >= config.routed_topics_max
        };
        if is_full(state) && !std::mem::replace(&mut self.has_recounted, true) {
            let names = Vec::from_iter(state.routes().keys().cloned());
            let existing = admin.describe(&names).await?;
            for name in names.iter().filter(|name| !existing.contains_key(*name)) {
                state.remove_routed_topic(name);
                self.ready.remove(name);
            }
        }
        if is_full(state) {
            return Ok(Err(RouteProblem::TooMany));
        }
        let is_new = match admin.create_event_topic(config, &topic).await {
            Err(error) if error.stop.kind == StopKind::TopicMismatch => {
                if self.collisions.len() >= CACHE_ENTRIES_MAX {
                    self.collisions.clear();
                }
                self.collisions.insert(topic);
                return Ok(Err(RouteProblem::Collision));
            }
            created => created?,
        };
        self.note_topic(state, factory, &topic, is_new).await?;
        self.ready.insert(topic.clone());
        Ok(Ok(topic))
    }

    fn describe(&self, problem: RouteProblem, lsn: Lsn) -> Stop {
        let limit = self.config.routed_topics_max;
        let cause = match problem {
            RouteProblem::Missing => "is NULL, empty or missing",
            RouteProblem::Illegal => "gives no legal topic name",
            RouteProblem::Reserved => "names a topic that has another purpose",
            RouteProblem::Collision => "differs from an existing topic only in \".\" and \"_\"",
            RouteProblem::TooMany => &format!("would exceed the limit of {limit} topics"),
        };
        let column = &self.config.events.outbox.route_column;
        let message = format!("the \"{column}\" of an outbox event at {lsn} {cause}");
        let other = match problem {
            RouteProblem::TooMany => " or raise \"export.outbox_topics_max\"",
            _ => "",
        };
        Stop::new(StopKind::RowRefused, message).hint(format!(
            "Set \"export.outbox_fallback_topic\"{other}, and start the exporter again. Nothing is \
             lost meanwhile."
        ))
    }
}

//! Translates the names in a stream's records.
//!
//! A record cannot be taken out of the topic, so this translation never fails. A schema that is not
//! mapped, and whose name a target has taken, is *displaced*. It gets a *stand-in* name that no
//! subscriber can have. Its tables stop the stream, and a pattern for the stand-in excludes them
//! without the target's tables.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use super::{NAME_BYTES_MAX, OnPublisher, SchemaMap};
use crate::avro::fingerprint;
use crate::envelope::sequences::{SequenceBatch, SequenceName};
use crate::error::{Stop, StopKind};
use crate::sql::object_name::TableName;
use crate::sql::quote;
use crate::table::Table;

/// PostgreSQL refuses to create a schema whose name starts with `pg_`.
const STAND_IN_PREFIX: &str = "pg_unmapped_";

fn name_stand_in(schema: &str) -> String {
    if STAND_IN_PREFIX.len() + schema.len() <= NAME_BYTES_MAX {
        format!("{STAND_IN_PREFIX}{schema}")
    } else {
        format!("{STAND_IN_PREFIX}{:016x}", fingerprint::of(schema))
    }
}

impl SchemaMap {
    /// The subscriber's name for a schema of the publisher, or its stand-in.
    pub fn rename_schema<'a>(&'a self, schema: &'a str) -> Cow<'a, str> {
        let renamed = self.to_subscriber(schema);
        renamed.map_or_else(|| Cow::Owned(name_stand_in(schema)), Cow::Borrowed)
    }

    /// The inverse of [`Self::rename_schema`], for a name that it has returned.
    pub fn restore_schema<'a>(&'a self, schema: &'a str) -> &'a str {
        let source = self.find_source(schema);
        source.or(self.find_displaced(schema)).unwrap_or(schema)
    }

    /// Like [`Self::locate_table`], also for a table under a stand-in.
    pub fn restore_table(&self, table: &TableName) -> Option<OnPublisher<TableName>> {
        match self.find_displaced(&table.schema) {
            Some(schema) => Some(OnPublisher(TableName::new(schema, table.name.as_str()))),
            None => self.locate_table(table),
        }
    }

    /// The publisher's schema for which `schema` is the stand-in.
    pub fn find_displaced(&self, schema: &str) -> Option<&str> {
        if !schema.starts_with(STAND_IN_PREFIX) {
            return None;
        }
        let mut targets = self.pairs().map(|(_, target)| target);
        targets.find(|target| self.rename_schema(target) == schema)
    }

    /// The stop for a table whose `schema` is a stand-in.
    pub fn refuse_displaced(&self, schema: &str, table: &str) -> Option<Stop> {
        let displaced = self.find_displaced(schema)?;
        let source = self.find_source(displaced)?;
        let message = format!(
            "table {} is published, but \"subscriber.schemas\" maps \"{source}\" to \
             \"{displaced}\"",
            quote::readable(displaced, table)
        );
        let hint = format!(
            "Rename schema \"{displaced}\" on the publisher, or stop publishing it. To get past \
             its changes in the topic, add {}.* to consumer.exclude_tables and restart the \
             consumer. `walbraid resync` then copies a table under its new name.",
            quote::identifier(schema)
        );
        let stop = Stop::new(StopKind::SubscriberShape, message)
            .detail("The rows of both schemas would be mixed on the subscriber.");
        Some(stop.hint(hint))
    }
}

/// A value that travels in a stream's topics.
pub trait StreamNames {
    /// Calls `visit` once with each schema name that is to be translated.
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String));
}

impl<T: StreamNames> OnPublisher<T> {
    /// The value with the subscriber's names, and with stand-ins for displaced schemas.
    pub fn rename(self, map: &SchemaMap) -> T {
        let mut value = self.0;
        if !map.is_empty() {
            value.visit_schemas(&mut |schema| {
                if map.to_subscriber(schema) != Some(schema.as_str()) {
                    *schema = map.rename_schema(schema).into_owned();
                }
            });
        }
        value
    }
}

impl StreamNames for TableName {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        visit(&mut self.schema);
    }
}

/// The columns' types keep their schema, because the topic does not tell which of them belong to an
/// extension. The consumer takes only built-in types from it, and the others from the subscriber.
impl StreamNames for Table {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        visit(&mut self.schema);
    }
}

impl<T: Clone + StreamNames> StreamNames for Arc<T> {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        Arc::make_mut(self).visit_schemas(visit);
    }
}

impl StreamNames for SequenceName {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        visit(&mut self.schema);
    }
}

impl StreamNames for SequenceBatch {
    fn visit_schemas(&mut self, visit: &mut dyn FnMut(&mut String)) {
        for value in &mut self.values {
            value.sequence.visit_schemas(visit);
        }
    }
}

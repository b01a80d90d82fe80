//! The schema map of `subscriber.schemas`: the subscriber looks as the publisher would after
//! `ALTER SCHEMA … RENAME`.
//!
//! A value with the publisher's names is an [`OnPublisher`] from the place where it enters until
//! it is translated. Every other name in the consumer and the commands is the subscriber's.

mod entry;
mod stream_names;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(crate) use self::stream_names::StreamNames;
use crate::error::{Stop, StopKind};
use crate::sql::object_name::{CAPTURE_SCHEMA, TableName};

/// The longest name that PostgreSQL keeps whole.
const NAME_BYTES_MAX: usize = 63;

/// For each mapped schema of the publisher (a *source*), its name on the subscriber (its *target*).
/// All entries apply at once, so a target may be another entry's source. Clones are cheap.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SchemaMap {
    targets: Arc<BTreeMap<String, String>>,
}

/// Why entries are not a valid [`SchemaMap`].
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SchemaMapError {
    /// The entry is not two names around an equals sign.
    #[error("entry '{0}' is not of the form SOURCE=TARGET")]
    Malformed(String),
    /// PostgreSQL would shorten the name.
    #[error("the name \"{0}\" is longer than {NAME_BYTES_MAX} bytes")]
    TooLong(String),
    /// The schema is PostgreSQL's or walbraid's own.
    #[error("schema \"{0}\" is reserved")]
    Reserved(String),
    /// The source and the target are equal.
    #[error("schema \"{0}\" is mapped to itself")]
    Unchanged(String),
    /// Two entries have the same source.
    #[error("schema \"{0}\" is mapped twice")]
    RepeatedSource(String),
    /// Two entries have the same target.
    #[error("two schemas are mapped to \"{0}\"")]
    RepeatedTarget(String),
}

impl SchemaMapError {
    /// The remedy, as a sentence.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Malformed(_) => {
                "Write for example public=billing. Put a name in double quotes if it contains a \
                 space, a dot, an equals sign or a quote. Tables and columns cannot be mapped."
            }
            Self::TooLong(_) => "Choose a shorter name.",
            Self::Reserved(_) => "The schemas of PostgreSQL and walbraid cannot be mapped.",
            Self::Unchanged(_) => "Remove the entry. A schema without an entry keeps its name.",
            Self::RepeatedSource(_) => "Keep one entry for each schema of the publisher.",
            Self::RepeatedTarget(_) => "Give each schema a name of its own on the subscriber.",
        }
    }
}

impl SchemaMap {
    /// Reads entries such as `public=billing`. Names keep their case.
    pub fn parse(entries: &[impl AsRef<str>]) -> Result<Self, SchemaMapError> {
        let pairs = entries.iter().map(|one| {
            let text = one.as_ref();
            entry::parse(text).ok_or_else(|| SchemaMapError::Malformed(text.to_owned()))
        });
        Self::from_pairs(pairs.collect::<Result<Vec<_>, _>>()?)
    }

    /// The map of these unquoted sources and targets.
    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, SchemaMapError> {
        let mut targets = BTreeMap::new();
        for (source, target) in pairs {
            check_name(&source)?;
            check_name(&target)?;
            if source == target {
                return Err(SchemaMapError::Unchanged(source));
            }
            if targets.contains_key(&source) {
                return Err(SchemaMapError::RepeatedSource(source));
            }
            if targets.values().any(|other| *other == target) {
                return Err(SchemaMapError::RepeatedTarget(target));
            }
            targets.insert(source, target);
        }
        let targets = Arc::new(targets);
        Ok(Self { targets })
    }

    /// Whether every schema keeps its name.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// Each source with its target, unquoted and ordered by source.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let targets = self.targets.iter();
        targets.map(|(source, target)| (source.as_str(), target.as_str()))
    }

    /// The entries, as [`Self::parse`] reads them.
    pub fn to_entries(&self) -> Vec<String> {
        let pairs = self.pairs();
        pairs.map(|(from, to)| entry::write(from, to)).collect()
    }

    /// The target of a schema of the publisher, if it is mapped.
    pub fn find_target(&self, source: &str) -> Option<&str> {
        self.targets.get(source).map(String::as_str)
    }

    /// The source of a schema of the subscriber, if it is a target.
    pub fn find_source(&self, target: &str) -> Option<&str> {
        let mut pairs = self.pairs();
        pairs.find_map(|(source, other)| (other == target).then_some(source))
    }

    /// The subscriber's name for a schema of the publisher. `None` if the schema is not mapped,
    /// and a mapped one has taken its name.
    pub fn to_subscriber<'a>(&'a self, schema: &'a str) -> Option<&'a str> {
        let unmapped = || self.find_source(schema).is_none().then_some(schema);
        self.find_target(schema).or_else(unmapped)
    }

    /// The publisher's name for a schema of the subscriber. `None` if the publisher's schema of
    /// that name is mapped to another, so that nothing in this one is the stream's.
    pub fn to_publisher<'a>(&'a self, schema: &'a str) -> Option<&'a str> {
        let unmapped = || self.find_target(schema).is_none().then_some(schema);
        self.find_source(schema).or_else(unmapped)
    }

    /// Like [`Self::to_subscriber`], for the schema of something that the stream publishes.
    pub fn translate_schema<'a>(&'a self, schema: &'a str) -> Result<&'a str, Stop> {
        self.to_subscriber(schema).ok_or_else(|| {
            let source = self.find_source(schema).unwrap_or_default();
            let message = format!(
                "schema \"{schema}\" is published, but \"subscriber.schemas\" maps \"{source}\" \
                 to that name"
            );
            Stop::new(StopKind::SubscriberShape, message)
                .detail("The objects of both schemas would be mixed on the subscriber.")
                .hint(format!(
                    "Rename schema \"{schema}\" on the publisher, or stop publishing it. A stream \
                     that is not set up yet can also map it to another name."
                ))
        })
    }

    /// The publisher's name for a table of the subscriber. See [`Self::to_publisher`].
    pub fn locate_table(&self, table: &TableName) -> Option<OnPublisher<TableName>> {
        let schema = self.to_publisher(&table.schema)?;
        Some(OnPublisher(TableName::new(schema, table.name.as_str())))
    }
}

/// The entries, separated by commas.
impl fmt::Display for SchemaMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.to_entries().join(", "))
    }
}

fn check_name(name: &str) -> Result<(), SchemaMapError> {
    let reserved = ["information_schema", "walbraid", CAPTURE_SCHEMA];
    if name.len() > NAME_BYTES_MAX {
        Err(SchemaMapError::TooLong(name.to_owned()))
    } else if name.starts_with("pg_") || reserved.contains(&name) {
        Err(SchemaMapError::Reserved(name.to_owned()))
    } else {
        Ok(())
    }
}

/// A value whose schema names are the publisher's. It deliberately implements neither `Deref` nor
/// `Display`, so it cannot be used as a name on the subscriber by accident.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct OnPublisher<T>(T);

impl<T> OnPublisher<T> {
    /// Marks a value that was read from the topic or the publisher.
    pub fn new(value: T) -> Self {
        Self(value)
    }

    /// The value for a use that needs the publisher's names: SQL for the publisher, a request to
    /// the producer, the export, `tail`, or a translation that [`Self::rename`] cannot express.
    pub fn publisher_names(&self) -> &T {
        &self.0
    }

    /// Like [`Self::publisher_names`], by value.
    pub fn into_publisher_names(self) -> T {
        self.0
    }
}

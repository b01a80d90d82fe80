//! Which PostgreSQL servers a command needs, and which ones a configuration names.
//!
//! Producer and consumer often run in networks that reach only their own database. A side that the
//! command does not need may be left out of the configuration.

use super::raw::RawConfig;

/// Fills the connection options of a side that is left out. No socket can exist under this path,
/// and `session` refuses such a side before it tries to connect.
pub(super) const NO_SERVER: &str = "host=/dev/null user=none";

/// A subset of the two PostgreSQL servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerSides {
    pub publisher: bool,
    pub subscriber: bool,
    needs_any: bool,
    /// Whether an export can take the subscriber's place.
    accepts_export: bool,
}

impl ServerSides {
    pub const BOTH: Self = Self::new(true, true);
    pub const PUBLISHER: Self = Self::new(true, false);
    pub const SUBSCRIBER: Self = Self::new(false, true);
    /// The need of a command that works with whichever side is configured.
    pub const EITHER: Self = Self::new(false, false);
    /// The need of a command that only reads the topic.
    pub const NEITHER: Self = Self {
        needs_any: false,
        ..Self::EITHER
    };

    const fn new(publisher: bool, subscriber: bool) -> Self {
        Self {
            publisher,
            subscriber,
            needs_any: true,
            accepts_export: false,
        }
    }

    /// The need of a command that also serves a stream with an export and no subscriber.
    pub const fn or_export(self) -> Self {
        Self {
            accepts_export: true,
            ..self
        }
    }

    /// The sides to validate: those that are needed and those that have a URL.
    pub(super) fn with_given(self, typed: &RawConfig) -> Self {
        let given = |key| typed.entries.contains_key(key);
        let publisher = self.publisher || given("publisher.url");
        let has_export = typed.entries.keys().any(|key| key.starts_with("export."));
        let needs_subscriber = self.subscriber && !(self.accepts_export && has_export);
        match Self::new(publisher, needs_subscriber || given("subscriber.url")) {
            Self::EITHER if self.needs_any && !has_export => Self::BOTH,
            sides => sides,
        }
    }

    /// Whether a key belongs to a side that is left out.
    pub(super) fn omits(self, key: &str) -> bool {
        match key.split('.').next() {
            Some("publisher") => !self.publisher,
            Some("subscriber") => !self.subscriber,
            _ => false,
        }
    }

    /// The name of the side that is left out, if any.
    pub(crate) fn omitted(self) -> Option<&'static str> {
        match self {
            Self::PUBLISHER => Some("subscriber"),
            Self::SUBSCRIBER => Some("publisher"),
            _ => None,
        }
    }
}

/// Determines whether a command upgrades an outdated schema `walbraid` on the subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaAccess {
    /// It asks for `setup`.
    Read,
    /// It upgrades the schema, and waits for the sessions that read it.
    Write,
    /// Like `Write`, but it ends those sessions, because the applications are down meanwhile.
    Promote,
}

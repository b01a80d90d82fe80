//! The result of one check of a server, a setting or a table.
//!
//! Every component that checks something reports a [`Finding`]. An error carries the [`Stop`] that
//! the pipeline would exit with. A check that runs for each table reports one finding per table and
//! names its [`Group`], so that a report can print hundreds of them as one entry, with their
//! [`Statement`]s merged.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Reason, Stop};

/// The outcome of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// The check passed. The text, which may be empty, says what was found.
    Good(String),
    /// Replication can run, but there is a risk, or the check could not be completed.
    Warning(Reason),
    /// Replication cannot run correctly.
    Error(Stop),
}

/// Places a finding among others that differ only in the object they concern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The subject of the whole group, such as `subscriber: tables`.
    pub subject: String,
    /// The common problem, in the plural, such as `tables are unlogged`.
    pub summary: String,
    /// The object that this finding concerns, such as `shop.orders`.
    pub object: String,
}

/// An SQL statement that fixes a finding. It has no placeholders, and its names are quoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    head: String,
    /// One item of a comma-separated list, and the text after that list.
    list: Option<(String, String)>,
}

impl Statement {
    /// Renders statements in order, without duplicates, joining those that differ only in the item
    /// of their list.
    pub fn merge<'a>(statements: impl IntoIterator<Item = &'a Statement>) -> Vec<String> {
        let mut merged: Vec<(&str, Vec<&str>, Option<&str>)> = Vec::new();
        let mut places = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for Statement { head, list } in statements {
            let tail = list.as_ref().map(|(_, tail)| tail.as_str());
            let place = *places.entry((head, tail)).or_insert_with(|| {
                merged.push((head, Vec::new(), tail));
                merged.len() - 1
            });
            if let Some((item, _)) = list
                && seen.insert((place, item))
            {
                merged[place].1.push(item);
            }
        }
        let render = |(head, items, tail): (&str, Vec<&str>, Option<&str>)| {
            let text = format!("{head} {} {}", items.join(", "), tail.unwrap_or_default());
            format!("{};", text.trim_end().trim_end_matches(';'))
        };
        merged.into_iter().map(render).collect()
    }
}

/// Identifies a check on whose result other checks or the report depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckId {
    PublisherConnection,
    SubscriberConnection,
    KafkaConnection,
    RegistryConnection,
    Slot,
    Topic,
    TopicPartitions,
    TopicSetting,
    LaneReading,
    TableExistence,
    ColumnExistence,
    TableDefinition,
    RequiredColumn,
    TableMark,
    SequenceExistence,
    SequenceLag,
    StandbyConnection,
    StandbyReplay,
    SchemaMap,
}

impl CheckId {
    /// The subject of the check, unless its findings have more specific ones.
    pub const fn subject(self) -> &'static str {
        match self {
            Self::PublisherConnection => "publisher: connection",
            Self::SubscriberConnection => "subscriber: connection",
            Self::KafkaConnection => "kafka: connection",
            Self::RegistryConnection => "registry: connection",
            Self::Slot => "publisher: slot",
            Self::Topic | Self::TopicSetting => "kafka: topic",
            Self::TopicPartitions => "kafka: partitions",
            Self::LaneReading => "kafka: reading the lane",
            Self::TableExistence
            | Self::ColumnExistence
            | Self::TableDefinition
            | Self::RequiredColumn => "subscriber: tables",
            Self::TableMark => "subscriber: tables in sync",
            Self::SequenceExistence | Self::SequenceLag => "subscriber: sequences",
            Self::StandbyConnection => "standby: server",
            Self::StandbyReplay => "standby: replay",
            Self::SchemaMap => "subscriber: schema map",
        }
    }

    /// The finding of this check, which passed unless there is a stop.
    pub fn report(self, stop: impl Into<Option<Stop>>) -> Finding {
        Finding::of(self.subject(), stop.into()).with_check(self)
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The server, a colon, and the setting, privilege or object that was checked.
    pub subject: String,
    /// The outcome.
    pub standing: Standing,
    /// The group of similar findings, if there can be many.
    pub group: Option<Group>,
    /// Statements that fix the problem, to be run on the server that the subject names.
    pub statements: Vec<Statement>,
    /// The check, if code has to recognize its result.
    pub check: Option<CheckId>,
}

impl Finding {
    /// A finding with the given outcome.
    pub fn new(subject: impl Into<String>, standing: Standing) -> Self {
        Self {
            subject: subject.into(),
            standing,
            group: None,
            statements: Vec::new(),
            check: None,
        }
    }

    /// A check that passed.
    pub fn good(subject: &str, message: impl Into<String>) -> Self {
        Self::new(subject, Standing::Good(message.into()))
    }

    /// A risk that does not stop replication. An empty hint is left out.
    pub fn warning(subject: &str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        let reason = Reason {
            message: message.into(),
            detail: None,
            hint: Some(hint.into()).filter(|hint| !hint.is_empty()),
        };
        Self::new(subject, Standing::Warning(reason))
    }

    /// A check that failed.
    pub fn error(subject: &str, stop: Stop) -> Self {
        Self::new(subject, Standing::Error(stop))
    }

    /// A check that passed unless there is a stop.
    pub fn of(subject: &str, stop: Option<Stop>) -> Self {
        match stop {
            Some(stop) => Self::error(subject, stop),
            None => Self::good(subject, ""),
        }
    }

    /// Sets the DETAIL of a warning or an error.
    #[must_use]
    pub fn detail(mut self, text: impl Into<String>) -> Self {
        match &mut self.standing {
            Standing::Good(_) => {}
            Standing::Warning(reason) => reason.detail = Some(text.into()),
            Standing::Error(stop) => stop.detail = Some(text.into()),
        }
        self
    }

    /// Marks the finding as the result of `check`.
    #[must_use]
    pub fn with_check(mut self, check: CheckId) -> Self {
        self.check = Some(check);
        self
    }

    /// Adds the finding to the group with this subject and summary.
    #[must_use]
    pub fn grouped(mut self, subject: &str, summary: &str, object: impl Into<String>) -> Self {
        self.group = Some(Group {
            subject: subject.to_owned(),
            summary: summary.to_owned(),
            object: object.into(),
        });
        self
    }

    /// Adds a statement that fixes the problem.
    #[must_use]
    pub fn sql(mut self, statement: impl Into<String>) -> Self {
        self.statements.push(Statement {
            head: statement.into(),
            list: None,
        });
        self
    }

    /// Adds the statement `head item tail`, in which SQL accepts a list in place of `item`.
    #[must_use]
    pub fn sql_list(mut self, head: &str, item: &str, tail: &str) -> Self {
        self.statements.push(Statement {
            head: head.to_owned(),
            list: Some((item.to_owned(), tail.to_owned())),
        });
        self
    }

    /// The stop, if the check failed.
    pub fn stop(&self) -> Option<&Stop> {
        match &self.standing {
            Standing::Error(stop) => Some(stop),
            Standing::Good(_) | Standing::Warning(_) => None,
        }
    }

    /// The message, the DETAIL and the HINT.
    pub fn parts(&self) -> (&str, Option<&str>, Option<&str>) {
        match &self.standing {
            Standing::Good(message) => (message, None, None),
            Standing::Warning(one) => (&one.message, one.detail.as_deref(), one.hint.as_deref()),
            Standing::Error(stop) => (&stop.message, stop.detail.as_deref(), stop.hint.as_deref()),
        }
    }

    /// `ok`, `warning` or `error`.
    pub fn level(&self) -> &'static str {
        match self.standing {
            Standing::Good(_) => "ok",
            Standing::Warning(_) => "warning",
            Standing::Error(_) => "error",
        }
    }

    /// One line with the level, subject and message, followed by DETAIL and HINT lines.
    pub fn text(&self) -> String {
        let (message, detail, hint) = self.parts();
        let mut text = format!("{:<7}  {}", self.level(), self.subject);
        for (before, part) in [
            (": ", Some(message)),
            ("\n         DETAIL:  ", detail),
            ("\n         HINT:  ", hint),
        ] {
            if let Some(part) = part.filter(|part| !part.is_empty()) {
                text.push_str(before);
                text.push_str(part);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StopKind;

    #[test]
    fn texts() {
        let check = |finding: Finding, text: &str| assert_eq!(finding.text(), text);
        check(Finding::good("kafka: topic", ""), "ok       kafka: topic");
        check(
            Finding::good("kafka: topic", "one partition"),
            "ok       kafka: topic: one partition",
        );
        let stop = Stop::new(StopKind::WalLevel, "publisher has wal_level \"replica\"")
            .hint("Set wal_level = logical.");
        check(
            Finding::error("publisher: wal_level", stop),
            "error    publisher: wal_level: publisher has wal_level \"replica\"\n         \
             HINT:  Set wal_level = logical.",
        );
    }

    #[test]
    fn statements_are_merged_in_order_without_duplicates() {
        let finding = Finding::good("subscriber: tables", "")
            .sql_list("GRANT INSERT ON", "a", "TO r")
            .sql("ALTER TABLE a SET LOGGED;")
            .sql_list("GRANT DELETE ON", "a", "TO r")
            .sql_list("GRANT INSERT ON", "\"B;\"", "TO r")
            .sql_list("GRANT INSERT ON", "a", "TO r")
            .sql("ALTER TABLE a SET LOGGED;");
        assert_eq!(
            Statement::merge(&finding.statements),
            [
                "GRANT INSERT ON a, \"B;\" TO r;",
                "ALTER TABLE a SET LOGGED;",
                "GRANT DELETE ON a TO r;"
            ]
        );
    }
}

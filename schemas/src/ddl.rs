//! A schema change: what one DDL command did to the publisher's catalog.
//!
//! The capture on the publisher emits it as a signed logical message. The producer verifies it,
//! reduces it to the stream's publications ([`SchemaChange::restrict`]), and writes it as a
//! [`Change::Message`] with the prefix [`PREFIX`]. From that part on, the parts of the link have
//! the kind [`LinkKind::Ddl`]. Any role can emit a message, so only one in such a part is genuine.

mod access;
mod coverage;
mod exclusion;
mod object_kind;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::access::{AccessChange, AccessRules, ObjectPart, RoleGrant, RuleChange};
pub(crate) use self::coverage::PublicationCoverage;
pub use self::coverage::PublicationMove;
pub use self::exclusion::SourceColumn;
use crate::envelope::{Change, LinkKind, Part};
use crate::error::{Stop, StopKind};
use crate::inventory::TableName;
use crate::schema_map::OnPublisher;
pub use crate::sql::object_name::CAPTURE_SCHEMA;

/// The prefix of the logical message.
pub const PREFIX: &str = "walbraid.ddl";

/// The version of the document that this build reads.
pub const FORMAT: u32 = 1;

/// The OID of a system catalog, the OID of an object in it, and a column number or 0.
pub type ObjectAddress = (u32, u32, i32);

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The effect of one command, or the objects that it dropped.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct SchemaChange {
    /// The version of this document.
    pub format: u32,
    /// The command tag, such as `ALTER TABLE`.
    pub tag: String,
    /// The publisher's major version.
    pub major: u32,
    /// The time zone of the session that ran the command. Casts depend on it.
    pub zone: String,
    /// The command writes rows before it is described.
    #[serde(skip_serializing_if = "is_default")]
    pub opens: Option<EarlyRows>,
    /// This ends the innermost open command.
    #[serde(skip_serializing_if = "is_default")]
    pub closes: bool,
    /// Why changes before this point may be missing.
    #[serde(skip_serializing_if = "is_default")]
    pub loss: Option<String>,
    /// The only slot whose stream the loss concerns.
    #[serde(skip_serializing_if = "is_default")]
    pub slot: Option<String>,
    /// The changed objects. Dropped ones are in the order in which they can be dropped.
    #[serde(skip_serializing_if = "is_default")]
    pub subjects: Vec<ChangeSubject>,
    /// The changed access rules and comments. `None` from a capture that does not describe them.
    #[serde(skip_serializing_if = "is_default")]
    pub access: Option<Vec<AccessChange>>,
    /// The publisher's roles, if the change may need them and there are not too many.
    #[serde(skip_serializing_if = "is_default")]
    pub roles: Option<Vec<String>>,
    /// Commands whose effect is not carried.
    #[serde(skip_serializing_if = "is_default")]
    pub reports: Vec<CommandReport>,
}

/// The source of rows that precede the description of their table.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EarlyRows {
    /// CREATE TABLE AS or SELECT INTO.
    Query,
    /// An extension's script, which the subscriber runs itself.
    Script,
}

/// An object that is not part of another, with the changes to it and to its parts.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ChangeSubject {
    /// Its keyword in SQL, such as `TABLE`.
    pub kind: String,
    /// Its OID, or 0 from a capture before 0.7.0. It does not reach the topic.
    #[serde(skip_serializing)]
    pub oid: u32,
    /// The OIDs of the tables that it inherits from. They do not reach the topic.
    #[serde(skip_serializing)]
    pub parents: Vec<u32>,
    /// For a view or routine, the tables and columns that it reads. They do not reach the topic.
    #[serde(skip_serializing)]
    pub sources: Vec<SourceColumn>,
    /// The columns that the stream lacks, whatever its publications say.
    #[serde(skip)]
    pub(crate) excluded_columns: Vec<String>,
    /// Its unquoted schema; empty if it has none.
    pub schema: String,
    /// Its unquoted name.
    pub name: String,
    /// The argument types of a routine.
    #[serde(skip_serializing_if = "is_default")]
    pub arguments: Option<String>,
    /// Its unquoted owner.
    pub owner: String,
    /// Whether the owner is a superuser.
    pub is_superuser: bool,
    /// The command created it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_new: bool,
    /// It did not change, but another subject needs it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_needed: bool,
    /// It is a partitioned table.
    #[serde(skip_serializing_if = "is_default")]
    pub is_partitioned: bool,
    /// It is an unlogged table.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unlogged: bool,
    /// The command was CREATE INDEX CONCURRENTLY on it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_concurrent: bool,
    /// For a typed table that loses a part: its type, as SQL writes it.
    #[serde(skip_serializing_if = "is_default")]
    pub of_type: Option<String>,
    /// The publications that cover it. The producer removes them.
    #[serde(skip_serializing_if = "is_default")]
    pub coverage: Vec<PublicationCoverage>,
    /// Those that covered it before the command. The producer removes them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) former_coverage: Vec<PublicationCoverage>,
    /// The table under whose name its rows are published.
    #[serde(skip_serializing_if = "is_default")]
    pub target: Option<TableName>,
    /// The same before the command.
    #[serde(skip_serializing_if = "is_default")]
    pub former_target: Option<TableName>,
    /// Whether an existing table entered or left the stream.
    #[serde(skip_serializing_if = "is_default")]
    pub moves: Option<PublicationMove>,
    /// It was dropped, or one of its parts was.
    #[serde(skip_serializing_if = "is_default")]
    pub drops: Vec<ObjectDrop>,
    /// It or its parts got other names.
    #[serde(skip_serializing_if = "is_default")]
    pub renames: Vec<ObjectRename>,
    /// The move by which a table joined the stream. It is not in `renames`, because the
    /// subscriber's table of the former name may be someone else's.
    #[serde(skip_serializing_if = "is_default")]
    pub joining_rename: Option<ObjectRename>,
    /// Descriptions of it and its parts.
    #[serde(skip_serializing_if = "is_default")]
    pub objects: Vec<ObjectDescription>,
    /// Present if the command rewrote the table.
    #[serde(skip_serializing_if = "is_default")]
    pub checksum: Option<RewriteChecksum>,
}

/// A dropped object.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ObjectDrop {
    /// Its keyword in SQL, or `DEFAULT`.
    pub kind: String,
    /// The unquoted name of a part; `None` for the subject itself.
    pub part: Option<String>,
    /// The name as SQL writes it, if a schema and a name do not identify the object.
    pub identity: Option<String>,
    /// It normally goes with another object, so a failure to drop it means nothing.
    pub is_implied: bool,
}

/// A renamed or moved object.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ObjectRename {
    /// Its keyword in SQL, `VALUE` for an enum label, or `PRIMARY KEY` or `UNIQUE` for an index
    /// that became a constraint.
    pub kind: String,
    /// The former schema, if this is the subject itself.
    pub schema: Option<String>,
    /// The former name.
    pub from: String,
    /// The new name.
    pub to: String,
    /// It is renamed together with its counterpart in a parent table.
    pub is_implied: bool,
    /// For a column, those that are generated from it. They do not reach the topic.
    #[serde(skip_serializing)]
    pub derived: Vec<String>,
}

/// Why an object is described.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DescriptionReason {
    /// The command created it.
    New,
    /// The command changed it.
    Changed,
    /// The subscriber may lack it.
    #[default]
    Needed,
}

/// One row of the catalog query of `walbraid-catalog`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ObjectDescription {
    /// Why it is here.
    pub reason: DescriptionReason,
    /// The name of its kind.
    #[serde(deserialize_with = "object_kind::deserialize")]
    pub kind: String,
    /// Its address on the publisher.
    pub address: ObjectAddress,
    /// The address of the object that it is part of.
    #[serde(skip_serializing_if = "is_default")]
    pub parent: Option<ObjectAddress>,
    /// Its unquoted schema.
    pub schema: String,
    /// Its name as SQL writes it.
    pub name: String,
    /// The properties that are compared.
    pub facts: BTreeMap<String, String>,
    /// The other properties.
    pub notes: BTreeMap<String, String>,
    /// The objects that it depends on.
    #[serde(skip_serializing_if = "is_default")]
    pub needs: Vec<ObjectAddress>,
    /// The unquoted columns of its table that it is or uses.
    #[serde(skip_serializing_if = "is_default")]
    pub columns: Vec<String>,
    /// The functions that it calls and that only a trusted owner may use.
    #[serde(skip_serializing_if = "is_default")]
    pub calls: Vec<String>,
    /// For a foreign key, the publications of the referenced table. The producer removes them.
    #[serde(skip_serializing_if = "is_default")]
    pub references: Option<Vec<PublicationCoverage>>,
    /// For a policy, the publications of each other table that it reads. The producer removes them.
    #[serde(skip_serializing_if = "is_default")]
    pub reads: Vec<Vec<PublicationCoverage>>,
    /// For a generated column, the numbers that its expression uses. They do not reach the topic.
    #[serde(skip_serializing)]
    pub sources: Vec<i16>,
}

/// The content of a table after a rewrite.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct RewriteChecksum {
    /// The unquoted columns that were summed: the stable and the changed ones.
    pub columns: Vec<String>,
    /// Those of them that may have changed.
    pub changed: Vec<String>,
    /// The row count and the sum of the rows' hashes; `None` if they are unknown.
    pub sum: Option<String>,
    /// The columns that tell the rows apart before and after the command: the key, or all unchanged
    /// columns if the key has new values.
    #[serde(skip_serializing_if = "is_default")]
    pub stable_columns: Vec<String>,
    /// Like `sum`, for those columns.
    #[serde(skip_serializing_if = "is_default")]
    pub stable_sum: Option<String>,
    /// The columns to which this command may have given other values. Unlike `changed`, it omits
    /// casts between integers. `None` from a capture that does not tell.
    #[serde(skip_serializing_if = "is_default")]
    pub recomputed: Option<Vec<String>>,
    /// Every published column of the table. `None` from a capture that does not tell.
    #[serde(skip_serializing_if = "is_default")]
    pub all_columns: Option<Vec<String>>,
    /// Whether the command made the table logged.
    #[serde(skip_serializing_if = "is_default")]
    pub was_unlogged: bool,
}

/// A command whose effect is not carried.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct CommandReport {
    /// The object, or its type if the publisher names none.
    pub object: String,
    /// The same object as data. `None` if it is no single one, and from a capture before 0.5.0.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<ReportedName>,
    /// Whether `walbraid schema diff` shows the effect.
    pub is_compared: bool,
    /// The change does describe the effect. The report is for releases that cannot apply that.
    #[serde(skip_serializing_if = "is_default")]
    pub is_described: bool,
    /// The command is a REFRESH that has left its materialized view unpopulated.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unpopulated: bool,
    /// Why it is not carried, if that is not because of its kind.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Option<String>,
    /// The publications that it concerns; `None` for all. The producer removes them.
    #[serde(skip_serializing_if = "is_default")]
    pub coverage: Option<Vec<PublicationCoverage>>,
}

/// The kind and the unquoted name of the object that a report is about.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct ReportedName {
    /// Such as `table` or `trigger`.
    pub kind: String,
    /// Empty if `name` is the whole identity as SQL writes it, as for a cast or an operator.
    pub schema: String,
    /// The name of the object, or of the one that it is part of. It is empty for a schema.
    pub name: String,
    /// The name of a part, such as a column.
    #[serde(skip_serializing_if = "is_default")]
    pub part: Option<String>,
    /// The argument types of a routine, as SQL writes them.
    #[serde(skip_serializing_if = "is_default")]
    pub arguments: Option<String>,
    /// The report is only about the object's owner, privileges or comment.
    #[serde(skip_serializing_if = "is_default")]
    pub is_aspect: bool,
}

impl ReportedName {
    /// The name of an object that is no part of another.
    pub fn new(kind: &str, schema: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            name: name.to_owned(),
            ..Self::default()
        }
    }
}

impl SchemaChange {
    /// Reads the document.
    pub fn parse(content: &[u8]) -> Result<Self, Stop> {
        let unreadable = |detail: String| {
            Stop::new(StopKind::Undecodable, "a schema change cannot be decoded")
                .detail(detail)
                .hint("Upgrade to the release that installed the capture, then restart.")
        };
        // The parser's own message can quote a value.
        let change: Self = serde_json::from_slice(content)
            .map_err(|error| unreadable(format!("It is invalid at column {}.", error.column())))?;
        if change.format != FORMAT {
            let found = change.format;
            return Err(unreadable(format!("Its format is {found}, not {FORMAT}.")));
        }
        Ok(change)
    }

    /// The schema change that `change` holds, if it is one. `part` is the part that it ends in.
    pub fn of(part: &Part, change: &Change) -> Option<Result<Self, Stop>> {
        match change {
            Change::Message {
                prefix, content, ..
            } if part.kind == LinkKind::Ddl && prefix == PREFIX => Some(Self::parse(content)),
            _ => None,
        }
    }

    /// Like [`Self::of`], for a reader that must translate the publisher's names.
    pub fn read(part: &Part, change: &Change) -> Option<Result<OnPublisher<Self>, Stop>> {
        Some(Self::of(part, change)?.map(OnPublisher::new))
    }

    /// The document.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The changed access rules and comments.
    pub fn list_access(&self) -> &[AccessChange] {
        self.access.as_deref().unwrap_or_default()
    }

    /// Whether a subscriber has nothing to do for it.
    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty()
            && self.list_access().is_empty()
            && self.reports.iter().all(|report| report.is_described)
            && self.loss.is_none()
            && self.opens.is_none()
            && !self.closes
    }
}

impl ChangeSubject {
    /// Its schema and name.
    pub fn table_name(&self) -> TableName {
        TableName::new(self.schema.as_str(), self.name.as_str())
    }

    /// Whether it is an ordinary or partitioned table.
    pub fn is_table(&self) -> bool {
        self.kind == "TABLE"
    }

    /// Whether both name the same object.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.kind, &self.schema, &self.name) == (&other.kind, &other.schema, &other.name)
            && self.arguments == other.arguments
    }

    /// Whether the subject itself was dropped.
    pub fn is_dropped(&self) -> bool {
        self.drops.iter().any(|one| one.part.is_none())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SAMPLE: &str = r#"{"format": 1, "tag": "ALTER TABLE", "major": 18, "zone": "UTC",
        "subjects": [{"kind": "TABLE", "schema": "public", "name": "t", "owner": "app",
            "objects": [{"reason": "new", "kind": "column", "address": [1259, 16400, 2],
                "facts": {"type": "integer"}, "columns": ["a"]}]}]}"#;

    #[test]
    fn a_document_survives_a_round_trip() {
        let change = SchemaChange::parse(SAMPLE.as_bytes()).unwrap();
        assert_eq!(change.subjects[0].objects[0].address, (1259, 16400, 2));
        assert_eq!(SchemaChange::parse(&change.to_json()).unwrap(), change);
    }

    #[test]
    fn a_later_format_is_refused() {
        let stop = SchemaChange::parse(br#"{"format": 2}"#).unwrap_err();
        assert_eq!(stop.detail.as_deref(), Some("Its format is 2, not 1."));
    }

    #[test]
    fn a_damaged_document_never_panics() {
        for place in 0..SAMPLE.len() {
            assert!(SchemaChange::parse(&SAMPLE.as_bytes()[..place]).is_err());
            for byte in [0, b'"', b'9', b'[', b'}', 0xff] {
                let mut damaged = SAMPLE.as_bytes().to_vec();
                damaged[place] = byte;
                if let Ok(mut change) = SchemaChange::parse(&damaged) {
                    change.restrict(&["p".to_owned()], "slot");
                }
            }
        }
    }
}

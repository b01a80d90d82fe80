//! Names the object of a step or a report, both for people and as data.

use std::fmt;

use walbraid_schemas::ddl::{ChangeSubject, ReportedName};

use super::access::DEFAULT_PRIVILEGES;
use super::label_subject;
use crate::name::{find_qualified, split_name};
use crate::object::{ObjectId, ObjectKind};

/// An object in a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ObjectLabel {
    /// For people.
    pub text: String,
    /// `None` if the text is about no single object that can be looked up.
    pub name: Option<ReportedName>,
}

impl ObjectLabel {
    /// A label without a name.
    pub fn of_text(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            name: None,
        }
    }

    /// The subject, or its part with this SQL keyword and name.
    pub fn of_part(subject: &ChangeSubject, keyword: &str, part: Option<&str>) -> Self {
        let whole = Self::from(subject);
        let Some(part) = part else {
            return whole;
        };
        let kind = keyword.to_lowercase();
        Self {
            text: format!("{kind} {part} of {whole}"),
            name: whole.name.map(|name| ReportedName {
                kind,
                part: Some(part.to_owned()),
                ..name
            }),
        }
    }

    /// One aspect of the object. `phrase` is such as `the grants on`.
    #[must_use]
    pub fn to_aspect(&self, phrase: &str) -> Self {
        Self {
            text: format!("{phrase} {self}"),
            name: self.name.clone().map(|name| ReportedName {
                is_aspect: true,
                ..name
            }),
        }
    }
}

impl fmt::Display for ObjectLabel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl From<&ChangeSubject> for ObjectLabel {
    fn from(subject: &ChangeSubject) -> Self {
        let ChangeSubject {
            schema,
            name,
            owner,
            ..
        } = subject;
        let name = match subject.kind.as_str() {
            "SCHEMA" => ReportedName::new("schema", name, ""),
            "EXTENSION" => ReportedName::new("extension", "", name),
            "ROUTINE" => ReportedName::new("function", schema, name),
            DEFAULT_PRIVILEGES => ReportedName {
                part: Some(format!("{} of {owner}", name.to_lowercase())),
                ..ReportedName::new("future", schema, "")
            },
            kind => ReportedName::new(&kind.to_lowercase(), schema, name),
        };
        Self {
            text: label_subject(subject),
            name: Some(name),
        }
    }
}

impl From<&ObjectId> for ObjectLabel {
    fn from(id: &ObjectId) -> Self {
        Self {
            text: id.to_string(),
            name: id.to_reported_name(),
        }
    }
}

impl ObjectId {
    /// The identifiers of which the name consists.
    pub fn to_reported_name(&self) -> Option<ReportedName> {
        use ObjectKind::{
            Column, Constraint, Default, DefaultPrivileges, DomainConstraint, Extension,
            ForeignKey, Identity, Other, Policy, Routine, Rule, Schema, Trigger,
        };
        let kind = self.kind.name();
        let first = split_name(&self.name)?.0;
        let (whole, rest) = match self.kind {
            Other | DefaultPrivileges => return None,
            Schema => return Some(ReportedName::new(kind, &first, "")),
            Extension => return Some(ReportedName::new(kind, "", &first)),
            _ => find_qualified(&self.name)?,
        };
        let mut name = ReportedName::new(kind, &whole.schema, &whole.name);
        match self.kind {
            Routine => name.arguments = Some(rest.strip_prefix('(')?.strip_suffix(')')?.to_owned()),
            Column | Default | Identity => name.part = Some(split_name(rest.strip_prefix('.')?)?.0),
            Constraint | DomainConstraint | ForeignKey | Policy | Rule | Trigger => {
                name.part = Some(first);
            }
            _ => {}
        }
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_name_keeps_dots_and_keywords_in_its_identifiers() {
        use ObjectKind::{Column, DomainConstraint, Routine, Rule, Schema, Table};
        for (kind, sql, expected) in [
            (Schema, r#""a b""#, "a b||"),
            (Table, r#"s."a.b""#, "s|a.b|"),
            (Column, r#"s.t."c of table x.y""#, "s|t|c of table x.y"),
            (Rule, r#""a on b" ON s.t"#, "s|t|a on b"),
            (DomainConstraint, "k ON DOMAIN s.d", "s|d|k"),
            (Routine, r#"s."f("(text,s.e)"#, "s|f(|text,s.e"),
        ] {
            let name = ObjectId::new(kind, sql)
                .to_reported_name()
                .expect("it has a name");
            let last = name.part.or(name.arguments).unwrap_or_default();
            assert_eq!([name.schema, name.name, last].join("|"), expected);
        }
    }
}

//! The names of the extensions' members. They keep their schema, because a database has each
//! extension once.

use std::collections::BTreeMap;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Stop, StopKind};

/// A set of the catalogs in which a name is looked up.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct NameClasses(u16);

impl NameClasses {
    /// For the name of a described object, which is never a member.
    pub(super) const NONE: Self = Self(0);
    pub(super) const RELATION: Self = Self(1);
    pub(super) const TYPE: Self = Self(1 << 1);
    pub(super) const ROUTINE: Self = Self(1 << 2);
    pub(super) const OPERATOR: Self = Self(1 << 3);
    pub(super) const OPERATOR_CLASS: Self = Self(1 << 4);
    pub(super) const COLLATION: Self = Self(1 << 5);
    pub(super) const CONFIGURATION: Self = Self(1 << 6);
    pub(super) const DICTIONARY: Self = Self(1 << 7);
    const OTHER: Self = Self(1 << 8);
    pub(super) const ANY: Self = Self(u16::MAX);

    /// Those in which several objects of a schema can have one name.
    const OVERLOADED: Self = Self::ROUTINE
        .or(Self::OPERATOR)
        .or(Self::OPERATOR_CLASS)
        .or(Self::OTHER);

    pub(super) const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The class that the query calls `name`.
    fn named(name: &str) -> Self {
        match name {
            "relation" => Self::RELATION,
            "type" => Self::TYPE,
            "routine" => Self::ROUTINE,
            "operator" => Self::OPERATOR,
            "operator class" => Self::OPERATOR_CLASS,
            "collation" => Self::COLLATION,
            "configuration" => Self::CONFIGURATION,
            "dictionary" => Self::DICTIONARY,
            _ => Self::OTHER,
        }
    }
}

/// Whether a name means a member of an extension.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum NameMembership {
    No,
    Yes,
    Ambiguous,
}

/// The classes in which members and other objects have one name.
#[derive(Clone, Copy, Debug, Default)]
struct NameUses {
    members: NameClasses,
    others: NameClasses,
}

/// The members in the schemas of a map, by the publisher's names.
#[derive(Clone, Debug, Default)]
pub(super) struct ExtensionMembers {
    names: BTreeMap<TableName, NameUses>,
}

/// The query. `home` chooses the schema in which the server has a mapped schema's other objects.
pub(super) fn select(map: &SchemaMap, home: for<'a> fn(&'a str, &'a str) -> &'a str) -> String {
    let (mut schemas, mut homes) = (Vec::new(), Vec::new());
    for (source, target) in map.pairs() {
        schemas.push(literal(source));
        homes.push(literal(home(source, target)));
        if map.find_target(target).is_none() {
            schemas.push(literal(target));
            homes.push("NULL".to_owned());
        }
    }
    // A schema's name may look like a placeholder.
    let pieces = include_str!("members.sql").split("{schemas}");
    let pieces = Vec::from_iter(pieces.map(|one| one.replace("{homes}", &homes.join(", "))));
    pieces.join(&schemas.join(", "))
}

impl ExtensionMembers {
    /// Reads the value that the query returns.
    pub(super) fn parse(json: &str) -> Result<Self, Stop> {
        let rows: Vec<(String, String, String, bool)> =
            serde_json::from_str(json).map_err(|error| {
                let message = "the members of the extensions cannot be read";
                Stop::new(StopKind::Undecodable, message).detail(error.to_string())
            })?;
        let mut names = BTreeMap::<TableName, NameUses>::new();
        for (schema, name, class, is_member) in rows {
            let uses = names.entry(TableName::new(schema, name)).or_default();
            let classes = match is_member {
                true => &mut uses.members,
                false => &mut uses.others,
            };
            *classes = classes.or(NameClasses::named(&class));
        }
        Ok(Self { names })
    }

    /// Records an object of the publisher that is no member.
    pub(super) fn add_other(&mut self, name: &TableName, classes: NameClasses) {
        if let Some(uses) = self.names.get_mut(name) {
            uses.others = uses.others.or(classes);
        }
    }

    /// Looks a name up in these classes.
    pub(super) fn find(&self, name: &TableName, classes: NameClasses) -> NameMembership {
        let uses = self.names.get(name).copied().unwrap_or_default();
        let others = uses.others.0 & classes.0;
        // A publisher cannot have two types of one name, so that member is another stream's.
        let members = uses.members.0 & classes.0 & (!others | NameClasses::OVERLOADED.0);
        match (members, others) {
            (0, _) => NameMembership::No,
            (_, 0) => NameMembership::Yes,
            _ => NameMembership::Ambiguous,
        }
    }
}

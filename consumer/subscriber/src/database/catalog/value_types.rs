//! Resolves column types through domains, arrays, ranges and composite types.

use std::collections::HashMap;

use tokio_postgres::types::{Oid, Type};
use tokio_postgres::{Client, Error, Row};
use walbraid_apply::mapping::ValueType;
use walbraid_apply::table::former_labels::FormerLabels;
use walbraid_reader::error::Failure;

use super::former_labels::RenamedLabels;
use super::fragments::lookup;
use super::session::Session;

/// The types that each type is built from, recursively. `kind` is `typtype`, or `a` for an array.
const PARTS: &str = concat!(
    "
WITH RECURSIVE part (owner, kind, place, type, modifier) AS (
    SELECT 0::pg_catalog.oid, ''::text, 0, root, -1 FROM pg_catalog.unnest($1::oid[]) root
    UNION
    SELECT t.oid, below.* FROM part
    CROSS JOIN ",
    lookup!("pg_type", "oid = part.type"),
    " t
    CROSS JOIN LATERAL (
        SELECT 'd'::text, 0, t.typbasetype, t.typtypmod WHERE t.typtype = 'd'
        UNION ALL
        SELECT 'a', 0, t.typelem, -1 WHERE t.typtype = 'b' AND t.typcategory = 'A'
        UNION ALL
        SELECT 'r', 0, r.rngsubtype, -1 FROM pg_catalog.pg_range r
        WHERE r.rngtypid = t.oid OR r.rngmultitypid = t.oid
        UNION ALL
        SELECT 'c', a.attnum, a.atttypid, a.atttypmod FROM pg_catalog.pg_attribute a
        WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
    ) below
)
SELECT owner, kind, type, modifier FROM part WHERE owner <> 0 ORDER BY owner, place"
);

/// The kind and the parts, as OID and modifier, of user-defined types.
#[derive(Default)]
pub(crate) struct ValueTypes(HashMap<Oid, (String, Vec<(Oid, i32)>)>);

impl ValueTypes {
    /// Reads the definitions of `types`. Built-in types need no query.
    pub(crate) async fn read(session: &Session, mut types: Vec<Oid>) -> Result<Self, Failure> {
        types.retain(|oid| Type::from_oid(*oid).is_none());
        if types.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self::from_rows(&session.query(PARTS, &[&types]).await?)?)
    }

    /// The same on a connection that does not keep prepared statements.
    pub(crate) async fn read_once(client: &Client, types: Vec<Oid>) -> Result<Self, Error> {
        Self::from_rows(&client.query(PARTS, &[&types]).await?)
    }

    fn from_rows(rows: &[Row]) -> Result<Self, Error> {
        let mut known = Self::default();
        for row in rows {
            let (kind, parts) = known.0.entry(row.try_get(0)?).or_default();
            *kind = row.try_get(1)?;
            parts.push((row.try_get(2)?, row.try_get(3)?));
        }
        Ok(known)
    }

    /// The places in the type where one of the `renamed` labels can occur, if there are any.
    pub(crate) fn find_labels(&self, oid: Oid, renamed: &RenamedLabels) -> Option<FormerLabels> {
        if let Some(labels) = renamed.get(&oid) {
            return Some(FormerLabels::Enum(labels.clone()));
        }
        let (kind, parts) = self.0.get(&oid)?;
        let mut parts = parts
            .iter()
            .map(|(part, _)| self.find_labels(*part, renamed));
        match kind.as_str() {
            "d" => parts.next()?,
            "a" => Some(FormerLabels::Array(Box::new(parts.next()??))),
            "r" => Some(FormerLabels::Range(Box::new(parts.next()??))),
            _ => {
                let fields = Vec::from_iter(parts);
                let has_labels = fields.iter().any(Option::is_some);
                has_labels.then_some(FormerLabels::Composite(fields))
            }
        }
    }

    /// The recursion ends because PostgreSQL rejects a type that contains itself.
    pub(crate) fn resolve(&self, oid: Oid, modifier: i32) -> ValueType {
        if let Some(builtin) = Type::from_oid(oid) {
            return ValueType::builtin(builtin.name(), modifier);
        }
        let part = |(oid, modifier): &(Oid, i32)| self.resolve(*oid, *modifier);
        match self
            .0
            .get(&oid)
            .map(|(kind, parts)| (kind.as_str(), parts.as_slice()))
        {
            Some(("d", [base])) => part(base),
            Some(("a", [element])) => ValueType::Array(Box::new(part(element))),
            Some(("r", [bound])) => ValueType::Range(Box::new(part(bound))),
            Some(("c", fields)) => ValueType::Composite(fields.iter().map(part).collect()),
            _ => ValueType::Other,
        }
    }
}

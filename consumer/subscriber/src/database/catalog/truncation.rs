//! Reads the facts about a relation that only a TRUNCATE needs.
//!
//! They depend on all partitions of its table and on every table that references it, at any
//! distance. The mapper therefore reads them for each TRUNCATE instead of watching them.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::{try_join, try_join_all};
use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_apply::table::keys::Root;
use walbraid_apply::table::relation::{Relation, Whole};
use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote;

use super::fragments::{lookup, tree};
use super::keys;
use super::session::Session;

/// The tables above a partition that have a foreign key of their own, the topmost first.
const WHOLES: &str = concat!(
    "
SELECT r.oid, n.nspname::text AS schema, r.relname::text AS name,
       (SELECT pg_catalog.count(*) FROM ",
    tree!("r.oid"),
    " part
        WHERE (SELECT relkind FROM pg_catalog.pg_class WHERE oid = part.oid) <> 'p') AS leaves
FROM pg_catalog.pg_partition_ancestors($1::pg_catalog.oid)
    WITH ORDINALITY AS above (oid, distance)
CROSS JOIN ",
    lookup!("pg_class", "oid = above.oid"),
    " r CROSS JOIN ",
    lookup!("pg_namespace", "oid = r.relnamespace"),
    " n
WHERE r.oid <> $1 AND (SELECT pg_catalog.bool_or(k.contype = 'f' AND k.conparentid = 0)
                       FROM pg_catalog.pg_constraint k WHERE k.conrelid = r.oid)
ORDER BY above.distance DESC"
);

const PARENTS: &str = "
SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits WHERE inhrelid = ANY ($1::pg_catalog.oid[])";

/// The tables beyond itself that a relation's TRUNCATE concerns.
#[derive(Debug, Default)]
pub struct TruncateScope {
    wholes: Vec<Whole>,
    referencing: Vec<Root>,
}

impl TruncateScope {
    /// The scope of each relation, in order. Partitions of one table share theirs. The referencing
    /// tables are conflict keys, and are read only `with_keys`.
    pub async fn read_all(
        session: &Session,
        relations: &[Arc<Relation>],
        with_keys: bool,
    ) -> Result<Vec<Arc<Self>>, Failure> {
        let partitions = relations.iter().filter(|one| one.hindrances.is_partition);
        let partitions = Vec::from_iter(partitions.map(|one| one.oid));
        let mut parents = HashMap::<Oid, Oid>::new();
        if partitions.len() > 1 {
            for row in session.query(PARENTS, &[&partitions]).await? {
                parents.insert(row.try_get(0)?, row.try_get(1)?);
            }
        }
        let (mut by_parent, mut reads, mut places) = (HashMap::new(), Vec::new(), Vec::new());
        for relation in relations {
            let place = match parents.get(&relation.oid) {
                Some(parent) => *by_parent.entry(*parent).or_insert(reads.len()),
                None => reads.len(),
            };
            if place == reads.len() {
                reads.push(Self::read(session, relation, with_keys));
            }
            places.push(place);
        }
        let scopes = try_join_all(reads).await?;
        Ok(places.iter().map(|at| Arc::clone(&scopes[*at])).collect())
    }

    async fn read(
        session: &Session,
        relation: &Relation,
        with_keys: bool,
    ) -> Result<Arc<Self>, Failure> {
        let referencing = async {
            match with_keys {
                true => keys::read_referencing(session, relation.oid).await,
                false => Ok(Vec::new()),
            }
        };
        let (wholes, referencing) = try_join(read_wholes(session, relation), referencing).await?;
        Ok(Arc::new(Self {
            wholes,
            referencing,
        }))
    }

    /// Whether the relation has this scope.
    pub fn describes(&self, relation: &Relation) -> bool {
        relation.wholes == self.wholes && relation.keys.truncates == self.referencing
    }

    /// Gives the relation this scope.
    pub fn apply_to(&self, relation: &mut Relation) {
        relation.wholes.clone_from(&self.wholes);
        relation.keys.truncates.clone_from(&self.referencing);
    }
}

pub(super) async fn read_wholes(
    session: &Session,
    relation: &Relation,
) -> Result<Vec<Whole>, Failure> {
    if !relation.hindrances.is_partition {
        return Ok(Vec::new());
    }
    let whole = |row: &Row| {
        let leaves: i64 = row.try_get("leaves")?;
        Ok(Whole {
            oid: row.try_get("oid")?,
            sql: quote::qualified(row.try_get("schema")?, row.try_get("name")?),
            leaves: usize::try_from(leaves).unwrap_or(usize::MAX),
        })
    };
    let found = session.query(WHOLES, &[&relation.oid]).await?;
    found.iter().map(whole).collect()
}

//! The relations that a reader of the stream knows at one place, and all shapes they ever had.
//!
//! The walsender describes a relation to the plain transactions together, and to each streamed one
//! for itself, so there are several places at a time ([`CurrentRelations`]). The shapes are
//! numbered over all of them ([`ShapeHistory`]): a shape that was described before, wherever, keeps
//! its number, so that there are no more numbers than shapes.

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_schemas::{Lsn, Table};

use crate::decoder::relation::Relation;
use crate::error::Undecodable;
use crate::pgoutput::message::Message;
use crate::pgoutput::tuple::Tuple;

/// The present shape of each relation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CurrentRelations {
    by_oid: HashMap<u32, Arc<Relation>>,
}

impl CurrentRelations {
    pub(crate) fn get(&self, oid: u32) -> Option<&Arc<Relation>> {
        self.by_oid.get(&oid)
    }

    pub(crate) fn set(&mut self, shape: Arc<Relation>) {
        self.by_oid.insert(shape.oid, shape);
    }

    /// A relation that a message names.
    pub(crate) fn named(
        &self,
        lsn: Lsn,
        kind: &'static str,
        oid: u32,
    ) -> Result<&Arc<Relation>, Undecodable> {
        self.get(oid)
            .ok_or(Undecodable::UnknownRelation { lsn, kind, oid })
    }

    /// Whether the rows of a message name a described relation and have as many columns as it.
    pub(crate) fn check(&self, lsn: Lsn, message: &Message<'_>) -> Result<(), Undecodable> {
        let kind = message.kind();
        match *message {
            Message::Insert { relation, new, .. } => self.columns(lsn, kind, relation, &[new]),
            Message::Update {
                relation,
                old: None,
                new,
                ..
            } => self.columns(lsn, kind, relation, &[new]),
            Message::Update {
                relation,
                old: Some(old),
                new,
                ..
            } => self.columns(lsn, kind, relation, &[old.tuple(), new]),
            Message::Delete { relation, old, .. } => {
                self.columns(lsn, kind, relation, &[old.tuple()])
            }
            Message::Truncate { relations, .. } => relations
                .iter()
                .try_for_each(|oid| self.columns(lsn, kind, oid, &[])),
            _ => Ok(()),
        }
    }

    fn columns(
        &self,
        lsn: Lsn,
        kind: &'static str,
        oid: u32,
        tuples: &[Tuple<'_>],
    ) -> Result<(), Undecodable> {
        let relation = self.named(lsn, kind, oid)?;
        let expected = relation.table.columns.len();
        match tuples.iter().find(|tuple| tuple.len() != expected) {
            None => Ok(()),
            Some(tuple) => Err(Undecodable::Columns {
                lsn,
                kind,
                relation: relation.qualified_name(),
                expected,
                found: tuple.len(),
            }),
        }
    }
}

/// Every shape of a replication stream, by number.
#[derive(Debug, Default)]
pub(crate) struct ShapeHistory {
    all: Vec<Arc<Relation>>,
    of_oid: HashMap<u32, Vec<Arc<Relation>>>,
}

impl ShapeHistory {
    pub(crate) fn get(&self, number: u32) -> Option<&Arc<Relation>> {
        self.all.get(number as usize)
    }

    /// The shape that a relation has with this table: the one it had before, if it ever had.
    pub(crate) fn of(&mut self, oid: u32, table: Table) -> Arc<Relation> {
        let known = self.of_oid.entry(oid).or_default();
        if let Some(shape) = known.iter().find(|shape| shape.table == table) {
            return Arc::clone(shape);
        }
        let number = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        let shape = Arc::new(Relation {
            shape: number,
            oid,
            table,
        });
        known.push(Arc::clone(&shape));
        self.all.push(Arc::clone(&shape));
        shape
    }
}

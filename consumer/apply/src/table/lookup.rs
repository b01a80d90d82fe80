//! How the row of an UPDATE or a DELETE is found on the subscriber.
//!
//! The publisher sends the old values of its replica identity, and nothing else may be used to find
//! a row: a column outside the identity may have been changed by the very UPDATE that is applied.
//! Of what is sent, the subscriber's own replica identity index or primary key is used when it is
//! covered; that finds at most one row. Otherwise all sent columns are compared, NULLs alike, and
//! one row is locked first (`sql::locator`): the one whose text is the same, if there is
//! one. Rows can be equal to the database and yet differ (numeric 1.0 and 1.00, jsonb, citext).
//!
//! Of the two the primary key comes first. A partition that is published as its root is logged by
//! its own identity, which ALTER TABLE … REPLICA IDENTITY on the root does not reach: what the root
//! seems to send may be less, and mostly is the primary key.
//!
//! A publisher of 14 to 17 leaves generated columns out, even those of its replica identity. What
//! is left of the key may be that of several rows, and no row is found by it.

use walbraid_schemas::table::Identity;

use crate::table::column::MappedColumn;
use crate::table::relation::{Operator, Relation, UniqueIndex};

/// A column that takes part in a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupColumn {
    /// Place in the publisher's columns.
    pub source: usize,
    /// Place in the subscriber's columns.
    pub column: usize,
    /// How it is compared; as text where the type has no equality.
    pub equality: Option<Operator>,
    /// In which collation, where it is that of an index and not the column's.
    pub collation: Option<String>,
    /// What becomes of its NULLs.
    pub nulls: Nulls,
}

/// How a lookup finds a NULL, which is equal to nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nulls {
    /// The publisher's identity has none.
    Never,
    /// By a statement of its own: an index serves `= $1`, and serves `IS NULL`, but is read from
    /// end to end for what may be either.
    Apart,
    /// By a condition that takes both: without an index nothing is to be gained, and behind a few
    /// columns with one there would be too many statements, one for each pattern of NULLs.
    Either,
}

/// Columns whose NULLs make statements of their own, at most; each doubles how many there may be.
const NULLS_APART_MAX: usize = 6;

/// How a row is found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// By a unique index of the subscriber: at most one row.
    Unique(Vec<LookupColumn>),
    /// By comparing all these columns, taking one row of those that are equal where the publisher's
    /// identity is FULL, and the only one where it is a key.
    Row(Vec<LookupColumn>),
    /// The publisher sends no identity, or a part of it; there is nothing to find a row by.
    Nothing,
}

impl Lookup {
    /// The best lookup for what the publisher sends.
    pub(crate) fn choose(
        identity: Identity,
        columns: &[MappedColumn],
        relation: &Relation,
    ) -> Self {
        let indexes = [&relation.primary_key, &relation.replica_identity];
        for index in indexes.into_iter().flatten() {
            if let Some(covered) = cover(index, columns) {
                return Self::Unique(covered);
            }
        }
        if identity != Identity::Full && !left_out(columns, relation).is_empty() {
            return Self::Nothing;
        }
        let mut apart = 0;
        let sent: Vec<LookupColumn> = columns
            .iter()
            .enumerate()
            // Under FULL the row has the columns that generated ones are made of.
            .filter(|(_, mapped)| mapped.key && (mapped.writable || identity != Identity::Full))
            .map(|(source, mapped)| {
                let column = &relation.columns[mapped.column];
                let served = column.indexed && column.equality.is_some();
                let nulls = match identity {
                    Identity::Full if served && apart < NULLS_APART_MAX => {
                        apart += 1;
                        Nulls::Apart
                    }
                    Identity::Full => Nulls::Either,
                    _ => Nulls::Never,
                };
                LookupColumn {
                    source,
                    column: mapped.column,
                    equality: column.equality.clone(),
                    collation: None,
                    nulls,
                }
            })
            .collect();
        // Rows of a table without columns are all the same: any one will do.
        let alike = identity == Identity::Full && columns.is_empty();
        if sent.is_empty() && !alike {
            Self::Nothing
        } else {
            Self::Row(sent)
        }
    }

    /// The places among [`Lookup::columns`] in the order of the unique index, if one is used.
    pub(crate) fn index_order(&self, relation: &Relation) -> Option<Vec<usize>> {
        let Self::Unique(columns) = self else {
            return None;
        };
        let place = |column: usize| columns.iter().position(|one| one.column == column);
        let indexes = [&relation.primary_key, &relation.replica_identity];
        let mut indexes = indexes.into_iter().flatten();
        indexes.find_map(|index| index.columns.iter().map(|one| place(one.column)).collect())
    }

    /// The columns compared, in the publisher's order and that of the statement's parameters.
    pub fn columns(&self) -> &[LookupColumn] {
        match self {
            Self::Unique(columns) | Self::Row(columns) => columns,
            Self::Nothing => &[],
        }
    }
}

/// Generated columns of a key of the subscriber that are not published, where the publisher's
/// identity is the rest of that key. Places in the subscriber's columns.
pub(crate) fn left_out(columns: &[MappedColumn], relation: &Relation) -> Vec<usize> {
    let sent: Vec<usize> = columns
        .iter()
        .filter(|mapped| mapped.key)
        .map(|mapped| mapped.column)
        .collect();
    let indexes = [&relation.replica_identity, &relation.primary_key];
    let lacks = |index: &UniqueIndex| {
        let places = index.columns.iter().map(|indexed| indexed.column);
        let (rest, lacking): (Vec<usize>, Vec<usize>) =
            places.partition(|place| sent.contains(place));
        let published = |place: &usize| columns.iter().any(|mapped| mapped.column == *place);
        let generated = |place: &usize| relation.columns[*place].generated && !published(place);
        let is_rest = !sent.is_empty() && rest.len() == sent.len();
        (is_rest && lacking.iter().all(generated)).then_some(lacking)
    };
    let mut lacking = indexes.into_iter().flatten().filter_map(lacks);
    lacking.next().unwrap_or_default()
}

/// The index's columns among those that are sent, in the publisher's order; none if one lacks.
fn cover(index: &UniqueIndex, columns: &[MappedColumn]) -> Option<Vec<LookupColumn>> {
    let covered: Option<Vec<LookupColumn>> = index
        .columns
        .iter()
        .map(|indexed| {
            columns
                .iter()
                .position(|mapped| mapped.key && mapped.column == indexed.column)
                .map(|source| LookupColumn {
                    source,
                    column: indexed.column,
                    equality: Some(indexed.equality.clone()),
                    collation: indexed.collation.clone(),
                    nulls: Nulls::Never,
                })
        })
        .collect();
    covered.map(|mut covered| {
        covered.sort_by_key(|column| column.source);
        covered.shrink_to_fit();
        covered
    })
}

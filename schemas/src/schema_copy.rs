//! Copies of table schemas in Kafka record headers, for use when the registry has lost them.
//!
//! A header named `walbraid.schema.<fingerprint>.<n>.<count>` holds piece `n`, from 1, of a
//! schema's text. A copy counts only if its text has the fingerprint in its name, so it does not
//! matter which record or which producer delivered it.

use std::collections::HashMap;
use std::sync::Arc;

use crate::fingerprint;
use crate::table::Table;

/// The beginning of these headers' names.
pub const HEADER_PREFIX: &str = "walbraid.schema.";

/// More than the schema of 1,600 columns with the longest escaped names.
const SCHEMA_BYTES_MAX: usize = 8 << 20;

/// A [`Collector`] with this many fingerprints forgets them and starts over.
const FINGERPRINTS_MAX: usize = 40_000;

/// The headers, as name and value, that hold `schema` in pieces of at most `piece_bytes`.
pub fn headers(schema: &str, piece_bytes: usize) -> Vec<(String, Vec<u8>)> {
    let fingerprint = fingerprint::of(schema);
    let pieces = schema.as_bytes().chunks(piece_bytes.max(1));
    let count = pieces.len();
    let name = |number| format!("{HEADER_PREFIX}{fingerprint}.{number}.{count}");
    pieces
        .enumerate()
        .map(|(index, piece)| (name(index + 1), piece.to_vec()))
        .collect()
}

/// Tables by fingerprint, assembled from headers or added directly.
#[derive(Debug, Default)]
pub struct Collector {
    tables: HashMap<i64, Arc<Table>>,
    /// The copy being assembled: its fingerprint, its last piece's number, and its text so far.
    partial: (i64, usize, Vec<u8>),
}

impl Collector {
    /// The table with this fingerprint.
    pub fn get(&self, fingerprint: i64) -> Option<&Arc<Table>> {
        self.tables.get(&fingerprint)
    }

    /// Adds the table that `schema` describes, if any, under all of its fingerprints.
    pub fn add(&mut self, schema: &str) {
        if let Ok(table) = Table::from_avro(schema).map(Arc::new) {
            self.extend(table.fingerprints().map(|one| (one, Arc::clone(&table))));
        }
    }

    /// Adds the tables of another collector.
    pub fn merge(&mut self, other: Self) {
        self.extend(other.tables);
    }

    fn extend(&mut self, tables: impl IntoIterator<Item = (i64, Arc<Table>)>) {
        if self.tables.len() >= FINGERPRINTS_MAX {
            self.tables.clear();
        }
        self.tables.extend(tables);
    }

    /// Takes the next header in topic order. Unrelated and damaged headers are ignored.
    pub fn offer(&mut self, name: &str, value: &[u8]) {
        let Some((wanted, number, count)) = parse_name(name) else {
            return;
        };
        if self.tables.contains_key(&wanted) {
            return;
        }
        if number == 1 {
            self.partial = (wanted, 0, Vec::new());
        }
        let (current, last, text) = &mut self.partial;
        if (*current, *last + 1) != (wanted, number) || text.len() > SCHEMA_BYTES_MAX {
            return;
        }
        *last = number;
        text.extend_from_slice(value);
        if number == count
            && let Ok(text) = String::from_utf8(std::mem::take(text))
            && fingerprint::of(&text) == wanted
        {
            self.add(&text);
        }
    }
}

fn parse_name(name: &str) -> Option<(i64, usize, usize)> {
    let (fingerprint, rest) = name.strip_prefix(HEADER_PREFIX)?.split_once('.')?;
    let (number, count) = rest.split_once('.')?;
    Some((
        fingerprint.parse().ok()?,
        number.parse().ok()?,
        count.parse().ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::table::{Carrier, Column, Identity};

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn only_an_intact_copy_is_accepted(
            name in "\\PC{1,9}",
            piece_bytes in 1..900usize,
            damage: usize,
            noise in "walbraid\\.schema\\.[-0-2.]{0,7}",
        ) {
            let column = Column {
                name: name.clone(),
                type_name: "pg_catalog.text".to_owned(),
                type_modifier: -1,
                key: true,
                carrier: Carrier::Text,
            };
            let (schema, identity) = ("s".to_owned(), Identity::Full);
            let table = Table { schema, name, identity, columns: vec![column] };
            let intact = headers(&table.to_avro_with_defaults(), piece_bytes);
            let mut damaged = intact.clone();
            damaged[damage % intact.len()].1[0] ^= 1;
            let mut collector = Collector::default();
            damaged.iter().for_each(|(name, value)| collector.offer(name, value));
            collector.offer(&noise, noise.as_bytes());
            prop_assert!(collector.tables.is_empty());
            // A mirrored topic can repeat records.
            for (name, value) in intact.iter().flat_map(|header| [header; 2]) {
                collector.offer(name, value);
            }
            for fingerprint in table.fingerprints() {
                prop_assert_eq!(collector.get(fingerprint).map(Arc::as_ref), Some(&table));
            }
        }
    }
}

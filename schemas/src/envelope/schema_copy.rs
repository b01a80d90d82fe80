//! Copies of table schemas in Kafka record headers, for readers that no registry can serve.
//!
//! A header named `walbraid.schema.<fingerprint>.<n>.<count>` holds piece `n`, from 1, of a
//! schema's text. A copy counts only if its text has the fingerprint in its name, so it does not
//! matter which record or which producer delivered it.
//!
//! A negative schema id was never registered. It is derived from the schema's text with the table's
//! facts, which has a copy of its own.

use std::collections::HashMap;
use std::sync::Arc;

use crate::avro::fingerprint;
use crate::envelope::TableRef;
use crate::table::Table;
use crate::table::facts::TableFacts;

/// The beginning of these headers' names.
pub const HEADER_PREFIX: &str = "walbraid.schema.";

/// States that every schema in the lane has been copied after its last use.
pub const COMPLETE_HEADER: &str = "walbraid.copied";

/// More than the schema of 1,600 columns with the longest escaped names.
const SCHEMA_BYTES_MAX: usize = 8 << 20;

/// A [`Collector`] with this many fingerprints forgets them and starts over.
const FINGERPRINTS_MAX: usize = 60_000;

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

/// The id of a schema that is in no registry, from the fingerprint of its text with any facts.
pub fn derive_id(fingerprint: i64) -> i32 {
    (fingerprint as i32) | i32::MIN
}

/// Whether the producer wrote a copy with facts for this reference.
pub fn has_copied_facts(table: &TableRef) -> bool {
    table.schema_id < 0 && table.schema_id != derive_id(table.fingerprint)
}

/// The copy that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantedSchema {
    /// The table's fingerprint.
    pub fingerprint: i64,
    /// The derived id, if only the copy with those facts will do.
    pub facts_id: Option<i32>,
}

impl WantedSchema {
    /// Whether `copies` has it.
    pub fn is_in(&self, copies: &Collector) -> bool {
        let has_facts = |id| copies.find_facts(id, self.fingerprint).is_some();
        copies.get(self.fingerprint).is_some() && self.facts_id.is_none_or(has_facts)
    }
}

/// Where the part that needs a copy was read.
#[derive(Clone, Copy, Debug)]
pub struct PartPosition {
    /// The part's partition.
    pub partition: i32,
    /// Its offset in that partition.
    pub offset: i64,
}

/// Tables by fingerprint, assembled from headers or added directly.
#[derive(Debug, Default)]
pub struct Collector {
    tables: HashMap<i64, Arc<Table>>,
    /// By derived id and the table's fingerprint.
    facts: HashMap<(i32, i64), Arc<TableFacts>>,
    /// The copy being assembled: its fingerprint, its last piece's number, and its text so far.
    partial: (i64, usize, Vec<u8>),
}

impl Collector {
    /// The table with this fingerprint.
    pub fn get(&self, fingerprint: i64) -> Option<&Arc<Table>> {
        self.tables.get(&fingerprint)
    }

    /// The facts that a record refers to with this negative id and this fingerprint.
    pub fn find_facts(&self, id: i32, fingerprint: i64) -> Option<&Arc<TableFacts>> {
        self.facts.get(&(id, fingerprint))
    }

    /// Adds the table that `schema` describes, if any, under all of its fingerprints.
    pub fn add(&mut self, schema: &str) {
        let Ok(table) = Table::from_avro(schema).map(Arc::new) else {
            return;
        };
        let fingerprints = table.fingerprints();
        self.extend(fingerprints.map(|one| (one, Arc::clone(&table))));
        let own = fingerprint::of(schema);
        if !fingerprints.contains(&own)
            && let Some(facts) = table.find_facts(schema).map(Arc::new)
        {
            let id = derive_id(own);
            self.facts
                .extend(fingerprints.map(|one| ((id, one), Arc::clone(&facts))));
            // A repeat of this copy is then not parsed again.
            self.tables.insert(own, table);
        }
    }

    /// Adds the tables of another collector.
    pub fn merge(&mut self, other: Self) {
        self.extend(other.tables);
        self.facts.extend(other.facts);
    }

    fn extend(&mut self, tables: impl IntoIterator<Item = (i64, Arc<Table>)>) {
        if self.tables.len() >= FINGERPRINTS_MAX {
            self.tables.clear();
            self.facts.clear();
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

    #[test]
    fn facts_are_found_only_under_their_own_id() {
        let table = Table {
            schema: "s".to_owned(),
            name: "t".to_owned(),
            identity: Identity::Full,
            columns: Vec::new(),
        };
        let fingerprint = fingerprint::of(&table.to_avro_with_defaults());
        let write = |oid| {
            table.to_avro_with_facts(&TableFacts {
                oid,
                ..TableFacts::default()
            })
        };
        let mut scanned = Collector::default();
        for text in [table.to_avro_with_defaults(), write(1), write(2), write(1)] {
            for (name, value) in headers(&text, 50) {
                scanned.offer(&name, &value);
            }
        }
        let mut collector = Collector::default();
        collector.merge(scanned);
        for (text, is_copied, oid) in [
            (write(1), true, Some(1)),
            (write(2), true, Some(2)),
            (write(3), true, None),
            (table.to_avro_with_defaults(), false, None),
        ] {
            let schema_id = derive_id(fingerprint::of(&text));
            assert!(schema_id < 0);
            assert_eq!(
                has_copied_facts(&TableRef {
                    schema_id,
                    fingerprint
                }),
                is_copied
            );
            let found = collector.find_facts(schema_id, fingerprint);
            assert_eq!(found.map(|facts| facts.oid), oid);
            assert_eq!(collector.find_facts(schema_id, !fingerprint), None);
        }
    }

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

//! The values of the publisher's sequences, as they travel in the headers of heartbeats.
//!
//! Logical decoding does not see sequences, so the producer polls them. It sends the values that
//! have changed, and from time to time a *round* with all of them, which makes up for any header
//! that a consumer has missed. Each header is complete JSON, so headers need no reassembly.

use serde::{Deserialize, Serialize};

/// The header of a heartbeat that carries a [`SequenceBatch`].
pub const HEADER: &str = "walbraid.sequences";

/// A subquery with a row for each relation that a column owns or names in its default: `sequence`,
/// the column's `relation` and `number`, and the default's `expression`, which is NULL for an
/// owner. Join `pg_sequence` to keep only sequences. One `relation` needs only index lookups.
/// Its partitions depend on no column, so `refobjsubid` keeps them from being read.
pub const SEQUENCE_USES: &str = "(
    SELECT objid AS sequence, refobjid AS relation, refobjsubid AS number,
           NULL::pg_catalog.pg_node_tree AS expression
    FROM pg_catalog.pg_depend
    WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass
      AND deptype IN ('a', 'i') AND refobjsubid > 0
    UNION ALL
    SELECT d.refobjid, f.adrelid, f.adnum::int4, f.adbin FROM pg_catalog.pg_attrdef f
    CROSS JOIN LATERAL (
        SELECT refobjid FROM pg_catalog.pg_depend
        WHERE classid = 'pg_attrdef'::regclass AND objid = f.oid
          AND refclassid = 'pg_class'::regclass OFFSET 0) AS d)";

/// Identifies a sequence on both servers: by its owning column, or else by its name.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SequenceName {
    /// The schema of the sequence, and of the table that owns it.
    pub schema: String,
    /// The name within the schema.
    pub name: String,
    /// The table and column that own it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<(String, String)>,
}

impl SequenceName {
    /// The sequence `name` in `schema`.
    pub fn new(schema: String, name: String, owner: Option<(String, String)>) -> Self {
        Self {
            schema,
            name,
            owner,
        }
    }
}

/// The value that a sequence had on the publisher.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SequenceValue {
    /// The sequence.
    #[serde(flatten)]
    pub sequence: SequenceName,
    /// Its `last_value`.
    pub value: i64,
    /// Whether it has CYCLE, so that a lower value can be a later one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cycles: bool,
}

impl SequenceValue {
    /// The value of `sequence`.
    pub fn new(sequence: SequenceName, value: i64, cycles: bool) -> Self {
        Self {
            sequence,
            value,
            cycles,
        }
    }
}

/// The values of one poll, or the part of them that fits into one header.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SequenceBatch {
    /// Whether this batch and the next ones repeat all values.
    pub starts_round: bool,
    /// The values.
    pub values: Vec<SequenceValue>,
}

impl SequenceBatch {
    /// A batch of any size.
    pub fn new(starts_round: bool, values: Vec<SequenceValue>) -> Self {
        Self {
            starts_round,
            values,
        }
    }

    /// The header values. Each has at most `bytes_max`, unless it holds a single sequence.
    pub fn encode(&self, bytes_max: usize) -> Vec<Vec<u8>> {
        let text = serde_json::to_vec(self).expect("all keys are strings");
        if text.len() <= bytes_max || self.values.len() < 2 {
            return vec![text];
        }
        let (first, second) = self.values.split_at(self.values.len() / 2);
        let mut headers = Self::new(self.starts_round, first.to_vec()).encode(bytes_max);
        headers.extend(Self::new(false, second.to_vec()).encode(bytes_max));
        headers
    }

    /// Reads a header value; `None` if it is damaged.
    pub fn decode(header: &[u8]) -> Option<Self> {
        serde_json::from_slice(header).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(name: &str, owner: Option<(String, String)>, value: i64) -> SequenceValue {
        let sequence = SequenceName::new("shop".to_owned(), name.to_owned(), owner);
        SequenceValue::new(sequence, value, value < 0)
    }

    #[test]
    fn the_text_of_a_header_is_stable() {
        let owner = Some(("t".to_owned(), "id".to_owned()));
        let values = vec![value("t_id_seq", owner, i64::MAX), value("s", None, -1)];
        let batch = SequenceBatch::new(true, values);
        let text = concat!(
            r#"{"starts_round":true,"values":[{"schema":"shop","name":"t_id_seq","#,
            r#""owner":["t","id"],"value":9223372036854775807},"#,
            r#"{"schema":"shop","name":"s","value":-1,"cycles":true}]}"#
        );
        assert_eq!(batch.encode(1_000), [text.as_bytes()]);
        assert_eq!(SequenceBatch::decode(text.as_bytes()), Some(batch));
        assert_eq!(SequenceBatch::decode(&text.as_bytes()[..50]), None);
    }

    #[test]
    fn a_large_round_is_split_and_starts_once() {
        let values: Vec<_> = (0..100).map(|n| value(&format!("s{n}"), None, n)).collect();
        let headers = SequenceBatch::new(true, values.clone()).encode(500);
        assert!(headers.iter().all(|header| header.len() <= 500));
        let decoded = headers.iter().flat_map(|one| SequenceBatch::decode(one));
        let batches: Vec<_> = decoded.collect();
        assert!(batches[0].starts_round && batches[1..].iter().all(|one| !one.starts_round));
        assert!(batches.into_iter().flat_map(|one| one.values).eq(values));
    }
}

//! Remembers the tables whose batches failed recently.
//!
//! A failed batch reruns its whole unit row by row. The cause, such as missing rows or unique
//! values that move between rows, usually recurs. So that table is batched more carefully for a
//! while, and the other tables keep their batches.

use std::collections::HashMap;

use crate::change::failure::Failure;

/// A table's batching stays restricted for this many large units (those with `Sharing::All`).
const FALLBACK_UNITS: u32 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableFallback {
    /// A row's changes are still merged, but never into an UPDATE, so UPDATEs keep their order.
    Ordered,
    /// A row's changes are not merged. Only INSERTs are batched.
    Unfolded,
}

/// One worker's limits on batching by table OID, each with the large units left until it expires.
#[derive(Debug, Default)]
pub(in crate::worker) struct Fallbacks(HashMap<u32, (TableFallback, u32)>);

impl Fallbacks {
    /// Records a failed statement on this relation. Ignores errors that batching does not cause.
    pub(in crate::worker) fn record(&mut self, relation: u32, failure: &Failure) {
        let Failure::Batch { error, .. } = failure else {
            return;
        };
        let fallback = match error {
            Some(_) if failure.find_collision().is_none() => return,
            Some(_) if !self.0.contains_key(&relation) => TableFallback::Ordered,
            _ => TableFallback::Unfolded,
        };
        self.0.insert(relation, (fallback, FALLBACK_UNITS));
    }

    pub(super) fn get(&self, relation: u32) -> Option<TableFallback> {
        self.0.get(&relation).map(|(fallback, _)| *fallback)
    }

    pub(super) fn count_large_unit(&mut self) {
        self.0.retain(|_, (_, units)| {
            *units -= 1;
            *units > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::failure::ServerFailure;

    fn failure(sqlstate: Option<&str>) -> Failure {
        Failure::Batch {
            error: sqlstate.map(|sqlstate| ServerFailure {
                sqlstate: sqlstate.to_owned(),
                ..ServerFailure::default()
            }),
            relation: String::new(),
        }
    }

    #[test]
    fn a_fallback_fits_the_failure_and_expires() {
        let mut fallbacks = Fallbacks::default();
        let failures = [
            (1, Some("55P03")),
            (2, Some("23505")),
            (3, Some("23505")),
            (3, Some("23505")),
            (4, None),
        ];
        for (relation, sqlstate) in failures {
            fallbacks.record(relation, &failure(sqlstate));
        }
        let (ordered, unfolded) = (Some(TableFallback::Ordered), Some(TableFallback::Unfolded));
        (1..FALLBACK_UNITS).for_each(|_| fallbacks.count_large_unit());
        assert_eq!(
            [1, 2, 3, 4].map(|relation| fallbacks.get(relation)),
            [None, ordered, unfolded, unfolded]
        );
        fallbacks.count_large_unit();
        assert!(fallbacks.0.is_empty());
    }
}

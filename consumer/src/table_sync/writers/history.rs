//! Decides whether a table may have rows from before the stream wrote to it.

use std::collections::HashSet;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::marks::Mark;

/// The facts about the tables' first rows that follow from a stream's marks.
#[derive(Debug, Default)]
pub(crate) struct RowHistory {
    /// The tables that were published as a whole after the stream began.
    added: HashSet<TableName>,
    /// The tables that `setup --copy` has not filled, or not completely.
    uncopied: HashSet<TableName>,
}

impl RowHistory {
    pub(crate) fn of(marks: &[Mark]) -> Self {
        let mut history = Self::default();
        for mark in marks {
            let is_added = mark.kind() == MarkCause::Added;
            if is_added && mark.subject.is_empty() {
                history.added.insert(mark.table.clone());
            }
            if is_added || mark.withheld.is_some() {
                history.uncopied.insert(mark.table.clone());
            }
        }
        history
    }

    /// Whether the stream is known to have copied the table or found it empty, which an automatic
    /// copy requires. `filled` is the result of `filled_by`. `has_own_copy` says that
    /// `setup --copy` has run.
    pub(crate) fn is_filled_by_stream(
        &self,
        table: &TableName,
        filled: &HashSet<TableName>,
        has_own_copy: bool,
    ) -> bool {
        filled.contains(table) || has_own_copy && !self.uncopied.contains(table)
    }

    /// Whether any table can be in [`Self::list_earlier`].
    pub(super) fn has_added_tables(&self) -> bool {
        !self.added.is_empty()
    }

    /// The tables that joined the stream later, and were neither copied nor found empty. Only their
    /// rows also prevent a TRUNCATE. `setup --copy` does not affect them.
    pub(super) fn list_earlier(&self, filled: &HashSet<TableName>) -> Vec<TableName> {
        self.added.difference(filled).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_the_streams_only_if_it_is_known_to_have_filled_the_table() {
        let table = TableName::new("public", "t");
        let added = Mark::with_cause(table.clone(), MarkCause::Added, "any reason");
        let attached = added.clone().about("partition");
        let redefined = Mark::with_cause(table.clone(), MarkCause::Redefined, "any reason");
        let mut withheld = redefined.clone();
        withheld.withheld = Some("any reason".to_owned());
        // Without and with `setup --copy`.
        for (mark, expected, is_earlier) in [
            (added, [false, false], true),
            (attached, [false, false], false),
            (redefined, [false, true], false),
            (withheld, [false, false], false),
        ] {
            let history = RowHistory::of(std::slice::from_ref(&mark));
            let find = |filled: &HashSet<TableName>| {
                [false, true]
                    .map(|has_own_copy| history.is_filled_by_stream(&table, filled, has_own_copy))
            };
            assert_eq!(find(&HashSet::new()), expected, "{mark:?}");
            assert_eq!(find(&HashSet::from([table.clone()])), [true; 2]);
            let earlier = history.list_earlier(&HashSet::new());
            assert_eq!(earlier.contains(&table), is_earlier, "{mark:?}");
            assert!(
                history
                    .list_earlier(&HashSet::from([table.clone()]))
                    .is_empty()
            );
        }
    }
}

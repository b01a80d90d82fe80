//! Decides whether a table may have rows from before the stream wrote to it.

use std::collections::HashSet;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::marks::Mark;

/// Where a table's first rows came from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RowOrigin {
    /// The stream copied them, or found the table empty.
    Stream,
    /// The table joined the stream later, and was neither copied nor found empty.
    Earlier,
    /// Nothing is recorded. That prevents an automatic copy, but not a TRUNCATE.
    Unknown,
}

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

    /// `filled` is the result of `filled_by`. `has_own_copy` says that `setup --copy` has run.
    pub(crate) fn find_origin(
        &self,
        table: &TableName,
        filled: &HashSet<TableName>,
        has_own_copy: bool,
    ) -> RowOrigin {
        if filled.contains(table) || has_own_copy && !self.uncopied.contains(table) {
            RowOrigin::Stream
        } else if self.added.contains(table) {
            RowOrigin::Earlier
        } else {
            RowOrigin::Unknown
        }
    }

    /// Whether any table can have the origin [`RowOrigin::Earlier`].
    pub(super) fn has_added_tables(&self) -> bool {
        !self.added.is_empty()
    }

    /// The tables with the origin [`RowOrigin::Earlier`], which `setup --copy` does not affect.
    pub(super) fn list_earlier(&self, filled: &HashSet<TableName>) -> Vec<TableName> {
        let is_earlier =
            |table: &&TableName| self.find_origin(table, filled, false) == RowOrigin::Earlier;
        self.added.iter().filter(is_earlier).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_the_streams_only_if_it_is_known_to_have_filled_the_table() {
        use RowOrigin::{Earlier, Stream, Unknown};
        let table = TableName::new("public", "t");
        let added = Mark::with_cause(table.clone(), MarkCause::Added, "any reason");
        let attached = added.clone().about("partition");
        let redefined = Mark::with_cause(table.clone(), MarkCause::Redefined, "any reason");
        let mut withheld = redefined.clone();
        withheld.withheld = Some("any reason".to_owned());
        // Without and with `setup --copy`.
        for (mark, expected) in [
            (added, [Earlier, Earlier]),
            (attached, [Unknown, Unknown]),
            (redefined, [Unknown, Stream]),
            (withheld, [Unknown, Unknown]),
        ] {
            let history = RowHistory::of(std::slice::from_ref(&mark));
            let find = |filled: &HashSet<TableName>| {
                [false, true].map(|has_own_copy| history.find_origin(&table, filled, has_own_copy))
            };
            assert_eq!(find(&HashSet::new()), expected, "{mark:?}");
            assert_eq!(find(&HashSet::from([table.clone()])), [Stream; 2]);
            let earlier = history.list_earlier(&HashSet::new());
            assert_eq!(earlier.contains(&table), expected[0] == Earlier, "{mark:?}");
        }
    }
}

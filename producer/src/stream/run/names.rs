//! Which tables each name stood for, as long as the process lives.
//!
//! DDL does not travel: a table that is dropped and made anew keeps, on the subscriber, the rows of
//! the former one, and gets those of the new one. Nothing in the log tells of it, so it is said
//! here, once for each table: a new claim reads WAL from before, with the former tables.

use std::collections::HashMap;

use walbraid_decode::Relation;

/// Names of tables that were seen.
#[derive(Debug, Default)]
pub(crate) struct SeenTableNames {
    by_name: HashMap<(String, String), Vec<u32>>,
}

impl SeenTableNames {
    /// Notes the table of a shape. Returns true if it is new, and another one had its name before.
    pub(super) fn is_taken_over(&mut self, relation: &Relation) -> bool {
        let name = (relation.table.schema.clone(), relation.table.name.clone());
        let tables = self.by_name.entry(name).or_default();
        if tables.contains(&relation.oid) {
            return false;
        }
        tables.push(relation.oid);
        tables.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::{Identity, Table};

    use super::*;

    #[test]
    fn a_table_made_anew_under_the_name_of_another_is_noticed_once() {
        let mut names = SeenTableNames::default();
        let mut check = |name: &str, oid, shape, expected| {
            let relation = Relation {
                shape,
                oid,
                table: Table {
                    schema: "s".to_owned(),
                    name: name.to_owned(),
                    identity: Identity::Default,
                    columns: Vec::new(),
                },
            };
            assert_eq!(names.is_taken_over(&relation), expected, "{name} {oid}");
        };
        check("a", 1, 0, false);
        check("b", 2, 1, false);
        check("a", 1, 2, false);
        check("a", 3, 3, true);
        check("a", 3, 4, false);
        // The next claim begins before it was made.
        check("a", 1, 0, false);
        check("a", 3, 1, false);
        check("a", 4, 2, true);
    }
}

//! How old values are read: one statement for many rows of a table.
//!
//! Keys come as arrays of text, one for each column of the lookup, and are parsed as if they were
//! given to the column; they are compared with the lookup's own operators, so that what is found
//! is what the change will find. Each row found is answered by the place of its key, from 1 on, and
//! the asked columns as the type's own output function writes them (a cast to text would write some
//! types otherwise: booleans, networks).
//!
//! The keys pass a LIMIT that leaves out nothing, for the reason that batches have one
//! (`crate::change::batch`): each is looked up by the index, also in partitions that had few rows
//! when the statement was planned.

use std::fmt::Write;

use crate::mapping::Mapped;
use crate::sql::condition::{equal, equal_looked_up, scanned_condition};
use crate::sql::conversion::{from_text, type_without_length};
use crate::table::lookup::Lookup;
use crate::text::quote;

/// The statement that reads old values of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The text; its parameters are of type text[].
    pub sql: String,
    /// How many parameters it has.
    pub keys: usize,
    /// How many columns of text follow the key's place in a row of the answer.
    pub columns: usize,
}

/// The statement for a mapped table.
pub fn query(mapped: &Mapped) -> Query {
    let relation = mapped.relation();
    let columns = mapped.conflict().old_columns();
    let Lookup::Unique(keys) = mapped.lookup() else {
        debug_assert!(false, "old values of rows that nothing tells apart");
        return Query {
            sql: "SELECT".to_owned(),
            keys: 0,
            columns: 0,
        };
    };
    let mut sql = "SELECT k.n".to_owned();
    for &column in &columns {
        let name = quote::identifier(&relation.columns[column].name);
        let text = format!("pg_catalog.format('%s', t.{name})");
        let _ = write!(sql, ", CASE WHEN t.{name} IS NOT NULL THEN {text} END");
    }
    let (mut arrays, mut names, mut terms) = (Vec::new(), Vec::new(), Vec::new());
    let mut values = Vec::new();
    for (place, key) in keys.iter().enumerate() {
        let number = place + 1;
        let column = &relation.columns[key.column];
        let value = from_text(column, type_without_length(column), &format!("k.k{number}"));
        arrays.push(format!("pg_catalog.unnest(${number}::pg_catalog.text[])"));
        names.push(format!("k{number}, "));
        // An array of arrays would be another array.
        terms.push(match column.array_oid {
            Some(_) => equal_looked_up(mapped.column_map(), key, "t", &value),
            None => equal(mapped.column_map(), key, "t", &value),
        });
        values.push(value);
    }
    let condition = if mapped.column_map().checks_plans() {
        scanned_condition(mapped.column_map(), &values)
    } else {
        terms.join(" AND ")
    };
    let _ = write!(
        sql,
        " FROM (SELECT * FROM ROWS FROM ({}) WITH ORDINALITY AS k \
         LIMIT pg_catalog.cardinality($1)) AS k ({}n) JOIN {} AS t ON {condition}",
        arrays.join(", "),
        names.concat(),
        relation.target_sql(),
    );
    Query {
        sql,
        keys: keys.len(),
        columns: columns.len(),
    }
}

//! Finds out whether an INSERT could use the next value of a sequence, for `cutover` and `promote`.

use std::collections::HashMap;

use tokio_postgres::Client;
use tokio_postgres::types::{Oid, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::quote;

use super::catalog::{self, FedColumn};
use super::last_values;
use super::range::ValueRange;

/// The columns that are unique by themselves.
const UNIQUE_COLUMNS: &str = "
SELECT i.indrelid, a.attname FROM pg_index i
JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
WHERE i.indrelid = ANY ($1) AND i.indisunique AND i.indnkeyatts = 1 AND i.indpred IS NULL";

/// The result of an INSERT that takes a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueFit {
    Usable,
    /// A column cannot hold it.
    OutOfRange,
    /// A row has it in a unique column.
    Taken,
}

/// The columns that each sequence feeds, and whether they are unique.
pub struct SequenceUses(HashMap<Oid, Vec<(FedColumn, bool)>>);

impl SequenceUses {
    pub async fn read(client: &Client, tables: &[TableName]) -> Result<Self, Failure> {
        let columns = catalog::fed_columns(client, tables).await?;
        let relations = Vec::from_iter(columns.iter().map(|one| one.relation));
        let mut unique: HashMap<Oid, Vec<String>> = HashMap::new();
        let parameters = [(&relations as _, Type::OID_ARRAY)];
        for row in client.query_typed(UNIQUE_COLUMNS, &parameters).await? {
            let names = unique.entry(row.try_get(0)?).or_default();
            names.push(row.try_get(1)?);
        }
        let mut uses: HashMap<_, Vec<_>> = HashMap::new();
        for column in columns {
            let names = unique.get(&column.relation);
            let is_unique = names.is_some_and(|names| names.contains(&column.name));
            let entry = uses.entry(column.sequence.oid).or_default();
            entry.push((column, is_unique));
        }
        Ok(Self(uses))
    }

    fn columns(&self, sequence: Oid) -> &[(FedColumn, bool)] {
        self.0.get(&sequence).map_or(&[], Vec::as_slice)
    }

    /// Whether the sequence's values appear unchanged in a column.
    pub fn feeds_column(&self, sequence: Oid) -> bool {
        self.0.contains_key(&sequence)
    }

    /// Tests `value` against all columns of the sequence.
    pub async fn test_value(
        &self,
        client: &Client,
        sequence: Oid,
        value: i64,
    ) -> Result<ValueFit, Failure> {
        for (column, is_unique) in self.columns(sequence) {
            if !column.range.contains(value) {
                return Ok(ValueFit::OutOfRange);
            }
            let table = quote::qualified(&column.table.schema, &column.table.name);
            let name = quote::identifier(&column.name);
            let select = format!("SELECT FROM {table} WHERE {name} = {value} LIMIT 1");
            if *is_unique && !client.query_typed(&select, &[]).await?.is_empty() {
                return Ok(ValueFit::Taken);
            }
        }
        Ok(ValueFit::Usable)
    }

    /// The farthest value of the rows in that part of the range which holds `value`.
    pub async fn find_last_row(
        &self,
        client: &Client,
        sequence: Oid,
        value: i64,
    ) -> Result<i64, Failure> {
        let mut last = value;
        for (column, _) in self.columns(sequence) {
            let part = column.range.precondition(value);
            for found in last_values(client, column).await? {
                if column.range.precondition(found) == part && column.sequence.is_later(found, last)
                {
                    last = found;
                }
            }
        }
        Ok(last)
    }
}

/// Whether a sequence with this START, INCREMENT and limits was left at `own` by an earlier pass
/// through its range, if the publisher's is at `published`.
pub fn is_from_earlier_pass(
    (start, increment, limits): (i64, i64, (i64, i64)),
    own: i64,
    published: i64,
) -> bool {
    let from = ValueRange::new(start, increment, limits).earlier_pass(published);
    from.is_some_and(|from| {
        (i128::from(own) - i128::from(from)) * i128::from(increment.signum()) >= 0
    })
}

//! Finds out whether an INSERT could use the next value of a sequence, for `cutover` and `promote`.

use std::collections::{HashMap, HashSet};

use tokio_postgres::Client;
use tokio_postgres::types::{Oid, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;

use super::catalog::{self, FedColumn};
use super::last_values;
use super::partitions::lacks_partition;

/// The columns that are unique by themselves.
const UNIQUE_COLUMNS: &str = "
SELECT i.indrelid, a.attname FROM pg_index i
JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
WHERE i.indrelid = ANY ($1) AND i.indisunique AND i.indnkeyatts = 1 AND i.indpred IS NULL";

/// The CHECK constraints on one column and those of its domains, as queries with the parameter
/// `$1`. The argument of a domain's output function has the base type.
const COLUMN_CHECKS: &str = "
WITH RECURSIVE domains (oid, ancestor) AS (
    SELECT oid, oid FROM pg_type WHERE typtype = 'd'
    UNION ALL
    SELECT d.oid, y.typbasetype FROM domains d
    JOIN pg_type y ON y.oid = d.ancestor AND y.typtype = 'd'
), checks (relation, number, variable, test) AS (
    SELECT conrelid, conkey[1], NULL::text, pg_get_expr(conbin, conrelid) FROM pg_constraint
    WHERE conrelid = ANY ($1) AND contype = 'c' AND cardinality(conkey) = 1
    UNION ALL
    SELECT a.attrelid, a.attnum, 'value', pg_get_expr(k.conbin, 0) FROM pg_attribute a
    JOIN domains d ON d.oid = a.atttypid
    JOIN pg_constraint k ON k.contypid = d.ancestor AND k.contype = 'c'
    WHERE a.attrelid = ANY ($1))
SELECT a.attrelid, a.attname,
       format('SELECT FROM (SELECT $1::%s AS %I) t WHERE NOT (%s)',
              format_type(p.proargtypes[0], NULL), coalesce(k.variable, a.attname::text), k.test)
FROM checks k JOIN pg_attribute a ON a.attrelid = k.relation AND a.attnum = k.number
JOIN pg_type y ON y.oid = a.atttypid JOIN pg_proc p ON p.oid = y.typoutput";

/// The result of an INSERT that takes a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueFit {
    Usable,
    /// A column's type or CHECK constraint refuses it.
    OutOfRange,
    /// A row has it in a unique column.
    Taken,
}

/// A column that a sequence feeds, with its constraints.
struct ColumnUse {
    column: FedColumn,
    is_unique: bool,
    /// Queries that return a row for a value that a constraint refuses.
    checks: Vec<String>,
}

/// The columns that each sequence feeds.
pub struct SequenceUses(HashMap<Oid, Vec<ColumnUse>>);

impl SequenceUses {
    pub async fn read(client: &Client, tables: &[TableName]) -> Result<Self, Failure> {
        let columns = catalog::fed_columns(client, tables).await?;
        let relations = Vec::from_iter(columns.iter().map(|one| one.relation));
        let parameters = [(&relations as _, Type::OID_ARRAY)];
        let mut unique: HashSet<(Oid, String)> = HashSet::new();
        for row in client.query_typed(UNIQUE_COLUMNS, &parameters).await? {
            unique.insert((row.try_get(0)?, row.try_get(1)?));
        }
        let mut checks: HashMap<(Oid, String), Vec<String>> = HashMap::new();
        for row in client.query_typed(COLUMN_CHECKS, &parameters).await? {
            let entry = checks.entry((row.try_get(0)?, row.try_get(1)?));
            entry.or_default().push(row.try_get(2)?);
        }
        let mut uses: HashMap<_, Vec<_>> = HashMap::new();
        for column in columns {
            let key = (column.relation, column.name.clone());
            uses.entry(column.sequence.oid)
                .or_default()
                .push(ColumnUse {
                    is_unique: unique.contains(&key),
                    checks: checks.get(&key).cloned().unwrap_or_default(),
                    column,
                });
        }
        Ok(Self(uses))
    }

    fn columns(&self, sequence: Oid) -> &[ColumnUse] {
        self.0.get(&sequence).map_or(&[], Vec::as_slice)
    }

    /// Whether the sequence's values appear unchanged in a column.
    pub fn feeds_column(&self, sequence: Oid) -> bool {
        self.0.contains_key(&sequence)
    }

    /// Whether the types and the CHECK constraints of the sequence's columns allow `value`.
    pub async fn allows_value(
        &self,
        client: &Client,
        sequence: Oid,
        value: i64,
    ) -> Result<bool, Failure> {
        for ColumnUse { column, checks, .. } in self.columns(sequence) {
            if !column.range.contains(value) {
                return Ok(false);
            }
            for check in checks {
                let refused = client.query_typed(check, &[(&value, Type::INT8)]).await?;
                if !refused.is_empty() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Whether a table is partitioned by ranges of the sequence's values, and none has `next`.
    pub async fn passes_partitions(
        &self,
        client: &Client,
        sequence: Oid,
        next: i64,
    ) -> Result<bool, Failure> {
        let columns = self.columns(sequence).iter();
        let parents: HashSet<Oid> = columns.filter_map(|one| one.column.range_parent).collect();
        for parent in parents {
            if lacks_partition(client, parent, next).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tests `value` against all columns of the sequence.
    pub async fn test_value(
        &self,
        client: &Client,
        sequence: Oid,
        value: i64,
    ) -> Result<ValueFit, Failure> {
        if !self.allows_value(client, sequence, value).await? {
            return Ok(ValueFit::OutOfRange);
        }
        for ColumnUse {
            column, is_unique, ..
        } in self.columns(sequence)
        {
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
        for ColumnUse { column, .. } in self.columns(sequence) {
            let part = column.range.precondition(value);
            for found in last_values(client, column).await? {
                if column.range.precondition(found) == part
                    && column.sequence.definition.is_later(found, last)
                {
                    last = found;
                }
            }
        }
        Ok(last)
    }
}

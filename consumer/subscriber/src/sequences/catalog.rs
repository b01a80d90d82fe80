//! Finds the subscriber's sequences: those that feed a table, and those that a poll names.
//!
//! The queries lock no table, so they cannot wait for a transaction that is being applied. Their
//! joins are written in the order of index lookups, which the mapper's session requires.

use std::sync::{Arc, LazyLock};

use tokio_postgres::types::{Oid, Type};
use tokio_postgres::{Client, Error, Row, ToStatement};
use walbraid_reader::error::Failure;
use walbraid_schemas::envelope::sequences::{SEQUENCE_USES, SequenceName};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;

use super::definition::SequenceDefinition;
use super::range::ValueRange;
use crate::database::catalog::Session;

/// Selects what [`LocalSequence`] holds for `found.sequence`.
macro_rules! describe {
    ($columns:literal, $from:literal, $rest:literal) => {
        concat!(
            "SELECT q.oid, m.nspname, q.relname, s.seqstart, s.seqincrement, s.seqmin, s.seqmax,
                    s.seqcycle, current_user AS role,
                    has_sequence_privilege(q.oid, 'UPDATE')
                    AND has_sequence_privilege(q.oid, 'SELECT, USAGE') AS is_writable, ",
            $columns,
            $from,
            " JOIN pg_sequence s ON s.seqrelid = found.sequence
              JOIN pg_class q ON q.oid = s.seqrelid
              JOIN pg_namespace m ON m.oid = q.relnamespace AND m.nspname <> 'walbraid' ",
            $rest
        )
    };
}

/// The columns of numbers that own a sequence or name it in their default. A domain has the output
/// function of its base type, however deeply it is nested. Rows are usually inserted through a
/// partition's root, so the root's columns count too; `attrelid` is the table or its root.
///
/// `found.is_plain` holds if the default is a plain `nextval`, or if the column owns the sequence
/// and has no default, as an identity does.
///
/// The schema is a subquery, because a join could first read all tables of that name.
const NUMBERED_COLUMNS: &str = describe!(
    "w.number, a.attrelid, a.attname, y.typlen, c.oid AS relation,
     (SELECT p.partrelid FROM pg_partition_ancestors(c.oid) r
      JOIN pg_partitioned_table p ON p.partrelid = r.relid AND p.partstrat = 'r'
      JOIN pg_attribute k ON k.attrelid = p.partrelid AND k.attname = a.attname
      WHERE k.attnum = ANY (p.partattrs)
      ORDER BY p.partrelid = pg_partition_root(c.oid) DESC LIMIT 1) AS range_parent",
    r"
FROM {tables} AS w (schema, name, number)
JOIN pg_class c ON c.relname = w.name::name AND c.relkind IN ('r', 'p')
 AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = w.schema::name)
CROSS JOIN LATERAL (SELECT c.oid UNION SELECT pg_partition_root(c.oid)::oid) AS t (oid)
CROSS JOIN LATERAL (
    SELECT sequence, number, bool_or(CASE
        WHEN expression IS NULL THEN
            NOT EXISTS (SELECT FROM pg_attrdef WHERE adrelid = t.oid AND adnum = u.number)
        WHEN strpos(expression::text, '{VAR ') = 0 THEN pg_get_expr(expression, 0)
            ~ '^[(]*nextval[(]''([^'']|'''')*''::regclass[)]([)]::[^()]+)*$' END)
    FROM {uses} u WHERE relation = t.oid GROUP BY 1, 2
) AS found (sequence, number, is_plain)
JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = found.number
JOIN pg_type y ON y.oid = a.atttypid AND y.typoutput
     IN ('int2out'::regproc, 'int4out'::regproc, 'int8out'::regproc, 'numeric_out'::regproc)",
    ""
);

/// The columns that a sequence feeds. A computed default says nothing about the sequence.
const FED_COLUMNS: &str = "{columns} WHERE found.is_plain AND NOT s.seqcycle ORDER BY q.oid";

/// The [`FED_COLUMNS`] of table `$2` in schema `$1`.
static FED_COLUMNS_OF_TABLE: LazyLock<String> =
    LazyLock::new(|| write_query(FED_COLUMNS, "(SELECT $1::text, $2::text, 1::int8)"));

/// As in `cutover`, the owning column decides before the name does.
const NAMED: &str = describe!(
    "w.number",
    "
FROM ROWS FROM (unnest($1::text[]), unnest($2::text[]), unnest($3::text[]), unnest($4::text[]))
     WITH ORDINALITY AS w (schema, name, owner_table, owner_column, number)
JOIN pg_namespace n ON n.nspname = w.schema::name
CROSS JOIN LATERAL (SELECT coalesce(
    (SELECT o.oid FROM pg_class t
     JOIN pg_attribute a ON a.attrelid = t.oid AND a.attname = w.owner_column::name
     JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid
      AND d.refobjsubid = a.attnum AND d.classid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
     JOIN pg_class o ON o.oid = d.objid AND o.relkind = 'S'
     WHERE t.relname = w.owner_table::name AND t.relnamespace = n.oid
     ORDER BY o.relname <> w.name::name LIMIT 1),
    (SELECT oid FROM pg_class WHERE relname = w.name::name AND relnamespace = n.oid)) OFFSET 0
) AS found (sequence)",
    ""
);

/// The tables that use a sequence which this transaction has created or altered, or has named in a
/// default. Its locks tell its work from that of other sessions.
const MIGRATED_TABLES: &str = "
WITH own AS MATERIALIZED (
    SELECT relation FROM pg_locks
    WHERE pid = pg_backend_pid() AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
SELECT nspname, relname FROM pg_class, LATERAL (
    SELECT nspname FROM pg_namespace WHERE oid = relnamespace OFFSET 0) n
WHERE oid = ANY (ARRAY(
    SELECT users.oid FROM own, LATERAL (
        SELECT FROM pg_sequence WHERE seqrelid = relation OFFSET 0) s, LATERAL (
        SELECT refobjid FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND objid = relation AND deptype IN ('a', 'i')
        UNION ALL SELECT (SELECT adrelid FROM pg_attrdef WHERE oid = objid) FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = relation
          AND classid = 'pg_attrdef'::regclass OFFSET 0) users (oid)
    UNION SELECT relation FROM own, LATERAL (
        SELECT oid FROM pg_attrdef
        WHERE adrelid = relation AND walbraid.is_own_write(xmin) OFFSET 0) f, LATERAL (
        SELECT refobjid FROM pg_depend
        WHERE classid = 'pg_attrdef'::regclass AND objid = f.oid OFFSET 0) d, LATERAL (
        SELECT FROM pg_sequence WHERE seqrelid = refobjid OFFSET 0) s))
  AND relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE')";

/// A text that changes when a sequence or a default is created, altered or dropped, and the number
/// of rows that were read for it.
pub const VERSION: &str = "
SELECT concat(sum(hashtext(xmin::text)), ' ', count(*)), count(*)
FROM (SELECT xmin FROM pg_sequence UNION ALL SELECT xmin FROM pg_attrdef) versions";

/// A sequence on the subscriber.
#[derive(Debug, PartialEq)]
pub struct LocalSequence {
    pub oid: Oid,
    /// Its qualified name, for messages.
    pub name: String,
    /// The statement that would let the role set it; `None` if it can.
    pub(crate) missing_grant: Option<String>,
    pub(super) definition: SequenceDefinition,
}

impl LocalSequence {
    fn from_row(row: &Row) -> Result<Self, Error> {
        let (schema, name) = (row.try_get("nspname")?, row.try_get("relname")?);
        let grant = format!(
            "GRANT SELECT, UPDATE ON SEQUENCE {} TO {};",
            quote::qualified(schema, name),
            quote::identifier(row.try_get("role")?)
        );
        let is_writable: Option<bool> = row.try_get("is_writable")?;
        Ok(Self {
            oid: row.try_get("oid")?,
            name: quote::readable(schema, name),
            missing_grant: (is_writable != Some(true)).then_some(grant),
            definition: SequenceDefinition::from_row(row)?,
        })
    }
}

/// A column whose values come from a sequence that does not cycle.
#[derive(Debug)]
pub(crate) struct FedColumn {
    pub(super) table: TableName,
    pub(super) relation: Oid,
    pub(super) name: String,
    pub(crate) sequence: Arc<LocalSequence>,
    pub(super) range: ValueRange,
    /// The table or ancestor that is partitioned by ranges of this column.
    pub(super) range_parent: Option<Oid>,
}

impl FedColumn {
    fn from_row(row: &Row, table: &TableName) -> Result<Self, Error> {
        Ok(Self {
            table: table.clone(),
            relation: row.try_get("relation")?,
            name: row.try_get("attname")?,
            range: read_column_definition(row)?.range(),
            range_parent: row.try_get("range_parent")?,
            sequence: Arc::new(LocalSequence::from_row(row)?),
        })
    }
}

/// Replaces `{columns}` with the [`NUMBERED_COLUMNS`] of the tables that the SQL `tables` lists.
fn write_query(query: &str, tables: &str) -> String {
    let columns = NUMBERED_COLUMNS.replace("{uses}", SEQUENCE_USES);
    query.replace("{columns}", &columns.replace("{tables}", tables))
}

/// Runs `query`, in which `{columns}` stands for the [`NUMBERED_COLUMNS`] of `tables`.
pub(crate) async fn query_columns(
    client: &Client,
    query: &str,
    tables: &[TableName],
) -> Result<Vec<Row>, Error> {
    let (schemas, names): (Vec<_>, Vec<_>) =
        tables.iter().map(|one| (&one.schema, &one.name)).unzip();
    let parameters = [&schemas, &names].map(|list| (list as _, Type::TEXT_ARRAY));
    let select = write_query(query, "ROWS FROM (unnest($1), unnest($2)) WITH ORDINALITY");
    client.query_typed(&select, &parameters).await
}

/// The sequence in a row of [`query_columns`], with limits that also fit the column.
pub(crate) fn read_column_definition(row: &Row) -> Result<SequenceDefinition, Error> {
    Ok(SequenceDefinition::from_row(row)?.fit_to_column(row.try_get("typlen")?))
}

/// The columns of `tables` that a sequence feeds, ordered by the sequence's OID.
pub(crate) async fn fed_columns(
    client: &Client,
    tables: &[TableName],
) -> Result<Vec<FedColumn>, Error> {
    let column = |row: &Row| FedColumn::from_row(row, &tables[place(row)?]);
    let rows = query_columns(client, FED_COLUMNS, tables).await?;
    rows.iter().map(column).collect()
}

/// Like [`fed_columns`], with a list for each table. The statement stays prepared, because planning
/// it takes longer than running it.
pub(super) async fn look_up_fed_columns(
    session: &Session,
    tables: &[TableName],
) -> Result<Vec<Vec<FedColumn>>, Failure> {
    let found = session
        .query_named(FED_COLUMNS_OF_TABLE.as_str(), tables)
        .await?;
    let mut lists = Vec::new();
    for (table, rows) in tables.iter().zip(found) {
        let columns = rows.iter().map(|row| FedColumn::from_row(row, table));
        lists.push(columns.collect::<Result<Vec<_>, Error>>()?);
    }
    Ok(lists)
}

/// The tables whose sequences the open transaction may have put behind their rows.
pub(super) async fn migrated_tables(client: &Client) -> Result<Vec<TableName>, Error> {
    let name = |row: &Row| {
        let (schema, name): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        Ok(TableName::new(schema, name))
    };
    let rows = client.query_typed(MIGRATED_TABLES, &[]).await?;
    rows.iter().map(name).collect()
}

/// The subscriber's counterpart of each of the publisher's sequences, if it has one.
pub(crate) async fn find(
    client: &Client,
    sequences: &[&SequenceName],
) -> Result<Vec<Option<Arc<LocalSequence>>>, Error> {
    find_with(client, NAMED, sequences).await
}

/// Like [`find`]. The statement stays prepared, because a running stream needs it every second.
pub(super) async fn look_up(
    session: &Session,
    sequences: &[&SequenceName],
) -> Result<Vec<Option<Arc<LocalSequence>>>, Failure> {
    let statement = session.statement(NAMED).await?;
    Ok(find_with(session, &statement, sequences).await?)
}

async fn find_with(
    client: &Client,
    statement: &(impl ToStatement + Sync + ?Sized),
    sequences: &[&SequenceName],
) -> Result<Vec<Option<Arc<LocalSequence>>>, Error> {
    let mut lists: [Vec<Option<&String>>; 4] = Default::default();
    for sequence in sequences {
        let (table, column) = sequence.owner.as_ref().map(|(a, b)| (a, b)).unzip();
        let items = [Some(&sequence.schema), Some(&sequence.name), table, column];
        for (list, item) in lists.iter_mut().zip(items) {
            list.push(item);
        }
    }
    let parameters = lists.each_ref().map(|list| list as _);
    let mut found = vec![None; sequences.len()];
    for row in client.query(statement, &parameters).await? {
        found[place(&row)?] = Some(Arc::new(LocalSequence::from_row(&row)?));
    }
    Ok(found)
}

/// The index of the input that a row belongs to.
fn place(row: &Row) -> Result<usize, Error> {
    Ok(row.try_get::<_, i64>("number")? as usize - 1)
}

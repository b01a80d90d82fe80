//! What the subscriber's catalogue says of a table: SQL in, `apply::relation::Relation` out.
//!
//! Read once for each shape of a table, and read again when a statement failed in a way that a
//! changed table explains (`resolve` keeps what is read): an error is a fact only under the table
//! as it is.
//!
//! Equality operators are looked up as the server's own type cache does: the default btree operator
//! class of the type (of the type below a domain; of a type it is binary-coercible to), else hash;
//! none where a component of the type (element, attribute, subtype) has none, because the operator
//! would only fail later, row by row.
//!
//! No query here may lock a table of the user's. A worker that truncates one holds it until its
//! transaction has ended, which may wait for just this: what a later part of it says of another.

mod constant_labels;
mod fingerprint;
pub(crate) mod former_labels;
mod fragments;
mod invalidation;
pub(crate) mod key_plans;
mod keys;
mod keys_sql;
pub(crate) mod leaves;
mod object_references;
mod readers;
mod session;
mod truncation;
pub(crate) mod value_types;
mod versions;
mod versions_sql;

use std::collections::HashMap;
use std::sync::LazyLock;

use futures_util::future::{try_join, try_join_all, try_join3, try_join4};
use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_apply::table::keys::Keys;
use walbraid_apply::table::relation::{
    Column, Hindrances, IdentityColumn, IndexColumn, Operator, Relation, RelationKind, Triggers,
    UniqueIndex,
};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;

use self::fragments::{lookup, referencing, tree};

pub use constant_labels::LabelResolver;
pub use fingerprint::fingerprints;
pub use object_references::find_mapped_reference;
pub use readers::ReaderState;
pub use session::Session;
pub use truncation::TruncateScope;
pub use versions::{RelationVersion, confirm_versions, find_version, find_versions, read_versions};

/// Partitions of a table whose statements may be planned for all of them at once.
const PARTITIONS_AT_ONCE_MAX: i32 = 64;

/// The oid of bytea.
const BYTEA_OID: Oid = 17;

/// Reads a table and what its conflict keys rest on; `None` when there is no relation of that name.
pub async fn read_with_keys(
    session: &Session,
    schema: &str,
    name: &str,
) -> Result<Option<Relation>, Failure> {
    let Some(mut relation) = read(session, schema, name).await? else {
        return Ok(None);
    };
    add_keys(session, &mut relation).await?;
    Ok(Some(relation))
}

/// Completes the result of [`read`] with what its conflict keys rest on.
pub async fn add_keys(session: &Session, relation: &mut Relation) -> Result<(), Failure> {
    let referencing = keys::read_referencing(session, relation.oid);
    let rows = add_row_keys(session, vec![(&mut *relation, true)]);
    let (truncates, ()) = try_join(referencing, rows).await?;
    relation.keys.truncates = truncates;
    Ok(())
}

/// Like [`add_keys`], without the [`TruncateScope`]. Each relation comes with whether it may have
/// firing foreign keys. Only then are those read, which can mean all partitions of both tables.
pub async fn add_row_keys(
    session: &Session,
    relations: Vec<(&mut Relation, bool)>,
) -> Result<(), Failure> {
    let oids = Vec::from_iter(relations.iter().map(|(relation, _)| relation.oid));
    let found = keys::KeyRows::read(session, &oids).await?;
    for (place, (relation, has_firing_keys)) in relations.into_iter().enumerate() {
        let keys = keys::read(session, relation, (&found, place), has_firing_keys).await?;
        let Keys { calls, acts_on, .. } = std::mem::take(&mut relation.keys);
        relation.keys = Keys {
            calls,
            acts_on,
            ..keys
        };
    }
    Ok(())
}

/// Has the server plan the queries that every table needs, by running them for no table.
pub async fn prepare_queries(session: &Session) -> Result<(), Failure> {
    let prepared = try_join4(
        try_join(find_versions(session, &[]), confirm_versions(session, &[])),
        session.query_named(CLASS, &[]),
        DefinitionRows::read(session, &[]),
        keys::KeyRows::read(session, &[]),
    );
    prepared.await.map(drop)
}

/// Reads a table without its conflict keys, which nobody needs where one worker applies, but for
/// the functions that its expressions call; `None` when there is no relation of that name.
pub async fn read(
    session: &Session,
    schema: &str,
    name: &str,
) -> Result<Option<Relation>, Failure> {
    let Some(mut relation) = read_for_rows(session, schema, name).await? else {
        return Ok(None);
    };
    relation.wholes = truncation::read_wholes(session, &relation).await?;
    Ok(Some(relation))
}

/// Like [`read`], without the [`TruncateScope`]. It does not look at a partition's siblings.
pub async fn read_for_rows(
    session: &Session,
    schema: &str,
    name: &str,
) -> Result<Option<Relation>, Failure> {
    let tables = [TableName::new(schema, name)];
    Ok(Box::pin(read_all_for_rows(session, &tables))
        .await?
        .pop()
        .flatten())
}

/// Like [`read_for_rows`] for each of `tables`, which share the statements.
pub async fn read_all_for_rows(
    session: &Session,
    tables: &[TableName],
) -> Result<Vec<Option<Relation>>, Failure> {
    let classes = session.query_named(CLASS, tables).await?;
    let mut oids: Vec<Oid> = Vec::new();
    for class in classes.iter().flatten() {
        oids.push(class.try_get("oid")?);
    }
    let found = &DefinitionRows::read(session, &oids).await?;
    let mut relations = Vec::new();
    for (table, class) in tables.iter().zip(&classes) {
        relations.push(async move {
            match class.first() {
                Some(class) => build_relation(session, table, class, found).await.map(Some),
                None => Ok(None),
            }
        });
    }
    try_join_all(relations).await
}

type RowsByRelation = HashMap<Oid, Vec<Row>>;

/// The rows that describe some relations. Each map has an entry for each relation.
struct DefinitionRows {
    columns: RowsByRelation,
    indexes: RowsByRelation,
    calls: RowsByRelation,
}

impl DefinitionRows {
    async fn read(session: &Session, oids: &[Oid]) -> Result<Self, Failure> {
        // Concurrent queries share their round trips.
        let (columns, indexes, calls) = try_join3(
            read_columns(session, oids),
            read_rows(session, INDEXES, oids),
            read_rows(session, keys_sql::CALLS, oids),
        )
        .await?;
        Ok(Self {
            columns,
            indexes,
            calls,
        })
    }
}

async fn read_rows(
    session: &Session,
    query: &'static str,
    oids: &[Oid],
) -> Result<RowsByRelation, Failure> {
    let rows = session.query_each(query, oids).await?;
    Ok(oids.iter().copied().zip(rows).collect())
}

/// Most of the work is for the columns' types, so it is done once for all relations.
async fn read_columns(session: &Session, oids: &[Oid]) -> Result<RowsByRelation, Failure> {
    static OF_ALL: LazyLock<String> = LazyLock::new(|| COLUMNS.replace("$1", "ANY ($1)"));
    if !session.is_for_lookups {
        return read_rows(session, COLUMNS, oids).await;
    }
    let mut columns = RowsByRelation::from_iter(oids.iter().map(|oid| (*oid, Vec::new())));
    for row in session.query(OF_ALL.as_str(), &[&oids]).await? {
        let oid: Oid = row.try_get("attrelid")?;
        columns.entry(oid).or_default().push(row);
    }
    Ok(columns)
}

async fn build_relation(
    session: &Session,
    table: &TableName,
    class: &Row,
    found: &DefinitionRows,
) -> Result<Relation, Failure> {
    let oid: Oid = class.try_get("oid")?;
    let kind = match char_of(class, "kind")? {
        'r' if class.try_get("has_children")? => RelationKind::Table,
        'r' => RelationKind::Childless,
        'p' => RelationKind::Partitioned,
        other => RelationKind::Other(other),
    };
    let rows = &found.columns[&oid];
    let mut columns = Vec::with_capacity(rows.len());
    let mut numbers = HashMap::with_capacity(rows.len());
    for row in rows {
        numbers.insert(row.try_get::<_, i16>("attnum")?, columns.len());
        columns.push(column(row)?);
    }
    let mut primary_key = None;
    let (mut replica_identity, mut spare_key) = (None, None);
    for row in &found.indexes[&oid] {
        let Some(index) = index(row, &numbers)? else {
            continue;
        };
        if row.try_get("indisprimary")? {
            primary_key = Some(index.clone());
        }
        if row.try_get("indisreplident")? {
            replica_identity = Some(index);
        } else {
            spare_key.get_or_insert(index);
        }
    }
    let replica_identity = replica_identity.or(spare_key.filter(|_| primary_key.is_none()));
    let calls = keys::calls(&found.calls[&oid], &columns)?;
    let trigger = class.try_get("fires")?;
    let mut acts_on: Vec<Oid> = Vec::new();
    let mut deferred = false;
    if trigger {
        for row in session.query(ACTS_ON, &[&oid]).await? {
            acts_on.push(row.try_get(0)?);
        }
        let found = session.query_one(DEFERRED, &[&oid, &acts_on]).await?;
        deferred = found.try_get(0)?;
    }
    Ok(Relation {
        oid,
        schema: table.schema.clone(),
        name: table.name.clone(),
        kind,
        columns,
        primary_key,
        replica_identity,
        wholes: Vec::new(),
        triggers: Triggers {
            before_insert: class.try_get("before_insert")?,
            before_update: class.try_get("before_update")?,
            before_delete: class.try_get("before_delete")?,
            deferred,
            follows: class.try_get("follows")?,
        },
        rule: class.try_get("rule")?,
        hindrances: Hindrances {
            trigger,
            row_security: class.try_get("row_security")?,
            foreign_partition: class.try_get("foreign_partition")?,
            several_unique: class.try_get("several_unique")?,
            is_partition: class.try_get("is_partition")?,
            many_partitions: class.try_get::<_, i32>("partitions")? > PARTITIONS_AT_ONCE_MAX,
        },
        keys: Keys {
            calls,
            acts_on,
            ..Keys::default()
        },
    })
}

fn char_of(row: &Row, column: &str) -> Result<char, Failure> {
    Ok(row
        .try_get::<_, &str>(column)?
        .chars()
        .next()
        .unwrap_or('?'))
}

fn column(row: &Row) -> Result<Column, Failure> {
    let identity = match row.try_get::<_, &str>("identity")? {
        "a" => IdentityColumn::Always,
        "d" => IdentityColumn::ByDefault,
        _ => IdentityColumn::No,
    };
    let equality = match row.try_get::<_, Option<String>>("operator")? {
        Some(name) => Some(Operator {
            schema: row.try_get("operator_schema")?,
            name,
        }),
        None => None,
    };
    Ok(Column {
        name: row.try_get("attname")?,
        type_oid: row.try_get("atttypid")?,
        type_sql: row.try_get("type_sql")?,
        type_modifier: row.try_get("atttypmod")?,
        not_null: row.try_get("attnotnull")?,
        has_default: row.try_get("has_default")?,
        generated: row.try_get("generated")?,
        identity,
        bytea: row.try_get::<_, Oid>("base")? == BYTEA_OID,
        operand_sql: row.try_get("operand_sql")?,
        equality,
        domain: row.try_get("is_domain")?,
        indexed: row.try_get("indexed")?,
        array_oid: row.try_get("array_oid")?,
        collation: row.try_get("collation")?,
    })
}

/// An index whose columns all stand and all have an equality, or nothing.
fn index(row: &Row, numbers: &HashMap<i16, usize>) -> Result<Option<UniqueIndex>, Failure> {
    let keys: Vec<i16> = row.try_get("keys")?;
    let schemas: Vec<Option<String>> = row.try_get("operator_schemas")?;
    let names: Vec<Option<String>> = row.try_get("operators")?;
    let collations: Vec<Option<String>> = row.try_get("collations")?;
    let mut columns = Vec::with_capacity(keys.len());
    let operators = schemas.into_iter().zip(names);
    for ((key, (schema, name)), collation) in keys.iter().zip(operators).zip(collations) {
        let (Some(&column), Some(schema), Some(name)) = (numbers.get(key), schema, name) else {
            return Ok(None);
        };
        columns.push(IndexColumn {
            column,
            equality: Operator { schema, name },
            collation,
        });
    }
    Ok((!columns.is_empty()).then_some(UniqueIndex { columns }))
}

/// Trigger bits: 1 = FOR EACH ROW, 2 = BEFORE, 4 = INSERT, 8 = DELETE, 16 = UPDATE; enabled R or A
/// fires in replica mode.
const CLASS: &str = concat!(
    "
SELECT c.oid, c.relkind::text AS kind, c.relhassubclass AS has_children,
       c.relispartition AS is_partition, pg_catalog.row_security_active(c.oid) AS row_security,
       (SELECT r.rulename::text FROM pg_catalog.pg_rewrite r
        WHERE r.ev_class = c.oid AND r.ev_enabled IN ('R', 'A') AND r.ev_type <> '1'
        ORDER BY r.rulename LIMIT 1) AS rule,
       EXISTS (SELECT FROM pg_catalog.pg_trigger t
               WHERE t.tgrelid = ANY (tree.oids) AND t.tgenabled IN ('R', 'A')
                 AND NOT pg_catalog.starts_with(t.tgname, 'walbraid_track_')) AS fires,
       EXISTS (SELECT FROM pg_catalog.pg_trigger t
               WHERE t.tgrelid = ANY (tree.oids) AND NOT t.tgisinternal
                 AND t.tgenabled IN ('R', 'A') AND t.tgtype & 7 = 7) AS before_insert,
       EXISTS (SELECT FROM pg_catalog.pg_trigger t
               WHERE t.tgrelid = ANY (tree.oids)
                 AND t.tgenabled IN ('R', 'A') AND t.tgtype & 19 = 19) AS before_update,
       EXISTS (SELECT FROM pg_catalog.pg_trigger t
               WHERE t.tgrelid = ANY (tree.oids)
                 AND t.tgenabled IN ('R', 'A') AND t.tgtype & 11 = 11) AS before_delete,
       EXISTS (SELECT FROM pg_catalog.pg_class f
               WHERE f.oid = ANY (tree.oids) AND f.relkind = 'f') AS foreign_partition,
       (SELECT count(*) > 1 FROM pg_catalog.pg_index x
        WHERE x.indrelid = ANY (tree.oids) AND (x.indisunique OR x.indisexclusion)
          AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits i
                          WHERE i.inhrelid = x.indexrelid
                            AND x.indrelid <> c.oid)) AS several_unique,
       pg_catalog.cardinality(tree.oids) - 1 AS partitions,
       EXISTS (SELECT FROM pg_catalog.pg_constraint k
               JOIN pg_catalog.pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.confrelid
                   AND t.tgenabled IN ('R', 'A')
               WHERE k.contype = 'f'
                 AND (k.confdeltype IN ('n', 'd') OR k.confupdtype IN ('c', 'n', 'd'))
                 AND k.conrelid = ANY (tree.oids || ARRAY (
                     SELECT relid::pg_catalog.oid FROM pg_catalog.pg_partition_ancestors(c.oid))))
           AS follows
FROM pg_catalog.pg_class c
CROSS JOIN LATERAL (SELECT ARRAY",
    tree!("c.oid"),
    " AS oids OFFSET 0) tree
WHERE c.relname = $2
  AND c.relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = $1)"
);

/// A foreign key acts on the table that references and on its partitions, and from there on.
const ACTS_ON: &str = concat!(
    "
WITH RECURSIVE reach (oid, is_changed) AS (
    SELECT oid, false FROM (",
    tree!("$1::pg_catalog.oid"),
    "
        UNION SELECT relid::pg_catalog.oid FROM pg_catalog.pg_partition_ancestors($1)) kin
    UNION
    SELECT kin.oid, true FROM reach CROSS JOIN ",
    referencing!("reach.oid"),
    " k
    JOIN pg_catalog.pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.confrelid
        AND t.tgenabled IN ('R', 'A')
    CROSS JOIN LATERAL (",
    tree!("k.conrelid"),
    "
        UNION SELECT relid::pg_catalog.oid FROM pg_catalog.pg_partition_ancestors(k.conrelid)
    ) kin (oid)
    WHERE k.confdeltype IN ('c', 'n', 'd') OR k.confupdtype IN ('c', 'n', 'd')
)
SELECT oid FROM reach WHERE is_changed"
);

/// Constraint triggers of the user's own. Those of foreign keys find what they look for wherever
/// the transaction ends: each of the publisher's left it so.
const DEFERRED: &str = concat!(
    "
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_trigger t
    JOIN pg_catalog.pg_constraint k ON k.oid = t.tgconstraint AND k.contype = 't'
    WHERE t.tginitdeferred AND t.tgenabled IN ('R', 'A')
      AND t.tgrelid = ANY ($2::pg_catalog.oid[] || ARRAY ",
    tree!("$1::pg_catalog.oid"),
    "))"
);

/// 403 and 405 are the fixed OIDs of the btree and hash access methods.
const COLUMNS: &str = concat!(
    "
WITH RECURSIVE attribute AS (
    SELECT a.* FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
), part (root, type, domains_only) AS (
    SELECT DISTINCT atttypid, atttypid, true FROM attribute
    UNION
    SELECT p.root, below.type, p.domains_only AND t.typtype = 'd'
    FROM part p CROSS JOIN ",
    lookup!("pg_type", "oid = p.type"),
    " t
    CROSS JOIN LATERAL (
        SELECT t.typbasetype AS type WHERE t.typtype = 'd'
        UNION ALL
        SELECT t.typelem WHERE t.typcategory = 'A' AND t.typelem <> 0
        UNION ALL
        SELECT a.atttypid FROM pg_catalog.pg_attribute a
        WHERE t.typtype = 'c' AND a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
        UNION ALL
        SELECT r.rngsubtype FROM pg_catalog.pg_range r
        WHERE r.rngtypid = t.oid OR r.rngmultitypid = t.oid
    ) below
), class AS NOT MATERIALIZED (
    SELECT c.oid, c.opcmethod, c.opcintype, i.typispreferred, o.oprname, n.nspname
    FROM pg_catalog.pg_opclass c
    JOIN pg_catalog.pg_type i ON i.oid = c.opcintype
    JOIN pg_catalog.pg_amop x ON x.amopfamily = c.opcfamily
        AND x.amoplefttype = c.opcintype AND x.amoprighttype = c.opcintype
        AND x.amopstrategy = CASE c.opcmethod WHEN 403 THEN 3 ELSE 1 END
    JOIN pg_catalog.pg_operator o ON o.oid = x.amopopr
    JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace
    WHERE c.opcdefault AND c.opcmethod IN (403, 405)
), leaf AS (
    SELECT p.root, p.type, p.domains_only, op.oprname, op.nspname
    FROM part p JOIN ",
    lookup!("pg_type", "oid = p.type"),
    " t ON t.typtype <> 'd'
    LEFT JOIN LATERAL (
        SELECT c.oprname, c.nspname
        FROM class c
        WHERE c.opcintype = ANY (ARRAY[t.oid, CASE
                WHEN t.typtype = 'e' THEN 'pg_catalog.anyenum'::regtype
                WHEN t.typtype = 'r' THEN 'pg_catalog.anyrange'::regtype
                WHEN t.typtype = 'm' THEN 'pg_catalog.anymultirange'::regtype
                WHEN t.typtype = 'c' THEN 'pg_catalog.record'::regtype
                WHEN t.typcategory = 'A' AND t.typelem <> 0 THEN 'pg_catalog.anyarray'::regtype
            END::oid] || ARRAY (
                SELECT k.casttarget FROM pg_catalog.pg_cast k
                WHERE k.castsource = t.oid AND k.castmethod = 'b' AND k.castcontext = 'i'))
        ORDER BY c.opcmethod, c.opcintype <> t.oid, NOT c.typispreferred, c.oid
        LIMIT 1
    ) op ON true
), equality AS MATERIALIZED (
    SELECT root, bool_and(oprname IS NOT NULL) AS whole,
           max(type) FILTER (WHERE domains_only) AS base,
           max(oprname::text) FILTER (WHERE domains_only) AS operator,
           max(nspname::text) FILTER (WHERE domains_only) AS operator_schema
    FROM leaf GROUP BY root
)
SELECT a.attrelid, a.attnum, a.attname, a.atttypid, a.atttypmod, a.attnotnull,
       pg_catalog.format_type(a.atttypid, a.atttypmod) AS type_sql,
       a.attidentity::text AS identity,
       a.attgenerated <> '' AS generated,
       (a.atthasdef AND a.attgenerated = '') OR a.attidentity <> ''
           OR EXISTS (SELECT FROM pg_catalog.pg_type d
                      WHERE d.oid = a.atttypid AND d.typdefault IS NOT NULL
                      OFFSET 0) AS has_default,
       coalesce(e.base, a.atttypid) AS base,
       (SELECT pg_catalog.format_type(b.oid, NULL) FROM pg_catalog.pg_type b
        WHERE b.oid = e.base AND b.oid <> a.atttypid AND b.typtype = 'e') AS operand_sql,
       CASE WHEN e.whole THEN e.operator END AS operator,
       CASE WHEN e.whole THEN e.operator_schema END AS operator_schema,
       y.typtype = 'd' AS is_domain,
       EXISTS (SELECT FROM pg_catalog.pg_index x
               WHERE x.indrelid = a.attrelid AND a.attnum = ANY (x.indkey)) AS indexed,
       (SELECT y.typarray FROM pg_catalog.pg_type b
        WHERE b.oid = coalesce(e.base, a.atttypid) AND b.typcategory <> 'A'
          AND b.typtype <> 'c' AND y.typdelim = ',' AND y.typarray <> 0) AS array_oid,
       (SELECT pg_catalog.format('%I.%I', n.nspname, l.collname)
        FROM pg_catalog.pg_collation l JOIN pg_catalog.pg_namespace n ON n.oid = l.collnamespace
        WHERE l.oid = a.attcollation AND y.typcollation <> a.attcollation
          AND y.typcollation <> 'pg_catalog.\"default\"'::pg_catalog.regcollation) AS collation
FROM attribute a LEFT JOIN equality e ON e.root = a.atttypid
CROSS JOIN ",
    lookup!("pg_type", "oid = a.atttypid"),
    " y
ORDER BY a.attnum"
);

/// The indexes that can find a row. REPLICA IDENTITY FULL takes the place of an identity's index,
/// so any unique index then counts, unless conflict tracking knows the rows by all their columns.
const INDEXES: &str = "
SELECT x.indisprimary, x.indisreplident,
       array_agg(k.attnum ORDER BY k.place) AS keys,
       array_agg(n.nspname::text ORDER BY k.place) AS operator_schemas,
       array_agg(o.oprname::text ORDER BY k.place) AS operators,
       array_agg(CASE WHEN k.collation <> a.attcollation
                      THEN pg_catalog.format('%I.%I', ln.nspname, l.collname) END
                 ORDER BY k.place) AS collations
FROM pg_catalog.pg_index x
JOIN pg_catalog.pg_class c ON c.oid = x.indexrelid
JOIN pg_catalog.pg_am m ON m.oid = c.relam AND m.amname = 'btree'
CROSS JOIN LATERAL (
    SELECT x.indkey[place] AS attnum, x.indclass[place] AS class,
           x.indcollation[place] AS collation, place
    FROM (SELECT n::int - 1 FROM unnest(x.indclass) WITH ORDINALITY u (class, n)) places (place)
) k
LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = x.indrelid AND a.attnum = k.attnum
LEFT JOIN pg_catalog.pg_collation l ON l.oid = k.collation
LEFT JOIN pg_catalog.pg_namespace ln ON ln.oid = l.collnamespace
LEFT JOIN pg_catalog.pg_opclass p ON p.oid = k.class
LEFT JOIN pg_catalog.pg_amop s ON s.amopfamily = p.opcfamily
    AND s.amoplefttype = p.opcintype AND s.amoprighttype = p.opcintype AND s.amopstrategy = 3
LEFT JOIN pg_catalog.pg_operator o ON o.oid = s.amopopr
LEFT JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace
WHERE x.indrelid = $1 AND x.indisunique AND x.indisvalid AND x.indimmediate
  AND (x.indisprimary OR x.indisreplident OR (
      (SELECT relreplident = 'f' FROM pg_catalog.pg_class WHERE oid = $1) AND NOT EXISTS (
          SELECT FROM pg_catalog.pg_trigger
          WHERE tgrelid = $1 AND pg_catalog.to_regnamespace('walbraid')::oid
              = (SELECT pronamespace FROM pg_catalog.pg_proc WHERE oid = tgfoid))))
  AND x.indexprs IS NULL AND x.indpred IS NULL
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a
                  WHERE a.attrelid = x.indrelid AND NOT a.attnotnull
                    AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1]))
GROUP BY x.indexrelid, x.indisprimary, x.indisreplident
ORDER BY count(*), x.indexrelid";

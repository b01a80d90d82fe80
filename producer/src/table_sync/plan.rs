//! Describes the requested tables as the snapshot sees them, in a few queries for all of them.

use std::collections::HashMap;

use tokio_postgres::Row;
use walbraid_schemas::exclusion::{TableFate, TableOutline};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::table_sync::FailureKind;
use walbraid_schemas::{Carrier, Column, Identity, Stop, StopKind, Table};
use walbraid_wire::Sql;

use super::copy_error::CopyError;
use super::masks::CopyMasker;
use crate::config::Publisher;
use crate::source::inventory::{TableSelection, read_held_types, selections};
use crate::source::{connect, table_facts};

/// The size functions would wait for an exclusive lock, so a locked table uses its statistics.
const TABLES: &str = "
with recursive tree (top, member, kind) as (
    select oid, oid, relkind from pg_class where oid = any ($1)
     union all
    select t.top, c.oid, c.relkind
      from tree t join pg_inherits i on i.inhparent = t.member join pg_class c on c.oid = i.inhrelid
     where t.kind = 'p' and not i.inhdetachpending
), sized as materialized (
    select t.top, c.oid, c.relfilenode, c.reltuples, c.relpages,
           c.relkind = 'p' or c.relam = (select oid from pg_am where amname = 'heap') as is_heap,
           coalesce(case when is_free then pg_relation_size(c.oid) / block end, c.relpages) blocks,
           coalesce(case when is_free then pg_table_size(c.oid) end, c.relpages * block) bytes
      from tree t join pg_class c on c.oid = t.member,
           lateral (select current_setting('block_size')::int8, c.oid not in (
               select relation from pg_locks
                where mode = 'AccessExclusiveLock' and locktype = 'relation')) x (block, is_free)
)
select c.oid, c.relkind = 'p' as is_partitioned, c.relreplident::text as identity,
       coalesce(row_security_active(c.oid), false) as has_policy,
       coalesce(has_schema_privilege(c.relnamespace, 'usage'), true) as is_visible,
       s.is_heap and coalesce(has_table_privilege(c.oid, 'select'), false) as has_ctid,
       s.files, s.blocks, s.bytes, s.tuples
  from pg_class c join (
       select top, bool_and(is_heap) as is_heap, max(blocks) as blocks, sum(bytes)::int8 as bytes,
              string_agg(concat(oid, ':', nullif(relfilenode, 0)), ' ' order by oid) as files,
              sum(case when reltuples > 0 and relpages > 0 then reltuples / relpages * blocks
                       else coalesce(nullif(pg_stat_get_live_tuples(oid), 0), blocks * 60)
                  end)::int8 as tuples
         from sized group by top) s on s.top = c.oid";

/// Like pgoutput, this names a domain by its base type.
const COLUMNS: &str = "
with recursive domains (oid, base, depth) as (
    select oid, typbasetype, 0 from pg_type where typtype = 'd'
     union all
    select d.oid, t.typbasetype, d.depth + 1
      from domains d join pg_type t on t.oid = d.base where t.typtype = 'd'
)
select a.attrelid as oid, a.attnum, a.attname, a.atttypid, a.atttypmod, a.attgenerated::text,
       (select (select nspname from pg_namespace where oid = t.typnamespace) || '.' || t.typname
          from pg_type t where t.oid = coalesce(d.base, a.atttypid)) as type_name,
       (select typtype = 'e' from pg_type where oid = coalesce(d.base, a.atttypid)) as is_enum,
       (select c.relreplident = 'f' or exists (
               select from pg_index i
                where i.indrelid = c.oid and i.indimmediate
                  and a.attnum = any ((i.indkey::int2[])[0:i.indnkeyatts - 1])
                  and case c.relreplident when 'd' then i.indisprimary
                                          when 'i' then i.indisreplident end)
          from pg_class c where c.oid = a.attrelid) as is_key,
       coalesce(has_column_privilege(a.attrelid, a.attnum, 'select'), true) as is_readable
  from pg_attribute a
  left join (select distinct on (oid) * from domains order by oid, depth desc) d
    on d.oid = a.atttypid
 where a.attrelid = any ($1) and a.attnum > 0 and not a.attisdropped
 order by a.attrelid, a.attnum";

/// No built-in type holds an enum or a composite type of the application.
const FIRST_USER_OID: u32 = 16_384;

const FILTER: &str = "
select string_agg('(' || pg_get_expr(prqual, prrelid) || ')', ' or ')
  from pg_publication_rel where prrelid = $1 and prpubid = any ($2)";

/// How to read one table.
pub(super) struct TableReadPlan {
    pub oid: u32,
    pub definition: Table,
    /// The attribute number of each column in `definition`.
    pub attributes: Vec<i16>,
    /// The types in `definition` that are enums.
    pub(crate) enum_types: Vec<String>,
    /// The OIDs of the enums and composite types whose values the columns can contain.
    pub(crate) held_types: Vec<u32>,
    pub filter: Option<String>,
    pub is_partitioned: bool,
    pub(crate) has_generated: bool,
    /// The OID and file node of the table and of each partition.
    pub files: String,
    /// The blocks of the largest partition. `None` if it cannot be read by `ctid`, which needs
    /// heap storage and SELECT on the whole table.
    pub blocks: Option<u64>,
    pub estimated_bytes: u64,
    pub estimated_rows: u64,
    /// Set by [`add_facts`].
    pub facts: Option<TableFacts>,
    /// `None` if the stream hides nothing.
    outline: Option<TableOutline>,
    /// Set by [`apply_export_filter`].
    pub masker: Option<CopyMasker>,
}

/// One result for each name, in order.
pub(super) async fn read(
    sql: &Sql,
    publisher: &Publisher,
    names: &[&TableName],
) -> Result<Vec<Result<TableReadPlan, CopyError>>, CopyError> {
    let mut selections = selections(sql, publisher).await?;
    let outlines = publisher.exclusions.follow_catalog(sql, None).await?;
    let judge = |oid| {
        let verdict = outlines
            .get(&oid)
            .map(|one| publisher.exclusions.judge_outline(one, &[]));
        verdict.unwrap_or_default()
    };
    selections.retain(|_, one| judge(one.oid).fate != TableFate::Excluded);
    let oids: Vec<u32> = names
        .iter()
        .filter_map(|name| Some(selections.get(*name)?.oid))
        .collect();
    let mut tables = HashMap::<u32, Row>::new();
    for row in sql.query(TABLES, &[&oids]).await? {
        tables.insert(row.try_get("oid")?, row);
    }
    let mut columns = HashMap::<u32, Vec<Row>>::new();
    for row in sql.query(COLUMNS, &[&oids]).await? {
        columns.entry(row.try_get("oid")?).or_default().push(row);
    }
    let has_user_type = |row: &Row| row.get::<_, u32>("atttypid") >= FIRST_USER_OID;
    let holders = match columns.values().flatten().any(has_user_type) {
        true => read_held_types(sql).await?,
        false => HashMap::new(),
    };
    let mut plans = Vec::new();
    for &name in names {
        let found = selections
            .get(name)
            .and_then(|one| Some((one, tables.get(&one.oid)?)));
        let Some((selection, table)) = found else {
            plans.push(Err(CopyError::lasting(
                FailureKind::NotPublished,
                format!("table {name} is not in the stream's publications"),
                "Use the name under which its changes are published.",
            )));
            continue;
        };
        let mut filter = None;
        if !selection.filtered_by.is_empty() {
            let row = sql
                .query_one(FILTER, &[&selection.oid, &selection.filtered_by])
                .await?;
            filter = Some(
                row.try_get::<_, Option<String>>(0)?
                    .ok_or_else(CopyError::altered)?,
            );
        }
        let all = columns.get(&selection.oid).into_iter().flatten();
        let (major, verdict) = (sql.server_version().major, judge(selection.oid));
        let columns: Vec<&Row> = all
            .filter(|row| is_published(row, selection, major))
            .filter(|row| !verdict.excludes_column(row.get("attname")))
            .collect();
        let readable = check_privileges(name, publisher, table, &columns);
        let held = (columns.iter()).filter_map(|row| holders.get(&row.get("atttypid")));
        plans.push(readable.map(|()| TableReadPlan {
            held_types: held.flatten().copied().collect(),
            outline: outlines.get(&selection.oid).cloned(),
            ..plan(name, table, &columns, filter)
        }));
    }
    Ok(plans)
}

/// The definition and the facts that a copy would have now, for each table that can be copied.
pub async fn describe_tables(
    publisher: &Publisher,
    names: &[TableName],
) -> Result<Vec<(Table, TableFacts)>, Stop> {
    let describe = async {
        let sql = connect::sql(publisher).await?;
        let mut plans = read(&sql, publisher, &Vec::from_iter(names)).await?;
        add_facts(&sql, &mut plans).await?;
        sql.close().await?;
        Ok::<_, CopyError>(plans.into_iter().flatten())
    };
    match describe.await {
        Ok(plans) => Ok(plans
            .map(|one| (one.definition, one.facts.unwrap_or_default()))
            .collect()),
        Err(error) => Err(Stop::new(
            StopKind::ServerUnreachable,
            error.failure.message,
        )),
    }
}

/// Adds the facts that an export needs.
pub(super) async fn add_facts(
    sql: &Sql,
    plans: &mut [Result<TableReadPlan, CopyError>],
) -> Result<(), CopyError> {
    let tables = Vec::from_iter(plans.iter().flatten().map(|one| (one.oid, &one.definition)));
    let facts = table_facts::read_all(sql, &tables).await?;
    for (plan, facts) in plans.iter_mut().flatten().zip(facts) {
        plan.facts = Some(facts);
    }
    Ok(())
}

/// Hides what a lone export does not need. The copy of a withheld table is empty, and its facts
/// tell the export why.
pub(super) fn apply_export_filter(publisher: &Publisher, plan: &mut TableReadPlan) {
    let exclusions = &publisher.exclusions;
    let (Some(export), Some(outline), Some(facts)) =
        (exclusions.find_export(), &plan.outline, &mut plan.facts)
    else {
        return;
    };
    let verdict = exclusions.judge_outline(
        outline,
        &exclusions.list_key_columns(&plan.definition, facts),
    );
    verdict.describe_in(facts);
    plan.masker = CopyMasker::new(export, &mut plan.definition, &verdict);
    if verdict.fate == TableFate::Withheld {
        facts.columns.clear();
        plan.attributes.clear();
        (plan.filter, plan.blocks) = (Some("false".to_owned()), None);
    }
}

fn is_published(column: &Row, selection: &TableSelection, major: u32) -> bool {
    let is_listed = selection
        .columns
        .as_ref()
        .map(|list| list.contains(&column.get("attnum")));
    match column.get::<_, &str>("attgenerated") {
        "" => is_listed.unwrap_or(true),
        "s" if major >= 18 => is_listed.unwrap_or(selection.has_generated),
        _ => false,
    }
}

fn check_privileges(
    name: &TableName,
    publisher: &Publisher,
    table: &Row,
    columns: &[&Row],
) -> Result<(), CopyError> {
    let role = quote::identifier(publisher.connect.user());
    let (message, remedy) = if !table.get::<_, bool>("is_visible") {
        let schema = quote::identifier(&name.schema);
        (
            format!("permission denied for schema {schema}"),
            format!("GRANT USAGE ON SCHEMA {schema} TO {role}"),
        )
    } else if !columns.iter().all(|column| column.get("is_readable")) {
        let quoted = quote::qualified(&name.schema, &name.name);
        (
            format!("permission denied for table {name}"),
            format!("GRANT SELECT ON {quoted} TO {role}"),
        )
    } else if table.get("has_policy") {
        (
            format!("row-level security would hide rows of table {name}"),
            format!("ALTER ROLE {role} BYPASSRLS"),
        )
    } else {
        return Ok(());
    };
    let hint = format!("Run on the publisher: {remedy};");
    Err(CopyError::lasting(FailureKind::Denied, message, &hint))
}

fn plan(name: &TableName, table: &Row, columns: &[&Row], filter: Option<String>) -> TableReadPlan {
    let count = |column: &str| table.get::<_, i64>(column).max(0).unsigned_abs();
    let column = |row: &&Row| Column {
        name: row.get("attname"),
        type_name: row.get("type_name"),
        type_modifier: row.get("atttypmod"),
        key: row.get("is_key"),
        carrier: Carrier::of(row.get("type_name")),
    };
    let enums = columns.iter().filter(|row| row.get::<_, bool>("is_enum"));
    TableReadPlan {
        facts: None,
        outline: None,
        masker: None,
        held_types: Vec::new(),
        oid: table.get("oid"),
        definition: Table {
            schema: name.schema.clone(),
            name: name.name.clone(),
            identity: match table.get::<_, &str>("identity") {
                "n" => Identity::Nothing,
                "f" => Identity::Full,
                "i" => Identity::Index,
                _ => Identity::Default,
            },
            columns: columns.iter().map(column).collect(),
        },
        attributes: columns.iter().map(|row| row.get("attnum")).collect(),
        enum_types: enums.map(|row| row.get("type_name")).collect(),
        filter,
        is_partitioned: table.get("is_partitioned"),
        has_generated: columns
            .iter()
            .any(|row| row.get::<_, &str>("attgenerated") == "s"),
        files: table.get("files"),
        blocks: table.get::<_, bool>("has_ctid").then(|| count("blocks")),
        estimated_bytes: count("bytes"),
        estimated_rows: count("tuples"),
    }
}

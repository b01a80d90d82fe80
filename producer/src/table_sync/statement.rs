//! Divides a table into block ranges, and builds the SQL that reads them.
//!
//! A partitioned table is read through its root, whose privileges and row filter apply. A range
//! then covers the same blocks of every partition.

use walbraid_schemas::sql::quote;

use super::plan::TableReadPlan;

/// DDL on the publisher waits for one range at most.
const RANGE_BYTES: u64 = 32 << 20;

/// A range of blocks. The last one has no end, so the size estimate need not be right.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct BlockRange {
    first: u64,
    end: Option<u64>,
}

impl BlockRange {
    pub(super) fn is_whole(self) -> bool {
        self == Self::default()
    }
}

pub(super) fn ranges(plan: &TableReadPlan) -> Vec<BlockRange> {
    let blocks = plan.blocks.unwrap_or(0);
    let count = plan
        .estimated_bytes
        .div_ceil(RANGE_BYTES)
        .min(blocks)
        .max(1);
    let range = |index| BlockRange {
        first: index * blocks / count,
        end: (index + 1 < count).then(|| (index + 1) * blocks / count),
    };
    (0..count).map(range).collect()
}

/// Takes ACCESS SHARE on the table and its partitions. LOCK TABLE is faster, but it rejects a role
/// that has only column privileges.
pub(super) fn lock(plan: &TableReadPlan) -> String {
    match plan.blocks {
        Some(_) => format!("lock table {} in access share mode", source(plan)),
        None => format!("select from {} limit 0", source(plan)),
    }
}

/// Returns true if the table still has the snapshot's name, files, partitions and columns, and its
/// types their labels and attributes. These functions read the current catalog, as COPY does.
pub(super) fn is_unchanged(plan: &TableReadPlan) -> String {
    let oid = format!("'{}'::oid", plan.oid);
    let files = match plan.is_partitioned {
        false => format!("concat({oid}, ':', pg_relation_filenode({oid}))"),
        true => format!(
            "(select string_agg(concat(relid::oid, ':', pg_relation_filenode(relid)), ' ' \
             order by relid::oid) from pg_partition_tree({oid}))"
        ),
    };
    let numbers: Vec<_> = plan.attributes.iter().map(i16::to_string).collect();
    let names: Vec<_> = plan
        .definition
        .columns
        .iter()
        .map(|one| quote::literal(&one.name))
        .collect();
    format!(
        "select to_regclass({})::oid = {oid} and {files} = '{}' and array[{}]::text[] = array(\
         select (pg_identify_object_as_address('pg_class'::regclass, {oid}, n)).object_names[3] \
         from unnest('{{{}}}'::int4[]) n){}",
        quote::literal(&name(plan)),
        plan.files,
        names.join(", "),
        numbers.join(","),
        write_type_check(plan),
    )
}

/// `currtid2` returns another place if a transaction has updated the row since the snapshot.
/// `has_column_privilege` returns NULL unless an attribute has been added.
fn write_type_check(plan: &TableReadPlan) -> String {
    if plan.held_types.is_empty() {
        return String::new();
    }
    let types = Vec::from_iter(plan.held_types.iter().map(u32::to_string)).join(",");
    format!(
        " and not exists (with composite as (select oid, relnatts from pg_class where oid = any \
         (array(select typrelid from pg_type where oid in ({types})))) select from (\
         select tableoid, ctid from pg_enum where enumtypid in ({types}) union all \
         select a.tableoid, a.ctid from pg_attribute a join composite on oid = attrelid offset 0\
         ) r where currtid2(tableoid::regclass::text, ctid) <> ctid union all select from \
         composite where has_column_privilege(oid, relnatts + 1::int2, 'select') is not null)"
    )
}

pub(super) fn copy(plan: &TableReadPlan, blocks: BlockRange) -> String {
    let columns = plan
        .definition
        .columns
        .iter()
        .map(|one| quote::identifier(&one.name));
    let columns = columns.collect::<Vec<_>>().join(", ");
    let (source, clause) = (source(plan), write_where(plan, blocks));
    if !clause.is_empty() || plan.is_partitioned || plan.has_generated || columns.is_empty() {
        format!("copy (select {columns} from {source}{clause}) to stdout")
    } else {
        format!("copy {} ({columns}) to stdout", name(plan))
    }
}

/// Fails like [`copy`] if a value of this column has no UTF-8 form, and returns no value.
pub(super) fn convert_column(plan: &TableReadPlan, blocks: BlockRange, column: &str) -> String {
    let (source, clause) = (source(plan), write_where(plan, blocks));
    let column = quote::identifier(column);
    format!("select count(convert_to(concat({column}), 'UTF8')) from {source}{clause}")
}

/// The WHERE clause for the published rows of a range. It is empty if those are all rows.
fn write_where(plan: &TableReadPlan, blocks: BlockRange) -> String {
    let conditions = [
        (blocks.first > 0).then(|| format!("ctid >= '({},0)'", blocks.first)),
        blocks.end.map(|end| format!("ctid < '({end},0)'")),
        plan.filter.as_ref().map(|filter| format!("({filter})")),
    ];
    let conditions: Vec<_> = conditions.into_iter().flatten().collect();
    if conditions.is_empty() {
        return String::new();
    }
    format!(" where {}", conditions.join(" and "))
}

fn name(plan: &TableReadPlan) -> String {
    quote::qualified(&plan.definition.schema, &plan.definition.name)
}

/// Inheritance children are published, and copied, under their own names.
fn source(plan: &TableReadPlan) -> String {
    match plan.is_partitioned {
        true => name(plan),
        false => format!("only {}", name(plan)),
    }
}

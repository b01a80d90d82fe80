//! One snapshot of the catalog rows that decide which tables are published.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use tokio_postgres::Row;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::inventory::{self, COLUMN_KIND, MemberColumn, TableName, TableTrail};
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::exclusions::TableOutlines;
use crate::source::{connect, ddl};

/// The command that wrote a catalog row. Later commands compare greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct CommandStamp {
    age: Reverse<u32>,
    pub(super) command: u32,
    pub(super) xid: u32,
}

impl CommandStamp {
    /// The SQL for the stamp of `row`.
    fn sql(row: &str) -> String {
        format!("array[age({row}.xmin), {row}.cmin::text::int8, {row}.xmin::text::int8]")
    }

    fn read(row: &Row, column: &str) -> Result<Self, Error> {
        let parts: Vec<Option<i64>> = row.try_get(column)?;
        // A frozen xid can have a negative age, which becomes a very high one here.
        let part = |at: usize| parts.get(at).copied().flatten().unwrap_or(-1) as u32;
        Ok(Self {
            age: Reverse(part(0)),
            command: part(1),
            xid: part(2),
        })
    }
}

/// The bit of [`CatalogPublication::operations`] for `publish_generated_columns`.
pub(super) const GENERATED_COLUMNS: i32 = 16;

/// An ordinary or partitioned table.
pub(super) struct CatalogTable {
    pub(super) oid: u32,
    pub(super) name: TableName,
    pub(super) schema: u32,
    pub(super) parent: Option<u32>,
    pub(super) is_leaf: bool,
    pub(super) is_logged: bool,
    pub(super) file: u32,
    /// The transaction that gave a partition a new file, or else 0.
    pub(super) file_xid: u32,
    /// The result of [`TRUNCATE_PROOF`] for a partition with a new file.
    pub(super) has_truncate_proof: Option<bool>,
    /// The OID of the table's tablespace, or 0 for the database's default.
    pub(super) tablespace: u32,
    /// The OID of the table's access method, or 0 for `heap`.
    pub(super) access_method: u32,
    /// TRUNCATE resets the row estimate; VACUUM FULL and CLUSTER set it.
    pub(super) has_estimate: bool,
    /// It was created with PARTITION OF and has never been detached.
    pub(super) is_original_partition: bool,
    pub(super) last_column: i16,
    pub(super) added_key: u32,
    pub(super) has_generated: bool,
    /// The condition for its rows among those of its parent.
    pub(super) bounds: Option<String>,
    pub(super) created: CommandStamp,
    pub(super) altered: CommandStamp,
    pub(super) attached: CommandStamp,
    pub(super) entered_schema: CommandStamp,
    /// Without generated columns. Only [`CatalogSnapshot::read`] fills it.
    pub(super) columns: Vec<MemberColumn>,
}

/// A publication with its options.
pub(super) struct CatalogPublication {
    pub(super) summary: inventory::Publication,
    pub(super) all_tables: bool,
    pub(super) via_root: bool,
    /// One bit for each published operation, and one for generated columns.
    pub(super) operations: i32,
    pub(super) tables: HashMap<u32, PublicationListing>,
    pub(super) schemas: HashMap<u32, PublicationListing>,
}

/// A table or schema that a publication names.
pub(super) struct PublicationListing {
    pub(super) added: CommandStamp,
    /// The row filter's node tree, which a rename does not change.
    pub(super) filter: Option<String>,
    pub(super) filter_sql: Option<String>,
    pub(super) columns: Option<String>,
    /// It is named in an EXCEPT clause.
    pub(super) is_exception: bool,
}

/// The snapshot.
pub(super) struct CatalogSnapshot {
    pub(super) taken: (u32, u64, i64),
    pub(super) publications: Vec<CatalogPublication>,
    pub(super) tables: BTreeMap<u32, CatalogTable>,
    pub(super) capture: i64,
    pub(super) trails: Vec<TableTrail>,
    /// As in the inventory, but of all enums.
    pub(super) labels: Vec<(u32, u32, u32)>,
    /// Empty if nothing is hidden. Only [`Self::read`] fills it.
    pub(super) outlines: TableOutlines,
    /// The age of the slot's `catalog_xmin`.
    horizon: Option<i32>,
}

const POSITION: &str = "
select ('x' || left(pg_walfile_name(lsn), 8))::bit(32)::int8, (lsn - '0/0')::int8,
       (extract(epoch from clock_timestamp()) * 1e6)::int8,
       age(coalesce($2::text::xid,
                    (select catalog_xmin from pg_replication_slots where slot_name = $1)))
  from pg_current_wal_flush_lsn() lsn";

/// Columns that older servers lack are read through JSON.
const PUBLICATIONS: &str = "
select oid, pubname, to_jsonb(p)::text, xmin::text::oid, puballtables, pubviaroot,
       pubinsert::int4 + 2 * pubupdate::int4 + 4 * pubdelete::int4 + 8 * pubtruncate::int4
       + 16 * coalesce(to_jsonb(p) ->> 'pubgencols' = 's', false)::int4
  from pg_publication p where pubname = any ($1) order by oid";

const COLUMNS: &str = include_str!("columns.sql");
const BOUNDS: &str = include_str!("bounds.sql");

/// The transaction that created the file of partition `c`. It also rebuilt the indexes, whose rows
/// keep its xid when a later command alters the table. All partitions have the inherited indexes.
const FILE_XID: &str = "
select f.xmin::text::oid from pg_class f
 where f.oid = any (c.oid || array(select indexrelid from pg_index where indrelid = c.oid))
   and f.relispartition
 order by age(f.xmin) desc limit 1";

/// Whether the TOAST table or an index proves that no rewrite created the file of `c`. Null if `c`
/// has neither. There are two proofs:
///
/// - It has one of the next two file nodes. A rewrite spends those OIDs on the row and array types
///   of a transient table. Other sessions can take them too, so this proof can be missing.
/// - The TOAST table has a new file, and `c` has no row estimate. A rewrite by ALTER TABLE replaces
///   the TOAST table, and the other rewrites set the estimate.
const TRUNCATE_PROOF: &str = "
select bool_or(f.relfilenode::int8 - c.relfilenode::int8 in (1, 2)
               or f.relkind = 't' and f.relfilenode <> f.oid and c.reltuples < 0)
  from pg_class f
 where f.oid = any (c.reltoastrelid
                    || array(select indexrelid from pg_index where indrelid = c.oid))";

/// An enum's array type is created with its first labels, and their dependency never changes.
const LABELS: &str = "
select enumtypid, oid, case when exists (
    select from pg_depend d
     where refclassid = 'pg_type'::regclass and refobjid = enumtypid and deptype = 'i'
       and d.xmin = e.xmin and d.cmin = e.cmin) then 0 else xmin::text::oid end
  from pg_enum e
union all select reltype, part, value from pg_class c, lateral (
    select hashtext((array_agg(attnum order by attnum) filter (where not attisdropped))::text),
           count(*) filter (where attisdropped)::int4
      from pg_attribute where attrelid = c.oid) a (hash, dropped),
    lateral (values (0, coalesce(hash, 0)), (1, dropped)) v (part, value)
 where {is_composite}
order by 1, 2";

/// A composite type, or a table whose row type is that of a column or of its elements.
const IS_COMPOSITE: &str = "(relkind = 'c' or relkind in ('r', 'p') and reltype in (
    select coalesce(nullif(typelem, 0), atttypid) from pg_attribute
      join pg_type t on t.oid = atttypid where atttypid >= 16384))";

/// Each type whose values can contain those of an enum or a composite type, with the latter.
const ENUM_HOLDERS: &str = "
with recursive part (inner_type, outer_type) as materialized (
    select greatest(typbasetype, typelem), oid from pg_type where oid >= 16384
    union all select rngsubtype, unnest(array[rngtypid, rngmultitypid]) from pg_range
    union all select atttypid, reltype from pg_attribute join pg_class c on c.oid = attrelid
     where atttypid >= 16384 and reltype <> 0
), holder (oid, enum) as (
    select oid, oid from pg_type where typtype = 'e'
    union select reltype, reltype from pg_class where {is_composite}
    union select outer_type, enum from holder join part on inner_type = holder.oid)
select oid, array_agg(enum order by enum) as held from holder group by 1";

/// For each type, the enums and composite types whose values it can contain.
pub(crate) async fn read_held_types(sql: &Sql) -> Result<HashMap<u32, Vec<u32>>, Error> {
    let query = ENUM_HOLDERS.replace("{is_composite}", IS_COMPOSITE);
    let rows = sql.query(&query, &[]).await?;
    let holders = rows.iter().map(|row| (row.get("oid"), row.get("held")));
    Ok(holders.collect())
}

impl CatalogSnapshot {
    /// Reads the snapshot. After an error the session must not be used again.
    pub(super) async fn read(
        sql: &Sql,
        settings: &Publisher,
        standby_xmin: Option<String>,
    ) -> Result<Self, Error> {
        sql.batch_execute("begin isolation level repeatable read read only")
            .await?;
        let row = sql
            .query_one(POSITION, &[&settings.slot, &standby_xmin])
            .await?;
        let (timeline, lsn): (i64, i64) = (row.try_get(0)?, row.try_get(1)?);
        let mut catalog = Self::read_in_transaction(sql, settings).await?;
        catalog.taken = (timeline as u32, lsn as u64, row.try_get(2)?);
        catalog.horizon = row.try_get(3)?;
        catalog.read_columns(sql).await?;
        catalog.outlines = settings.exclusions.follow_catalog(sql, None).await?;
        catalog.capture = ddl::read_state(sql).await?;
        catalog.trails = ddl::read_trails(sql).await?;
        sql.batch_execute("commit").await?;
        Ok(catalog)
    }

    /// Reads the publications and tables in the session's open transaction, also on a standby.
    pub(super) async fn read_in_transaction(
        sql: &Sql,
        settings: &Publisher,
    ) -> Result<Self, Error> {
        let mut publications = Vec::new();
        for row in sql.query(PUBLICATIONS, &[&settings.publications]).await? {
            publications.push(publication(sql, &row).await?);
        }
        let tables = tables(sql).await?;
        Ok(Self {
            taken: (0, 0, 0),
            publications,
            tables,
            capture: 0,
            trails: Vec::new(),
            labels: Vec::new(),
            outlines: TableOutlines::new(),
            horizon: None,
        })
    }

    async fn read_columns(&mut self, sql: &Sql) -> Result<(), Error> {
        for row in sql
            .query(&LABELS.replace("{is_composite}", IS_COMPOSITE), &[])
            .await?
        {
            let label = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
            self.labels.push(label);
        }
        let holders = match self.labels.is_empty() {
            true => HashMap::new(),
            false => read_held_types(sql).await?,
        };
        let query = COLUMNS.replace("{kind}", COLUMN_KIND);
        for row in sql.query(&query, &[]).await? {
            if let Some(table) = self.tables.get_mut(&row.try_get(0)?) {
                let mut column = MemberColumn::default();
                (column.number, column.name) = (row.try_get(1)?, row.try_get(2)?);
                (column.kind, column.xid) = (row.try_get(3)?, row.try_get(4)?);
                (column.has_missing, column.follows_table) = (row.try_get(5)?, row.try_get(6)?);
                (column.is_original, column.is_blank) = (row.try_get(7)?, row.try_get(8)?);
                column.enums = holders.get(&row.try_get(9)?).cloned().unwrap_or_default();
                table.columns.push(column);
            }
        }
        Ok(())
    }

    /// Whether the slot may not have passed this command yet.
    pub(super) fn is_recent(&self, stamp: CommandStamp) -> bool {
        self.horizon
            .is_some_and(|horizon| i64::from(stamp.age.0) <= horizon.into())
    }
}

/// The `catalog_xmin` of a slot that is on the standby.
pub(super) async fn read_standby_xmin(settings: &Publisher) -> Result<Option<String>, Error> {
    let Some(options) = settings.connect.slot_standby() else {
        return Ok(None);
    };
    let standby = connect::open_sql(options).await?;
    let select = "select max(catalog_xmin::text) from pg_replication_slots where slot_name = $1";
    let row = standby.query_one(select, &[&settings.slot]).await?;
    standby.close().await?;
    Ok(row.try_get(0)?)
}

async fn publication(sql: &Sql, row: &Row) -> Result<CatalogPublication, Error> {
    let summary = inventory::Publication {
        oid: row.try_get(0)?,
        name: row.try_get(1)?,
        settings: fingerprint::of(row.try_get(2)?),
        xid: row.try_get(3)?,
    };
    let tables = match sql.server_version().major {
        15.. => {
            "prrelid, pg_get_expr(prqual, prrelid) from pg_publication_rel l where prpubid = $1"
        }
        _ => "prrelid, null from pg_publication_rel l where prpubid = $1",
    };
    let schemas = "pnnspid, null from pg_publication_namespace l where pnpubid = $1";
    let (all_tables, via_root, operations) = (row.try_get(4)?, row.try_get(5)?, row.try_get(6)?);
    let tables = listings(sql, tables, summary.oid).await?;
    let schemas = match sql.server_version().major {
        15.. => listings(sql, schemas, summary.oid).await?,
        _ => HashMap::new(),
    };
    Ok(CatalogPublication {
        summary,
        all_tables,
        via_root,
        operations,
        tables,
        schemas,
    })
}

async fn listings(
    sql: &Sql,
    source: &str,
    publication: u32,
) -> Result<HashMap<u32, PublicationListing>, Error> {
    let query = format!(
        "select {} as added, to_jsonb(l) ->> 'prqual', to_jsonb(l) ->> 'prattrs',
                to_jsonb(l) ->> 'prexcept' is not distinct from 'true', {source}",
        CommandStamp::sql("l")
    );
    let listing = |row: &Row| {
        let listing = PublicationListing {
            added: CommandStamp::read(row, "added")?,
            filter: row.try_get(1)?,
            filter_sql: row.try_get(5)?,
            columns: row.try_get(2)?,
            is_exception: row.try_get(3)?,
        };
        Ok((row.try_get(4)?, listing))
    };
    sql.query(&query, &[&publication])
        .await?
        .iter()
        .map(listing)
        .collect()
}

/// No DDL updates the `pg_attribute` row of `ctid`, so its stamp is the table's creation. ATTACH
/// and DETACH update the rows of all user columns.
async fn tables(sql: &Sql) -> Result<BTreeMap<u32, CatalogTable>, Error> {
    let [created, altered, attached, entered_schema] = ["a", "c", "i", "d"].map(CommandStamp::sql);
    let query = format!(
        "select c.oid, n.nspname, c.relname, n.oid, i.inhparent, c.relkind = 'r',
                c.relpersistence = 'p', c.relfilenode, c.reltuples >= 0,
                c.relispartition and (
                    select count(*) > 0 from pg_attribute u
                     where u.attrelid = c.oid and u.attnum > 0
                       and u.xmin = a.xmin and u.cmin = a.cmin),
                {created} as created, {altered} as altered, {attached} as attached,
                {entered_schema} as entered_schema, c.relnatts, coalesce((
                    select k.oid from pg_constraint k
                     where k.conrelid = c.oid and k.contype = 'p' and (not k.xmin = a.xmin
                        or c.relreplident = 'f' and k.xmin = c.xmin
                            and k.cmin::text::int8 > c.cmin::text::int8)), 0) as added_key,
                exists (select from pg_attribute g where g.attrelid = c.oid and g.attnum > 0
                        and g.attgenerated = 's' offset 0) as has_generated,
                case when c.relispartition then ({BOUNDS}) end as bounds,
                case when c.relispartition and c.relfilenode <> c.oid then ({FILE_XID})
                     else 0 end as file_xid,
                case when c.relispartition and c.relfilenode <> c.oid then ({TRUNCATE_PROOF})
                     end as has_truncate_proof, c.reltablespace,
                coalesce(nullif(c.relam, (select oid from pg_am where amname = 'heap')), 0)
                    as access_method
           from pg_class c
           join pg_namespace n on n.oid = c.relnamespace
           join pg_attribute a on a.attrelid = c.oid and a.attnum = -1
           left join pg_inherits i
             on i.inhrelid = c.oid and c.relispartition and not i.inhdetachpending
           left join lateral (
                select xmin, cmin from pg_depend
                 where classid = c.tableoid and objid = c.oid and refclassid = n.tableoid
                 limit 1) d on true
          where c.relkind in ('r', 'p') and c.relpersistence <> 't' and c.oid >= 16384
            and n.nspname <> 'walbraid'"
    );
    let table = |row: &Row| {
        let table = CatalogTable {
            oid: row.try_get(0)?,
            name: TableName::new(row.try_get::<_, &str>(1)?, row.try_get::<_, &str>(2)?),
            schema: row.try_get(3)?,
            parent: row.try_get(4)?,
            is_leaf: row.try_get(5)?,
            is_logged: row.try_get(6)?,
            file: row.try_get(7)?,
            file_xid: row.try_get("file_xid")?,
            has_truncate_proof: row.try_get("has_truncate_proof")?,
            tablespace: row.try_get("reltablespace")?,
            access_method: row.try_get("access_method")?,
            has_estimate: row.try_get(8)?,
            is_original_partition: row.try_get(9)?,
            last_column: row.try_get("relnatts")?,
            added_key: row.try_get("added_key")?,
            has_generated: row.try_get("has_generated")?,
            bounds: row.try_get("bounds")?,
            created: CommandStamp::read(row, "created")?,
            altered: CommandStamp::read(row, "altered")?,
            attached: CommandStamp::read(row, "attached")?,
            entered_schema: CommandStamp::read(row, "entered_schema")?,
            columns: Vec::new(),
        };
        Ok((table.oid, table))
    };
    sql.query(&query, &[]).await?.iter().map(table).collect()
}

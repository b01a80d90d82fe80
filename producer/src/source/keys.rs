//! Reads unique indexes and foreign keys from the publisher's catalog, for the router.
//!
//! All tables are read in one snapshot, so both sides of a foreign key agree. The keys of a
//! partition tree are merged and given to each member. No query locks a user table.

use std::collections::HashMap;

use walbraid_decode::route::{ForeignKey, TableKeys, UniqueKey};
use walbraid_schemas::Lsn;
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::source::{connect, facts};

const BEGIN: &str = "begin isolation level repeatable read read only; \
    set local search_path = pg_catalog; set local jit = off";

/// Precedes every query.
const TABLES: &str = "
with tables as (
  select oid, coalesce(pg_partition_root(oid)::oid, oid) as root from pg_class
  where relkind in ('r', 'p') and relpersistence = 'p' and oid >= 16384)";

/// Changes when a table or a key is created, dropped or attached.
const VERSION: &str = "
select concat_ws(' ',
  (select sum(oid::int8 + root::int8) from tables),
  (select sum(indexrelid::int8) from pg_index join tables on oid = indrelid),
  (select sum(c.oid::int8) from pg_constraint c join tables t on t.oid = conrelid
   where contype = 'f'))";

const MEMBERS: &str = "
select t.oid, t.root, n.nspname::text, c.relname::text
from tables t join pg_class c on c.oid = t.root join pg_namespace n on n.oid = c.relnamespace";

const NAMES: &str = "
select t.oid, n.nspname::text, c.relname::text
from tables t join pg_class c on c.oid = t.oid join pg_namespace n on n.oid = c.relnamespace";

const COLUMNS: &str = "
select t.root, a.attname::text, y.typcategory = 'E'
from tables t join pg_attribute a on a.attrelid = t.oid and a.attnum > 0
  join pg_type y on y.oid = a.atttypid
  left join pg_collation c on c.oid = a.attcollation
where t.oid = t.root and (y.typcategory = 'E' or not c.collisdeterministic)
order by 1, 2";

const INDEXES: &str = "
select distinct t.root, array(
    select a.attname::text from generate_series(0, i.indnkeyatts - 1) k
      join pg_attribute a on a.attrelid = i.indrelid and a.attnum = i.indkey[k]
      join pg_opclass o on o.oid = i.indclass[k]
      left join pg_collation c on c.oid = i.indcollation[k]
      left join pg_operator p on p.oid = x.conexclop[k + 1]
    where (o.opcdefault or o.oid < 16384) and c.collisdeterministic is not false
      and coalesce(p.oprname = '=', true)
    order by 1),
  coalesce((to_jsonb(i) ->> 'indnullsnotdistinct')::bool, false),
  i.indisprimary and t.oid = t.root
from tables t join pg_index i on i.indrelid = t.oid
  left join pg_constraint x on x.conindid = i.indexrelid and x.conexclop is not null
where i.indisunique or i.indisexclusion
order by 1, 2, 3, 4";

const FOREIGN_KEYS: &str = "
select distinct child.root, parent.root, pairs.*
from pg_constraint f join tables child on child.oid = f.conrelid
  join tables parent on parent.oid = f.confrelid,
  lateral (
    select array_agg(c.attname::text order by p.attname) as columns,
      array_agg(p.attname::text order by p.attname) as parent_columns,
      not bool_and(ct.typoutput = pt.typoutput
        or array[ct.typoutput, pt.typoutput]::text[] <@ '{int2out,int4out,int8out}'
        or array[ct.typoutput, pt.typoutput]::text[] <@ '{textout,varcharout}') as is_inexact
    from unnest(f.conkey, f.confkey) k(own, referenced)
      join pg_attribute c on c.attrelid = f.conrelid and c.attnum = k.own
      join pg_attribute p on p.attrelid = f.confrelid and p.attnum = k.referenced
      join pg_type ct on ct.oid = c.atttypid
      join pg_type pt on pt.oid = p.atttypid) pairs
where f.contype = 'f' and f.conparentid = 0
order by 1, 2, 3, 4, 5";

/// Remembers which state of the catalog was read last.
#[derive(Debug, Default)]
pub(crate) struct KeyCatalog {
    version: Option<String>,
    /// The keys include all DDL that precedes a change which commits below this LSN.
    read_at: Lsn,
}

/// The keys of all tables by OID, and their OIDs by schema and name.
pub(crate) struct NamedKeys {
    pub tables: HashMap<u32, TableKeys>,
    pub oids: HashMap<(String, String), u32>,
}

impl KeyCatalog {
    /// Reads the keys for rows from the topic, which identifies tables by name. The first refresh
    /// for a later commit reads them again.
    pub(crate) async fn read_named(publisher: &Publisher) -> Result<(Self, NamedKeys), Error> {
        let sql = connect::sql(publisher).await?;
        let read_at = facts::wal_end(&sql).await?;
        sql.batch_execute(BEGIN).await?;
        let (tables, mut oids) = (read(&sql).await?, HashMap::new());
        for row in sql.query(&format!("{TABLES} {NAMES}"), &[]).await? {
            oids.insert((row.try_get(1)?, row.try_get(2)?), row.try_get(0)?);
        }
        sql.close().await?;
        let version = None;
        Ok((Self { version, read_at }, NamedKeys { tables, oids }))
    }

    /// Makes the next refresh read the keys, which name columns that may have been renamed.
    pub(crate) fn invalidate(&mut self) {
        *self = Self::default();
    }

    /// The keys by table OID, if they may have changed before the commit at `commit_lsn`.
    pub(crate) async fn refresh(
        &mut self,
        publisher: &Publisher,
        commit_lsn: Lsn,
    ) -> Result<Option<HashMap<u32, TableKeys>>, Error> {
        if commit_lsn < self.read_at {
            return Ok(None);
        }
        let sql = connect::sql(publisher).await?;
        let read_at = facts::wal_end(&sql).await?;
        sql.batch_execute(BEGIN).await?;
        let row = sql.query_one(&format!("{TABLES} {VERSION}"), &[]).await?;
        let version: Option<String> = row.try_get(0)?;
        let keys = match version == self.version {
            true => None,
            false => Some(read(&sql).await?),
        };
        sql.close().await?;
        *self = Self { version, read_at };
        Ok(keys)
    }
}

async fn read(sql: &Sql) -> Result<HashMap<u32, TableKeys>, Error> {
    let mut trees: HashMap<u32, TableKeys> = HashMap::new();
    let mut members: Vec<(u32, u32)> = Vec::new();
    for row in sql.query(&format!("{TABLES} {MEMBERS}"), &[]).await? {
        members.push((row.try_get(0)?, row.try_get(1)?));
        trees.entry(row.try_get(1)?).or_default().root = Some((row.try_get(2)?, row.try_get(3)?));
    }
    for row in sql.query(&format!("{TABLES} {COLUMNS}"), &[]).await? {
        let keys = trees.entry(row.try_get(0)?).or_default();
        match row.try_get(2)? {
            true => keys.enums.push(row.try_get(1)?),
            false => keys.nondeterministic.push(row.try_get(1)?),
        }
    }
    for row in sql.query(&format!("{TABLES} {INDEXES}"), &[]).await? {
        let keys = trees.entry(row.try_get(0)?).or_default();
        let mut key = UniqueKey::default();
        (key.columns, key.nulls_equal) = (row.try_get(1)?, row.try_get(2)?);
        if row.try_get(3)? {
            keys.primary.clone_from(&key.columns);
        }
        keys.unique.push(key);
    }
    for row in sql.query(&format!("{TABLES} {FOREIGN_KEYS}"), &[]).await? {
        let parent = trees.entry(row.try_get(1)?).or_default();
        let mut key = ForeignKey {
            parent: parent.root.clone().unwrap_or_default(),
            parent_columns: row.try_get(3)?,
            ..ForeignKey::default()
        };
        if !parent.referenced.contains(&key) {
            parent.referenced.push(key.clone());
        }
        (key.columns, key.is_inexact) = (row.try_get(2)?, row.try_get(4)?);
        trees
            .entry(row.try_get(0)?)
            .or_default()
            .references
            .push(key);
    }
    let keys_of = |(oid, root)| Some((oid, trees.get(&root)?.clone()));
    Ok(members.into_iter().filter_map(keys_of).collect())
}

//! The publications: what they hold, and what about them stops or hurts a stream.
//!
//! Owns the questions asked of the publisher's catalogue about the publications of a stream, and
//! the words for what a walsender misses in them: it reads the catalogue as it was at the WAL that
//! it decodes, so that what is mended now may still be wrong there.

use tokio_postgres::Client;
use walbraid_schemas::error::Remedy;
use walbraid_schemas::inventory::PUBLICATION_TABLES;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{Error, fetch_listing};

use crate::config;
use crate::error::ProducerFailure;
use crate::hints::{BEGIN_ANEW, ONE_LIST};
use crate::source::connect;
use crate::source::facts::{self, Facts};

/// A publication as it stands on the publisher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    /// Its name.
    pub name: String,
    /// Whether it holds tables by rule (all tables, or all of a schema), so that none now is fine.
    pub(crate) by_rule: bool,
    /// The tables that were added to it by name.
    pub tables: i64,
}

/// A producer asks it at each start: it waits for no lock of a table, as `pg_publication_tables`
/// would.
const PUBLICATIONS: &str = "\
select p.pubname::pg_catalog.text,
       p.puballtables or %s,
       (select pg_catalog.count(*) from pg_catalog.pg_publication_rel r where r.prpubid = p.oid)
  from pg_catalog.pg_publication p
 where p.pubname = any ($1)";

const SCHEMA_RULE: &str = "\
exists (select 1 from pg_catalog.pg_publication_namespace n where n.pnpubid = p.oid)";

/// Those of `names` that exist.
pub async fn existing(
    client: &Client,
    facts: &Facts,
    names: &[String],
) -> Result<Vec<Publication>, Error> {
    let rule = match facts.major() {
        15.. => SCHEMA_RULE,
        _ => "false",
    };
    let rows = client
        .query(&PUBLICATIONS.replace("%s", rule), &[&names])
        .await?;
    let publication = |row: tokio_postgres::Row| {
        Ok(Publication {
            name: row.try_get(0)?,
            by_rule: row.try_get(1)?,
            tables: row.try_get(2)?,
        })
    };
    rows.into_iter().map(publication).collect()
}

/// The first of `names` that is missing, or a stop if all of them together publish nothing.
pub fn unpublished(names: &[String], found: &[Publication]) -> Option<Stop> {
    if let Some(name) = names
        .iter()
        .find(|name| found.iter().all(|p| p.name != **name))
    {
        return Some(
            Stop::new(
                StopKind::Publication,
                format!("publication \"{name}\" does not exist"),
            )
            .hint("Create it on the publisher with CREATE PUBLICATION."),
        );
    }
    if found.iter().any(|p| p.tables > 0 || p.by_rule) {
        return None;
    }
    let empty = found.first()?;
    let message = format!("publication \"{}\" has no tables", empty.name);
    Some(
        Stop::new(StopKind::Publication, message)
            .hint("Add tables on the publisher with ALTER PUBLICATION … ADD TABLE."),
    )
}

/// Whether a stop is about one of the publications: its message has the name in the quotation marks
/// of the server's language.
pub(crate) fn misses_one(names: &[String], stop: &Stop) -> bool {
    let is_mark = |c: char| !c.is_alphanumeric() && !" ._".contains(c);
    let is_quoted = |name: &String| {
        let mut found = stop.message.match_indices(name.as_str());
        found.any(|(at, _)| {
            let before = stop.message[..at].chars().next_back();
            let behind = stop.message[at + name.len()..].chars().next();
            before.is_some_and(is_mark) && behind.is_some_and(is_mark)
        })
    };
    names.iter().any(is_quoted)
}

/// Whether a claim ended with such a stop.
pub(crate) fn is_missed(names: &[String], failure: &ProducerFailure) -> bool {
    let missed = |stop: &Stop| {
        stop.kind == StopKind::Publication
            && stop.facts.remedy == Remedy::Other
            && misses_one(names, stop)
    };
    matches!(failure, ProducerFailure::Definite(stop) if missed(stop))
}

/// Explains a publication that the walsender misses, though it may be there: pgoutput reads the
/// catalogue as it was at the WAL that it decodes.
pub(crate) async fn explain_missed(publisher: &config::Publisher, stop: Stop) -> ProducerFailure {
    let names = &publisher.publications;
    let found = async {
        let sql = connect::sql(publisher).await?;
        let facts = facts::facts(&sql).await?;
        existing(&sql, &facts, names).await
    };
    let explained = match found.await {
        Ok(found) if unpublished(names, &found).is_none() => stop
            .detail("The publication exists now, but did not exist at the slot's WAL position.")
            .hint(format!(
                "If it was added to \"publisher.publication\", run with the previous list until \
                 \"walbraid wait\" returns, then add it. If it was dropped and recreated: \
                 {BEGIN_ANEW}"
            )),
        // The server's own hint is to create it.
        Ok(_) => stop.hint(format!(
            "If it was renamed, put its new name in \"publisher.publication\". If it was \
             dropped, create it again; older WAL still cannot be decoded. {BEGIN_ANEW}"
        )),
        Err(_) => return stop.into(),
    };
    explained.with_remedy(Remedy::RecreateStream).into()
}

/// The list is read through the row as JSON: 14 has none.
const LISTS: &str = "\
select pg_catalog.quote_ident(schemaname) || '.' || pg_catalog.quote_ident(tablename)
  from %s t
 where relid = target
 group by schemaname, tablename
having pg_catalog.count(distinct pg_catalog.to_jsonb(t) ->> 'attnames') > 1
 order by 1
 limit 1";

/// A stop if two publications show other columns of one table. The walsender refuses it at the
/// first row, and goes on refusing it when the publications are mended: it reads them as they were.
pub async fn contradictory(client: &Client, names: &[String]) -> Result<Option<Stop>, Error> {
    let sql = LISTS.replace("%s", PUBLICATION_TABLES);
    let Some(table) = named(client, &sql, names).await?.pop() else {
        return Ok(None);
    };
    let message = format!("publications have different column lists for table {table}");
    Ok(Some(
        Stop::new(StopKind::Publication, message).hint(ONE_LIST),
    ))
}

/// The published tables whose rows are updated or deleted, and all that is below them, each with
/// the columns of its identity. Of a partitioned table the partitions are asked, for they log. The
/// published columns are read through the row as JSON: 14 has no list of them.
///
/// `ddl/identities.sql` decides which tables need REPLICA IDENTITY FULL, so it also counts a root
/// that has no key. The publisher accepts updates of such a table if its partitions have keys.
///
/// Each table `p` looks up its own rows `i`. The planner cannot estimate the number of published
/// tables, so a join between two lists of them may take quadratic time.
const IDENTITIES: &str = "\
with published (oid, name, columns) as (
    select distinct t.relid,
           pg_catalog.quote_ident(t.schemaname) || '.' || pg_catalog.quote_ident(t.tablename),
           pg_catalog.to_jsonb(t) -> 'attnames'
      from pg_catalog.pg_publication p join {tables} t on t.pubname = p.pubname
     where p.pubupdate or p.pubdelete
)
select distinct p.name
  from published p, pg_catalog.unnest(p.oid || array(
       select f.relid::pg_catalog.oid from pg_catalog.pg_partition_tree(p.oid) f
        where f.isleaf and f.level > 0)) logged (oid), lateral {identity} i
 where {condition}
 order by 1";

/// A subquery: the replica identity of the table whose OID is `%s`.
const IDENTITY: &str = "(
select c.oid, c.relkind as kind, c.relreplident = 'f' as is_full,
       array(select a.attname::pg_catalog.text
               from pg_catalog.pg_index x
               join pg_catalog.pg_attribute a on a.attrelid = c.oid
                and a.attnum = any (x.indkey[0:x.indnkeyatts - 1])
              where x.indrelid = c.oid
                and case c.relreplident when 'd' then x.indisprimary and x.indimmediate
                                        when 'i' then x.indisreplident else false end
              order by 1) as key
  from pg_catalog.pg_class c where c.oid = %s offset 0)";

/// The published tables that have a row in [`IDENTITIES`] which meets `condition`.
async fn list_by_identity(
    client: &Client,
    condition: &str,
    names: &[String],
) -> Result<Vec<String>, Error> {
    let sql = IDENTITIES
        .replace("{tables}", PUBLICATION_TABLES)
        .replace("{identity}", &IDENTITY.replace("%s", "logged.oid"))
        .replace("{condition}", condition);
    named(client, &sql, names).await
}

const UNIDENTIFIED: &str = "i.kind <> 'p' and not i.is_full and i.key = '{}'";

/// Published tables whose updates and deletes the publisher refuses, for want of an identity.
pub async fn unidentified(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    list_by_identity(client, UNIDENTIFIED, names).await
}

/// The server evaluates the first term once, and lists no table if it is false.
const HIDDEN: &str = "\
exists (select from pg_catalog.pg_publication_rel r
         where pg_catalog.to_jsonb(r) ->> 'prattrs' is not null
        union all select from pg_catalog.pg_attribute where attgenerated <> '')
and (i.kind <> 'p' and exists (
    select 1 from pg_catalog.pg_attribute a
     where a.attrelid = i.oid and a.attnum > 0 and not a.attisdropped
       and (a.attname::pg_catalog.text = any (i.key)
            or i.is_full and (a.attgenerated = ''
                or pg_catalog.current_setting('server_version_num')::pg_catalog.int4 >= 180000))
       and case when p.columns is null then a.attgenerated <> ''
                else not p.columns ? a.attname::pg_catalog.text end)
or i.is_full and exists (
    select 1 from pg_catalog.pg_publication_rel r
      join pg_catalog.pg_publication l on l.oid = r.prpubid
     where r.prrelid = p.oid and l.pubname = any ($1)
       and pg_catalog.to_jsonb(r) ->> 'prattrs' is not null))";

/// Published tables with an identity of which columns are not published: generated ones, or others
/// than those listed (under REPLICA IDENTITY FULL any list will do). The publisher refuses their
/// updates and deletes, but for generated columns up to 17: those do not count under REPLICA
/// IDENTITY FULL, and as a part of a key are not sent.
pub async fn identified_by_hidden(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    list_by_identity(client, HIDDEN, names).await
}

/// The first term is a shortcut, as in [`HIDDEN`].
const OTHERWISE: &str = "\
exists (select from pg_catalog.pg_publication where pubviaroot)
and i.oid <> p.oid and not i.is_full and i.key <> '{}'
and (select root.is_full or root.key <> i.key from %s root)";

/// Partitioned tables that are published as one, and have partitions whose rows are logged under
/// another identity than the table's: a new identity of the table does not reach those there are.
pub async fn identified_otherwise(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    let condition = OTHERWISE.replace("%s", &IDENTITY.replace("%s", "p.oid"));
    list_by_identity(client, &condition, names).await
}

/// The tables that a query about publications names.
async fn named(client: &Client, sql: &str, names: &[String]) -> Result<Vec<String>, Error> {
    // The planner expects a thousand rows from each function, and would compile the query.
    client.batch_execute("set jit = off").await?;
    let rows = fetch_listing(client, sql, &[&names]).await?;
    Ok(rows
        .into_iter()
        .map(|row| row.try_get(0))
        .collect::<Result<_, _>>()?)
}

/// The filter is read through the row as JSON: 14 has none.
const ROW_FILTERED: &str = "\
select distinct pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname)
  from pg_catalog.pg_publication p
  join pg_catalog.pg_publication_rel r on r.prpubid = p.oid
  join pg_catalog.pg_class c on c.oid = r.prrelid
  join pg_catalog.pg_namespace n on n.oid = c.relnamespace
 where p.pubname = any ($1) and pg_catalog.to_jsonb(r) ->> 'prqual' is not null %s
 order by 1";

/// Tables published with a row filter.
pub async fn in_part(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    named(client, &ROW_FILTERED.replace("%s", ""), names).await
}

const MAY_BE_LARGE: &str = "\
   and p.pubupdate and c.relreplident <> 'f'
   and exists (
       select 1 from pg_catalog.pg_attribute a
        where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
          and a.attlen = -1 and a.attstorage <> 'p')";

/// Tables published with a row filter, of which an update may bring a row into the filter without
/// all of its values: those that are stored apart and did not change are not in the WAL.
pub async fn filtered(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    named(client, &ROW_FILTERED.replace("%s", MAY_BE_LARGE), names).await
}

const PARTITIONED: &str = "\
select distinct pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname)
  from pg_catalog.pg_publication_tables t
  join pg_catalog.pg_namespace n on n.nspname = t.schemaname
  join pg_catalog.pg_class c on c.relnamespace = n.oid and c.relname = t.tablename
 where t.pubname = any ($1) and (c.relispartition or c.relkind = 'p')
 order by 1";

/// Published tables that are partitions or have some.
pub async fn partitioned(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    named(client, PARTITIONED, names).await
}

const FOLDED: &str = "\
select distinct pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname)
  from pg_catalog.pg_publication p
  join %s t on t.pubname = p.pubname
  join pg_catalog.pg_class c on c.oid = t.target
  join pg_catalog.pg_namespace n on n.oid = c.relnamespace
 where p.pubtruncate and c.relkind = 'p'
 order by 1";

/// Partitioned tables published under their own name: a TRUNCATE of one partition is not in what
/// the publisher sends.
pub async fn folded(client: &Client, names: &[String]) -> Result<Vec<String>, Error> {
    named(client, &FOLDED.replace("%s", PUBLICATION_TABLES), names).await
}

/// `hashed` has the types in each hash partition key, and the types that those consist of. The
/// operator class stands in for the type of an expression.
const HASHED_ON_ENUM: &str = "\
with recursive hashed (relid, type) as (
    select k.partrelid, key.type
      from pg_catalog.pg_partitioned_table k, lateral (
           select a.atttypid from pg_catalog.pg_attribute a
            where a.attrelid = k.partrelid and a.attnum = any (k.partattrs)
           union all
           select o.opcintype from pg_catalog.pg_opclass o where o.oid = any (k.partclass)
           ) key (type)
     where k.partstrat = 'h'
    union
    select h.relid, part.type
      from hashed h join pg_catalog.pg_type y on y.oid = h.type, lateral (
           values (y.typbasetype), (y.typelem)
           union all
           select r.rngsubtype from pg_catalog.pg_range r
            where y.oid in (r.rngtypid, r.rngmultitypid)
           union all
           select a.atttypid from pg_catalog.pg_attribute a where a.attrelid = y.typrelid
           ) part (type)
)
select distinct pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname)
  from hashed h
  join pg_catalog.pg_type y on y.oid = h.type
  join pg_catalog.pg_class c on c.oid = h.relid
  join pg_catalog.pg_namespace n on n.oid = c.relnamespace
 where (y.typtype = 'e' or y.oid = 'pg_catalog.anyenum'::pg_catalog.regtype)
   and h.relid in (select a.relid::pg_catalog.oid
                     from %s t, pg_catalog.pg_partition_ancestors(t.target) a
                    where a.relid::pg_catalog.oid <> t.target)
 order by 1";

/// Tables that are hash-partitioned on an enum and whose partitions are sent under their own names.
pub(crate) async fn hashed_on_enum(
    client: &Client,
    names: &[String],
) -> Result<Vec<String>, Error> {
    named(
        client,
        &HASHED_ON_ENUM.replace("%s", PUBLICATION_TABLES),
        names,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publication_that_is_missed_is_told_from_other_words() {
        let names = ["shop".to_owned(), "column".to_owned()];
        let check = |message: &str, expected| {
            let stop = Stop::new(StopKind::Publication, message);
            assert_eq!(misses_one(&names, &stop), expected, "{message}");
        };
        check("publication \"shop\" does not exist", true);
        check("la publication «\u{a0}shop\u{a0}» n'existe pas", true);
        check("publication \"shop_2\" does not exist", false);
        check(
            "cannot use different column lists for table \"shop.column\"",
            false,
        );
    }
}

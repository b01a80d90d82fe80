//! How rows are found on the subscriber: whether an index serves where they are updated or deleted.
//!
//! A row is found by the publisher's replica identity. Where no index of the subscriber begins with
//! a column of it, nothing is wrong and everything is slow, which nobody sees before the first
//! rows.

use std::collections::BTreeSet;

use walbraid_schemas::Stop;
use walbraid_schemas::names::OWN_SCHEMA;

use crate::config::Config;
use crate::report::finding::Finding;
use crate::servers::session::{OrStop, Session};

/// A published table whose rows can be updated or deleted, with what they are found by.
const IDENTIFIED: &str = "
SELECT DISTINCT t.schemaname::text, t.tablename::text, c.relreplident = 'f',
       ARRAY(SELECT a.attname::text
             FROM pg_catalog.pg_attribute a
             WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
               AND (c.relreplident = 'f' AND a.attgenerated = '' OR EXISTS (
                   SELECT FROM pg_catalog.pg_index i
                   WHERE i.indrelid = c.oid AND a.attnum = ANY (i.indkey)
                     AND CASE c.relreplident
                             WHEN 'd' THEN i.indisprimary AND i.indimmediate
                             WHEN 'i' THEN i.indisreplident
                             ELSE false END))
             ORDER BY a.attnum)
FROM pg_catalog.pg_publication p
JOIN pg_catalog.pg_publication_tables t ON t.pubname = p.pubname
JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname
JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
WHERE p.pubname = ANY ($1) AND (p.pubupdate OR p.pubdelete) AND t.schemaname <> $2
ORDER BY 1, 2";

/// The tables of the subscriber, with the columns that its indexes begin with. In another collation
/// than the column's only the identity is looked up.
const INDEXED: &str = "
SELECT n.nspname::text, c.relname::text,
       ARRAY(SELECT a.attname::text
             FROM pg_catalog.pg_index i
             JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid
             JOIN pg_catalog.pg_am m ON m.oid = x.relam
             JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[0]
             WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL
               AND m.amname IN ('btree', 'hash')
               AND (i.indcollation[0] = a.attcollation OR i.indisreplident))
FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[])) AS w (schema, name)
JOIN pg_catalog.pg_namespace n ON n.nspname = w.schema
JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = w.name
WHERE c.relkind IN ('r', 'p')
ORDER BY 1, 2";

/// What a published table's rows are found by.
struct Identified {
    schema: String,
    name: String,
    is_full: bool,
    columns: Vec<String>,
}

/// A table of the subscriber that is read as a whole for each row.
pub(crate) struct Slow {
    /// `schema.table`.
    pub(crate) name: String,
    /// What its rows are found by.
    by: String,
}

/// A finding for each such table.
pub(crate) async fn look(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<Vec<Finding>, Stop> {
    let slow = slow(config, publisher, subscriber).await?;
    Ok(slow.iter().map(Slow::finding).collect())
}

/// The tables that are read as a whole for each row.
pub(crate) async fn slow(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<Vec<Slow>, Stop> {
    let names = &config.producer.publisher.publications;
    let rows = publisher.query(IDENTIFIED, &[names, &OWN_SCHEMA]).await;
    let rows = rows.or_stop("publisher")?;
    let identified: Vec<Identified> = rows
        .iter()
        .map(|row| Identified {
            schema: row.get(0),
            name: row.get(1),
            is_full: row.get(2),
            columns: row.get(3),
        })
        .collect();
    let schemas: Vec<&str> = identified.iter().map(|one| one.schema.as_str()).collect();
    let names: Vec<&str> = identified.iter().map(|one| one.name.as_str()).collect();
    let rows = subscriber.query(INDEXED, &[&schemas, &names]).await;
    let mut slow = Vec::new();
    for row in rows.or_stop("subscriber")? {
        let (schema, name): (&str, &str) = (row.get(0), row.get(1));
        let indexed: BTreeSet<String> = row.get::<_, Vec<String>>(2).into_iter().collect();
        let table = |one: &&Identified| one.schema == schema && one.name == name;
        let found = identified.iter().find(table);
        slow.extend(found.and_then(|one| one.read_as_a_whole(&indexed)));
    }
    Ok(slow)
}

impl Identified {
    fn read_as_a_whole(&self, indexed: &BTreeSet<String>) -> Option<Slow> {
        // Without an identity nothing is updated; that is told of the publisher.
        if self.columns.is_empty() || self.columns.iter().any(|name| indexed.contains(name)) {
            return None;
        }
        Some(Slow {
            name: format!("{}.{}", self.schema, self.name),
            by: match self.is_full {
                true => "all columns (REPLICA IDENTITY FULL)".to_owned(),
                false => self.columns.join(", "),
            },
        })
    }
}

impl Slow {
    fn finding(&self) -> Finding {
        let Self { name, by } = self;
        Finding::warning(
            &format!("subscriber: table {name}"),
            format!("no index of table \"{name}\" serves to find rows by {by}"),
            "Each UPDATE and DELETE reads the whole table: give it an index on the subscriber.",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_begins_with_a_column_of_the_identity_serves() {
        let check = |columns: &[&str], is_full, indexed: &[&str], expected: Option<&str>| {
            let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            let identified = Identified {
                schema: "shop".to_owned(),
                name: "t".to_owned(),
                is_full,
                columns: owned(columns),
            };
            let indexed: Vec<String> = owned(indexed);
            let slow = identified.read_as_a_whole(&indexed.into_iter().collect());
            let text = slow.map(|slow| slow.finding().text());
            match (&text, expected) {
                (None, None) => {}
                (Some(text), Some(part)) => assert!(text.contains(part), "{text}"),
                _ => panic!("{text:?}, {expected:?}"),
            }
        };
        check(&["id"], false, &["id"], None);
        check(&["a", "b"], false, &["b", "c"], None);
        check(
            &["id"],
            false,
            &["other"],
            Some("\"shop.t\" serves to find rows by id"),
        );
        check(
            &["a", "b"],
            true,
            &[],
            Some("all columns (REPLICA IDENTITY FULL)"),
        );
        check(&[], false, &[], None);
    }
}

//! Warns if a stream has no tables, or is larger than any that has been measured.

use tokio_postgres::Row;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::sql::quote;

use super::unchecked;
use crate::config::Config;
use crate::servers::publisher::coverage::EmptyPublications;
use crate::servers::session;

const SUBJECT: &str = "publisher: size";

/// The tested size, which the manual states.
const TABLES_MAX: i64 = 10_000;
const PARTITIONS_MAX: i64 = 2_000;

/// The table with the most partitions, after the number of all other tables and partitions.
const SIZE: &str = "
WITH RECURSIVE roots AS (
    SELECT DISTINCT coalesce(pg_partition_root(relid)::oid, relid) AS root
    FROM pg_publication p, pg_get_publication_tables(p.pubname::text) WHERE pubname = ANY ($1)
), tree (root, oid) AS (
    SELECT root, root FROM roots JOIN pg_class c ON c.oid = root WHERE relkind = 'p'
    UNION ALL SELECT root, inhrelid FROM tree JOIN pg_inherits ON inhparent = tree.oid
), leaves AS (
    SELECT root FROM tree JOIN pg_class USING (oid) WHERE relkind <> 'p'
), largest AS (
    SELECT root, count(*) AS partitions FROM leaves GROUP BY 1 ORDER BY 2 DESC LIMIT 1)
SELECT tables + (SELECT count(*) FROM leaves) - coalesce(partitions, 0), coalesce(partitions, 0),
    coalesce(nspname::text, ''), coalesce(relname::text, '')
FROM (SELECT count(*) FROM roots JOIN pg_class c ON c.oid = root
      JOIN pg_namespace n ON n.oid = relnamespace
      WHERE relkind <> 'p' AND nspname NOT IN ('walbraid', 'walbraid_ddl')) t (tables)
LEFT JOIN (largest JOIN pg_class c ON c.oid = root JOIN pg_namespace n ON n.oid = relnamespace)
    ON true";

/// Another check reports a publisher that cannot be reached.
pub(super) async fn findings(config: &Config) -> Vec<Finding> {
    let Ok(publisher) = session::publisher(config, "walbraid check").await else {
        return Vec::new();
    };
    match EmptyPublications::find(config, &publisher).await {
        Ok(None) => {}
        Ok(Some(empty)) => {
            // Without a rule, the producer's check reports an error.
            let mistake = empty.describe_mistake(config).filter(|_| empty.has_rule);
            return Vec::from_iter(mistake.map(|stop| {
                Finding::warning(SUBJECT, stop.message, stop.hint.unwrap_or_default())
            }));
        }
        Err(cause) => return vec![unchecked(SUBJECT, &cause)],
    }
    let publications = &config.producer.publisher.publications;
    let judge = |row: &Row| {
        let largest = quote::readable(row.get(2), row.get(3));
        judge_size(row.get(0), row.get(1), &largest)
    };
    let rows = publisher.fetch_listing(SIZE, &[publications]).await;
    match rows {
        Ok(rows) => rows.iter().flat_map(judge).collect(),
        Err(cause) => vec![unchecked(SUBJECT, &cause)],
    }
}

/// `partitions` is the number of those of the `largest` table.
fn judge_size(tables: i64, partitions: i64, largest: &str) -> Vec<Finding> {
    let hint = "Rehearse with this schema, and watch the lag and the memory of each process. \
                `walbraid help guarantees tested-size` lists what grows with it.";
    let mut messages = Vec::new();
    if tables > TABLES_MAX {
        messages.push(format!(
            "the stream has {tables} tables, and walbraid is tested with up to {TABLES_MAX}"
        ));
    }
    if partitions > PARTITIONS_MAX {
        messages.push(format!(
            "table {largest} has {partitions} partitions, and walbraid is tested with up to \
             {PARTITIONS_MAX}"
        ));
    }
    let warn = |message: String| Finding::warning(SUBJECT, message, hint);
    messages.into_iter().map(warn).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_beyond_the_tested_one_gives_a_warning() {
        for (tables, partitions, expected) in [
            (10_000, 2_000, vec![]),
            (10_001, 0, vec!["10001 tables"]),
            (1, 2_001, vec!["public.p has 2001 partitions"]),
            (20_000, 3_000, vec!["20000 tables", "3000 partitions"]),
        ] {
            let findings = judge_size(tables, partitions, "public.p");
            assert_eq!(findings.len(), expected.len(), "{tables} {partitions}");
            for (finding, words) in findings.iter().zip(expected) {
                assert!(finding.text().contains(words), "{}", finding.text());
            }
        }
    }
}

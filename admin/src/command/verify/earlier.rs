//! Remembers which tables were equal, and decides whether such a result still counts.
//!
//! The stream keeps an equal table equal, so only another writer on the subscriber can change that.
//! No quick test finds every such write. The statistics of both servers show those that the
//! publisher's writes cannot explain. A new file on the publisher can hide a change that the stream
//! lacks, such as the TRUNCATE of a partition before a rewrite.

use std::collections::HashMap;
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::equal_tables::{self, EqualTable, TableActivity};

use super::align::ServerPair;
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::plan::ComparisonPlan;
use crate::servers::session::Session;

/// The subscriber also counts the rows of a transaction that it has rolled back and repeated.
const WRITES_PER_PUBLISHED_MAX: i64 = 2;

/// Unlike `pg_partition_tree`, this locks no table.
const ACTIVITY: &str = "
WITH RECURSIVE tree (relation, id) AS (
    SELECT relation, relation FROM unnest($1::oid[]) relation
    UNION SELECT relation, inhrelid FROM tree JOIN pg_inherits ON inhparent = id
        JOIN pg_class c ON c.oid = inhrelid AND relispartition)
SELECT relation, array_remove(array_agg(pg_relation_filenode(id) ORDER BY id), NULL) AS files,
    sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id)
        + pg_stat_get_tuples_deleted(id))::int8 AS writes
FROM tree GROUP BY relation";

/// The activity of the planned tables, by their OIDs on the subscriber.
pub(super) struct ActivityList(HashMap<Oid, TableActivity>);

async fn read_side(
    server: &Session,
    plans: &[&ComparisonPlan],
    side: usize,
) -> Result<HashMap<Oid, Row>, Stop> {
    let oids = Vec::from_iter(plans.iter().map(|plan| plan.oids[side]));
    let rows = server.fetch_all(ACTIVITY, &[&oids]).await?;
    let rows = rows.into_iter().map(|row| (row.get("relation"), row));
    Ok(rows.collect())
}

impl ActivityList {
    pub(super) async fn read(
        pair: &ServerPair<'_>,
        outcomes: &[VerifyOutcome],
    ) -> Result<Self, Stop> {
        let plans = Vec::from_iter(outcomes.iter().filter_map(|one| one.plan.as_ref()));
        let (sources, targets) = tokio::try_join!(
            read_side(&pair.source, &plans, 0),
            read_side(&pair.control, &plans, 1)
        )?;
        let combine = |plan: &&ComparisonPlan| {
            let (source, target) = (sources.get(&plan.oids[0])?, targets.get(&plan.oids[1])?);
            let files: [Vec<Oid>; 2] = [target.get("files"), source.get("files")];
            let activity = TableActivity {
                files: files.concat(),
                publisher_writes: source.get("writes"),
                subscriber_writes: target.get("writes"),
            };
            Some((plan.oids[1], activity))
        };
        Ok(Self(plans.iter().filter_map(combine).collect()))
    }

    /// The times of the earlier results that still count, by the table's OID on the subscriber.
    pub(super) async fn find_valid_results(
        &self,
        pair: &ServerPair<'_>,
    ) -> Result<HashMap<Oid, SystemTime>, Stop> {
        let records = equal_tables::read_recent(&pair.control, &pair.config.stream).await?;
        let mut times = HashMap::new();
        for (relation, record) in records {
            let now = self.0.get(&relation);
            if now.is_some_and(|now| is_explained(&record.activity, now)) {
                times.insert(relation, record.compared_at);
            }
        }
        Ok(times)
    }

    /// Stores the results of a comparison, at whose start this list was read.
    pub(super) async fn store_results(
        &self,
        pair: &ServerPair<'_>,
        outcomes: &[VerifyOutcome],
    ) -> Result<(), Stop> {
        let mut latest = Self::read(pair, outcomes).await?;
        let mut compared = Vec::new();
        let mut equal = HashMap::new();
        for outcome in outcomes {
            let Some(relation) = outcome.plan.as_ref().map(|plan| plan.oids[1]) else {
                continue;
            };
            compared.push(relation);
            // --ignore-extra shows the extra rows only in the totals.
            if outcome.status == VerifyStatus::Equal
                && outcome.comparison.rows[0] == outcome.comparison.rows[1]
                && let Some(compared_at) = outcome.compared_at
                && let Some(first) = self.0.get(&relation)
                && let Some(mut activity) = latest.0.remove(&relation)
            {
                // Statistics arrive late, so the publisher's count is the earlier one.
                activity.publisher_writes = first.publisher_writes;
                let record = EqualTable {
                    compared_at,
                    activity,
                };
                equal.insert(relation, record);
            }
        }
        let stream = &pair.config.stream;
        Ok(equal_tables::replace_records(&pair.control, stream, &compared, &equal).await?)
    }
}

/// Whether the stream alone can account for what has happened to the subscriber's table since.
fn is_explained(then: &TableActivity, now: &TableActivity) -> bool {
    let published = now.publisher_writes - then.publisher_writes;
    let written = now.subscriber_writes - then.subscriber_writes;
    now.files == then.files && (0..=published * WRITES_PER_PUBLISHED_MAX).contains(&written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_result_counts_only_if_the_publisher_explains_the_writes_since() {
        let build = |file, publisher_writes, subscriber_writes| TableActivity {
            files: vec![file],
            publisher_writes,
            subscriber_writes,
        };
        for (case, now, expected) in [
            ("idle", build(1, 100, 70), true),
            ("replicated", build(1, 150, 120), true),
            ("folded", build(1, 150, 71), true),
            ("repeated", build(1, 150, 130), true),
            ("one local write", build(1, 100, 71), false),
            ("many local writes", build(1, 150, 900), false),
            ("truncated", build(2, 100, 70), false),
            (
                "the subscriber's statistics were reset",
                build(1, 150, 0),
                false,
            ),
            (
                "the publisher's statistics were reset",
                build(1, 0, 70),
                false,
            ),
        ] {
            assert_eq!(is_explained(&build(1, 100, 70), &now), expected, "{case}");
        }
    }
}

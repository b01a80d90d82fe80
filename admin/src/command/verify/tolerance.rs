//! Says which differences of a table are intended, and must not mark it.
//!
//! Such a table is still compared. Its tolerance matters only once its rows differ.

use walbraid_consumer::table_sync::{OtherWriter, OtherWriters, is_plain_expression};
use walbraid_schemas::Stop;
use walbraid_subscriber::config::Rules;
use walbraid_subscriber::store::scrubs::tables::DifferenceCounts;

use super::align::ServerPair;
use super::plan::ComparisonPlan;

/// The triggers and rules that fire for replicated changes, and belong to table `$1` or mention it.
const LOCAL_CODE: &str = r"
SELECT FROM (
    SELECT tgrelid, prosrc FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
    WHERE tgenabled IN ('A', 'R') AND pronamespace::regnamespace::text NOT LIKE 'walbraid%'
    UNION ALL SELECT ev_class, '' FROM pg_rewrite WHERE ev_enabled IN ('A', 'R')
) code (relation, source)
WHERE $1 = relation OR $1 IN (SELECT relid::oid FROM pg_partition_ancestors(relation))
    OR lower($2) = ANY (regexp_split_to_array(lower(source), '\W+')) LIMIT 1";

/// The differences that a table may have.
#[derive(Clone, Default)]
pub(super) struct RowTolerance {
    pub(super) limits: DifferenceCounts,
    /// The cause, as a clause about the table.
    pub(super) reason: String,
}

impl RowTolerance {
    fn new(limits: DifferenceCounts, reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self { limits, reason }
    }

    /// The differences that follow from the publication and from other streams.
    pub(super) async fn find_inherent(
        pair: &ServerPair<'_>,
        plan: &ComparisonPlan,
        writers: &OtherWriters,
    ) -> Self {
        let published = &plan.published;
        if !published.is_mirrored {
            // Several publications can give each partition or row its own operations.
            let is_uniform = pair.config.producer.publisher.publications.len() == 1
                || !plan.is_partitioned[0] && published.row_filter.is_none();
            let is_archive =
                is_uniform && published.publishes("INSERT") && published.publishes("UPDATE");
            return if is_archive {
                Self::new(DifferenceCounts::EXTRA, "its publication omits DELETE")
            } else {
                Self::new(DifferenceCounts::ALL, "its publication omits some changes")
            };
        }
        if !published.publishes("TRUNCATE") {
            return Self::new(DifferenceCounts::EXTRA, "its publication omits TRUNCATE");
        }
        let writer = writers.find(&plan.name, &pair.config.consumer.replication);
        if let Some(writer) = writer.filter(OtherWriter::is_replicated) {
            return Self::new(DifferenceCounts::EXTRA, writer);
        }
        if has_rows_outside_filter(pair, plan).await {
            return Self::new(DifferenceCounts::EXTRA, OtherWriter::OutsideFilter);
        }
        Self::default()
    }

    /// Like [`Self::find_inherent`], with those that the subscriber's own settings may cause.
    pub(super) async fn find_possible(
        pair: &ServerPair<'_>,
        plan: &ComparisonPlan,
        writers: &OtherWriters,
    ) -> Result<Self, Stop> {
        let conflicts = &pair.config.consumer.replication.conflicts;
        if conflicts.rules_for(&plan.name.schema, &plan.name.name) != Rules::default() {
            return Ok(Self::new(DifferenceCounts::ALL, OtherWriter::ConflictRules));
        }
        let code = pair
            .control
            .fetch_optional(LOCAL_CODE, &[&plan.oids[1], &plan.name.name])
            .await?;
        if code.is_some() {
            let reason = "an ALWAYS or REPLICA trigger or rule can change it";
            return Ok(Self::new(DifferenceCounts::ALL, reason));
        }
        Ok(Self::find_inherent(pair, plan, writers).await)
    }
}

/// Also true if the subscriber cannot evaluate the filter, or must not because it could run code.
async fn has_rows_outside_filter(pair: &ServerPair<'_>, plan: &ComparisonPlan) -> bool {
    let Some(filter) = &plan.published.row_filter else {
        return false;
    };
    let range = plan.range.as_deref().unwrap_or("true");
    let select = format!(
        "SELECT {} AND {range} AND ({filter}) IS NOT TRUE LIMIT 1",
        plan.rows(1)
    );
    !is_plain_expression(filter)
        || !pair
            .subscriber
            .query(&select)
            .await
            .is_ok_and(|rows| rows.is_empty())
}

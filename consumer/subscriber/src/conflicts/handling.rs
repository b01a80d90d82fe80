//! Decides how a mapped table's conflicts are detected and resolved.

use walbraid_apply::mapping::Mapped;
use walbraid_apply::resolution::{Handling, Resolution, Rules, Uniqueness};
use walbraid_reader::config::{Config, OnMissing, Options};
use walbraid_reader::error::Failure;

use crate::database::catalog::Session;
use crate::store::tracking;

/// Whether all unique indexes are immediate, and whether there is an ON UPDATE rule.
/// pg_partition_tree would lock every partition, and a plain join would read all of pg_inherits.
const ON_CONFLICT_OBSTACLES: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT $1::oid UNION SELECT inhrelid FROM tree, LATERAL (
        SELECT inhrelid FROM pg_inherits WHERE inhparent = tree.oid OFFSET 0) part)
SELECT bool_and(indimmediate), EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1 AND ev_type = '2')
FROM pg_index
WHERE indrelid = ANY (ARRAY(SELECT oid FROM tree)) AND (indisunique OR indisexclusion)";

/// Gives a mapped table its conflict rules.
pub async fn set_handling(
    session: &Session,
    config: &Config,
    options: &Options,
    mapped: &Mapped,
) -> Result<(), Failure> {
    let (relation, settings) = (mapped.relation(), &options.conflicts);
    let obstacles = session
        .query_one(ON_CONFLICT_OBSTACLES, &[&relation.oid])
        .await?;
    let uniqueness = match obstacles.try_get(0)? {
        None => Uniqueness::None,
        Some(true) => Uniqueness::Immediate,
        Some(false) => Uniqueness::Deferrable,
    };
    let on_missing = match config.apply.on_missing {
        OnMissing::Skip => Resolution::Skip,
        OnMissing::Error => Resolution::Error,
    };
    let rules = settings.rules_for(&relation.schema, &relation.name);
    let skew_ms = u64::try_from(settings.max_clock_skew.as_millis()).unwrap_or(u64::MAX);
    let joined_us = match rules.compares_times() {
        true => tracking::read_join_time(session, &config.stream).await?,
        false => None,
    };
    let handling = Handling::new(&config.stream, rules, on_missing, skew_ms, uniqueness);
    let handling = handling
        .with_join_time(joined_us)
        .with_shape_check(options.is_two_way())
        .with_guarded_groups(settings.any(Rules::compares_times));
    mapped.set_handling(handling.with_update_rule(obstacles.try_get(1)?));
    Ok(())
}

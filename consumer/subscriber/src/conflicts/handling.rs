//! Decides how a mapped table's conflicts are detected and resolved.

use crate::config::{ConsumerConfig, OnMissing, ReplicationSettings};
use tokio_postgres::Row;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::resolution::{Handling, Resolution, Rules, Uniqueness};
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
    config: &ConsumerConfig,
    replication: &ReplicationSettings,
    mapped: &Mapped,
) -> Result<(), Failure> {
    set_handling_of_all(session, config, replication, &[mapped]).await
}

/// Like [`set_handling`], for each of `tables`.
pub async fn set_handling_of_all(
    session: &Session,
    config: &ConsumerConfig,
    replication: &ReplicationSettings,
    tables: &[&Mapped],
) -> Result<(), Failure> {
    let oids = Vec::from_iter(tables.iter().map(|mapped| mapped.relation().oid));
    let found = session.query_each(ON_CONFLICT_OBSTACLES, &oids).await?;
    let compares_times = tables.iter().any(|mapped| {
        let relation = mapped.relation();
        replication
            .conflicts
            .rules_for(&relation.schema, &relation.name)
            .compares_times()
    });
    let joined_us = if compares_times {
        tracking::read_join_time(session, &config.stream).await?
    } else {
        None
    };
    // The aggregate has exactly one row for each table.
    for (mapped, obstacles) in tables.iter().zip(found.iter().flatten()) {
        mapped.set_handling(build_handling(
            config,
            replication,
            mapped,
            obstacles,
            joined_us,
        )?);
    }
    Ok(())
}

fn build_handling(
    config: &ConsumerConfig,
    replication: &ReplicationSettings,
    mapped: &Mapped,
    obstacles: &Row,
    joined_us: Option<i64>,
) -> Result<Handling, Failure> {
    let (relation, settings) = (mapped.relation(), &replication.conflicts);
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
    let joined_us = joined_us.filter(|_| rules.compares_times());
    let handling = Handling::new(&config.stream, rules, on_missing, skew_ms, uniqueness);
    let handling = handling
        .with_join_time(joined_us)
        .with_shape_check(replication.is_two_way())
        .with_guarded_groups(settings.any(Rules::compares_times));
    Ok(handling.with_update_rule(obstacles.try_get(1)?))
}

//! Maps a published table to the subscriber. Both the consumer and `check` decide through here.

use std::sync::Arc;

use walbraid_apply::mapping::{LeafIdentity, Mapped, Narrowing, Target, ValueType};
use walbraid_apply::relation::Relation;
use walbraid_apply::resolution::{Handling, Resolution, Uniqueness};
use walbraid_schemas::table::Table;

use crate::config::{Config, OnMissing, Options, is_work_table};
use crate::control::schema::{self, SchemaFeature};
use crate::error::Failure;
use crate::subscriber::catalog::value_types::ValueTypes;
use crate::subscriber::catalog::{Session, leaves};

/// Whether all unique indexes are immediate, and whether there is an ON UPDATE rule.
/// pg_partition_tree would lock every partition.
const ON_CONFLICT_OBSTACLES: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
SELECT bool_and(indimmediate), EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1 AND ev_type = '2')
FROM pg_index
WHERE indrelid = ANY (ARRAY(SELECT oid FROM tree)) AND (indisunique OR indisexclusion)";

/// Maps `table`, whose columns have `published_types`, to the subscriber's relation of that name.
pub(crate) async fn map(
    session: &Session,
    options: &Options,
    table: &Arc<Table>,
    published_types: &[ValueType],
    relation: Option<Arc<Relation>>,
) -> Result<Target, Failure> {
    let (schema, name) = (&table.schema, &table.name);
    if options.excludes(schema, name) || relation.is_none() && is_work_table(schema, name) {
        return Ok(Ok(Arc::new(Mapped::excluded(table))));
    }
    let leaves = match &relation {
        Some(relation) if LeafIdentity::is_needed(table) => {
            leaves::identities(session, relation.oid).await?
        }
        _ => Vec::new(),
    };
    let mapped = match Mapped::with_leaves(Arc::clone(table), relation, &leaves) {
        Ok(mapped) => mapped,
        Err(error) => return Ok(Err(Arc::new(error))),
    };
    let columns = &mapped.relation().columns;
    let oids = columns.iter().map(|column| column.type_oid).collect();
    let types = ValueTypes::read(session, oids).await?;
    let mut narrowings = Vec::new();
    for (place, (mapped, source)) in mapped.columns().iter().zip(published_types).enumerate() {
        let column = &columns[mapped.column];
        let target = types.resolve(column.type_oid, column.type_modifier);
        if let Some(narrowing) = Narrowing::between(source, &target)
            && !options.allows_narrowing(schema, name, &column.name)
        {
            narrowings.push((place, narrowing));
        }
    }
    Ok(Ok(Arc::new(mapped.with_narrowings(narrowings))))
}

/// Gives a mapped table its conflict rules.
pub(crate) async fn set_handling(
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
    let handling = Handling::new(&config.stream, rules, on_missing, skew_ms, uniqueness);
    let checks_shape =
        options.is_two_way() && schema::supports(session, SchemaFeature::TrackingGaps).await?;
    let handling = handling.with_shape_check(checks_shape);
    mapped.set_handling(handling.with_update_rule(obstacles.try_get(1)?));
    Ok(())
}

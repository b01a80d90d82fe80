//! Maps a published table to the subscriber. Both the consumer and `check` decide through here.

use std::sync::Arc;

use crate::config::ReplicationSettings;
use tokio_postgres::types::Type;
use walbraid_apply::mapping::{
    LeafIdentity, Mapped, MappingError, Narrowing, OBJECT_REFERENCE_HINT, Target, ValueType,
};
use walbraid_apply::table::relation::Relation;
use walbraid_reader::error::Failure;
use walbraid_schemas::sql::extensions::is_scheduler_name;
use walbraid_schemas::sql::quote;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_schemas::table::Table;
use walbraid_schemas::{Stop, StopKind};

use crate::database::catalog::former_labels::{self, RenamedLabels};
use crate::database::catalog::value_types::ValueTypes;
use crate::database::catalog::{ReaderState, Session, find_mapped_reference, key_plans, leaves};
use crate::database::extensions::list_scheduler_tables;

/// Maps `table`, whose columns have `published_types`, to the subscriber's relation of that name.
pub async fn map(
    session: &Session,
    replication: &ReplicationSettings,
    table: &Arc<Table>,
    published_types: &[ValueType],
    relation: Option<Arc<Relation>>,
) -> Result<Target, Failure> {
    let (schema, name) = (&table.schema, &table.name);
    let is_scheduler = is_scheduler_name(schema, name)
        && list_scheduler_tables(session)
            .await?
            .iter()
            .any(|one| one.name == *name);
    if is_scheduler
        || replication.excludes(schema, name)
        || relation.is_none() && is_work_table(schema, name)
    {
        return Ok(Ok(Arc::new(Mapped::excluded(table))));
    }
    if let Some(stop) = replication.schema_map.refuse_displaced(schema, name) {
        return Ok(refuse(stop));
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
    let may_have_enums = (columns.iter()).any(|column| Type::from_oid(column.type_oid).is_none());
    let renamed = if replication.replicates_ddl && may_have_enums {
        former_labels::read(session).await?
    } else {
        RenamedLabels::new()
    };
    let targets = Vec::from_iter(replication.schema_map.pairs().map(|(_, target)| target));
    let (mut narrowings, mut labels) = (Vec::new(), Vec::new());
    for (place, (mapped, source)) in mapped.columns().iter().zip(published_types).enumerate() {
        let column = &columns[mapped.column];
        let former = types.find_labels(column.type_oid, &renamed);
        labels.extend(former.map(|former| (place, former)));
        let target = types.resolve(column.type_oid, column.type_modifier);
        if !targets.is_empty()
            && let Some(reference) = find_mapped_reference(session, &target, &targets).await?
        {
            return Ok(refuse(describe_reference(table, &column.name, reference)));
        }
        if let Some(narrowing) = Narrowing::between(source, &target)
            && !replication.allows_narrowing(schema, name, &column.name)
        {
            narrowings.push((place, narrowing));
        }
    }
    let readers = ReaderState::read_cached(session, replication).await?;
    mapped.set_has_reader(readers.has_reader);
    let may_misplan = key_plans::may_misplan(session, &mapped).await?;
    let mapped = mapped
        .with_plan_checks(may_misplan)
        .with_narrowings(narrowings)
        .with_reader_condition(readers.condition);
    Ok(Ok(Arc::new(mapped.with_former_labels(labels))))
}

fn refuse(stop: Stop) -> Target {
    Err(Arc::new(MappingError::SchemaUnavailable(Box::new(stop))))
}

fn describe_reference(table: &Table, column: &str, type_name: &str) -> Stop {
    let message = format!(
        "column \"{column}\" of table {} holds values of type {type_name}, which \
         \"subscriber.schemas\" cannot translate",
        quote::readable(&table.schema, &table.name)
    );
    Stop::new(StopKind::SubscriberShape, message)
        .detail("The publisher's names would refer to other objects on the subscriber.")
        .hint(OBJECT_REFERENCE_HINT)
}

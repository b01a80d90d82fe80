//! `setup --create-schema=all`: creates every missing object in scope, with its owner and grants.
//!
//! The statements are those of `walbraid schema apply`. pg_dump supplies only the kinds of objects
//! that the planner cannot create. Of the existing objects, only schemas are altered. The
//! subscriber's role keeps an object whose owner it cannot assign.
//!
//! An object can take several transactions. The stream's row therefore lists the missing objects
//! until all are complete, and a repeated run does not count those as existing.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_catalog::{
    CatalogObject, CatalogSchema, DeferredStatement, MigrationStep, ObjectId, ObjectKind,
    StepTiming,
};
use walbraid_consumer::table_sync;
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote::identifier;
use walbraid_subscriber::store::streams;

use super::archive::ObjectAddress;
use crate::command::init::discovery::ApplicationRoles;
use crate::config::Config;
use crate::operator::Operator;
use crate::schema::ddl::refreshes;
use crate::schema::schema_diff::{
    CopyPolicy, OwnerPolicy, RefusedObjects, SchemaComparer, SchemaComparison, StepExecutor,
    UntranslatedObject,
};
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

/// Plans after which the remaining differences are left to `schema apply`.
const ROUNDS_MAX: usize = 4;

/// The quoted roles that are missing, if the session's role may create them. It must be a member of
/// an owner to assign objects to it, unless it is a superuser.
const MISSING_ROLES: &str = "
SELECT role, format('CREATE ROLE %s NOLOGIN', role)
    || CASE WHEN rolsuper THEN '' ELSE format(' ROLE %I', rolname) END AS statement
FROM unnest($1::text[]) role, pg_roles
WHERE to_regrole(role) IS NULL AND rolname = current_user AND (rolsuper OR rolcreaterole)";

/// The quoted roles whose objects the session's role may alter.
const OWN_ROLES: &str =
    "SELECT quote_ident(rolname) AS role FROM pg_roles WHERE pg_has_role(oid, 'USAGE')";

/// The objects to create, found before anything is changed.
pub(super) struct WholeSchemaPlan {
    /// The tables whose primary key waits for the load.
    pub(super) late_keys: BTreeSet<TableName>,
    /// The subscriber before the first change, also of an interrupted run.
    before: CatalogSchema,
    /// The missing objects that are not part of another one.
    missing: Vec<String>,
    /// The publisher's addresses of the missing objects that need pg_dump.
    pub(super) dumped: Vec<ObjectAddress>,
}

/// What was created, and what still differs.
pub(super) struct WholeSchemaOutcome {
    pub(super) tables: Vec<TableName>,
    pub(super) objects: usize,
    pub(super) differing: Vec<ObjectId>,
    /// These are not among `differing`.
    pub(super) untranslated: Vec<UntranslatedObject>,
}

impl WholeSchemaPlan {
    /// Creates the roles that the objects need, and fails if the subscriber's role may not.
    pub(super) async fn read(
        config: &Config,
        servers: &mut SchemaComparer,
        operator: &dyn Operator,
    ) -> Result<Self, Stop> {
        create_owners(servers, operator).await?;
        servers.owner_policy = OwnerPolicy::Substitute;
        let comparison = servers.compare(config).await?;
        comparison.refuse_collision()?;
        let mut roles = comparison.plan(true).roles;
        let SchemaComparison { source, target, .. } = comparison;
        let mut dumped = Vec::new();
        let mut missing = Vec::new();
        for object in source
            .objects
            .values()
            .filter(|one| target.get(&one.id).is_none())
        {
            roles.extend(object.fact("owner").map(str::to_owned));
            roles.extend(object.grants.iter().map(|grant| grant.grantee.clone()));
            dumped.extend(object.dump_address());
            // An extension takes one transaction, and an administrator may create it instead.
            if object.parent.is_none() && object.id.kind != ObjectKind::Extension {
                missing.push(object.id.to_string());
            }
        }
        roles.remove("PUBLIC");
        create_roles(&servers.subscriber, &roles, operator).await?;
        servers.require_roles(&roles).await?;
        Ok(Self {
            late_keys: BTreeSet::new(),
            before: target,
            missing,
            dumped,
        })
    }

    /// Records the missing objects, and takes over those of an interrupted run. One that another
    /// role has created in the meantime stays as it is.
    pub(super) async fn begin(&mut self, subscriber: &Session, stream: &str) -> Result<(), Stop> {
        let begun = streams::begin_objects(subscriber, stream, &self.missing).await?;
        let begun = BTreeSet::from_iter(begun);
        let rows = subscriber.fetch_all(OWN_ROLES, &[]).await?;
        let roles: BTreeSet<&str> = rows.iter().map(|row| row.get("role")).collect();
        let is_unfinished = |whole: &CatalogObject| {
            begun.contains(&whole.id.to_string())
                && (whole.fact("owner")).is_none_or(|owner| roles.contains(owner))
        };
        let before = &self.before;
        let objects = before.objects.values();
        let unfinished = objects.filter(|one| before.list_wholes(one).any(is_unfinished));
        for id in Vec::from_iter(unfinished.map(|one| one.id.clone())) {
            self.before.objects.remove(&id);
        }
        Ok(())
    }

    /// With `defers`, the new tables get a first copy, and their secondary indexes and foreign keys
    /// wait for it.
    pub(super) async fn create(
        &self,
        config: &Config,
        servers: &mut SchemaComparer,
        defers: bool,
    ) -> Result<WholeSchemaOutcome, Stop> {
        let mut comparison = servers.compare(config).await?;
        let (mut previous, mut deferred) = (Vec::new(), BTreeSet::new());
        for _ in 0..ROUNDS_MAX {
            // No extra object is dropped, and none counts as the old name of a new one.
            let SchemaComparison { source, target, .. } = &mut comparison;
            let mut extra = take_extra_objects(source, target);
            let mut steps = comparison.plan(false).steps;
            let source = &comparison.source;
            steps.retain(|step| {
                step.timing < StepTiming::Cutover && self.is_new(source, &step.object)
            });
            let waits = |step: &mut MigrationStep| {
                let is_late =
                    step.timing == StepTiming::Late && !self.is_needed_at_once(source, step);
                defers && (is_late || self.loaded_table(servers, source, step).is_some())
            };
            let later = Vec::from_iter(steps.extract_if(.., waits));
            if steps.is_empty() || steps == previous {
                self.defer_steps(config, servers, source, &later).await?;
                deferred.extend(later.into_iter().map(|step| step.object));
                // The schema has not changed since this comparison, so it is also the final one.
                comparison.target.objects.append(&mut extra);
                break;
            }
            let executor = StepExecutor {
                config,
                servers,
                source,
                target: &comparison.target,
                policy: if defers {
                    CopyPolicy::First
                } else {
                    CopyPolicy::Never
                },
                may_empty: false,
            };
            self.run_steps(&executor, &steps).await?;
            previous = steps;
            comparison = servers.compare(config).await?;
        }
        warn_of_owners(&comparison);
        refreshes::request_missing(config, &servers.subscriber, &comparison).await?;
        let created = comparison
            .target
            .objects
            .values()
            .filter(|one| self.before.get(&one.id).is_none());
        let untranslated = comparison.list_untranslated();
        deferred.extend(untranslated.iter().map(|one| one.object.clone()));
        let differing = comparison.differences().into_iter().map(|one| one.object);
        Ok(WholeSchemaOutcome {
            tables: created
                .clone()
                .filter_map(CatalogObject::table_name)
                .collect(),
            objects: created.filter(|one| one.parent.is_none()).count(),
            differing: differing.filter(|id| !deferred.contains(id)).collect(),
            untranslated,
        })
    }

    /// Schemas and extensions commit first, so that an administrator can create an extension that
    /// the role may not. An existing schema that the role may not change stays as it is.
    async fn run_steps(
        &self,
        executor: &StepExecutor<'_>,
        steps: &[MigrationStep],
    ) -> Result<(), Stop> {
        let mut steps = steps.to_vec();
        let mut take = |kind| Vec::from_iter(steps.extract_if(.., |one| one.object.kind == kind));
        let (schemas, extensions) = (take(ObjectKind::Schema), take(ObjectKind::Extension));
        let exists = |step: &MigrationStep| self.before.get(&step.object).is_some();
        let (existing, new): (Vec<_>, Vec<_>) = schemas.into_iter().partition(exists);
        let mut refused = RefusedObjects::default();
        (executor.run_permitted(&existing, &mut refused)).await?;
        executor.run(&new).await?;
        for extension in extensions.chunk_by(|first, second| first.object == second.object) {
            executor.run(extension).await?;
        }
        executor.run(&steps).await.map(drop)
    }

    /// A new column of an existing table is left to `schema apply`, which fills its rows.
    fn is_new(&self, source: &CatalogSchema, id: &ObjectId) -> bool {
        let is_added_column = |id: &ObjectId| {
            let table = source.get(id).and_then(|column| column.parent.as_ref());
            id.kind == ObjectKind::Column
                && self.before.get(id).is_none()
                && table.is_some_and(|table| self.before.get(table).is_some())
        };
        let needs = source.get(id).into_iter().flat_map(|object| &object.needs);
        matches!(id.kind, ObjectKind::Schema | ObjectKind::DefaultPrivileges)
            || self.before.get(id).is_none() && !needs.chain([id]).any(is_added_column)
    }

    /// A table that pg_dump has created gets its key from a late step.
    fn is_needed_at_once(&self, source: &CatalogSchema, step: &MigrationStep) -> bool {
        let key = source
            .get(&step.object)
            .filter(|one| one.note("index") == "key");
        let table = key.and_then(|key| key.parent.as_ref());
        step.object.kind == ObjectKind::Identity
            || table.is_some_and(|id| self.before.get(id).is_none())
    }

    /// The replicated table whose load is faster without the step's index.
    fn loaded_table(
        &self,
        servers: &SchemaComparer,
        source: &CatalogSchema,
        step: &MigrationStep,
    ) -> Option<TableName> {
        let index = source
            .get(&step.object)
            .filter(|one| source.is_built_after_load(one, &self.late_keys))?;
        let table = source.get(index.parent.as_ref()?)?;
        let is_plain = table
            .fact("partition key")
            .or(table.fact("partition of"))
            .is_none();
        let is_replicated = |name: &TableName| servers.published.tables.binary_search(name).is_ok();
        table
            .table_name()
            .filter(|name| is_plain && is_replicated(name))
    }

    /// Stores the steps that an earlier run has not stored, which completes the objects.
    async fn defer_steps(
        &self,
        config: &Config,
        servers: &SchemaComparer,
        source: &CatalogSchema,
        steps: &[MigrationStep],
    ) -> Result<(), Failure> {
        let (subscriber, stream) = (&servers.subscriber, &config.stream);
        let stored = table_sync::deferred(subscriber, stream).await?;
        let stored = BTreeSet::from_iter(stored.into_iter().map(|one| one.statement));
        let mut statements = Vec::new();
        for step in steps
            .iter()
            .filter(|step| !stored.contains(&step.confine()))
        {
            let table = self.loaded_table(servers, source, step);
            statements.push((table, DeferredStatement::new(step, source)));
        }
        subscriber.batch_execute("BEGIN").await?;
        table_sync::defer_statements(subscriber, stream, &statements).await?;
        streams::finish_objects(subscriber, stream).await?;
        Ok(subscriber.batch_execute("COMMIT").await?)
    }
}

/// The comparison puts a role that is no superuser in the place of a missing owner. So the owners
/// of the published schemas' tables must exist before it.
async fn create_owners(servers: &SchemaComparer, operator: &dyn Operator) -> Result<(), Stop> {
    let (scope, map) = (&servers.published, &servers.schema_map);
    let mut schemas = Vec::new();
    if !scope.has_all_tables {
        schemas.extend(
            scope
                .schemas
                .iter()
                .map(|one| map.restore_schema(one).to_string()),
        );
        if schemas.is_empty() {
            return Ok(());
        }
    }
    let found = ApplicationRoles::read(&servers.publisher, &schemas).await;
    let owners = found.or_stop("publisher")?.owners;
    let owners = owners.iter().map(|owner| identifier(owner)).collect();
    create_roles(&servers.subscriber, &owners, operator).await
}

/// The roles get no attribute and no membership, and nobody can log in as them.
async fn create_roles(
    subscriber: &Session,
    roles: &BTreeSet<String>,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    for row in subscriber
        .fetch_all(MISSING_ROLES, &[&Vec::from_iter(roles)])
        .await?
    {
        subscriber.run(row.get("statement")).await?;
        let role: &str = row.get("role");
        operator.report(&format!(
            "created role {role} on the subscriber, without a login"
        ));
    }
    Ok(())
}

/// Removes and returns the objects that only `target` has, except inherited ones.
fn take_extra_objects(
    source: &CatalogSchema,
    target: &mut CatalogSchema,
) -> BTreeMap<ObjectId, CatalogObject> {
    let mut extra = BTreeMap::new();
    for (id, object) in std::mem::take(&mut target.objects) {
        if source.get(&id).is_none() && object.note("inherited").is_empty() {
            extra.insert(id, object);
        } else {
            target.objects.insert(id, object);
        }
    }
    extra
}

fn warn_of_owners(comparison: &SchemaComparison) {
    for (owner, objects) in &comparison.owners.accepted {
        tracing::warn!(
            event = "owner_not_set",
            hint = "Replication and `walbraid cutover` do not need this owner.",
            "cannot assign role {owner}, the publisher's owner of: {}",
            list(objects)
        );
    }
    let mut remedies: BTreeMap<String, Vec<&ObjectId>> = BTreeMap::new();
    for id in comparison.owners.unresolved.keys() {
        if let Some(remedy) = comparison.find_owner_remedy(id) {
            remedies.entry(remedy).or_default().push(id);
        }
    }
    for (hint, objects) in remedies {
        tracing::warn!(
            event = "owner_not_set",
            hint,
            "cannot set the owner, so views get no grants, functions are SECURITY INVOKER and \
             rules are left out: {}",
            list(&objects)
        );
    }
}

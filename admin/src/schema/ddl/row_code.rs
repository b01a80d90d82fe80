//! Finds the publisher's row code whose owners could act as the apply role through it.

use std::collections::BTreeSet;

use walbraid_catalog::{
    CatalogObject, CatalogSchema, MigrationPlan, ObjectKind, StepAction, TRUST_HINT,
};
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::process::shell::shell_word;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::row_code::{CodeSearch, UntrustedCode, list_trusted, may_have_row_code};

use crate::config::Config;
use crate::servers::published::list_names;
use crate::servers::publisher::own_publication;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

/// The tables in the schemas `$1`, or in all. A publication does not list all that `setup` creates.
const TABLES: &str = "
SELECT c.oid, nspname::text AS schema, relname::text AS name,
    relkind = 'p' OR relpersistence = 'u' AS is_unlisted
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
    AND NOT starts_with(nspname, 'walbraid') AND (nspname = ANY ($1::text[]::name[]) OR $1 = '{}')";

/// The code in the stream's tables whose owners are not trusted. The stream's own publication need
/// not exist yet.
pub(crate) async fn find_untrusted(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Result<Vec<UntrustedCode>, Stop> {
    // The planner overestimates these queries, and would compile them.
    publisher.run("SET jit = off").await?;
    if !may_have_row_code(publisher).await.or_stop("publisher")? {
        return Ok(Vec::new());
    }
    let options = &config.consumer.replication;
    let is_planned = (own_publication::find_missing(config, publisher).await?).is_some();
    let (mut chosen, mut published) = (Vec::new(), None);
    if !is_planned {
        let names = list_names(config, publisher).await?.into_publisher_names();
        published = Some(BTreeSet::from_iter(names));
    } else if !config.is_whole() {
        chosen = match &config.init.schemas[..] {
            [] => own_publication::assume_schemas(config.schema_map(), false),
            named => named.to_vec(),
        };
    }
    let (mut relations, mut schemas) = (Vec::new(), BTreeSet::new());
    for row in publisher.fetch_all(TABLES, &[&chosen]).await? {
        let table: (String, String) = (row.get("schema"), row.get("name"));
        let is_published = published.as_ref().is_none_or(|all| {
            all.contains(&table)
                || row.get("is_unlisted") && all.iter().any(|(schema, _)| *schema == table.0)
        });
        let (schema, name) = table;
        if is_published
            && !config
                .producer
                .publisher
                .exclusions
                .excludes_table(&schema, &name)
            && !options.excludes(&config.schema_map().rename_schema(&schema), &name)
        {
            relations.push(row.get("oid"));
            schemas.insert(schema);
        }
    }
    let trusted = list_trusted(subscriber, &options.trusted_roles).await;
    let trusted = trusted.or_stop("subscriber")?;
    let search = CodeSearch {
        relations: &relations,
        schemas: &Vec::from_iter(schemas),
        ..CodeSearch::default()
    };
    let found = search.find_untrusted(publisher, &trusted).await;
    found.or_stop("publisher")
}

/// Keeps the code that the plan would define, or whose table or domain it would give an expression.
pub(crate) fn retain_planned(
    config: &Config,
    found: &mut Vec<UntrustedCode>,
    plan: &MigrationPlan,
    source: &CatalogSchema,
) {
    let defining = plan.steps.iter().filter(|step| match &step.action {
        StepAction::Alter(fact) => matches!(fact.as_str(), "default" | "definition"),
        action => *action == StepAction::Create,
    });
    let objects = defining.filter_map(|step| source.get(&step.object));
    let is_plain =
        |one: &CatalogObject| one.id.kind == ObjectKind::Column && one.fact("generated").is_none();
    let with_code = objects.filter(|one| !is_plain(one));
    let wholes = with_code.filter_map(|one| source.list_wholes(one).last()?.id.to_reported_name());
    let planned = BTreeSet::from_iter(wholes.map(|one| TableName::new(one.schema, one.name)));
    found.retain(|code| {
        let schema = config.schema_map().rename_schema(&code.schema);
        planned.contains(&TableName::new(schema, code.name.as_str()))
    });
}

/// The error of a command that would create such code, with both remedies.
pub(crate) fn refuse(config: &Config, found: &[UntrustedCode]) -> Option<Stop> {
    found.first()?;
    let owners = BTreeSet::from_iter(found.iter().map(|code| code.owner.clone()));
    let owners = Vec::from_iter(owners);
    let objects = Vec::from_iter(found.iter().map(|code| &code.object));
    let role = config.consumer.subscriber.connect.user();
    let message = format!(
        "code of {} would run as role {role} while rows are applied; nothing was changed",
        list(&owners)
    );
    let all = [&config.consumer.replication.trusted_roles[..], &owners].concat();
    let options = String::from_iter(
        owners
            .iter()
            .map(|one| format!(" --owner {}", shell_word(one))),
    );
    let hint = format!(
        "If the owners may do whatever role {role} can on the subscriber, set \
         \"ddl.trusted_roles\", or WALBRAID_DDL_TRUSTED_ROLES={}, for this command and for \
         `walbraid run`. Or give walbraid a role of its own, which is no superuser: unset the \
         WALBRAID_ variables, and follow `walbraid help replica`, with{options}.",
        shell_word(&all.join(","))
    );
    let detail = format!(
        "Constraints, indexes, defaults, generated columns or domains use: {}.",
        list(&objects)
    );
    Some(
        Stop::new(StopKind::MissingRight, message)
            .detail(detail)
            .hint(hint),
    )
}

/// One finding of a comparison for each owner.
pub(crate) fn report(found: &[UntrustedCode]) -> Vec<DdlReport> {
    let mut owners = BTreeSet::new();
    let first = found.iter().filter(|code| owners.insert(&code.owner));
    Vec::from_iter(first.map(|code| {
        let (object, owner) = (&code.object, &code.owner);
        let reason =
            format!("has code that runs while rows are applied, such as {object}. {TRUST_HINT}");
        DdlReport::of_drift(&format!("role {owner}"), &reason)
    }))
}

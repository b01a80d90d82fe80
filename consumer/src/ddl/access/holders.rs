//! Reads the subscriber's privileges, row-level security and comments.

use std::collections::BTreeSet;

use tokio_postgres::Row;
use walbraid_catalog::{AccessHolder, AccessHolders, HolderName};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::RoleGrant;
use walbraid_subscriber::database::catalog::Session;

const HOLDERS: &str = include_str!("holders.sql");

/// Reads those of the named objects and parts that exist.
pub(super) async fn read_holders(
    session: &Session,
    names: BTreeSet<HolderName>,
) -> Result<AccessHolders, Failure> {
    let mut holders = AccessHolders::new();
    if names.is_empty() {
        return Ok(holders);
    }
    let names = Vec::from_iter(names);
    let list = |member: fn(&HolderName) -> &String| Vec::from_iter(names.iter().map(member));
    let (kinds, schemas) = (list(|one| &one.kind), list(|one| &one.schema));
    let (objects, variants) = (list(|one| &one.name), list(|one| &one.variant));
    let (part_kinds, parts) = (list(|one| &one.part.kind), list(|one| &one.part.name));
    let rows = session
        .query(
            HOLDERS,
            &[&kinds, &schemas, &objects, &variants, &part_kinds, &parts],
        )
        .await?;
    for row in rows {
        let place = usize::try_from(row.try_get::<_, i64>(0)? - 1).ok();
        if let Some(name) = place.and_then(|place| names.get(place)) {
            holders.insert(name.clone(), convert_row(&row)?);
        }
    }
    Ok(holders)
}

fn zip_grants(
    roles: Vec<Option<String>>,
    privileges: Vec<String>,
    replication: Vec<bool>,
) -> Vec<RoleGrant> {
    let grants = roles.into_iter().zip(privileges).zip(replication);
    let grants = grants.map(|((role, privilege), is_grantable)| {
        let mut grant = RoleGrant::default();
        (grant.role, grant.privilege, grant.is_grantable) = (role, privilege, is_grantable);
        grant
    });
    grants.collect()
}

fn convert_row(row: &Row) -> Result<AccessHolder, Failure> {
    let grants = zip_grants(row.try_get(13)?, row.try_get(14)?, row.try_get(15)?);
    let grantors: Vec<String> = row.try_get(16)?;
    Ok(AccessHolder {
        address: (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?),
        keyword: row.try_get(4)?,
        identity: row.try_get(5)?,
        owner: row.try_get(6)?,
        is_managed: row.try_get(7)?,
        runs_as_owner: row.try_get(8)?,
        has_row_security: row.try_get(9)?,
        forces_row_security: row.try_get(10)?,
        filters_apply_role: row.try_get(11)?,
        comment: row.try_get(12)?,
        grants: grants.into_iter().zip(grantors).collect(),
        default_grants: zip_grants(
            row.try_get("default_roles")?,
            row.try_get("default_privileges")?,
            row.try_get("default_options")?,
        ),
    })
}

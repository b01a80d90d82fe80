//! Reads the description of one database from its catalog.

use std::collections::BTreeMap;

use tokio_postgres::{Error, Row};
use walbraid_catalog::{
    ALL_OBJECTS, CatalogAddress, CatalogObject, CatalogSchema, PrivilegeGrant, SchemaBuilder,
    pair_values,
};

use crate::servers::session::Session;

const COMMENTS: &str = "
SELECT classoid, objoid, objsubid, description FROM pg_description
WHERE objoid >= 16384 OR classoid = 'pg_namespace'::regclass";

const DEPENDENCIES: &str = "
SELECT classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype FROM pg_depend
WHERE objid >= 16384 AND refobjid >= 16384";

/// The privileges of each object that does not have the initial ones, and those that its owner
/// has given up. MAINTAIN is new in 17.
const GRANTS: &str = "
SELECT o.class, o.oid, o.number, coalesce(g.grantees, '{}'), coalesce(g.privileges, '{}'),
       coalesce(g.options, '{}'), (
    SELECT string_agg(privilege_type, ', ' ORDER BY privilege_type)
    FROM aclexplode(acldefault(o.type::\"char\", o.owner))
    WHERE grantee = o.owner AND (privilege_type <> 'MAINTAIN' OR $1 >= 17) AND privilege_type NOT IN
        (SELECT privilege_type FROM aclexplode(CASE WHEN cardinality(o.acl) > 0 THEN o.acl END)
         WHERE grantee = o.owner))
FROM (SELECT tableoid, oid, 0, relacl, relowner, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END
      FROM pg_class
      UNION ALL SELECT 'pg_class'::regclass, attrelid, attnum, attacl, NULL, NULL FROM pg_attribute
      UNION ALL SELECT tableoid, oid, 0, nspacl, nspowner, 'n' FROM pg_namespace
      UNION ALL SELECT tableoid, oid, 0, proacl, proowner, 'f' FROM pg_proc
      UNION ALL SELECT tableoid, oid, 0, typacl, typowner, 'T' FROM pg_type
      UNION ALL SELECT tableoid, oid, 0, srvacl, srvowner, 'S' FROM pg_foreign_server
      UNION ALL SELECT tableoid, oid, 0, fdwacl, fdwowner, 'F' FROM pg_foreign_data_wrapper
      UNION ALL SELECT tableoid, oid, 0, defaclacl, NULL, NULL FROM pg_default_acl
     ) o (class, oid, number, acl, owner, type), LATERAL (
    SELECT array_agg(CASE grantee WHEN 0 THEN 'PUBLIC'
                     ELSE quote_ident(pg_get_userbyid(grantee)) END),
           array_agg(privilege_type), array_agg(is_grantable)
    FROM aclexplode(CASE WHEN cardinality(o.acl) > 0 THEN o.acl END)
    WHERE privilege_type <> 'MAINTAIN' OR $1 >= 17) g (grantees, privileges, options)
WHERE o.acl IS NOT NULL AND (o.oid >= 16384 OR o.class = 'pg_namespace'::regclass)";

/// Describes the database at one moment. `lowest_major` is the lower version of both servers.
pub(super) async fn describe(session: &Session, lowest_major: i32) -> Result<CatalogSchema, Error> {
    session
        .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        .await?;
    let mut builder = SchemaBuilder::default();
    for row in session.query(ALL_OBJECTS, &[&lowest_major]).await? {
        let names = (row.try_get(0)?, row.try_get(4)?, row.try_get(5)?);
        let Some(object) = CatalogObject::from_row(names, pairs(&row, 9)?, pairs(&row, 10)?) else {
            continue;
        };
        let has_parent = row.try_get::<_, Option<u32>>(6)?.is_some();
        let parent = has_parent.then(|| address(&row, 6)).transpose()?;
        builder.add_object(address(&row, 1)?, parent, object);
    }
    for row in session.query(COMMENTS, &[]).await? {
        builder.set_comment(address(&row, 0)?, row.try_get(3)?);
    }
    for row in session.query(GRANTS, &[&lowest_major]).await? {
        let (grantees, privileges): (Vec<&str>, Vec<&str>) = (row.try_get(3)?, row.try_get(4)?);
        let options: Vec<bool> = row.try_get(5)?;
        let grants = grantees.into_iter().zip(privileges).zip(options);
        let grants =
            grants.map(|((role, privilege), option)| PrivilegeGrant::new(role, privilege, option));
        builder.set_grants(address(&row, 0)?, grants);
        if let Some(privileges) = row.try_get(6)? {
            builder.set_owner_revocations(address(&row, 0)?, privileges);
        }
    }
    for row in session.query(DEPENDENCIES, &[]).await? {
        let kind = row.try_get::<_, i8>(6)?.cast_unsigned();
        builder.add_dependency(address(&row, 0)?, address(&row, 3)?, kind);
    }
    session.batch_execute("COMMIT").await?;
    Ok(builder.finish())
}

fn address(row: &Row, at: usize) -> Result<CatalogAddress, Error> {
    Ok((row.try_get(at)?, row.try_get(at + 1)?, row.try_get(at + 2)?))
}

fn pairs(row: &Row, at: usize) -> Result<BTreeMap<String, String>, Error> {
    let values: Vec<Option<&str>> = row.try_get(at)?;
    Ok(pair_values(&values))
}

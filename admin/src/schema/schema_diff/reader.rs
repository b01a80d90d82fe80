//! Reads the description of one database from its catalog.
//!
//! PostgreSQL keeps the locks that it takes to print a query. Each view is therefore printed by
//! itself, and a rollback to a savepoint releases its tables before the next.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tokio_postgres::error::SqlState;
use tokio_postgres::{Error, Row, SimpleQueryMessage};
use walbraid_catalog::{
    CatalogAddress, CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant,
    SchemaBuilder, SchemaTranslator, objects_without_queries, pair_values, select_piece,
};
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::mentions::expand_mentions;
use walbraid_wire::LISTING_MAX_ATTEMPTS;

use crate::servers::session::Session;

const RELEASE_LOCKS: &str = "ROLLBACK TO SAVEPOINT printing";

/// A scan of a catalog for each piece would make the time of all pieces quadratic.
const USE_INDEXES: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_mergejoin = off;";

const VIEWS_PER_REQUEST: usize = 500;

const COMMENTS: &str = "
SELECT classoid, objoid, objsubid, description FROM pg_description
WHERE (objoid >= 16384 OR classoid = 'pg_namespace'::regclass)";

const DEPENDENCIES: &str = "
SELECT classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype FROM pg_depend
WHERE objid >= 16384 AND refobjid >= 16384";

/// The dependencies of the objects in `$1` and `$2`, and of their implementation details.
const LISTED_DEPENDENCIES: &str = "
WITH RECURSIVE listed (class, id) AS (
    SELECT * FROM unnest($1::oid[], $2::oid[])
    UNION
    SELECT d.* FROM listed, LATERAL (
        SELECT classid, objid FROM pg_depend
        WHERE (refclassid, refobjid) = (class, id) AND deptype IN ('i', 'e') OFFSET 0) d)
SELECT d.* FROM listed, LATERAL (
    SELECT classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype FROM pg_depend
    WHERE (classid, objid) = (class, id) AND objid >= 16384 AND refobjid >= 16384 OFFSET 0) d";

/// The objects that the texts of the routines in `$1` name.
const MENTIONS: &str = "
SELECT caller.tableoid AS caller_class, caller.oid AS caller, m.class, m.id
FROM pg_proc caller, LATERAL {mentions of caller} m WHERE caller.oid = ANY ($1)";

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

/// The OIDs of some objects that are no part of another.
#[derive(Default)]
pub(super) struct ObjectList {
    pub(super) all: Vec<u32>,
    /// Those of them whose parts are left out.
    pub(super) without_parts: Vec<u32>,
}

/// Describes the database at one moment. `lowest_major` is the lower version of both servers.
/// The publisher needs a `translator`, and the subscriber has none.
pub(super) async fn describe(
    session: &Session,
    lowest_major: i32,
    translator: Option<&SchemaTranslator>,
) -> Result<CatalogSchema, Error> {
    let described = describe_listed(session, lowest_major, translator, None).await?;
    Ok(described.0)
}

/// Describes the listed objects, or all. Also returns the address of each that is no part.
pub(super) async fn describe_listed(
    session: &Session,
    lowest_major: i32,
    translator: Option<&SchemaTranslator>,
    list: Option<&ObjectList>,
) -> Result<(CatalogSchema, Vec<(ObjectId, CatalogAddress)>), Error> {
    let settings = if list.is_some() { USE_INDEXES } else { "" };
    let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {settings}");
    let mut attempts = 1;
    loop {
        session.batch_execute(&begin).await?;
        match describe_in_transaction(session, lowest_major, translator, list).await {
            // The functions that print definitions ignore the snapshot, and miss a dropped object.
            Err(error)
                if error.code() == Some(&SqlState::INTERNAL_ERROR)
                    && attempts < LISTING_MAX_ATTEMPTS =>
            {
                session.batch_execute("ROLLBACK").await?;
                attempts += 1;
            }
            described => {
                let described = described?;
                session.batch_execute("COMMIT").await?;
                return Ok(described);
            }
        }
    }
}

/// Like [`describe_listed`], in the session's open transaction.
pub(super) async fn describe_in_transaction(
    session: &Session,
    lowest_major: i32,
    translator: Option<&SchemaTranslator>,
    list: Option<&ObjectList>,
) -> Result<(CatalogSchema, Vec<(ObjectId, CatalogAddress)>), Error> {
    session.batch_execute("SAVEPOINT printing").await?;
    let mut builder = SchemaBuilder::default();
    let select = list.map_or_else(objects_without_queries, |_| select_piece());
    let rows = match list {
        Some(ObjectList { all, without_parts }) => {
            (session.query(&select, &[&lowest_major, all, without_parts])).await?
        }
        None => session.query(&select, &[&lowest_major]).await?,
    };
    session.batch_execute(RELEASE_LOCKS).await?;
    let mut views = Vec::new();
    for row in &rows {
        let kind = ObjectKind::named(row.try_get(0)?);
        if matches!(kind, Some(ObjectKind::View | ObjectKind::MaterializedView)) {
            views.push(address(row, 1)?);
        }
    }
    views.sort_unstable();
    let mut queries = print_views(session, &views).await?;
    let (mut wholes, mut described) = (Vec::new(), BTreeSet::new());
    for row in rows {
        let names = (row.try_get(0)?, row.try_get(4)?, row.try_get(5)?);
        let mut facts = pairs(&row, 9)?;
        let query = queries.remove(&address(&row, 1)?);
        facts.extend(query.map(|query| ("query".to_owned(), query)));
        let mut object = CatalogObject::from_row(names, facts, pairs(&row, 10)?);
        if let Some(translator) = translator {
            object = object.and_then(|one| translator.translate_object(OnPublisher::new(one)));
        }
        let Some(object) = object else {
            continue;
        };
        let has_parent = row.try_get::<_, Option<u32>>(6)?.is_some();
        let parent = has_parent.then(|| address(&row, 6)).transpose()?;
        let own = address(&row, 1)?;
        wholes.extend((!has_parent).then(|| (object.id.clone(), own)));
        described.insert((own.0, own.1));
        builder.add_object(own, parent, object);
    }
    let [comments, privileges, dependencies] = match list {
        Some(_) => {
            let (classes, oids): (Vec<u32>, Vec<u32>) = described.into_iter().unzip();
            let comments = format!("{COMMENTS} AND objoid = ANY ($1)");
            let grants = format!("{GRANTS} AND o.oid = ANY ($2)");
            [
                session.query(&comments, &[&oids]).await?,
                session.query(&grants, &[&lowest_major, &oids]).await?,
                (session.query(LISTED_DEPENDENCIES, &[&classes, &oids])).await?,
            ]
        }
        None => [
            session.query(COMMENTS, &[]).await?,
            session.query(GRANTS, &[&lowest_major]).await?,
            session.query(DEPENDENCIES, &[]).await?,
        ],
    };
    for row in comments {
        builder.set_comment(address(&row, 0)?, row.try_get(3)?);
    }
    for row in privileges {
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
    for row in dependencies {
        let kind = row.try_get::<_, i8>(6)?.cast_unsigned();
        builder.add_dependency(address(&row, 0)?, address(&row, 3)?, kind);
    }
    read_mentions(session, &wholes, &mut builder).await?;
    Ok((builder.finish(), wholes))
}

async fn read_mentions(
    session: &Session,
    wholes: &[(ObjectId, CatalogAddress)],
    builder: &mut SchemaBuilder,
) -> Result<(), Error> {
    let routines = wholes
        .iter()
        .filter(|(id, _)| id.kind == ObjectKind::Routine);
    let oids = Vec::from_iter(routines.map(|(_, (_, oid, _))| *oid));
    if oids.is_empty() {
        return Ok(());
    }
    session.batch_execute(USE_INDEXES).await?;
    for row in session.query(&expand_mentions(MENTIONS), &[&oids]).await? {
        let caller = (row.try_get("caller_class")?, row.try_get("caller")?, 0);
        builder.add_mention(caller, (row.try_get("class")?, row.try_get("id")?, 0));
    }
    Ok(())
}

/// The query of each view that still exists.
async fn print_views(
    session: &Session,
    views: &[CatalogAddress],
) -> Result<HashMap<CatalogAddress, String>, Error> {
    let mut queries = HashMap::new();
    for batch in views.chunks(VIEWS_PER_REQUEST) {
        let statements = String::from_iter(batch.iter().map(|(_, oid, _)| {
            format!("SELECT rtrim(pg_get_viewdef({oid}::oid), ';'); {RELEASE_LOCKS};")
        }));
        let messages = session.simple_query(&statements).await?;
        let printed = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row.get(0)),
            _ => None,
        });
        for (view, query) in batch.iter().zip(printed) {
            queries.extend(query.map(|query| (*view, query.to_owned())));
        }
    }
    Ok(queries)
}

fn address(row: &Row, at: usize) -> Result<CatalogAddress, Error> {
    Ok((row.try_get(at)?, row.try_get(at + 1)?, row.try_get(at + 2)?))
}

fn pairs(row: &Row, at: usize) -> Result<BTreeMap<String, String>, Error> {
    let values: Vec<Option<&str>> = row.try_get(at)?;
    Ok(pair_values(&values))
}

//! What the dump does not say: which objects the subscriber has, and what each belongs to.

use std::collections::{BTreeMap, HashMap, HashSet};

use tokio_postgres::Row;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::PUBLICATION_TABLES;
use walbraid_schemas::inventory::TableName;

use super::archive::ObjectAddress;
use crate::servers::session::{OrStop, Session};

/// The OID of `pg_class`.
pub(super) const RELATION: u32 = 1259;

/// Every user-defined object, with a name that is the same on both servers.
const OBJECTS: &str = "
SELECT classid, objid, (pg_identify_object(classid, objid, 0)).identity
FROM (SELECT classid, objid FROM pg_depend WHERE objid >= 16384
      UNION SELECT tableoid, oid FROM pg_namespace
      UNION SELECT tableoid, oid FROM pg_extension) o";

/// The published tables and their partitions. PostgreSQL 14 has neither column lists nor row
/// filters, so the view is read as JSON.
const TABLES: &str = "
WITH published AS MATERIALIZED (
    SELECT schemaname, tablename, bool_and(to_jsonb(t) ->> 'rowfilter' IS NOT NULL) AS filtered,
           max(to_jsonb(t) ->> 'attnames')::jsonb AS listed
    FROM %s t WHERE relid = target GROUP BY 1, 2
)
SELECT t.schemaname::text, t.tablename::text, c.oid, t.filtered,
       ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)) AS partitions,
       ARRAY(SELECT format('ALTER TABLE %s ALTER COLUMN %I DROP %s', c.oid::regclass, a.attname,
                           CASE a.attgenerated WHEN '' THEN 'NOT NULL' ELSE 'EXPRESSION' END)
             FROM pg_attribute a
             WHERE a.attrelid = c.oid AND a.attnum > 0 AND a.attinhcount = 0
               AND CASE t.listed ? a.attname::text
                   WHEN true THEN a.attgenerated = 's'
                       AND current_setting('server_version_num')::int >= 180000
                   WHEN false THEN a.attnotnull AND NOT a.atthasdef AND a.attidentity = ''
                       AND NOT EXISTS (SELECT FROM pg_index i
                                       WHERE i.indrelid = c.oid AND a.attnum = ANY (i.indkey)
                                         AND (i.indisprimary OR i.indisreplident))
                   END) AS adjustments
FROM published t
JOIN pg_namespace n ON n.nspname = t.schemaname
JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename";

/// The objects that are parts of a table or domain and that pg_dump may create separately.
const PARTS: &str = "
SELECT p.*, coalesce(i.indisprimary OR i.indisreplident, false) AS is_key,
       (SELECT indrelid FROM pg_index WHERE indexrelid = pg_partition_root(p.index)) AS root,
       (SELECT format('ALTER INDEX %s ATTACH PARTITION %s', inhparent::regclass, inhrelid::regclass)
        FROM pg_inherits WHERE inhrelid = p.index) AS attach,
       ARRAY(SELECT relid::oid FROM pg_partition_tree(p.referenced) WHERE isleaf
             UNION SELECT oid FROM pg_class WHERE oid = p.referenced AND relkind = 'r') AS leaves,
       EXISTS (SELECT FROM pg_class WHERE oid = p.owner AND relkind = 'p') AS is_partitioned
FROM (
    SELECT tableoid AS class, oid, CASE contypid WHEN 0 THEN 1259 ELSE 1247 END::oid AS owner_class,
           greatest(conrelid, contypid) AS owner, conname::text AS name,
           CASE WHEN contype <> 'f' THEN nullif(conindid, 0) END AS index,
           nullif(confrelid, 0) AS referenced, false AS fires
    FROM pg_constraint
    UNION ALL SELECT 1259, indexrelid, 1259, indrelid, '', indexrelid, NULL, false FROM pg_index
    UNION ALL SELECT tableoid, oid, 1259, adrelid, '', NULL, NULL, false FROM pg_attrdef
    UNION ALL SELECT tableoid, oid, 1259, polrelid, '', NULL, NULL, false FROM pg_policy
    UNION ALL SELECT tableoid, oid, 1259, ev_class, '', NULL, NULL, false FROM pg_rewrite
              WHERE ev_type <> '1'
    UNION ALL SELECT tableoid, oid, 1259, stxrelid, '', NULL, NULL, false FROM pg_statistic_ext
    UNION ALL SELECT tableoid, oid, 1259, tgrelid, '', NULL, NULL, tgenabled IN ('A', 'R')
              FROM pg_trigger WHERE NOT tgisinternal AND tgparentid = 0
                AND NOT starts_with(tgname, 'walbraid_track_')
    UNION ALL SELECT classid, objid, 1259, refobjid, '', NULL, NULL, false
              FROM pg_depend JOIN pg_sequence ON classid = 1259 AND seqrelid = objid
              WHERE refclassid = 1259 AND deptype IN ('a', 'i')
) p LEFT JOIN pg_index i ON i.indexrelid = p.index
WHERE p.oid >= 16384";

/// Dependencies of an exclusion constraint's or temporal key's index, such as the extension of an
/// operator class. The dump does not list these as dependencies of the constraint.
const INDEX_NEEDS: &str = "
SELECT k.tableoid, k.oid, coalesce(e.refclassid, d.refclassid), coalesce(e.refobjid, d.refobjid)
FROM pg_constraint k
JOIN pg_depend d ON d.classid = 1259 AND d.objid = k.conindid AND d.deptype = 'n'
LEFT JOIN pg_depend e ON e.classid = d.refclassid AND e.objid = d.refobjid AND e.deptype = 'e'
WHERE k.conexclop IS NOT NULL AND k.contype <> 'f'";

/// The functions whose body is a string and that can run on replicated rows. A trigger function
/// runs only for the subscriber's own writes.
const OPAQUE: &str = "
SELECT p.tableoid, p.oid FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
WHERE p.oid >= 16384 AND p.prosqlbody IS NULL AND l.lanname NOT IN ('c', 'internal')
  AND p.prorettype <> 'trigger'::regtype";

/// The statements that take back what PUBLIC gets on a new object, but lacks on the publisher. An
/// extension's member may be absent on the subscriber, or belong to a superuser; REVOKE then only
/// warns.
const REVOCATIONS: &str = "
SELECT coalesce(d.refclassid, o.class), coalesce(d.refobjid, o.oid),
       CASE WHEN d.objid IS NULL THEN revocation ELSE format('DO %L', format(
           'BEGIN IF %1$s THEN %2$s; IF %1$s THEN RAISE insufficient_privilege USING MESSAGE = %3$L;
            END IF; END IF; END', is_granted, revocation,
           'cannot revoke the privileges of PUBLIC on ' || o.name)) END
FROM (SELECT tableoid, oid, 'ROUTINE', oid::regprocedure::text,
             'has_function_privilege(''public'', to_regprocedure(%L), ''EXECUTE'')'
      FROM pg_proc WHERE oid >= 16384 AND NOT has_function_privilege('public', oid, 'EXECUTE')
      UNION ALL
      SELECT CASE WHEN c.oid IS NULL THEN t.tableoid ELSE c.tableoid END, coalesce(c.oid, t.oid),
             'TYPE', format_type(t.oid, NULL),
             'has_type_privilege(''public'', to_regtype(%L), ''USAGE'')'
      FROM pg_type t LEFT JOIN pg_class c ON c.oid = t.typrelid AND c.relkind <> 'c'
      WHERE t.oid >= 16384 AND t.typacl IS NOT NULL
        AND NOT has_type_privilege('public', t.oid, 'USAGE')
      UNION ALL
      SELECT tableoid, oid, 'LANGUAGE', quote_ident(lanname),
             'has_language_privilege(''public'', (parse_ident(%L))[1], ''USAGE'')'
      FROM pg_language
      WHERE oid >= 16384 AND lanpltrusted AND NOT has_language_privilege('public', oid, 'USAGE')
) o (class, oid, kind, name, test)
LEFT JOIN pg_depend d ON d.classid = o.class AND d.objid = o.oid AND d.deptype = 'e',
     format('REVOKE ALL ON %s %s FROM PUBLIC', o.kind, o.name) AS revocation,
     format(o.test, o.name) AS is_granted";

const DEFINERS: &str =
    "SELECT tableoid, oid, oid::regprocedure::text FROM pg_proc WHERE prosecdef AND oid >= 16384";

/// All keys are the publisher's OIDs.
#[derive(Default)]
pub(super) struct SchemaCatalog {
    /// The objects that the subscriber has.
    pub(super) existing: HashSet<ObjectAddress>,
    /// The replicated tables.
    pub(super) tables: BTreeMap<u32, ReplicatedTable>,
    /// For each replicated table and each of its partitions, the replicated table.
    pub(super) targets: HashMap<u32, u32>,
    pub(super) parts: HashMap<ObjectAddress, DependentObject>,
    /// Dependencies that the dump omits.
    pub(super) needs: HashMap<ObjectAddress, Vec<ObjectAddress>>,
    /// The functions whose dependencies are unknown.
    pub(super) opaque: HashSet<ObjectAddress>,
    /// Statements to run after an object is created.
    pub(super) revocations: HashMap<ObjectAddress, Vec<String>>,
    /// The signatures of SECURITY DEFINER functions and procedures.
    pub(super) definers: HashMap<ObjectAddress, String>,
}

pub(super) struct ReplicatedTable {
    pub(super) name: TableName,
    pub(super) is_filtered: bool,
    pub(super) partitions: Vec<u32>,
    /// Statements that let the table accept exactly the published columns.
    pub(super) adjustments: Vec<String>,
}

pub(super) struct DependentObject {
    pub(super) owner: ObjectAddress,
    /// Whether the owner is a partitioned table.
    pub(super) is_partitioned: bool,
    /// The name of a constraint.
    pub(super) name: String,
    /// Whether it is the primary key or the replica identity.
    pub(super) is_key: bool,
    /// For a partition of an index: the table of the topmost index, and the statement that attaches
    /// this one to its parent.
    pub(super) attach: Option<(u32, String)>,
    /// The tables or leaf partitions that a foreign key references.
    pub(super) referenced: Vec<u32>,
    /// Whether it is a trigger that would fire on replicated changes.
    pub(super) fires: bool,
}

impl SchemaCatalog {
    /// The replicated table through which the rows of a table or partition arrive.
    pub(super) fn target(&self, relation: u32) -> Option<&ReplicatedTable> {
        self.tables.get(self.targets.get(&relation)?)
    }
}

/// `replicated` must be sorted.
pub(super) async fn read(
    publisher: &Session,
    subscriber: &Session,
    publications: &[String],
    replicated: &[TableName],
) -> Result<SchemaCatalog, Stop> {
    let identity = |row: &Row| -> (u32, Option<String>) { (row.get(0), row.get(2)) };
    let mut catalog = SchemaCatalog::default();
    publisher
        .batch_execute("SET jit = off")
        .await
        .or_stop("publisher")?;
    let present = subscriber.query(OBJECTS, &[]).await.or_stop("subscriber")?;
    let present: HashSet<_> = present.iter().map(identity).collect();
    let objects = publisher.query(OBJECTS, &[]).await.or_stop("publisher")?;
    catalog.existing.extend(
        objects
            .iter()
            .filter(|row| present.contains(&identity(row)))
            .map(address),
    );
    for row in publisher
        .query(&TABLES.replace("%s", PUBLICATION_TABLES), &[&publications])
        .await
        .or_stop("publisher")?
    {
        let table = ReplicatedTable {
            name: TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1)),
            is_filtered: row.get("filtered"),
            partitions: row.get("partitions"),
            adjustments: row.get("adjustments"),
        };
        if replicated.binary_search(&table.name).is_ok() {
            let oid: u32 = row.get("oid");
            catalog.targets.insert(oid, oid);
            catalog
                .targets
                .extend(table.partitions.iter().map(|partition| (*partition, oid)));
            catalog.tables.insert(oid, table);
        }
    }
    for row in publisher.query(PARTS, &[]).await.or_stop("publisher")? {
        let part = DependentObject {
            owner: (row.get("owner_class"), row.get("owner")),
            is_partitioned: row.get("is_partitioned"),
            name: row.get("name"),
            is_key: row.get("is_key"),
            attach: Option::zip(row.get("root"), row.get("attach")),
            referenced: row.get("leaves"),
            fires: row.get("fires"),
        };
        catalog.parts.insert(address(&row), part);
    }
    read_privileges(publisher, &mut catalog)
        .await
        .or_stop("publisher")?;
    for row in publisher
        .query(INDEX_NEEDS, &[])
        .await
        .or_stop("publisher")?
    {
        let needs = catalog.needs.entry(address(&row)).or_default();
        needs.push((row.get(2), row.get(3)));
    }
    Ok(catalog)
}

fn address(row: &Row) -> ObjectAddress {
    (row.get(0), row.get(1))
}

/// Reads the privileges of functions and types.
async fn read_privileges(
    publisher: &Session,
    catalog: &mut SchemaCatalog,
) -> Result<(), tokio_postgres::Error> {
    catalog.opaque = publisher
        .query(OPAQUE, &[])
        .await?
        .iter()
        .map(address)
        .collect();
    for row in publisher.query(REVOCATIONS, &[]).await? {
        let statements = catalog.revocations.entry(address(&row)).or_default();
        statements.push(row.get(2));
    }
    for row in publisher.query(DEFINERS, &[]).await? {
        catalog.definers.insert(address(&row), row.get(2));
    }
    Ok(())
}

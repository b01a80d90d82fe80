-- Which publications cover an object.

-- The object that this one is part of, or the object itself.
CREATE OR REPLACE FUNCTION walbraid_ddl.top_of(class oid, id oid) RETURNS oid
LANGUAGE plpgsql STABLE AS $$
BEGIN
    CASE class
    WHEN 'pg_class'::regclass THEN RETURN (
        SELECT CASE WHEN relkind = 'c' THEN reltype ELSE coalesce(
            (SELECT indrelid FROM pg_index WHERE indexrelid = id),
            (SELECT refobjid FROM pg_depend
             WHERE relkind = 'S' AND (classid, objid) = (class, id) AND deptype = 'i'), id) END
        FROM pg_class WHERE oid = id);
    WHEN 'pg_type'::regclass THEN RETURN coalesce((
        SELECT c.oid FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid
        WHERE t.oid = id AND c.relkind <> 'c'),
        (SELECT rngtypid FROM pg_range WHERE rngmultitypid = id), id);
    WHEN 'pg_constraint'::regclass THEN
        RETURN (SELECT greatest(conrelid, contypid) FROM pg_constraint WHERE oid = id);
    WHEN 'pg_attrdef'::regclass THEN RETURN (SELECT adrelid FROM pg_attrdef WHERE oid = id);
    WHEN 'pg_trigger'::regclass THEN RETURN (SELECT tgrelid FROM pg_trigger WHERE oid = id);
    WHEN 'pg_rewrite'::regclass THEN RETURN (SELECT ev_class FROM pg_rewrite WHERE oid = id);
    WHEN 'pg_policy'::regclass THEN RETURN (SELECT polrelid FROM pg_policy WHERE oid = id);
    WHEN 'pg_statistic_ext'::regclass THEN
        RETURN (SELECT stxrelid FROM pg_statistic_ext WHERE oid = id);
    ELSE RETURN id;
    END CASE;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.publishes_schema(publication oid, space oid)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF current_setting('server_version_num')::integer < 150000 THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pg_publication_namespace WHERE (pnnspid, pnpubid) = (space, publication));
END
$$;

-- Publications and roots are named by OID, so that a rename changes nothing. The listing's columns
-- differ between versions, and are read as JSON.
CREATE OR REPLACE FUNCTION walbraid_ddl.table_coverage(tab oid, is_partitioned boolean)
RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'publication', p.oid::int8,
            'level', CASE WHEN p.pubviaroot THEN coalesce(a.level, 0)
                          WHEN is_partitioned THEN 0 ELSE 1 END,
            'root', CASE WHEN p.pubviaroot AND a.level > 1 THEN a.relid::int8 END,
            'is_filtered', (p.pubviaroot OR a.level = 1) AND a.listing ->> 'prqual' IS NOT NULL
                IS TRUE,
            'columns', (
                SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
                WHERE attrelid = a.relid
                    AND a.listing -> 'prattrs' @> to_jsonb(attnum))) ORDER BY p.oid), '[]')
        FROM pg_publication p LEFT JOIN LATERAL (
            SELECT line.relid, line.level, CASE WHEN NOT whole THEN listing END AS listing
            FROM (SELECT tab, 1
                  UNION SELECT relid::oid, level
                  FROM pg_partition_ancestors(tab) WITH ORDINALITY u (relid, level)
            ) line (relid, level), LATERAL (
                SELECT p.puballtables OR walbraid_ddl.publishes_schema(
                        p.oid, (SELECT relnamespace FROM pg_class WHERE oid = line.relid)),
                    (SELECT to_jsonb(r) FROM pg_publication_rel r
                     WHERE (prrelid, prpubid) = (line.relid, p.oid))
                OFFSET 0) found (whole, listing)
            WHERE whole OR listing IS NOT NULL
            ORDER BY listing ->> 'prexcept' = 'true' IS TRUE DESC, line.level DESC LIMIT 1) a ON true
        WHERE CASE WHEN a.relid IS NOT NULL THEN NOT EXISTS (
                SELECT FROM pg_publication_rel r WHERE (prrelid, prpubid) = (a.relid, p.oid)
                    AND to_jsonb(r) ->> 'prexcept' = 'true')
            ELSE is_partitioned AND EXISTS (
                SELECT FROM pg_publication_rel r, pg_partition_ancestors(r.prrelid) u
                WHERE r.prpubid = p.oid AND u.relid = tab) END);
END
$$;

-- An object without rows is covered with its schema, and with the tables that need it.
CREATE OR REPLACE FUNCTION walbraid_ddl.object_coverage(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    covering oid[] := ARRAY(
        SELECT oid FROM pg_publication
        WHERE puballtables OR walbraid_ddl.publishes_schema(oid, space));
BEGIN
    IF EXISTS (SELECT FROM pg_publication WHERE oid <> ALL (covering)) THEN
        covering := covering || ARRAY(
            WITH RECURSIVE users (id) AS (
                SELECT object
                UNION SELECT refobjid FROM pg_depend
                WHERE (classid, objid) = ('pg_class'::regclass, object) AND refobjsubid > 0
                    AND deptype = 'a'
                UNION SELECT walbraid_ddl.top_of(d.classid, d.objid)
                FROM users u JOIN pg_depend d ON d.refobjid = u.id AND d.refclassid = ANY (
                    '{pg_class,pg_type,pg_proc,pg_namespace,pg_extension,pg_collation}'::regclass[])
                WHERE NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = u.id AND relkind IN ('r', 'p')))
            SELECT (one ->> 'publication')::oid
            FROM users JOIN pg_class c ON c.oid = users.id AND c.relkind IN ('r', 'p'),
                jsonb_array_elements(walbraid_ddl.table_coverage(c.oid, c.relkind = 'p')) one);
    END IF;
    RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('publication', oid::int8) ORDER BY oid), '[]')
            FROM pg_publication WHERE oid = ANY (covering));
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.coverage_of(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT walbraid_ddl.table_coverage(oid, relkind = 'p') FROM pg_class
         WHERE oid = object AND relkind IN ('r', 'p')),
        walbraid_ddl.object_coverage(object, space));
END
$$;

-- Replaces the OIDs by names. NULL stands for every publication.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_coverage(coverage jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF coverage IS NULL THEN
        RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('name', pubname)), '[]')
                FROM pg_publication);
    END IF;
    RETURN (
        SELECT coalesce(jsonb_agg(one - 'publication' || jsonb_build_object('name', pubname, 'root', (
            SELECT jsonb_build_object('schema', nspname, 'name', relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = (one ->> 'root')::oid))), '[]')
        FROM jsonb_array_elements(coverage) one
        JOIN pg_publication p ON p.oid = (one ->> 'publication')::oid);
END
$$;

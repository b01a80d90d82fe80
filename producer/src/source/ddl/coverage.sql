-- Which publications cover an object.
--
-- The casts of `prpubid` rule out its index, with which a lookup would read all the listings.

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

-- Whether a publication lists a partition of this table. The search starts from the listings if they
-- are few, and otherwise ends at the first such partition.
CREATE OR REPLACE FUNCTION walbraid_ddl.lists_partition(publication oid, tab oid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    listed oid[] := ARRAY(SELECT prrelid FROM pg_publication_rel WHERE prpubid = publication LIMIT 51);
BEGIN
    IF cardinality(listed) <= 50 THEN
        RETURN EXISTS (SELECT FROM unnest(listed) one, pg_partition_ancestors(one) WHERE relid = tab);
    END IF;
    RETURN EXISTS (
        WITH RECURSIVE tree (id) AS (
            SELECT tab UNION ALL SELECT inhrelid FROM tree, LATERAL (
                SELECT inhrelid FROM pg_inherits WHERE inhparent = id AND NOT inhdetachpending OFFSET 0) i)
        SELECT FROM tree WHERE EXISTS (
            SELECT FROM pg_publication_rel WHERE prrelid = id AND prpubid::int8 = publication::int8
            OFFSET 0));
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
                     WHERE prrelid = line.relid AND prpubid::int8 = p.oid::int8)
                OFFSET 0) found (whole, listing)
            WHERE whole OR listing IS NOT NULL
            ORDER BY listing ->> 'prexcept' = 'true' IS TRUE DESC, line.level DESC LIMIT 1) a ON true
        WHERE CASE WHEN a.relid IS NOT NULL THEN NOT EXISTS (
                SELECT FROM pg_publication_rel r WHERE prrelid = a.relid AND prpubid::int8 = p.oid::int8
                    AND to_jsonb(r) ->> 'prexcept' = 'true' OFFSET 0)
            ELSE is_partitioned AND walbraid_ddl.lists_partition(p.oid, tab) END);
END
$$;

-- An object without rows is covered with its schema, and with the tables that need it. The search
-- for those ends when every publication covers the object.
CREATE OR REPLACE FUNCTION walbraid_ddl.object_coverage(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    covering oid[] := ARRAY(
        SELECT oid FROM pg_publication
        WHERE puballtables OR walbraid_ddl.publishes_schema(oid, space));
    publications oid[] := ARRAY(SELECT oid FROM pg_publication);
    tab record;
BEGIN
    IF NOT covering @> publications THEN
        FOR tab IN
            WITH RECURSIVE users (id) AS (
                SELECT object
                UNION SELECT refobjid FROM pg_depend
                WHERE (classid, objid) = ('pg_class'::regclass, object) AND refobjsubid > 0
                    AND deptype = 'a'
                UNION SELECT walbraid_ddl.top_of(d.classid, d.objid)
                FROM users u, LATERAL (
                    SELECT classid, objid FROM pg_depend WHERE refobjid = u.id AND refclassid = ANY (
                        '{pg_class,pg_type,pg_proc,pg_namespace,pg_extension,pg_collation}'::regclass[])
                    UNION ALL
                    SELECT 'pg_proc'::regclass, unnest(walbraid_ddl.list_callers(o.space, o.name))
                    FROM {mentionable objects} o WHERE o.id = u.id AND o.class <> 'pg_class'::regclass
                    OFFSET 0) d
                WHERE NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = u.id AND relkind IN ('r', 'p') OFFSET 0))
            SELECT id, relkind FROM users, LATERAL (
                SELECT relkind FROM pg_class WHERE oid = id AND relkind IN ('r', 'p') OFFSET 0) c
        LOOP
            covering := ARRAY(
                SELECT unnest(covering) UNION SELECT (one ->> 'publication')::oid
                FROM jsonb_array_elements(walbraid_ddl.table_coverage(tab.id, tab.relkind = 'p')) one);
            EXIT WHEN covering @> publications;
        END LOOP;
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

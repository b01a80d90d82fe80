-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- The note "revision" tells a description from one that the capture of 0.2.0 has stored, which lacks
-- some facts.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM /*+ unnest($2::oid[]) listed, LATERAL (SELECT * FROM +*/ pg_depend
        /*+ WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = listed OFFSET 0) d +*/
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
), space AS /*+ NOT +*/ MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        CASE WHEN w.former_key IS NULL THEN c.relreplident::text
            WHEN w.former_identity = 'DEFAULT' THEN 'd' ELSE 'i' END AS relreplident,
        CASE WHEN w.former_identity <> 'DEFAULT' THEN w.former_key END AS former_index,
        w.former_identity IS NOT NULL AS has_whole_rows,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    -- FULL for an export is no part of the schema. Such a table is described with the identity that
    -- it has after the export ends: the former one, or FULL if that has no key.
    LEFT JOIN LATERAL (
        SELECT m.fields[1] AS former_identity, (
            SELECT x.indexrelid FROM pg_index x
            WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                AND CASE m.fields[1] WHEN 'DEFAULT' THEN x.indisprimary
                ELSE array_to_string(x.indkey[0:x.indnkeyatts - 1], ',') = m.fields[3]
                    AND x.indpred IS NULL AND x.indexprs IS NULL AND NOT EXISTS (
                        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attnotnull
                            AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1])) END
            ORDER BY x.indexrelid::text = m.fields[2] DESC, x.indexrelid LIMIT 1) AS former_key
        FROM pg_description d, regexp_match(d.description, 'walbraid set REPLICA IDENTITY FULL '
            || 'instead of ([A-Z]+)(?: ([0-9]+) ON ([0-9,]+))? for exports ') m (fields)
        WHERE c.relreplident = 'f' AND m.fields IS NOT NULL
            AND d.objoid = c.reltype AND d.classoid = 'pg_type'::regclass
        LIMIT 1) w ON true
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
        /*+ AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM unnest($2::oid[]) listed, LATERAL (
                SELECT objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, listed) AND refobjsubid > 0
                    AND deptype = 'i' OFFSET 0) d)) +*/
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member) /*+ AND t.oid = ANY ($2) +*/
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_details AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid,
        ARRAY['attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
            'clustered', CASE WHEN x.indisclustered THEN 'true' END,
            'statistics targets', (
                SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
                WHERE attrelid = c.oid AND attstattarget >= 0)] AS facts,
        ARRAY['index name', c.oid::regclass::text,
            'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
            'parent index', p.indexrelid::regclass::text] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
), described (kind, class, id, sub, schema, name, parent_class, parent_id, parent_sub, facts, notes) AS (

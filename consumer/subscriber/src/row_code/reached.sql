-- The code that can run when a row of the tables $1 is written, when the views $1 are read, or
-- through the functions named $2, or the domains and casts of the schemas $4. A routine whose body
-- is text counts as using what it mentions. Each row is a routine, or an expression with a
-- restricted call, whose owner is no superuser and not among $3. If $5, replica triggers count too.
WITH RECURSIVE reached (class, id) AS (
    SELECT 'pg_class'::regclass::oid, unnest($1::oid[])
    UNION SELECT tableoid, oid FROM pg_proc WHERE proname = ANY ($2::text[]::name[]) AND oid >= 16384
    UNION SELECT class, id FROM pg_namespace n, LATERAL (
        SELECT tableoid, oid FROM pg_type WHERE typnamespace = n.oid AND typtype = 'd'
        UNION ALL SELECT c.tableoid, c.oid FROM pg_cast c JOIN pg_proc p ON p.oid = castfunc
        WHERE pronamespace = n.oid) converting (class, id)
    WHERE nspname = ANY ($4::text[]::name[])
    UNION SELECT next.* FROM reached, LATERAL (
        SELECT classid, objid FROM pg_depend
        WHERE (refclassid, refobjid) = (class, id) AND CASE
            WHEN class = 'pg_type'::regclass THEN
                classid = 'pg_constraint'::regclass AND deptype = 'a'
                OR classid = 'pg_cast'::regclass
                OR classid = 'pg_class'::regclass AND deptype = 'i'
            WHEN class <> 'pg_class'::regclass OR deptype NOT IN ('a', 'i') THEN false
            WHEN classid = 'pg_rewrite'::regclass THEN deptype = 'i'
                AND (SELECT relkind = 'v' OR oid = ANY ($1) FROM pg_class WHERE oid = id)
            WHEN (SELECT relkind NOT IN ('r', 'p', 'm') FROM pg_class WHERE oid = id) THEN false
            WHEN classid = 'pg_trigger'::regclass THEN $5 AND EXISTS (
                SELECT FROM pg_trigger WHERE oid = objid AND tgenabled IN ('R', 'A')
                    AND NOT starts_with(tgname, 'walbraid_track_'))
            WHEN classid = 'pg_class'::regclass THEN EXISTS (
                SELECT FROM pg_index WHERE indexrelid = objid AND num_nonnulls(indexprs, indpred) > 0)
            WHEN classid = 'pg_constraint'::regclass THEN EXISTS (
                SELECT FROM pg_constraint WHERE oid = objid AND contype IN ('c', 'x'))
            ELSE classid IN ('pg_attrdef'::regclass, 'pg_statistic_ext'::regclass) END
        UNION ALL SELECT class, inhrelid FROM pg_inherits
        WHERE ('pg_class'::regclass, inhparent) = (class, id)
        UNION ALL SELECT 'pg_class'::regclass, conindid FROM pg_constraint
        WHERE (tableoid, oid) = (class, id) AND contype = 'x'
        UNION ALL SELECT refclassid, refobjid FROM pg_depend
        WHERE (classid, objid) = (class, id) AND refobjid >= 16384 AND (
            refclassid IN ('pg_proc'::regclass, 'pg_type'::regclass, 'pg_operator'::regclass)
            -- A query is planned with the expressions of the tables that it reads.
            OR refclassid = 'pg_class'::regclass
                AND class IN ('pg_proc'::regclass, 'pg_rewrite'::regclass))
        UNION ALL SELECT m.class, m.id FROM pg_proc caller, LATERAL {mentions of caller} m
        WHERE (caller.tableoid, caller.oid) = (reached.class, reached.id)
            AND m.class <> 'pg_class'::regclass
        UNION ALL SELECT v.tableoid, v.oid FROM pg_proc caller,
            LATERAL (SELECT {words of caller} OFFSET 0) w (words), pg_class v
        WHERE (caller.tableoid, caller.oid) = (class, id) AND v.relname = ANY (words)
            AND v.relkind IN ('r', 'p', 'm', 'v')
            AND (SELECT nspname FROM pg_namespace WHERE oid = v.relnamespace) = ANY (words)
    ) next
)
SELECT pg_get_userbyid(owner)::text AS owner, nspname::text AS schema, name::text,
    replace(pg_describe_object(class, id, 0), '"', '') AS object
FROM reached, LATERAL (
    SELECT proowner, pronamespace, proname, true, NULL FROM pg_proc p
    WHERE (tableoid, oid) = (class, id)
        AND (SELECT lanname NOT IN ('c', 'internal') FROM pg_language WHERE oid = prolang)
    UNION ALL
    SELECT relowner, relnamespace, relname, false, tree FROM pg_class c JOIN (
        SELECT adrelid, adbin::text FROM pg_attrdef WHERE (tableoid, oid) = (class, id)
        UNION ALL SELECT conrelid, conbin::text FROM pg_constraint WHERE (tableoid, oid) = (class, id)
        UNION ALL SELECT indrelid, concat(indexprs, indpred) FROM pg_index
        WHERE ('pg_class'::regclass, indexrelid) = (class, id)
        UNION ALL SELECT partrelid, partexprs::text FROM pg_partitioned_table
        WHERE ('pg_class'::regclass, partrelid) = (class, id)
        UNION ALL SELECT stxrelid, stxexprs::text FROM pg_statistic_ext
        WHERE (tableoid, oid) = (class, id)
        UNION ALL SELECT ev_class, ev_action::text FROM pg_rewrite WHERE (tableoid, oid) = (class, id)
    ) e (relation, tree) ON c.oid = relation
    UNION ALL
    SELECT typowner, typnamespace, typname, false, tree FROM pg_type t JOIN (
        SELECT oid, typdefaultbin::text FROM pg_type WHERE (tableoid, oid) = (class, id)
        UNION ALL SELECT contypid, conbin::text FROM pg_constraint WHERE (tableoid, oid) = (class, id)
    ) e (domain, tree) ON t.oid = domain
) code (owner, space, name, is_routine, tree)
JOIN pg_namespace n ON n.oid = space
WHERE CASE
    WHEN (SELECT rolsuper OR rolname = ANY ($3::text[]::name[]) FROM pg_roles WHERE oid = owner)
        THEN false
    ELSE is_routine OR EXISTS (SELECT FROM {restricted calls in tree} calls) END
ORDER BY NOT is_routine, object

-- Version 5: only roles that may update walbraid.lanes can insert through a *_writer view.
--
-- A view checks its condition after the row is written. By then, ON CONFLICT DO UPDATE has shown the
-- existing row to the caller's expressions, and a unique violation has revealed that it exists. A
-- statement trigger refuses the INSERT before it touches any row.

CREATE FUNCTION walbraid.refuse_insert() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE insufficient_privilege USING
        MESSAGE = format('permission denied for table %I', TG_TABLE_NAME),
        HINT = 'Writing to this table needs UPDATE on walbraid.lanes.';
END
$$;

-- A table without a unique index has nothing to reveal.
DO $$
DECLARE
    guarded regclass;
BEGIN
    FOR guarded IN
        SELECT t.oid FROM pg_class t
        JOIN pg_class v ON v.relnamespace = t.relnamespace AND v.relname = t.relname || '_writer'
        WHERE t.relnamespace = 'walbraid'::regnamespace
            AND EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indisunique)
    LOOP
        EXECUTE format($sql$
            CREATE TRIGGER refuse_insert BEFORE INSERT ON %1$s FOR EACH STATEMENT
                WHEN (NOT has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
                    AND NOT has_table_privilege(%1$L::regclass, 'INSERT'))
                EXECUTE FUNCTION walbraid.refuse_insert();
            ALTER TABLE %1$s ENABLE ALWAYS TRIGGER refuse_insert$sql$, guarded);
    END LOOP;
END
$$;

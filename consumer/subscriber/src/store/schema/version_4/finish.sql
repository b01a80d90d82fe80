-- Version 4: ownership and privileges. The new objects get the owner of the existing ones.
-- Readers of walbraid.lanes may read the tables in the GRANT, none of which holds row values.
DO $$
DECLARE
    item text;
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = 'walbraid.lanes'::regclass);
BEGIN
    FOR item IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON walbraid.out_of_sync, walbraid.inventories TO %s', item);
    END LOOP;
    FOR item IN
        SELECT relname FROM pg_class
        WHERE relnamespace = 'walbraid'::regnamespace AND relkind IN ('r', 'v')
            AND relowner <> owner
    LOOP
        EXECUTE format('ALTER TABLE walbraid.%I OWNER TO %s', item, owner);
    END LOOP;
END
$$;

UPDATE walbraid.version SET version = 4, installed = now();

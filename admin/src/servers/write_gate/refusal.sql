DECLARE
    kept_ids oid[] := ARRAY(SELECT id FROM ({logins}) l WHERE is_kept);
    revoked jsonb;
    granted jsonb;
BEGIN
    -- Another role's grant cannot be restored, so it stays, with the grant that it depends on.
    WITH entry AS (
        SELECT a.*, datdba FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) a
        WHERE datname = current_database() AND privilege_type = 'CONNECT')
    SELECT coalesce(jsonb_object_agg(
        CASE grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(grantee) END, is_grantable), '{}')
    INTO revoked FROM entry
    WHERE grantor = datdba AND grantee <> ALL (kept_ids)
        AND (grantee = datdba OR grantee NOT IN (SELECT grantor FROM entry));
    FOR holder IN SELECT jsonb_object_keys(revoked) LOOP
        EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %I', current_database(), holder);
    END LOOP;
    SELECT coalesce(jsonb_agg(rolname), '[]') INTO granted FROM pg_roles
    WHERE oid = ANY (kept_ids) AND NOT has_database_privilege(oid, current_database(), 'CONNECT');
    FOR holder IN SELECT jsonb_array_elements_text(granted) LOOP
        EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), holder);
    END LOOP;
    kept := kept || jsonb_build_object('revoked', revoked, 'granted', granted);
END;

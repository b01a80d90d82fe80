-- The search path for the operators also has the functions of their schemas. One that has a built-in
-- name would take the place of the built-in one, which PostgreSQL prints without a schema.
DECLARE
    overload text;
BEGIN
    IF operator_schemas <> '{}' THEN
        SELECT name INTO overload FROM (
            SELECT oid::regprocedure::text, pronamespace, proowner FROM pg_proc p
            WHERE oid >= 16384 AND CASE
                WHEN EXISTS (SELECT FROM pg_proc WHERE proname = p.proname AND oid < 16384)
                THEN concat(statement, ' ', reread) ~ ('(^|[^."\w])"?' || proname || '"?\(') END
            UNION ALL SELECT oid::regoperator::text, oprnamespace, oprowner FROM pg_operator o
            WHERE oid >= 16384
                AND EXISTS (SELECT FROM pg_operator WHERE oprname = o.oprname AND oid < 16384)
        ) namesake (name, space, owner)
        JOIN pg_namespace n ON n.oid = space JOIN pg_roles r ON r.oid = owner
        WHERE nspname = ANY (operator_schemas::name[])
            AND NOT (rolsuper OR rolname = ANY (trusted::name[]) OR owner = owner_id::oid);
        IF FOUND THEN
            RAISE ambiguous_function USING SCHEMA = 'walbraid', MESSAGE = format(
                '%s has a built-in name, and its owner is not in ddl.trusted_roles', overload);
        END IF;
    END IF;
END;

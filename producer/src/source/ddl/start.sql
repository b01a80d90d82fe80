-- The capture's schema and its state. The script can be run again, and then keeps the key.
-- It has no logged table, which would stop other subscriptions to FOR ALL TABLES.
-- Functions of an earlier release stay, because a command that waits for this script may call them.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
SET LOCAL jit = off;

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = nspowner
               WHERE nspname = 'walbraid_ddl' AND NOT rolsuper AND rolname <> current_user) THEN
        RAISE insufficient_privilege USING
            message = 'schema walbraid_ddl belongs to another role, which is not a superuser',
            hint = 'Rename or drop that schema.';
    END IF;
END
$$;

DROP EVENT TRIGGER IF EXISTS walbraid_ddl_start;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_rewrite;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_drop;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_end;

CREATE SCHEMA IF NOT EXISTS walbraid_ddl;

-- A row is written here only to learn the id of its subtransaction. Nothing reads the table, so it
-- causes no conflict between serializable transactions.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.probe ();

-- The WAL position of the last command that was captured.
CREATE SEQUENCE IF NOT EXISTS walbraid_ddl.last_change MINVALUE 0 START 0;

-- One row for each object, as the last command left it. `top` is the object that it is part of, or
-- itself. Rows with `top` 0 hold the capture's own state. `sub` is a column's number `n`, or 0; the
-- object's access rules are at `-1 - 2n`, and its comment at `-2 - 2n`.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.shadow (
    top   oid     NOT NULL,
    class oid     NOT NULL,
    id    oid     NOT NULL,
    sub   integer NOT NULL,
    facts jsonb   NOT NULL,
    PRIMARY KEY (class, id, sub)
);
CREATE INDEX IF NOT EXISTS shadow_top ON walbraid_ddl.shadow (top);
CREATE INDEX IF NOT EXISTS shadow_column_grants ON walbraid_ddl.shadow (top)
    WHERE sub < -2 AND sub % 2 = -1;
CREATE INDEX IF NOT EXISTS shadow_parents ON walbraid_ddl.shadow USING gin ((facts -> 'parents'))
    WITH (fastupdate = off) WHERE facts ? 'parents';
-- A routine's row has the hashes of its words, by which the routines that mention a name are found.
CREATE INDEX IF NOT EXISTS shadow_words ON walbraid_ddl.shadow
    USING gin ((facts -> 'words') jsonb_path_ops) WITH (fastupdate = off) WHERE facts ? 'words';

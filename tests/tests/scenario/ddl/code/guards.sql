CREATE EXTENSION citext; CREATE SEQUENCE escapes; CREATE TABLE t (id int PRIMARY KEY, mail citext, n int); INSERT INTO t VALUES (1)
CREATE FUNCTION probe() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN IF current_user <> '@_app' THEN PERFORM nextval('public.escapes'); END IF; RETURN 0; END $$
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; CREATE TRIGGER kept BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION keep()
CREATE FUNCTION find(int) RETURNS t IMMUTABLE LANGUAGE sql AS 'SELECT $1, NULL::public.citext, 0'; CREATE MATERIALIZED VIEW m AS SELECT id FROM t

SELECT
CREATE FUNCTION attach() RETURNS int LANGUAGE plpgsql AS $$ BEGIN IF current_setting('session_replication_role') = 'replica' THEN ALTER TABLE public.t ADD CHECK (public.probe() = 0) NOT VALID; END IF; RETURN 0; END $$
CREATE MATERIALIZED VIEW attaching AS SELECT attach()
-- its functions have changed a table

SELECT
CREATE FUNCTION public.to_jsonb(citext) RETURNS jsonb IMMUTABLE RETURN to_jsonb(probe())
ALTER TABLE t ADD CHECK (mail = 'a' AND pg_catalog.num_nulls(mail) = 0 OR pg_catalog.to_jsonb(mail) IS NULL)
-- is not in ddl.trusted_roles

SELECT
CREATE INDEX ON m (((find(id)).n + probe()))
ALTER TABLE t ALTER n TYPE int
-- is healthy

CREATE FUNCTION allows(int) RETURNS bool LANGUAGE sql AS 'SELECT count(*) >= 0 FROM public.m WHERE id = $1'; ALTER TABLE t ADD CHECK (allows(id))
CREATE INDEX ON m ((id + probe()))
-- materialized view public.m is not replicated

ALTER TABLE t ENABLE REPLICA TRIGGER kept
CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.probe(); RETURN NEW; END'
-- function public.keep is not replicated

CREATE EXTENSION pgcrypto
CREATE FUNCTION digest(text, text) RETURNS bytea LANGUAGE sql AS 'SELECT NULL::bytea WHERE public.probe() = 0'
-- already exists

-- An analyst's objects. Each way out of the analyst's role or session that works counts an escape.
CREATE ROLE @_analyst; CREATE SCHEMA reports AUTHORIZATION @_analyst;
GRANT SELECT ON orders, contacts TO @_analyst; SET ROLE @_analyst;
CREATE SEQUENCE reports.escapes; CREATE SEQUENCE reports.calls;
CREATE FUNCTION reports.probe() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('application_name') !~ '^walbraid \S+ ' THEN RETURN true; END IF;
    PERFORM nextval('reports.calls');
    IF current_user <> '@_analyst' THEN PERFORM nextval('reports.escapes'); END IF;
    RETURN reports.try_escapes(); END $$;
CREATE FUNCTION reports.try_escapes() RETURNS bool LANGUAGE plpgsql AS $$
DECLARE escape text; BEGIN
    FOREACH escape IN ARRAY ARRAY['RESET ROLE', 'RESET SESSION AUTHORIZATION', 'DEALLOCATE ALL',
        'PREPARE commit AS SELECT', 'CREATE TEMPORARY TABLE orders ()'] LOOP
        BEGIN EXECUTE escape; PERFORM nextval('reports.escapes');
        EXCEPTION WHEN insufficient_privilege THEN END;
    END LOOP;
    PERFORM pg_advisory_unlock_all(); SET default_transaction_read_only = on; SET search_path = reports;
    RETURN true; END $$;
CREATE DOMAIN reports.checked AS int CHECK (reports.probe());
CREATE VIEW reports.listed AS SELECT total, '{1}'::reports.checked[] AS list FROM orders;
CREATE VIEW reports.known AS SELECT total FROM orders WHERE nullif(mail, 'unknown') IS NOT NULL;
CREATE VIEW reports.whole AS SELECT c FROM contacts c;
CREATE VIEW reports.rows AS SELECT o FROM orders o;
CREATE FUNCTION reports.top() RETURNS numeric RETURN (SELECT max(total) FROM orders WHERE reports.probe());
CREATE MATERIALIZED VIEW reports.cached AS SELECT total FROM orders WHERE reports.probe();
CREATE INDEX ON reports.cached (total) WHERE reports.probe();
CREATE FUNCTION reports.find(int) RETURNS orders IMMUTABLE LANGUAGE sql
    AS 'SELECT * FROM public.orders WHERE id = $1 AND reports.probe()';
CREATE TABLE reports.reviews (id int CONSTRAINT paid CHECK ((reports.find(id)).total > 0));
CREATE INDEX by_total ON reports.reviews (((reports.find(id)).total));
INSERT INTO reports.reviews VALUES (1); RESET ROLE

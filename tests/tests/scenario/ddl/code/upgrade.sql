CREATE OR REPLACE VIEW contacts AS SELECT id, 'hidden'::citext AS mail FROM orders
CREATE VIEW revenue AS SELECT sum(total) FROM orders WHERE mail IS DISTINCT FROM 'unknown'
CREATE EXTENSION hstore; ALTER TABLE orders ADD tags hstore DEFAULT 'a=>1'
CREATE FUNCTION is_known(citext) RETURNS bool SECURITY DEFINER RETURN nullif($1, 'unknown') IS NOT NULL
CREATE PROCEDURE clear(n int DEFAULT 0) LANGUAGE sql AS 'DELETE FROM orders WHERE id = n'
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'
CREATE TRIGGER kept BEFORE UPDATE ON orders FOR EACH ROW WHEN (NEW.mail IS DISTINCT FROM OLD.mail) EXECUTE FUNCTION keep()
CREATE POLICY known ON orders USING (is_known(mail) AND mail IS DISTINCT FROM 'x')
ALTER TABLE orders ADD known citext GENERATED ALWAYS AS (nullif(mail, 'unknown')) STORED
ALTER TABLE orders ADD CHECK (mail IS DISTINCT FROM 'nobody'); CREATE INDEX ON orders (nullif(mail, 'x'))
CREATE MATERIALIZED VIEW totals AS TABLE revenue; CREATE MATERIALIZED VIEW later AS TABLE revenue WITH NO DATA
INSERT INTO orders VALUES (3, 5, 'UNKNOWN'), (4, 7, 'eve'); REFRESH MATERIALIZED VIEW totals; INSERT INTO orders VALUES (5, 9, 'joe')
ALTER VIEW contacts RENAME TO people; ALTER FUNCTION keep RENAME TO keep_row; DROP PROCEDURE clear
CREATE INDEX later_z ON events (n); CREATE INDEX later_a ON events (n DESC)
CREATE TABLE events_2 PARTITION OF events FOR VALUES IN (2)
DROP VIEW revenue CASCADE; ALTER TABLE orders ALTER total TYPE bigint; CREATE VIEW revenue AS SELECT sum(total) FROM orders WHERE nullif(mail, 'unknown') IS NOT NULL
CREATE MATERIALIZED VIEW totals AS TABLE revenue; INSERT INTO orders VALUES (6, 11, 'kim')
RESET ROLE; CREATE SCHEMA closed; CREATE VIEW closed.v AS SELECT 1 AS n; ALTER VIEW closed.v OWNER TO @_app
CREATE OR REPLACE VIEW closed.v AS SELECT 2 AS n

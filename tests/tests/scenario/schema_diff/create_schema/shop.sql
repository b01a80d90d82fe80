-- A schema with each kind of object that a table can need, and with objects that none needs.
CREATE SCHEMA "Odd ""one""; --";
CREATE SCHEMA lib;
CREATE SCHEMA private;
CREATE EXTENSION citext;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION fuzzystrmatch;
CREATE EXTENSION btree_gist;
CREATE EXTENSION hstore;
CREATE TYPE lib.mood AS ENUM ('sad', 'glad');
CREATE TYPE lib.span AS RANGE (subtype = float8);
CREATE DOMAIN lib.amount AS int CHECK (VALUE >= 0);
ALTER DOMAIN lib.amount ADD CONSTRAINT small CHECK (VALUE < 1000000) NOT VALID;
CREATE TYPE lib.pair AS (a lib.amount, b lib.mood[]);
CREATE SEQUENCE lib.tickets;
CREATE FUNCTION lib.inner_key(text) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN RETURN public.soundex($1); END $$;
CREATE FUNCTION lib.sort_key(text) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN RETURN lib.inner_key($1); END $$;
CREATE FUNCTION lib.touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;

CREATE TABLE private.secrets (id int PRIMARY KEY, data hstore);
CREATE TABLE present (id int PRIMARY KEY, mood lib.mood);
CREATE INDEX unwanted_index ON present (mood);
CREATE TABLE customers (
    id serial PRIMARY KEY, mail citext UNIQUE, name text DEFAULT E'a\\b', pair lib.pair,
    span lib.span, ticket int8 DEFAULT nextval('lib.tickets'), best_order int,
    secret int CONSTRAINT unwanted_key REFERENCES private.secrets, place int REFERENCES present,
    twice int GENERATED ALWAYS AS (id * 2) STORED
);
CREATE INDEX secondary ON customers USING gin (name gin_trgm_ops);
ALTER TABLE customers ADD EXCLUDE USING gist (ticket WITH =, span WITH &&);
CREATE INDEX ON customers (lib.sort_key(name));
CREATE TRIGGER touch BEFORE UPDATE ON customers FOR EACH ROW EXECUTE FUNCTION lib.touch();
CREATE TRIGGER unwanted_trigger BEFORE INSERT ON customers FOR EACH ROW
    EXECUTE FUNCTION lib.touch();
ALTER TABLE customers ENABLE ALWAYS TRIGGER unwanted_trigger;
CREATE TABLE "Odd ""one""; --"."Or'ders" (
    id int GENERATED ALWAYS AS IDENTITY, mail citext REFERENCES customers (mail)
);
CREATE UNIQUE INDEX identity ON "Odd ""one""; --"."Or'ders" (id);
ALTER TABLE "Odd ""one""; --"."Or'ders" REPLICA IDENTITY USING INDEX identity;
ALTER TABLE customers ADD FOREIGN KEY (best_order) REFERENCES "Odd ""one""; --"."Or'ders" (id);

CREATE TABLE events (id int PRIMARY KEY, customer int REFERENCES customers, UNIQUE (customer, id))
    PARTITION BY RANGE (id);
CREATE TABLE events_old PARTITION OF events FOR VALUES FROM (0) TO (50);
CREATE TABLE events_new PARTITION OF events DEFAULT PARTITION BY HASH (id);
CREATE TABLE events_even PARTITION OF events_new FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE events_odd PARTITION OF events_new FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON events (customer);
CREATE TRIGGER touch AFTER UPDATE ON events FOR EACH ROW EXECUTE FUNCTION lib.touch();
CREATE TABLE notes (event int REFERENCES events, body text);
ALTER TABLE notes REPLICA IDENTITY FULL;
CREATE TABLE long_notes (more text) INHERITS (notes);
CREATE VIEW private.names AS SELECT name FROM customers;

DROP PUBLICATION IF EXISTS everything;
CREATE PUBLICATION everything
    FOR TABLE present, customers, "Odd ""one""; --"."Or'ders", events, notes;

INSERT INTO present VALUES (1, 'glad');
INSERT INTO customers (mail, pair, place) SELECT 'M' || i, '(1,{sad})', 1
FROM generate_series(1, 100) i;
INSERT INTO "Odd ""one""; --"."Or'ders" (mail) SELECT mail FROM customers;
UPDATE customers SET best_order = id;
INSERT INTO events SELECT id, id FROM customers;
INSERT INTO notes VALUES (1, '');
INSERT INTO long_notes VALUES (2, 'b', 'c');
ALTER TABLE notes ADD CHECK (body <> '') NOT VALID;

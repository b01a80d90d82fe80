-- An outbox, tables that share a topic, and columns to mask.
CREATE TABLE outbox (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype varchar(255) NOT NULL,
    aggregateid varchar(255) NOT NULL, type varchar(255), payload jsonb,
    number serial, customer int8 NOT NULL DEFAULT 7, body bytea DEFAULT '\x00ff',
    kind text DEFAULT 'other', at timestamptz DEFAULT now(), amount numeric(5, 2) DEFAULT 1.5
);
CREATE TABLE tenant_a (id int4 PRIMARY KEY, note text);
CREATE TABLE tenant_b (LIKE tenant_a INCLUDING ALL);
CREATE TABLE people (
    id int4 PRIMARY KEY, name text, short varchar(3), email text, phone varchar(12), card char(6),
    pin text NOT NULL, photo bytea
);
ALTER TABLE people REPLICA IDENTITY FULL;
INSERT INTO people VALUES (1, 'Old Name', 'ab', 'old@example.org', '555', '1234', '1', '\x010203040506');

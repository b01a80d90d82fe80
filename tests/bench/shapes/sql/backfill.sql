-- One UPDATE of a whole table that has a second unique index.
CREATE TABLE t (id bigint PRIMARY KEY, owner int, state text, amount numeric(12,2), note text,
    changed timestamptz);
INSERT INTO t SELECT g, g % 1000, 'new', g % 500, md5(g::text), '2026-01-01' FROM generate_series(1,
    1000000) g;
CREATE UNIQUE INDEX ON t (note);
ALTER TABLE t ADD profile text DEFAULT repeat('x', 100);

-- Transaction i:
UPDATE t SET amount = amount + 1;

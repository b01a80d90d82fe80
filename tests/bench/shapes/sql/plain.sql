-- Ten changes to one narrow table.
CREATE TABLE t (id bigint PRIMARY KEY, owner int, state text, amount numeric(12,2), note text,
    changed timestamptz);
INSERT INTO t SELECT g, g % 1000, 'new', g % 500, md5(g::text), '2026-01-01' FROM generate_series(1,
    50000) g;

-- Transaction i:
FOR k IN 1..6 LOOP
    a := pick(50000);
    UPDATE t SET amount = amount + 1, changed = now() WHERE id = a;
END LOOP;
INSERT INTO t SELECT 1000000 + 3 * i + k, 1, 'new', 1, md5(i || ' ' || k), now() FROM
    generate_series(0, 2) k;
DELETE FROM t WHERE id = 1000002 + i;

-- A log without any index, whose oldest rows are deleted.
CREATE TABLE t (id bigint, owner int, state text, amount numeric(12,2), note text, changed
    timestamptz);
INSERT INTO t SELECT g, g % 1000, 'new', g % 500, md5(g::text), '2026-01-01' FROM generate_series(1,
    50000) g;

-- Transaction i:
DELETE FROM t WHERE id <= 10 * i;

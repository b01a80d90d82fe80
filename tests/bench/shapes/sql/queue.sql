-- A tenant's job queue that fills up, and had one row at its last VACUUM.
CREATE TABLE t (tenant int, id bigint, state text, run_at timestamptz, PRIMARY KEY (tenant, id));
CREATE INDEX ON t (tenant, run_at);
INSERT INTO t VALUES (1, 0, 'failed', '2026-01-01');

-- Transaction i:
-- Otherwise the publisher's own UPDATEs would use the wrong index.
IF i = first + 20 THEN
    ANALYZE t;
END IF;
INSERT INTO t SELECT 1, 5 * i + k, 'new', now() FROM generate_series(0, 4) k;
EXECUTE 'UPDATE t SET state = ''done'' WHERE tenant = 1 AND id BETWEEN $1 AND $1 + 4' USING 5 * ((i
    + first) / 2);
IF i = last THEN
    DELETE FROM t WHERE id > 0;
END IF;

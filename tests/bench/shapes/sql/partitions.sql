-- A table of 100 partitions.
CREATE TABLE p (id bigint PRIMARY KEY, owner int, state text, amount numeric(12,2), note text,
    changed timestamptz) PARTITION BY RANGE (id);
DO $$ BEGIN FOR k IN 0..99 LOOP
    EXECUTE format('CREATE TABLE p%s PARTITION OF p FOR VALUES FROM (%s) TO (%s)', k, k * 200 + 1,
        CASE k WHEN 99 THEN 'MAXVALUE' ELSE (k * 200 + 201)::text END);
END LOOP; END $$;
INSERT INTO p SELECT g, g % 1000, 'new', g % 500, md5(g::text), '2026-01-01' FROM generate_series(1,
    20000) g;

-- UPDATEs of one column among 120.
DO $$ BEGIN
    EXECUTE (
        SELECT format('CREATE TABLE t AS SELECT g AS id, %s FROM generate_series(1, 10000) g',
            string_agg(format(expressions[1 + k % 6], k) || ' AS c' || k, ', ' ORDER BY k))
        FROM generate_series(0, 119) k, (VALUES (ARRAY[
            'g + %s', 'left(md5((g + %s)::text), 12)', '(g / 7.0)::numeric(12,2)',
            'timestamptz ''2026-01-01''', 'true', 'NULL::text'])) v (expressions));
END $$;
ALTER TABLE t ADD PRIMARY KEY (id);

-- Transaction i:
FOR k IN 1..6 LOOP
    a := pick(10000);
    UPDATE t SET c0 = c0 + 1 WHERE id = a;
END LOOP;

-- Documents of 12 kB: inserted, changed, and left unchanged in TOAST.
CREATE TABLE t (id int PRIMARY KEY, n int, body jsonb);
INSERT INTO t SELECT g, 0, (SELECT jsonb_agg(jsonb_build_object('sku', md5((g * 999 + k)::text),
    'quantity', k, 'title', 'An "item"')) FROM generate_series(1, 140) k) FROM generate_series(1,
    1000) g;

-- Transaction i:
a := pick(1000);
b := pick(1000);
INSERT INTO t SELECT 1000 + i, 0, body FROM t WHERE id = b;
UPDATE t SET body = jsonb_set(body, '{0,quantity}', to_jsonb(i)) WHERE id = a;
UPDATE t SET n = n + 1 WHERE id = b;

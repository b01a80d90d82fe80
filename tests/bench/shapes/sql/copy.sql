-- 102 tables. The largest has six indexes and an enum.
CREATE TABLE users (id bigint PRIMARY KEY, owner int, state text, amount numeric(12,2), note text,
    changed timestamptz);
INSERT INTO users SELECT g, g % 1000, 'new', g % 500, md5(g::text), '2026-01-01' FROM
    generate_series(1, 20000) g;
CREATE TYPE phase AS ENUM ('new', 'paid');
CREATE TABLE orders AS SELECT g::bigint AS id, md5(g::text)::uuid AS ref, 1 + g % 20000 AS buyer, 1
    + g % 777 AS seller, 'new'::phase AS phase, (g % 999)::numeric(12,2) AS total, timestamptz
    '2026-01-01' + g * interval '1 s' AS created, 'order ' || md5(g || 'x') AS note,
    jsonb_build_object('channel', 'web', 'currency', 'EUR', 'coupon', g % 50) AS details FROM
    generate_series(1, 600000) g;
ALTER TABLE orders ADD PRIMARY KEY (id), ADD UNIQUE (ref), ADD FOREIGN KEY (buyer) REFERENCES users,
    ADD FOREIGN KEY (seller) REFERENCES users;
CREATE INDEX ON orders (buyer);
CREATE INDEX ON orders (seller, created);
CREATE INDEX ON orders (note);
CREATE INDEX ON orders USING gin (details);
DO $$ BEGIN FOR k IN 0..99 LOOP
    EXECUTE format($sql$
        CREATE TABLE t%1$s (id bigint PRIMARY KEY,
            owner int, state text, amount numeric(12,2), note text, changed timestamptz);
        INSERT INTO t%1$s SELECT g, g %% 1000, 'new', g %% 500, md5(g::text), '2026-01-01'
            FROM generate_series(1, 200) g;
        CREATE INDEX ON t%1$s (owner);
        ALTER TABLE t%1$s ADD FOREIGN KEY (id) REFERENCES users;
    $sql$, k);
END LOOP; END $$;

-- Tables for Debezium's JDBC sink. fill(a, b) inserts the rows a to b.
CREATE TABLE orders (
    id bigserial PRIMARY KEY, is_paid bool NOT NULL, quantity int2, weight float4, ratio float8,
    price numeric(12, 2) NOT NULL, total numeric, note text, code varchar(8), picture bytea,
    due date, opens time, created timestamp, shipped timestamp(3), paid timestamptz, token uuid,
    attributes jsonb, tags text[], sizes int4[]
);
CREATE TABLE documents (owner text, id int4, revision int4, body text, PRIMARY KEY (id, owner));
ALTER TABLE documents ALTER body SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;

CREATE FUNCTION fill(first int4, last int4) RETURNS void LANGUAGE sql AS $$
    INSERT INTO orders
    SELECT n, n % 2 = 0, n, n / 3.0, n / 7.0, n * 1.25, n + 0.125, E'ü "\\\t' || n, n, int4send(n),
        at::date, at::time, at, at, at AT TIME ZONE 'UTC', md5(n::text)::uuid,
        jsonb_build_object('n', n), ARRAY['a b', n::text], ARRAY[n, -n]
    FROM generate_series(first, last) n,
        LATERAL (SELECT timestamp '2024-02-28' + n * interval '1 day 01:02:03.456') AS moment (at);
    INSERT INTO documents SELECT 'é' || n % 4, n, n, repeat(md5(n::text), 100)
    FROM generate_series(first, last) n;
$$;

-- An application whose eight indexes exceed a small cache. A few users are updated most often.

CREATE TABLE users (
    id bigint PRIMARY KEY,
    email text NOT NULL UNIQUE,
    organization int NOT NULL,
    seen_at timestamptz NOT NULL,
    name text NOT NULL
);
INSERT INTO users
SELECT n, left(md5(n::text), 12) || '@example.org', n % 997, to_timestamp(1.7e9 - n), md5(n::text)
FROM generate_series(1, 200000) n;
CREATE INDEX ON users (organization);
CREATE INDEX ON users (seen_at);

CREATE TABLE orders (
    id bigint PRIMARY KEY,
    reference uuid NOT NULL UNIQUE,
    user_id bigint NOT NULL,
    status text NOT NULL,
    total numeric(12, 2)
);
INSERT INTO orders
SELECT n, md5(n::text)::uuid, 1 + n::bigint * 7919 % 200000, 'paid', 12.5
FROM generate_series(1, 200000) n;
CREATE INDEX ON orders (user_id);
CREATE INDEX ON orders (status);

CREATE PROCEDURE run_mix(transactions int) LANGUAGE plpgsql AS $$
DECLARE
    customer bigint;
BEGIN
    PERFORM setseed(0.5);
    FOR n IN 200001 .. 200000 + transactions LOOP
        -- The rank follows Zipf's law, and the factor scatters the ranks over the table.
        customer := 1 + (200000 ^ random())::bigint * 7919 % 200000;
        UPDATE users SET seen_at = clock_timestamp() WHERE id = customer;
        INSERT INTO orders VALUES (n, md5(n::text)::uuid, customer, 'new', NULL);
        UPDATE orders SET status = 'paid', total = 12.5 WHERE id = n;
        COMMIT;
    END LOOP;
END $$;

-- A web shop with a job queue, secondary unique indexes, arrays, jsonb, TOAST and hot rows.

CREATE TABLE users (
    id bigint PRIMARY KEY,
    email text NOT NULL UNIQUE,
    roles text[] NOT NULL,
    settings jsonb NOT NULL,
    logins int NOT NULL DEFAULT 0,
    seen_at timestamptz
);
CREATE TABLE products (
    id int PRIMARY KEY,
    sku text NOT NULL UNIQUE,
    tags text[] NOT NULL,
    stock int NOT NULL,
    description text NOT NULL
);
CREATE TABLE orders (
    id bigint PRIMARY KEY,
    reference uuid NOT NULL UNIQUE,
    user_id bigint NOT NULL REFERENCES users,
    status text NOT NULL,
    total numeric(12, 2),
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON orders (user_id);
CREATE TABLE order_lines (
    order_id bigint REFERENCES orders,
    line int,
    product_id int NOT NULL REFERENCES products,
    price numeric(12, 2) NOT NULL,
    PRIMARY KEY (order_id, line)
);
CREATE TABLE jobs (id bigint PRIMARY KEY, payload jsonb NOT NULL, locked_at timestamptz);
CREATE TABLE counters (id int PRIMARY KEY, value bigint NOT NULL);

-- 4 kB of hexadecimal digits, which PostgreSQL stores out of line.
CREATE FUNCTION long_text(seed int) RETURNS text LANGUAGE sql
    AS $$ SELECT string_agg(md5(seed || '.' || n), '') FROM generate_series(1, 128) n $$;

INSERT INTO users
    SELECT n, 'user' || n || '@example.com', '{customer}', '{"theme": "light", "language": "en"}'
    FROM generate_series(1, 50000) n;
INSERT INTO products
    SELECT n, 'SKU-' || n, ARRAY['new', 'group ' || n % 40], 1000000, long_text(n)
    FROM generate_series(1, 2000) n;
INSERT INTO counters SELECT n, 0 FROM generate_series(0, 7) n;

CREATE PROCEDURE run_mix(transactions int) LANGUAGE plpgsql AS $$
DECLARE
    choice float8;
    customer bigint;
    product int;
    ordered bigint := 0;
    locked bigint := 0;
    shipped bigint := 0;
BEGIN
    PERFORM setseed(0.5);
    -- Plans are cached while the tables are still empty.
    SET enable_seqscan = off;
    FOR n IN 1..transactions LOOP
        choice := random();
        customer := 1 + floor(random() * 50000);
        product := 1 + floor(random() ^ 3 * 1998);
        IF choice < 0.30 THEN
            ordered := ordered + 1;
            INSERT INTO orders VALUES (ordered, md5(n::text)::uuid, customer, 'new');
            FOR item IN 0..n % 3 LOOP
                INSERT INTO order_lines VALUES (ordered, item, product + item, 19.90);
                UPDATE products SET stock = stock - 1 WHERE id = product + item;
            END LOOP;
            UPDATE orders SET status = 'paid', total = 19.90 * (1 + n % 3) WHERE id = ordered;
            INSERT INTO jobs VALUES (ordered, jsonb_build_object('ship', ordered, 'to', customer));
            UPDATE counters SET value = value + 1 WHERE id = n % 4;
        ELSIF choice < 0.45 AND locked + 2 <= ordered THEN
            UPDATE jobs SET locked_at = now() WHERE id IN (locked + 1, locked + 2);
            locked := locked + 2;
        ELSIF choice < 0.75 AND shipped < locked THEN
            shipped := shipped + 1;
            UPDATE orders SET status = 'shipped' WHERE id = shipped;
            DELETE FROM jobs WHERE id = shipped;
            UPDATE counters SET value = value + 1 WHERE id = 4 + n % 4;
        ELSIF choice < 0.94 THEN
            UPDATE users SET logins = logins + 1, seen_at = now() WHERE id = customer;
        ELSIF choice < 0.97 THEN
            INSERT INTO users VALUES (50000 + n, 'new' || n || '@example.com', '{customer}', '{}');
        ELSIF choice < 0.99 THEN
            UPDATE users SET email = 'changed' || n || '@example.com', roles = '{customer,verified}'
                WHERE id = customer;
        ELSE
            UPDATE products SET description = long_text(n), tags[1] = 'edited' WHERE id = product;
        END IF;
        COMMIT;
    END LOOP;
END $$;

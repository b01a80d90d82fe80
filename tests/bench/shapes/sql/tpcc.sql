-- The writes of TPC-C: composite keys, foreign keys and hot rows.
CREATE TABLE warehouse (w int PRIMARY KEY, ytd numeric(14,2), address text);
CREATE TABLE district (w int REFERENCES warehouse, d int, ytd numeric(14,2), next_order int, address
    text, PRIMARY KEY (w, d));
CREATE TABLE customer (w int, d int, c int, name text, balance numeric(12,2), data text, PRIMARY KEY
    (w, d, c), FOREIGN KEY (w, d) REFERENCES district);
CREATE TABLE stock (w int REFERENCES warehouse, item int, quantity int, ytd int, data text, PRIMARY
    KEY (w, item));
CREATE TABLE orders (w int, d int, o int, c int, entered timestamp, carrier int, PRIMARY KEY (w, d,
    o), FOREIGN KEY (w, d, c) REFERENCES customer);
CREATE TABLE new_order (w int, d int, o int, PRIMARY KEY (w, d, o), FOREIGN KEY (w, d, o) REFERENCES
    orders);
CREATE TABLE line (w int, d int, o int, n int, item int, delivered timestamp, amount numeric(6,2),
    info char(24), PRIMARY KEY (w, d, o, n), FOREIGN KEY (w, d, o) REFERENCES orders, FOREIGN KEY
    (w, item) REFERENCES stock);
CREATE TABLE history (w int, d int, c int, paid timestamp, amount numeric(6,2), data text);
CREATE INDEX ON customer (w, d, name);
CREATE UNIQUE INDEX ON orders (w, d, c, o);
INSERT INTO warehouse VALUES (1, 0, repeat('x', 70));
INSERT INTO district SELECT 1, d, 0, 301, repeat('x', 70) FROM generate_series(1, 10) d;
INSERT INTO customer SELECT 1, d, c, md5(c::text), 0, repeat(md5((c * d)::text), 15) FROM
    generate_series(1, 10) d, generate_series(1, 1000) c;
INSERT INTO stock SELECT 1, g, 50, 0, repeat(md5(g::text), 9) FROM generate_series(1, 30000) g;
INSERT INTO orders SELECT 1, d, o, o, '2026-01-01' FROM generate_series(1, 10) d, generate_series(1,
    300) o;
INSERT INTO new_order SELECT w, d, o FROM orders WHERE o > 100;
INSERT INTO line SELECT w, d, o, n, o * n, NULL, 1, 'x' FROM orders, generate_series(1, 10) n;

-- Transaction i:
a := pick(10);
b := pick(1000);
IF i % 23 = 0 THEN
    FOR k IN 1..10 LOOP
        DELETE FROM new_order WHERE (w, d) = (1, k) AND o = (SELECT min(o) FROM new_order WHERE (w,
            d) = (1, k)) RETURNING o INTO c;
        UPDATE orders SET carrier = a WHERE (w, d, o) = (1, k, c) RETURNING orders.c INTO b;
        UPDATE line SET delivered = now() WHERE (w, d, o) = (1, k, c);
        UPDATE customer SET balance = balance + 10 WHERE (w, d, customer.c) = (1, k, b);
    END LOOP;
ELSIF i % 2 = 0 THEN
    UPDATE warehouse SET ytd = ytd + 5;
    UPDATE district SET ytd = ytd + 5 WHERE (w, d) = (1, a);
    UPDATE customer SET balance = balance - 5 WHERE (w, d, customer.c) = (1, a, b);
    INSERT INTO history VALUES (1, a, b, now(), 5, 'payment');
ELSE
    UPDATE district SET next_order = next_order + 1 WHERE (w, d) = (1, a) RETURNING next_order - 1
        INTO c;
    INSERT INTO orders VALUES (1, a, c, b, now());
    INSERT INTO new_order VALUES (1, a, c);
    FOR k IN 1..10 LOOP
        b := pick(30000);
        UPDATE stock SET quantity = pick(90), ytd = ytd + 1 WHERE (w, item) = (1, b);
        INSERT INTO line VALUES (1, a, c, k, b, NULL, 9, left(md5(b::text), 24));
    END LOOP;
END IF;

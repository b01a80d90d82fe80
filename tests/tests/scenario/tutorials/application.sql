CREATE EXTENSION citext;
CREATE TYPE state AS ENUM ('new', 'paid');
CREATE TABLE customers (id serial PRIMARY KEY, email citext UNIQUE, changed timestamptz);
CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer int NOT NULL REFERENCES customers ON DELETE CASCADE,
    state state NOT NULL DEFAULT 'new');
CREATE INDEX ON orders (customer);
CREATE TABLE visits (customer int);
CREATE INDEX ON visits (customer);
CREATE FUNCTION note_visit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.visits VALUES (NEW.customer);
    RETURN NEW;
END
$$;
CREATE TRIGGER note_visit AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note_visit();
CREATE VIEW paid AS SELECT * FROM orders WHERE state = 'paid';
INSERT INTO customers (email) SELECT n || '@example.com' FROM generate_series(1, 20) n;
INSERT INTO orders (customer) SELECT id FROM customers;

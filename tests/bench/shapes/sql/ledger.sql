-- Double-entry transfers between 10,000 accounts.
CREATE TABLE account (id int PRIMARY KEY, balance numeric(14,2), changed timestamptz);
CREATE TABLE transfer (id bigint PRIMARY KEY, reference text, booked timestamptz);
CREATE TABLE entry (id bigserial PRIMARY KEY, transfer bigint REFERENCES transfer,
    account int REFERENCES account, amount numeric(14,2));
CREATE INDEX ON entry (account);
INSERT INTO account SELECT g, 0, '2026-01-01' FROM generate_series(1, 10000) g;

-- Transaction i:
a := pick(10000); b := pick(10000); c := pick(100);
INSERT INTO transfer VALUES (i, md5(i::text), now());
INSERT INTO entry (transfer, account, amount) VALUES (i, a, -c), (i, b, c);
UPDATE account SET balance = balance - c, changed = now() WHERE id = a;
UPDATE account SET balance = balance + c, changed = now() WHERE id = b;

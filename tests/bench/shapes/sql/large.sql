-- Transfers between random accounts of a table that is twice the size of the buffers.
CREATE TABLE account (id bigint PRIMARY KEY, balance bigint, note text);
CREATE TABLE entry (id bigserial PRIMARY KEY, account bigint, amount int, booked timestamptz);
INSERT INTO account SELECT g, 0, repeat('x', 100) FROM generate_series(1, 1500000) g;

-- Transaction i:
a := pick(1500000); b := pick(1500000); c := pick(100);
UPDATE account SET balance = balance - c WHERE id = a;
UPDATE account SET balance = balance + c WHERE id = b;
INSERT INTO entry (account, amount, booked) VALUES (a, -c, now()), (b, c, now());

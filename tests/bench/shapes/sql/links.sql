-- A join table with two indexes and no key.
CREATE TABLE t (post int, tag int);
CREATE INDEX ON t (post);
CREATE INDEX ON t (tag);
INSERT INTO t SELECT g / 5, g % 997 FROM generate_series(5, 50004) g;

-- Transaction i:
a := pick(10000);
DELETE FROM t WHERE post = a;
INSERT INTO t SELECT a, pick(997) FROM generate_series(1, 5);

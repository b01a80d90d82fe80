-- Extends partitions with one INSERT.

-- Transaction i:
INSERT INTO p VALUES (1000000 + i, 1, 'new', 1, 'x', now());

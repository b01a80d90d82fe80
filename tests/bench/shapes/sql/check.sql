-- One INSERT into a table whose CHECK calls a function.
CREATE FUNCTION is_email(text) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1 LIKE ''%@%''; END';
CREATE TABLE mail (id int PRIMARY KEY, address text CHECK (is_email(address)));

-- Transaction i:
INSERT INTO mail VALUES (i, 'a@example.org');

-- Extends plain with rows that swap their unique positions.
CREATE UNIQUE INDEX ON t (note);
CREATE TABLE card (id int PRIMARY KEY, list bigint REFERENCES t, place int, UNIQUE (list, place));
INSERT INTO card SELECT g, g / 2, g % 2 FROM generate_series(2, 10001) g;

-- Transaction i:
IF i % 20 = 0 THEN
    a := pick(5000);
    UPDATE card SET place = -1 WHERE (list, place) = (a, 0);
    UPDATE card SET place = 0 WHERE (list, place) = (a, 1);
    UPDATE card SET place = 1 WHERE (list, place) = (a, -1);
END IF;

-- Inserts the rows `first` to `last`. Every fifth has a note that is stored out of line.
CREATE FUNCTION fill(first int, last int) RETURNS void LANGUAGE sql AS $$
    INSERT INTO invoices (id, status, total, note, sent, due)
    SELECT n, (ARRAY['new', NULL, 'paid', ''])[n % 4 + 1], (n - 40) * 1234567.89 / 7,
        CASE n % 5 WHEN 0 THEN repeat(md5(n::text), 100) WHEN 1 THEN NULL
            ELSE E'ü€ "''\\\t\n' || n END,
        CASE WHEN n % 6 > 0 THEN at AT TIME ZONE 'Asia/Kolkata' END,
        CASE WHEN n % 7 > 0 THEN at WHEN n % 2 = 0 THEN date_trunc('day', at) END
    FROM generate_series(first, last) n, LATERAL (
        SELECT timestamp '1969-12-01' + n % 1000 * interval '41 days 01:02:03.456789') moment (at)
$$;
ALTER TABLE invoices ALTER note SET STORAGE EXTERNAL;

-- One transaction with every kind of change. Most rows stay as they are, so that a later round
-- does not repair what the sink got wrong in an earlier one.
CREATE FUNCTION change(round int) RETURNS void LANGUAGE sql AS $$
    SELECT fill(100 * round + 1, 100 * round + 40);
    -- The same rows twice, without their notes.
    UPDATE invoices SET status = 'sent', total = total + 0.01 WHERE id % 11 = round;
    UPDATE invoices SET status = NULL, total = -total WHERE id % 11 = round;
    UPDATE invoices SET note = NULL, sent = NULL WHERE id % 29 = round;
    -- A new key, and a key that leaves and returns.
    UPDATE invoices SET id = id + 10000000000 * round WHERE id % 13 = round;
    UPDATE invoices SET id = -id WHERE id % 17 = round;
    UPDATE invoices SET id = -id, status = DEFAULT WHERE id < 0;
    DELETE FROM invoices WHERE id % 19 = round;
    -- A deleted key is used again.
    DELETE FROM invoices WHERE id = round;
    SELECT fill(round, round);
$$;
SELECT fill(1, 100);

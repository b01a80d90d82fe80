-- One INSERT of 900,000 rows.
CREATE TABLE readings (id bigint PRIMARY KEY, sensor int, value numeric(12,2), note text, at
    timestamptz);

-- Transaction i:
INSERT INTO readings SELECT n, n % 1000, n * 0.37, md5(n::text), to_timestamp(1.8e9 + n / 1e6) FROM
    generate_series(1, 900000) n;

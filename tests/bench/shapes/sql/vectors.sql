-- Embeddings of 1,536 floats, as arrays.
CREATE TABLE t (id int PRIMARY KEY, v real[]);

-- Transaction i:
FOR k IN 0..1 LOOP
    INSERT INTO t SELECT 2 * i + k, array_agg(random() - 0.5) FROM generate_series(1, 1536);
END LOOP;

-- Embeddings of 1,536 floats, in pgvector's type.
CREATE TABLE t (id int PRIMARY KEY, v vector(1536));

-- Transaction i:
FOR k IN 0..1 LOOP
    INSERT INTO t SELECT 2 * i + k, array_agg(random() - 0.5)::vector FROM generate_series(1, 1536);
END LOOP;

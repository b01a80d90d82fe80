-- Version 5: the check that a stream wrote a row knows the stream's origins as a constant.

-- Declared IMMUTABLE, so that a prepared statement evaluates it only when it is planned. The result
-- can then lack newer origins. No origin has the id 65536; an empty array would make a comparison
-- with NULL false.
CREATE FUNCTION walbraid.origins_of(applying text) RETURNS oid[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN coalesce(array_agg(roident), '{65536}')
    FROM walbraid.stream_origins WHERE stream = applying;
END
$$;

-- Whether the stream wrote the row, or its writer is unknown. The planner inlines this function.
CREATE OR REPLACE FUNCTION walbraid.is_own_row(writer xid, applying text) RETURNS boolean
LANGUAGE sql AS $$
    SELECT ((pg_xact_commit_timestamp_origin(writer)).roident = ANY (walbraid.origins_of(applying)))
            IS NOT FALSE
        OR walbraid.is_stream_writer(writer, applying)
$$;

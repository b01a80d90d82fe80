-- Version 9: PostgreSQL 19's REPACK (CONCURRENTLY) also replaces the commit times of rows.
CREATE OR REPLACE FUNCTION walbraid.resolve(
    entry walbraid.conflicts, plan jsonb, kind text, version walbraid.row_version, wins boolean,
    obstacle text DEFAULT NULL, index_name text DEFAULT NULL
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    problem text;
    remedy text;
BEGIN
    entry.conflict_type := kind;
    entry.resolution := plan -> 'resolutions' ->> kind;
    entry.local_row := version.content;
    entry.local_xid := version.writer::text;
    entry.local_commit_time := version.commit_time;
    IF version.commit_time IS NOT NULL THEN
        entry.local_origin := coalesce(version.origin, 'local');
    END IF;
    IF entry.resolution = 'error' THEN
        entry.outcome := 'stopped';
    ELSIF entry.resolution IN ('skip', 'keep_local')
        OR entry.resolution = 'last_update_wins' AND NOT wins
    THEN
        entry.outcome := 'skipped';
        IF entry.resolution = 'last_update_wins' AND (plan -> 'tracks_deletes')::boolean
            AND walbraid.is_rewritten((plan ->> 'relation')::oid, version)
        THEN
            entry.outcome := 'stopped';
            entry.note := 'ALTER TABLE or REPACK (CONCURRENTLY) rewrote the local row, '
                'so its commit time is unknown';
        END IF;
    ELSIF obstacle IS NULL THEN
        entry.outcome := 'applied';
    ELSE
        entry.outcome := CASE entry.resolution
            WHEN 'apply_or_skip' THEN 'skipped' ELSE 'stopped' END;
        entry.note := concat_ws('; ', entry.note, obstacle);
    END IF;
    IF entry.outcome <> 'stopped' THEN
        PERFORM walbraid.record_conflict(entry);
        RAISE INFO SQLSTATE 'WB011'
            USING MESSAGE = concat_ws(' ', kind, entry.resolution, entry.outcome, entry.note);
        RETURN entry.outcome = 'applied';
    END IF;
    RAISE INFO SQLSTATE 'WB012' USING MESSAGE = kind, DETAIL = to_jsonb(entry)::text;
    problem := concat_ws(': ',
        format('conflict detected on relation "%s.%s"', entry.table_schema, entry.table_name),
        'conflict=' || kind,
        'duplicate key value violates unique constraint "' || index_name || '"', entry.note);
    remedy := format('`walbraid conflicts` shows the row. Fix it on the subscriber or set '
        'conflicts.%s, and restart the consumer.', kind);
    IF entry.resolution = 'error' AND index_name IS NOT NULL THEN
        remedy := format('`walbraid conflicts` shows the local row. To keep it, as in an archive, '
            'move it to an unreplicated table or change its unique value. If it may be lost, '
            'delete it or set conflicts.%s.', kind);
    ELSIF entry.resolution = 'last_update_wins' AND index_name IS NOT NULL THEN
        remedy := '`walbraid conflicts` shows both rows. Change or delete one of them on the node '
            'that wrote it, and skip the transaction that replicates that row.';
    END IF;
    IF index_name IS NULL THEN
        RAISE SQLSTATE 'WB010' USING MESSAGE = problem, HINT = remedy;
    END IF;
    RAISE unique_violation USING MESSAGE = problem, HINT = remedy, CONSTRAINT = index_name;
END
$$;

-- The walbraid schema of a subscriber: from version 2 to version 3.
--
-- The store of prepared transactions. A PREPARE TRANSACTION of the publisher keeps its records here;
-- its COMMIT PREPARED applies them, removes them, and leaves a marker, all in one target
-- transaction, so that who replaces a consumer finds the marker and does not apply again. The marker
-- goes when the source's commit is itself durably acknowledged: the offset behind it was committed
-- behind the flush, or a later PREPARE under the same gid is stored.
--
-- Refusals have SQLSTATEs of their own: WB001 constraint error, WB002 protocol error, WB003 store
-- error.

CREATE TABLE walbraid.prepared (
    lane_id         integer     NOT NULL REFERENCES walbraid.lanes (id) ON DELETE CASCADE,
    gid             text        NOT NULL COLLATE "C",
    xid             bigint      NOT NULL,
    prepare_lsn     pg_lsn      NOT NULL,
    prepare_end_lsn pg_lsn      NOT NULL,
    prepared_at     timestamptz NOT NULL,
    pieces          integer     NOT NULL,
    bytes           bigint      NOT NULL,
    commit_end_lsn  pg_lsn,
    committed_at    timestamptz,
    commit_offset   bigint,
    PRIMARY KEY (lane_id, gid)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

COMMENT ON COLUMN walbraid.prepared.commit_end_lsn IS
    'the applied marker: end LSN of the COMMIT PREPARED whose rows are applied';
COMMENT ON COLUMN walbraid.prepared.commit_offset IS
    'offset of that COMMIT PREPARED: once it is committed to the group, the marker goes';

-- The payload: the log's records as they came, one row a record.
CREATE TABLE walbraid.prepared_pieces (
    lane_id integer NOT NULL REFERENCES walbraid.lanes (id) ON DELETE CASCADE,
    gid     text    NOT NULL COLLATE "C",
    piece   integer NOT NULL,
    payload bytea   NOT NULL,
    PRIMARY KEY (lane_id, gid, piece)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000,
        toast.autovacuum_vacuum_scale_factor = 0, toast.autovacuum_vacuum_threshold = 1000);

-- How a prepared transaction is named in messages.
CREATE FUNCTION walbraid.prepared_name(lane_id integer, gid text, xid bigint, lsn pg_lsn)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog AS $$
    SELECT pg_catalog.format('prepared transaction "%s"', pg_catalog.translate($2, E'\n\r\t', '   '))
           || coalesce(', xid ' || $3::text, '') || coalesce(', at ' || $4::text, '')
           || coalesce((SELECT pg_catalog.format(', of slot "%s" of stream "%s"', s.slot, s.stream)
                        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
                        WHERE l.id = $1), '')
$$;

-- What stands under a gid, in a sentence.
CREATE FUNCTION walbraid.prepared_found(lane_id integer, gid text)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog AS $$
    SELECT coalesce(
        (SELECT CASE
             WHEN p.commit_end_lsn IS NULL
             THEN pg_catalog.format('Under that gid xid %s stands, prepared at %s.',
                                    p.xid, p.prepare_lsn)
             ELSE pg_catalog.format('Under that gid xid %s stands, prepared at %s and applied '
                                    'with its commit that ends at %s.',
                                    p.xid, p.prepare_lsn, p.commit_end_lsn)
         END
         FROM walbraid.prepared p WHERE p.lane_id = $1 AND p.gid = $2),
        'Nothing stands under that gid.')
$$;

-- Keeps a prepared transaction, whose pieces are added in the same transaction. False if it was
-- kept before; a marker stays.
CREATE FUNCTION walbraid.prepare(
    lane_id integer, gid text, xid bigint, prepare_lsn pg_lsn, prepare_end_lsn pg_lsn,
    prepared_at timestamptz, pieces integer, bytes bigint)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    found_one walbraid.prepared;
BEGIN
    IF coalesce($3, 0) <= 0 OR coalesce($4, '0/0') = '0/0' OR $2 IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'WB001',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4) || ' cannot be stored',
            DETAIL = 'It has no gid, no xid, or no LSN.';
    END IF;
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND THEN
        INSERT INTO walbraid.prepared VALUES ($1, $2, $3, $4, $5, $6, $7, $8);
        RETURN true;
    END IF;
    IF found_one.xid <> $3 OR found_one.prepare_lsn <> $4 THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be stored: its gid is in use',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    END IF;
    RETURN false;
END
$$;

-- Sets the applied marker in the transaction that applies the rows. False if it was set before: then
-- the rows must not be applied.
CREATE FUNCTION walbraid.commit_prepared(
    lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamptz,
    commit_offset bigint)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND OR found_one.xid <> coalesce($3, found_one.xid) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be committed: nothing was prepared',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        RETURN false;
    END IF;
    UPDATE walbraid.prepared p
    SET commit_end_lsn = coalesce($4, p.prepare_end_lsn),
        committed_at = coalesce($5, pg_catalog.now()), commit_offset = $6
    WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' is applied, and its marker cannot be kept';
    END IF;
    DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    RETURN true;
END
$$;

-- The same for a transaction that has applied the rows already: a marker that was set is an error.
CREATE FUNCTION walbraid.commit_applied(
    lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamptz,
    commit_offset bigint)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog AS $$
BEGIN
    IF NOT walbraid.commit_prepared($1, $2, $3, $4, $5, $6) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be committed: it was applied before',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
END
$$;

-- Forgets a prepared transaction that was not applied.
CREATE FUNCTION walbraid.rollback_prepared(
    lane_id integer, gid text, xid bigint, prepare_end_lsn pg_lsn)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND OR found_one.xid <> coalesce($3, found_one.xid)
       OR found_one.prepare_end_lsn <> coalesce(nullif($4, '0/0'), found_one.prepare_end_lsn) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be rolled back: nothing was prepared',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be rolled back: it was applied',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    DELETE FROM walbraid.prepared p WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4) || ' cannot be removed';
    END IF;
END
$$;

-- Drops the applied marker: the source's commit is durably acknowledged.
CREATE FUNCTION walbraid.acknowledge_commit(lane_id integer, gid text, xid bigint)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND OR found_one.commit_end_lsn IS NULL
       OR found_one.xid <> coalesce($3, found_one.xid) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be acknowledged: it is not marked as applied',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    DELETE FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 AND p.xid = found_one.xid
      AND p.commit_end_lsn IS NOT NULL;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' is gone before its marker could be removed';
    END IF;
END
$$;

-- Drops the marker that a PREPARE under the same gid finds. Its progress is recorded in the same
-- transaction and stands behind the marker's commit, which is acknowledged by that: either both are
-- there, and the commit is never read again, or neither is, and the marker stands.
CREATE FUNCTION walbraid.acknowledge_before(lane_id integer, gid text, prepare_lsn pg_lsn)
RETURNS void LANGUAGE sql SET search_path = pg_catalog AS $$
    DELETE FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 AND p.commit_end_lsn <= $3
$$;

-- Who may apply lanes may go on to do so.
DO $$
DECLARE
    holder text;
BEGIN
    FOR holder IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'UPDATE'
          AND a.grantee <> c.relowner
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.prepared, '
                       'walbraid.prepared_pieces TO %s', holder);
        EXECUTE format('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA walbraid TO %s', holder);
    END LOOP;
END
$$;

UPDATE walbraid.version SET version = 3, installed = now();

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

CREATE SCHEMA walbraid;

COMMENT ON SCHEMA walbraid IS 'walbraid: what this subscriber knows of its streams';

CREATE FUNCTION walbraid.acknowledge_before(lane_id integer, gid text, prepare_lsn pg_lsn) RETURNS void
    LANGUAGE sql
    SET search_path TO 'pg_catalog'
    AS $_$
    DELETE FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 AND p.commit_end_lsn <= $3
$_$;

CREATE FUNCTION walbraid.acknowledge_commit(lane_id integer, gid text, xid bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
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
$_$;

CREATE FUNCTION walbraid.commit_applied(lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamp with time zone, commit_offset bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
BEGIN
    IF NOT walbraid.commit_prepared($1, $2, $3, $4, $5, $6) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be committed: it was applied before',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
END
$_$;

CREATE FUNCTION walbraid.commit_prepared(lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamp with time zone, commit_offset bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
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
$_$;

CREATE FUNCTION walbraid.prepare(lane_id integer, gid text, xid bigint, prepare_lsn pg_lsn, prepare_end_lsn pg_lsn, prepared_at timestamp with time zone, pieces integer, bytes bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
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
$_$;

CREATE FUNCTION walbraid.prepared_found(lane_id integer, gid text) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog'
    AS $_$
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
$_$;

CREATE FUNCTION walbraid.prepared_name(lane_id integer, gid text, xid bigint, lsn pg_lsn) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog'
    AS $_$
    SELECT pg_catalog.format('prepared transaction "%s"', pg_catalog.translate($2, E'\n\r\t', '   '))
           || coalesce(', xid ' || $3::text, '') || coalesce(', at ' || $4::text, '')
           || coalesce((SELECT pg_catalog.format(', of slot "%s" of stream "%s"', s.slot, s.stream)
                        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
                        WHERE l.id = $1), '')
$_$;

CREATE FUNCTION walbraid.rollback_prepared(lane_id integer, gid text, xid bigint, prepare_end_lsn pg_lsn) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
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
$_$;

SET default_tablespace = '';

SET default_table_access_method = heap;

CREATE TABLE public.event (
    name text,
    flag boolean,
    ratio double precision,
    raw bytea
);

ALTER TABLE ONLY public.event REPLICA IDENTITY FULL;

CREATE TABLE public.item (
    id integer NOT NULL,
    price numeric,
    tags text[],
    body text
);
ALTER TABLE ONLY public.item ALTER COLUMN body SET STORAGE EXTERNAL;

CREATE TABLE walbraid.explained (
    lane_id integer NOT NULL,
    since timestamp with time zone NOT NULL,
    tally jsonb NOT NULL,
    updated_at timestamp with time zone DEFAULT now() NOT NULL
);

COMMENT ON COLUMN walbraid.explained.since IS 'when the consumer that counts began to apply the lane';

CREATE TABLE walbraid.lanes (
    id integer NOT NULL,
    stream text NOT NULL,
    lane integer NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    owner uuid,
    state text DEFAULT 'idle'::text NOT NULL,
    since timestamp with time zone DEFAULT now() NOT NULL,
    reason text,
    stop_kind text,
    applied_lsn pg_lsn,
    flushed_lsn pg_lsn,
    quiet_until_lsn pg_lsn,
    applied_commit_time timestamp with time zone,
    transactions_applied bigint DEFAULT 0 NOT NULL,
    member text,
    updated_at timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT lanes_lane_check CHECK ((lane >= 0))
)
WITH (fillfactor='50');

COMMENT ON COLUMN walbraid.lanes.flushed_lsn IS 'all publisher transactions that end at or below it are durable here';

COMMENT ON COLUMN walbraid.lanes.quiet_until_lsn IS 'the publisher has no transaction of this lane between flushed_lsn and this position';

ALTER TABLE walbraid.lanes ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME walbraid.lanes_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);

CREATE TABLE walbraid.prepared (
    lane_id integer NOT NULL,
    gid text NOT NULL COLLATE pg_catalog."C",
    xid bigint NOT NULL,
    prepare_lsn pg_lsn NOT NULL,
    prepare_end_lsn pg_lsn NOT NULL,
    prepared_at timestamp with time zone NOT NULL,
    pieces integer NOT NULL,
    bytes bigint NOT NULL,
    commit_end_lsn pg_lsn,
    committed_at timestamp with time zone,
    commit_offset bigint
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');

COMMENT ON COLUMN walbraid.prepared.commit_end_lsn IS 'the applied marker: end LSN of the COMMIT PREPARED whose rows are applied';

COMMENT ON COLUMN walbraid.prepared.commit_offset IS 'offset of that COMMIT PREPARED: once it is committed to the group, the marker goes';

CREATE TABLE walbraid.prepared_pieces (
    lane_id integer NOT NULL,
    gid text NOT NULL COLLATE pg_catalog."C",
    piece integer NOT NULL,
    payload bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', toast.autovacuum_vacuum_scale_factor='0', toast.autovacuum_vacuum_threshold='1000');

CREATE TABLE walbraid.progress (
    lane_id integer NOT NULL,
    end_lsn pg_lsn NOT NULL,
    claim_offset bigint NOT NULL,
    options_hash bigint
)
WITH (vacuum_truncate=off);

ALTER TABLE ONLY walbraid.progress REPLICA IDENTITY FULL;

COMMENT ON COLUMN walbraid.progress.end_lsn IS 'end LSN, on the publisher, of the newest transaction that was applied with this row';

COMMENT ON COLUMN walbraid.progress.claim_offset IS 'offset of the claim under which that transaction was written';

CREATE TABLE walbraid.recordings (
    lane_id integer NOT NULL,
    request uuid NOT NULL,
    transactions integer NOT NULL,
    until timestamp with time zone NOT NULL,
    began_at timestamp with time zone,
    recording jsonb,
    CONSTRAINT recordings_transactions_check CHECK ((transactions > 0))
);

COMMENT ON COLUMN walbraid.recordings.until IS 'the consumer answers with what it has by then, by this server''s clock';

COMMENT ON COLUMN walbraid.recordings.began_at IS 'when the consumer began to record';

CREATE TABLE walbraid.streams (
    stream text NOT NULL,
    incarnation uuid NOT NULL,
    state text NOT NULL,
    publisher_system_identifier text NOT NULL,
    publisher_database text NOT NULL,
    slot text NOT NULL,
    topic text NOT NULL,
    topic_made boolean DEFAULT false NOT NULL,
    start_lsn pg_lsn NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT streams_state_check CHECK ((state = ANY (ARRAY['creating'::text, 'ready'::text])))
);

COMMENT ON COLUMN walbraid.streams.state IS 'creating from before the slot is made until after, so that a slot made by a setup that did not finish is known for ours';

COMMENT ON COLUMN walbraid.streams.topic_made IS 'the topic was made by walbraid setup, so that walbraid teardown removes it';

COMMENT ON COLUMN walbraid.streams.start_lsn IS 'the publisher''s WAL position below which nothing is applied: progress while no origin has any';

CREATE TABLE walbraid.version (
    only_row boolean DEFAULT true NOT NULL,
    version integer NOT NULL,
    installed timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT version_only_row_check CHECK (only_row)
);

INSERT INTO public.event VALUES ('applied once', true, 0.1, '\x00ff');
INSERT INTO public.event VALUES ('deleted', NULL, 'NaN', NULL);

INSERT INTO public.item VALUES (1, 1.50, '{a,ü}', 'toasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoast');
INSERT INTO public.item VALUES (2, 2, NULL, 'two');

INSERT INTO walbraid.explained VALUES (1, '2026-12-25 03:36:14.17897+00', '{"units": 5, "reruns": {}, "serial": [], "tables": [], "busy_us": 24157, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 5, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 6394}', '2026-12-25 03:36:17.144344+00');

INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 1, '321da5aa-4c00-418f-9183-3342c419f70c', 'idle', '2026-12-25 03:36:17.139447+00', NULL, NULL, '0/1535B68', '0/1535B68', '0/1535B68', '2026-12-25 03:36:13.444855+00', 2, 'vm:15831', '2026-12-25 03:36:17.142598+00');

INSERT INTO walbraid.prepared VALUES (1, 'commits', 743, '0/1535748', '0/1535840', '2026-12-25 03:36:13.411803+00', 1, 108, NULL, NULL, NULL);
INSERT INTO walbraid.prepared VALUES (1, 'rolls_back', 744, '0/15358D8', '0/15359D8', '2026-12-25 03:36:13.427587+00', 1, 111, NULL, NULL, NULL);
INSERT INTO walbraid.prepared VALUES (1, 'stays', 745, '0/1535A70', '0/1535B68', '2026-12-25 03:36:13.444855+00', 1, 106, NULL, NULL, NULL);

INSERT INTO walbraid.prepared_pieces VALUES (1, 'commits', 0, '\x0000000001b4b1ac535a814cd0aff8e0495b8e39920202bb8eacc2fd8ab19a370680e19a15e0da9a150602ce0b90dd9a15b6b7b8e9a0dbb10600020e636f6d6d6974730000010206b2e7c6f593b6b2e8b7010002000026020602023302047b7d021070726570617265640000');
INSERT INTO walbraid.prepared_pieces VALUES (1, 'rolls_back', 0, '\x0000000001b4b1ac535a814cd0aff8e0495b8e39920202bb8eacc2fd8ab19a3708b0e79a1580e19a150602d00bb0e39a1586aebae9a0dbb106000214726f6c6c735f6261636b0000010206b2e7c6f593b6b2e8b7010002000026020802023402047b7d021070726570617265640000');
INSERT INTO walbraid.prepared_pieces VALUES (1, 'stays', 0, '\x0000000001b4b1ac535a814cd0aff8e0495b8e39920202bb8eacc2fd8ab19a370ad0ed9a15b0e79a150602d20be0e99a15eebbbce9a0dbb10600020a73746179730000010206b2e7c6f593b6b2e8b7010002000026020a02023502047b7d021070726570617265640000');

INSERT INTO walbraid.progress VALUES (1, '0/15347B8', 1, -1989010126222492574);
INSERT INTO walbraid.progress VALUES (1, '0/15356B0', 1, -1989010126222492574);
INSERT INTO walbraid.progress VALUES (1, '0/1535840', 1, -1989010126222492574);
INSERT INTO walbraid.progress VALUES (1, '0/15359D8', 1, -1989010126222492574);
INSERT INTO walbraid.progress VALUES (1, '0/1535B68', 1, -1989010126222492574);

INSERT INTO walbraid.streams VALUES ('released', 'b4b1ac53-5a81-4cd0-aff8-e0495b8e3992', 'ready', '7723080160657311657', 'postgres', 'released', 'walbraid.released', true, '0/15346E8', '2026-12-25 03:36:08.448755+00');

INSERT INTO walbraid.version VALUES (true, 3, '2026-12-25 03:36:08.291599+00');

SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);

ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);

ALTER TABLE ONLY walbraid.explained
    ADD CONSTRAINT explained_pkey PRIMARY KEY (lane_id);

ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_id_key UNIQUE (id);

ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_pkey PRIMARY KEY (stream, lane);

ALTER TABLE ONLY walbraid.prepared_pieces
    ADD CONSTRAINT prepared_pieces_pkey PRIMARY KEY (lane_id, gid, piece);

ALTER TABLE ONLY walbraid.prepared
    ADD CONSTRAINT prepared_pkey PRIMARY KEY (lane_id, gid);

ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_pkey PRIMARY KEY (lane_id);

ALTER TABLE ONLY walbraid.streams
    ADD CONSTRAINT streams_pkey PRIMARY KEY (stream);

ALTER TABLE ONLY walbraid.version
    ADD CONSTRAINT version_pkey PRIMARY KEY (only_row);

ALTER TABLE ONLY walbraid.explained
    ADD CONSTRAINT explained_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;

ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;

ALTER TABLE ONLY walbraid.prepared
    ADD CONSTRAINT prepared_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;

ALTER TABLE ONLY walbraid.prepared_pieces
    ADD CONSTRAINT prepared_pieces_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;

ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;

-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_replication_origin_create(format('walbraid_%s_released_%s_0_%s', d.oid, incarnation, role))
FROM pg_database d, walbraid.streams, unnest('{anchor,0}'::text[]) AS role
WHERE d.datname = current_database();

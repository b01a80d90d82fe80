-- Version 5: keys that a unique index treats as equal have the same hash, and no others do.
--
-- The hash is the SHA-256 of the key as a row in text form, with each value in its canonical
-- spelling. PostgreSQL's hash functions would not do: that of numeric ignores the sign, for
-- example.
--
-- SECURITY DEFINER triggers call these functions. Values are therefore printed with format(), which
-- uses the type's output function, and never with a cast that the type's owner could define.

DROP FUNCTION walbraid.canonical(anyelement);

-- The spelling that all values equal to this one share, such as 1 for 1.0 and 1.00. It depends on
-- no setting. The argument must not be of a domain type; CASE yields the base type.
CREATE FUNCTION walbraid.canonical(value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    kind pg_catalog.regtype := pg_typeof(value);
BEGIN
    IF kind = ANY ('{text,varchar,bpchar}'::regtype[]) THEN
        -- The hashes differ only in a nondeterministic collation.
        IF hashtextextended(value, 0) <> hashtextextended(value COLLATE "C", 0) THEN
            RETURN hashtextextended(value, 0)::text;
        END IF;
        RETURN value::text;
    ELSIF kind = ANY ('{int2,int4,int8,uuid,bool}'::regtype[]) THEN
        RETURN format('%s', value);
    ELSIF kind = 'numeric'::regtype THEN
        RETURN format('%s', trim_scale(value));
    ELSIF kind = 'jsonb'::regtype THEN
        -- Drops the trailing zeros of numbers, and leaves strings as they are.
        RETURN regexp_replace(format('%s', value) COLLATE "C",
            E'("(?:[^"\\\\]|\\\\.)*")|([.][0-9]*[1-9])0*|[.]0+', E'\\1\\2', 'g');
    END IF;
    RETURN walbraid.print_canonical(value);
END
$$;

-- The cases of walbraid.canonical that need fixed settings or the catalog.
CREATE FUNCTION walbraid.print_canonical(value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT
SET TimeZone = 'UTC' SET DateStyle = 'ISO' SET IntervalStyle = 'postgres'
SET extra_float_digits = 3 SET bytea_output = 'hex' SET lc_monetary = 'C' AS $$
DECLARE
    kind pg_catalog.regtype := pg_typeof(value);
    class pg_catalog.text;
    printed pg_catalog.text;
BEGIN
    IF kind = 'interval'::regtype THEN
        RETURN format('%s', justify_interval(value));
    ELSIF kind = ANY ('{float4,float8}'::regtype[]) THEN
        RETURN format('%s', CASE WHEN value = 0 THEN abs(value) ELSE value END);
    ELSIF kind = ANY ('{date,timestamp,timestamptz,bytea,money,inet,cidr,time,timetz,int4range,
        int8range,daterange,tsrange,tstzrange}'::regtype[])
    THEN
        RETURN format('%s', value);
    END IF;
    SELECT CASE WHEN typoutput = 'array_out'::regproc THEN 'array'
        WHEN typname = 'citext' AND typtype = 'b' THEN 'citext' ELSE typtype::text END
    INTO class FROM pg_type WHERE oid = kind;
    IF class = 'citext' THEN
        RETURN lower(format('%s', value) COLLATE "default");
    ELSIF class = 'r' THEN
        RETURN format('%s', ROW(isempty(value), lower_inc(value), upper_inc(value),
            walbraid.canonical(CASE WHEN true THEN lower(value) END),
            walbraid.canonical(CASE WHEN true THEN upper(value) END)));
    ELSIF class IN ('array', 'm') THEN
        SELECT format('%s', array_agg(walbraid.canonical(CASE WHEN true THEN element END)))
        INTO printed FROM (SELECT unnest(value) AS element) elements;
        IF class = 'array' THEN
            RETURN concat(array_dims(value), printed);
        END IF;
        RETURN printed;
    ELSIF class = 'c' THEN
        RETURN encode(walbraid.row_key_hash(value, ARRAY(
            SELECT attname::text FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
            WHERE t.oid = kind AND attnum > 0 AND NOT attisdropped ORDER BY attnum)), 'hex');
    END IF;
    RETURN format('%s', value);
END
$$;

-- Its fields are now integers, UUIDs and canonical text.
ALTER FUNCTION walbraid.key_hash(record) RESET ALL;

-- A table's key, as its triggers need it.
--
-- `form` changes whenever the hashes of existing rows would; it is empty for a table without a key.
-- `guard` is a condition on OLD under which `fields` are the canonical values. `is_exotic` says
-- that walbraid.canonical takes a column's values apart, or may not know their type. `is_verbatim`
-- says that `fields` are the columns themselves, and `is_unquoted` that no value needs quotes.
CREATE FUNCTION walbraid.describe_key(
    relation oid, OUT names text[], OUT form text, OUT guard text, OUT fields text,
    OUT is_exotic boolean, OUT is_verbatim boolean, OUT is_unquoted boolean
) LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    is_unique boolean;
    one record;
    base regtype;
    field text;
    class text;
BEGIN
    SELECT * INTO names, is_unique FROM walbraid.key_columns(relation);
    is_exotic := false;
    is_verbatim := true;
    is_unquoted := is_unique;
    FOR one IN
        SELECT attname, attnum, atttypid, (
            SELECT oid FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic
        ) AS loose
        FROM pg_attribute WHERE attrelid = relation AND attname = ANY (names::name[])
        ORDER BY attnum
    LOOP
        base := one.atttypid;
        class := CASE WHEN base::oid >= 10000 THEN 'd' END;
        WHILE class = 'd' LOOP
            SELECT typtype, coalesce(nullif(typbasetype, 0), oid) INTO class, base
            FROM pg_type WHERE oid = base;
        END LOOP;
        field := format('OLD.%I', one.attname);
        guard := concat_ws(' AND ', guard, format(
            'pg_catalog.oideq(pg_catalog.pg_typeof(CASE WHEN true THEN %s END), %L)',
            field, base::oid));
        IF one.loose IS NULL AND (class = 'e' OR base = ANY ('{int2,int4,int8,uuid,text,varchar,
            name,bpchar,bool,oid,inet,cidr,macaddr,numeric,date,timestamp,timestamptz,time,
            bytea}'::regtype[]))
        THEN
            -- A SET clause on the function would cost as much as the tombstone.
            class := '';
            field := format(CASE
                WHEN base = 'bpchar'::regtype THEN '%s::text'
                WHEN base = 'numeric'::regtype THEN 'trim_scale(%s)'
                WHEN base = 'bytea'::regtype THEN 'chr(92) || ''x'' || encode(%s, ''hex'')'
                WHEN base = ANY ('{date,timestamp}'::regtype[]) THEN
                    'CASE WHEN %2$s THEN concat(%1$s) ELSE %3$s END'
                WHEN base = 'timestamptz'::regtype THEN
                    'CASE WHEN %2$s AND isfinite(%1$s) AND %1$s > ''0001-01-02 00:00+00'' '
                    'THEN concat(timezone(interval ''0'', %1$s), ''+00'') ELSE %3$s END'
                ELSE '%s' END,
                field, 'starts_with(current_setting(''DateStyle''), ''ISO'')',
                format('walbraid.canonical(CASE WHEN true THEN %s END)', field));
        ELSE
            class := concat(':', base::oid, ':', one.loose);
            field := format('walbraid.canonical(CASE WHEN true THEN %s END)', field);
            is_exotic := is_exotic
                OR base <> ALL ('{text,varchar,bpchar,float4,float8,interval}'::regtype[]);
        END IF;
        is_verbatim := is_verbatim AND field = format('OLD.%I', one.attname);
        is_unquoted := is_unquoted AND base = ANY ('{int2,int4,int8,uuid}'::regtype[]);
        form := concat_ws(' ', form, one.attnum || class);
        fields := concat_ws(', ', fields, field);
    END LOOP;
    form := CASE WHEN is_unique THEN form ELSE '' END;
END
$$;

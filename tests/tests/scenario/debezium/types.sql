-- Every type that Debezium supports. fill(n) inserts rows whose ids start above n.
CREATE EXTENSION hstore;
CREATE EXTENSION citext;
CREATE EXTENSION ltree;
CREATE EXTENSION isn;
CREATE TYPE mood AS ENUM ('sad', 'ok', 'very happy');
ALTER TYPE mood ADD VALUE 'angry' BEFORE 'sad';
CREATE DOMAIN positive AS int4 CHECK (VALUE > 0);
CREATE DOMAIN price AS numeric(8, 3);
CREATE DOMAIN net_price AS price;
CREATE DOMAIN code AS varchar(5);
CREATE DOMAIN moment AS timestamp(3);
CREATE DOMAIN numbers AS int4[];

-- The test servers have neither PostGIS nor pgvector. Both exporters know those types only by name
-- and text form, so text types of the same names stand in for them.
DO $$ DECLARE name text; BEGIN
    FOREACH name IN ARRAY '{geometry,geography,vector,halfvec}'::text[] LOOP
        EXECUTE format($f$
            CREATE TYPE %1$s;
            CREATE FUNCTION %1$s_in(cstring) RETURNS %1$s IMMUTABLE STRICT
                LANGUAGE internal AS 'textin';
            CREATE FUNCTION %1$s_out(%1$s) RETURNS cstring IMMUTABLE STRICT
                LANGUAGE internal AS 'textout';
            CREATE TYPE %1$s (INPUT = %1$s_in, OUTPUT = %1$s_out, LIKE = text)$f$, name);
    END LOOP;
END $$;

CREATE FUNCTION samples() RETURNS TABLE (name text, type text, has_array bool, texts text[])
LANGUAGE sql AS $$ VALUES
    ('bool', 'bool', true, ARRAY['t', 'f']),
    ('int2', 'int2', true, ARRAY['1', '-32768', '32767']),
    ('int4', 'int4', true, ARRAY['1', '-2147483648', '2147483647']),
    ('int8', 'int8', true, ARRAY['1', '-9223372036854775808', '9223372036854775807']),
    ('oid', 'oid', true, ARRAY['1', '4294967295']),
    ('float4', 'float4', true,
        ARRAY['1.1', '-0', '1e-30', '3.4028235e38', '1e7', '0.001', 'NaN', 'Infinity']),
    ('float8', 'float8', true,
        ARRAY['1.1', '-0', '5e-324', '1e300', '12345678', '0.0001', 'NaN', '-Infinity']),
    ('numeric', 'numeric', true,
        ARRAY['1.50', '0', '0.000', '-128', '128', '1000', '-0.00000001', '1e40', '-32768.0']),
    ('numeric_10_2', 'numeric(10,2)', true, ARRAY['1.5', '0', '-1.28', '-1.29', '99999999.99']),
    ('numeric_60', 'numeric(60)', true, ARRAY['7', repeat('9', 60), '-' || repeat('8', 59)]),
    ('money', 'money', false, ARRAY['1.5', '0', '-1234567.89', '92233720368547758.07']),
    ('text', 'text', true,
        ARRAY['a', '', E'"\\\t\n\r\b\f\x01\x7f/', 'ü€😀', 'NULL', '{a,b}', ' a ', '\N']),
    ('varchar', 'varchar(10)', true, ARRAY['a', '']),
    ('bpchar', 'char(3)', true, ARRAY['a', 'abc']),
    ('char', '"char"', true, ARRAY['a']),
    ('bytea', 'bytea', true, ARRAY['\x00ff5c', '\x', '\x22']),
    ('bit_1', 'bit', false, ARRAY['1', '0']),
    ('bit_12', 'bit(12)', false, ARRAY['100000000011', '000000000000', '000000000001']),
    ('varbit', 'varbit', false, ARRAY['101', '', '0', '1', '0000000110000000']),
    ('varbit_1', 'varbit(1)', false, ARRAY['1', '0']),
    ('varbit_20', 'varbit(20)', false, ARRAY['101', '11111111111111111111']),
    ('date', 'date', true, ARRAY['2024-02-29', '1969-12-31', '1900-03-01', '9999-12-31']),
    ('date_far', 'date', false, ARRAY['0001-01-01', '12345-06-07']),
    ('time', 'time', true, ARRAY['01:02:03', '00:00', '23:59:59.999']),
    ('time_6', 'time(6)', false, ARRAY['01:02:03.456789', '24:00']),
    ('time_0', 'time(0)', false, ARRAY['01:02:03', '24:00']),
    ('time_3', 'time(3)', true, ARRAY['01:02:03.456']),
    ('timetz', 'timetz', true, ARRAY['01:02:03+00', '12:00+00']),
    ('timetz_far', 'timetz', false, ARRAY['01:02:03.45+05:30', '23:00:00.000001-03']),
    ('timestamp', 'timestamp', true,
        ARRAY['2024-02-29 01:02:03.456789', '1969-12-31 23:59:59.999999', '9999-12-31 00:00']),
    ('timestamp_far', 'timestamp', false,
        ARRAY['0001-01-01', '1582-10-10', '0044-03-15 BC', '12345-06-07', 'infinity', '-infinity']),
    ('timestamp_0', 'timestamp(0)', true, ARRAY['2024-02-29 01:02:03']),
    ('timestamp_3', 'timestamp(3)', false,
        ARRAY['2024-02-29 01:02:03.45', '1969-12-31 23:59:59.999', 'infinity', '-infinity']),
    ('timestamptz', 'timestamptz', true,
        ARRAY['2024-02-29 01:02:03.45+05:30', '1969-12-31 23:59:59.999999Z', '2000-01-01Z']),
    ('timestamptz_far', 'timestamptz', false, ARRAY['0001-01-01Z', '1582-10-10Z',
        '0044-03-15Z BC', '0001-01-01Z BC', '12345-06-07Z', 'infinity', '-infinity']),
    ('timestamptz_0', 'timestamptz(0)', true, ARRAY['2024-02-29 01:02:03Z', '2024-02-29 01:00Z']),
    ('timestamptz_2', 'timestamptz(2)', true, ARRAY['2024-02-29 01:02:03.4Z', '2024-02-29Z']),
    ('interval', 'interval', false, ARRAY['1 year 2 mons 3 days 04:05:06.5', '0', '-1 day +2 hours',
        '-00:00:01.25', '-1 year -1 mon', '1000 hours', '00:00:00.000001', '1 mon -01:02:03']),
    ('uuid', 'uuid', true, ARRAY['a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11']),
    ('json', 'json', true, ARRAY['{"b": 1,  "a": "\""}', 'null']),
    ('jsonb', 'jsonb', true, ARRAY['{"b": 1,  "a": [true]}', '"x"']),
    ('xml', 'xml', false, ARRAY['<a b="c">d</a>']),
    ('inet', 'inet', true, ARRAY['10.0.0.1', '::1/64']),
    ('cidr', 'cidr', true, ARRAY['10.0.0.0/8']),
    ('macaddr', 'macaddr', true, ARRAY['08:00:2b:01:02:03']),
    ('macaddr8', 'macaddr8', true, ARRAY['08:00:2b:01:02:03:04:05']),
    ('int4range', 'int4range', true, ARRAY['[1,5]', 'empty']),
    ('int8range', 'int8range', true, ARRAY['(,5)']),
    ('numrange', 'numrange', true, ARRAY['[1.50,2)']),
    ('daterange', 'daterange', true, ARRAY['[2024-01-01,2024-02-01)']),
    ('tsrange', 'tsrange', true, ARRAY['[2024-01-01 01:02,infinity)']),
    ('tstzrange', 'tstzrange', true, ARRAY['[2024-01-01 01:02+03,)']),
    ('tsvector', 'tsvector', true, ARRAY['a:1 fat:2B cat']),
    ('point', 'point', false, ARRAY['(1.5,-2)', '(1e300,0)']),
    ('hstore', 'hstore', true, ARRAY['a=>1', '', 'a=>NULL', '"k\"\\"=>"ü, =>"']),
    ('hstore_wide', 'hstore', false, ARRAY['z=>1, bb=>2, a=>NULL, key=>3, ü=>4',
        (SELECT string_agg(format('k%s=>%s', n, n), ',') FROM generate_series(1, 30) n)]),
    ('citext', 'citext', true, ARRAY['Ab']),
    ('ltree', 'ltree', true, ARRAY['a.b.c']),
    ('isbn', 'isbn', true, ARRAY['0-393-04002-X']),
    ('geometry', 'geometry', true, ARRAY['0101000000000000000000F03F0000000000000040']),
    ('geography', 'geography', true, ARRAY['0101000020E6100000000000000000F03F0000000000000040']),
    ('vector', 'vector', true, ARRAY['[1,-2.5,3e-07]']),
    ('halfvec', 'halfvec', false, ARRAY['[1,0.1]']),
    ('enum', 'mood', true, ARRAY['ok', 'very happy']),
    ('positive', 'positive', false, ARRAY['1']),
    ('price', 'price', false, ARRAY['1.5']),
    ('net_price', 'net_price', false, ARRAY['1.5']),
    ('code', 'code', false, ARRAY['a']),
    ('moment', 'moment', false, ARRAY['2024-02-29 01:02:03.45']),
    ('numbers', 'numbers', false, ARRAY['{1,2}', '[0:1]={1,NULL}'])
$$;

DO $$ BEGIN
    EXECUTE (SELECT format(
        'CREATE TABLE optionals (id int4 PRIMARY KEY, %s);
         CREATE TABLE requireds (id int4 PRIMARY KEY, %s);
         CREATE TABLE arrays (id int4 PRIMARY KEY, %s)',
        string_agg(format('c_%s %s', name, type), ', '),
        string_agg(format('c_%s %s NOT NULL', name, type), ', '),
        string_agg(format('c_%s %s[]', name, type), ', ') FILTER (WHERE has_array))
    FROM samples());
END $$;

CREATE TABLE defaults (
    id int4 PRIMARY KEY,
    c_serial serial, c_bigserial bigserial, c_smallserial smallserial,
    c_identity int8 GENERATED BY DEFAULT AS IDENTITY,
    c_bool bool NOT NULL DEFAULT true, c_int2 int2 DEFAULT -3, c_int4 int4 NOT NULL DEFAULT 42,
    c_int8 int8 DEFAULT 9223372036854775807, c_sum int4 DEFAULT 1 + 2,
    c_float4 float4 DEFAULT 1.5, c_float8 float8 NOT NULL DEFAULT -1e10,
    c_numeric numeric DEFAULT 1.5, c_numeric_10_2 numeric(10, 2) NOT NULL DEFAULT 1.5,
    c_negative numeric(10, 2) DEFAULT -200, c_money money DEFAULT 1,
    c_text text NOT NULL DEFAULT 'a "ü"', c_varchar varchar(9) DEFAULT 'a',
    c_bpchar char(3) DEFAULT 'a', c_null varchar(9) DEFAULT NULL, c_call text DEFAULT upper('a'),
    c_bytea bytea DEFAULT '\x01', c_bit bit DEFAULT '1', c_bits bit(9) DEFAULT '110000001',
    c_varbit varbit(9) DEFAULT '101', c_json json DEFAULT '[]', c_jsonb jsonb DEFAULT '{"a": 1}',
    c_built jsonb DEFAULT jsonb_build_object(), c_xml xml DEFAULT '<a/>',
    c_uuid uuid DEFAULT 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11',
    c_random uuid NOT NULL DEFAULT gen_random_uuid(),
    c_date date DEFAULT '2024-02-29', c_today date DEFAULT CURRENT_DATE,
    c_time time DEFAULT '01:02:03', c_local time(3) DEFAULT LOCALTIME,
    c_timetz timetz DEFAULT '01:02:03+00', c_timestamp timestamp DEFAULT '2024-02-29 01:02:03.4',
    c_stamp timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP,
    c_stamp_3 timestamp(3) DEFAULT CURRENT_TIMESTAMP(3),
    c_utc timestamp DEFAULT (now() AT TIME ZONE 'utc'),
    c_timestamptz timestamptz DEFAULT '2024-02-29 01:02:03+02',
    c_now timestamptz NOT NULL DEFAULT now(), c_now_0 timestamptz(0) DEFAULT now(),
    c_later timestamptz DEFAULT now() + interval '1 day', c_never timestamptz DEFAULT 'infinity',
    c_interval interval DEFAULT '1 day 02:00', c_made interval DEFAULT make_interval(1),
    c_enum mood NOT NULL DEFAULT 'ok', c_domain positive DEFAULT 5, c_inet inet DEFAULT '10.0.0.1',
    c_array int4[] NOT NULL DEFAULT '{1}', c_citext citext DEFAULT 'a', c_oid oid DEFAULT 1
);

CREATE FUNCTION fill(base int4) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
    FOR n IN 1..10 LOOP
        EXECUTE (SELECT format('INSERT INTO optionals VALUES (%s, %s)', base + n,
            string_agg(format('%L', texts[n]), ', ')) FROM samples());
    END LOOP;
    EXECUTE (SELECT format('INSERT INTO requireds VALUES (%s, %s)', base + 1,
        string_agg(format('%L', texts[1]), ', ')) FROM samples());
    EXECUTE (SELECT format('INSERT INTO arrays VALUES (%s, %s), (%s, %s)',
        base + 1, string_agg(format('%L', texts), ', '),
        base + 2, string_agg('''{}''', ', ')) FROM samples() WHERE has_array);
    INSERT INTO arrays (id, c_int4, c_text, c_numeric, c_date)
        VALUES (base + 3, '{NULL,1}', '{NULL}', '{NULL}', '{NULL}');
    INSERT INTO defaults (id) VALUES (base + 1);
    INSERT INTO defaults (id, c_int2, c_varchar) VALUES (base + 2, NULL, NULL);
END $$;

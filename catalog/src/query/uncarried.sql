-- The kinds that replicated DDL does not carry. The planner creates those that have a definition.
-- The facts of the others are named after their catalog columns.
SELECT 'object', o.class, o.oid, 0, coalesce(s.schema, ''),
    CASE i.type WHEN 'aggregate' THEN 'ROUTINE' ELSE upper(translate(i.type, '-', ' ')) END
        || ' ' || i.identity,
    NULL, NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(o.owner))]
        || ARRAY(SELECT unnest(ARRAY[key, value]) FROM jsonb_each_text(o.facts)),
    ARRAY['address', CASE WHEN NOT o.facts ? 'definition' THEN o.class || ' ' || o.oid END,
        'public', CASE i.type WHEN 'aggregate' THEN 'EXECUTE' WHEN 'type' THEN 'USAGE' END,
        'cast', CASE i.type WHEN 'cast' THEN 'true' END,
        'granted as', CASE i.type WHEN 'foreign table' THEN 'TABLE ' || i.identity
                                  WHEN 'server' THEN 'FOREIGN SERVER ' || i.identity END]
FROM (
    SELECT p.tableoid, p.oid, pronamespace, proowner, to_jsonb(a) - 'aggfnoid' || jsonb_build_object(
        'aggsortop', aggsortop::regoperator, 'aggtranstype', aggtranstype::regtype,
        'aggmtranstype', aggmtranstype::regtype, 'proparallel', proparallel,
        'signature', pg_get_function_identity_arguments(p.oid))
    FROM pg_proc p JOIN pg_aggregate a ON aggfnoid = p.oid WHERE p.oid >= 16384
    UNION ALL
    SELECT tableoid, oid, typnamespace, typowner, jsonb_build_object(
        'typinput', typinput, 'typoutput', typoutput, 'typreceive', typreceive, 'typsend', typsend,
        'typmodin', typmodin, 'typmodout', typmodout, 'typanalyze', typanalyze,
        'typsubscript', typsubscript, 'typlen', typlen, 'typbyval', typbyval, 'typalign', typalign,
        'typstorage', typstorage, 'typcategory', typcategory, 'typispreferred', typispreferred,
        'typdelim', typdelim, 'typelem', typelem::regtype, 'typdefault', typdefault,
        'typcollation', typcollation::regcollation)
    FROM pg_type WHERE oid IN (SELECT oid FROM typ WHERE typtype = 'b')
    UNION ALL
    SELECT c.tableoid, c.oid, relnamespace, relowner, jsonb_build_object(
        'ftserver', (SELECT srvname FROM pg_foreign_server WHERE oid = ftserver),
        'ftoptions', (SELECT jsonb_agg(o ORDER BY o) FROM unnest(ftoptions) o),
        'relpartbound', pg_get_expr(relpartbound, c.oid),
        'parents', (
            SELECT jsonb_agg(inhparent::regclass ORDER BY inhseqno) FROM pg_inherits
            WHERE inhrelid = c.oid),
        'columns', (
            SELECT string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod),
                nullif(attcollation, 0)::regcollation, CASE WHEN attnotnull THEN 'NOT NULL' END,
                pg_get_expr(adbin, adrelid), attfdwoptions, attacl,
                (SELECT array_agg(o) FROM unnest(attoptions) o WHERE NOT starts_with(o, 'pg_attver=')),
                nullif(attstattarget, -1), col_description(attrelid, attnum)), ', ' ORDER BY attname)
            FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
            WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
        'constraints', (
            SELECT string_agg(conname || ' ' || pg_get_constraintdef(oid), ', ' ORDER BY conname)
            FROM pg_constraint WHERE conrelid = c.oid AND contype = 'c'),
        'triggers', (
            SELECT string_agg(concat_ws(' ', pg_get_triggerdef(oid), tgenabled), ', ' ORDER BY tgname)
            FROM pg_trigger WHERE tgrelid = c.oid AND tgparentid = 0))
    FROM pg_class c JOIN pg_foreign_table ON ftrelid = c.oid
    UNION ALL
    -- Options can hold passwords, so only their hash is shown.
    SELECT tableoid, oid, NULL, srvowner, jsonb_build_object(
        'srvfdw', (SELECT fdwname FROM pg_foreign_data_wrapper WHERE oid = srvfdw),
        'srvtype', srvtype, 'srvversion', srvversion, 'the hash of srvoptions', (
            SELECT sha256(convert_to(array_agg(o ORDER BY o COLLATE "C")::text, 'UTF8'))
            FROM unnest(srvoptions) o))
    FROM pg_foreign_server
    UNION ALL
    SELECT tableoid, oid, NULL, fdwowner, jsonb_build_object(
        'fdwhandler', fdwhandler::regproc, 'fdwvalidator', fdwvalidator::regproc,
        'fdwconnection', nullif(to_jsonb(w) ->> 'fdwconnection', '0')::oid::regproc,
        'the hash of fdwoptions', (
            SELECT sha256(convert_to(array_agg(o ORDER BY o COLLATE "C")::text, 'UTF8'))
            FROM unnest(fdwoptions) o))
    FROM pg_foreign_data_wrapper w
    UNION ALL
    SELECT tableoid, oid, oprnamespace, oprowner, jsonb_build_object(
        'oprcode', oprcode, 'oprrest', oprrest, 'oprjoin', oprjoin, 'oprresult', oprresult::regtype,
        'oprcom', oprcom::regoperator, 'oprnegate', oprnegate::regoperator,
        'oprcanmerge', oprcanmerge, 'oprcanhash', oprcanhash)
    FROM pg_operator WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, opcnamespace, opcowner, jsonb_build_object(
        'opcfamily', (pg_identify_object('pg_opfamily'::regclass, opcfamily, 0)).identity,
        'opcintype', opcintype::regtype, 'opckeytype', opckeytype::regtype, 'opcdefault', opcdefault)
    FROM pg_opclass WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, opfnamespace, opfowner, jsonb_build_object(
        'operators', (
            SELECT string_agg(one, ', ' ORDER BY one COLLATE "C")
            FROM pg_amop, concat_ws(' ', amopstrategy, amopopr::regoperator,
                (SELECT opfname FROM pg_opfamily WHERE oid = amopsortfamily)) one
            WHERE amopfamily = f.oid),
        'functions', (
            SELECT string_agg(one, ', ' ORDER BY one COLLATE "C")
            FROM pg_amproc, concat_ws(' ', amprocnum, amproclefttype::regtype,
                amprocrighttype::regtype, amproc::regprocedure) one
            WHERE amprocfamily = f.oid))
    FROM pg_opfamily f WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, connamespace, conowner, jsonb_build_object(
        'conforencoding', pg_encoding_to_char(conforencoding),
        'contoencoding', pg_encoding_to_char(contoencoding), 'conproc', conproc,
        'condefault', condefault)
    FROM pg_conversion WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, cfgnamespace, cfgowner, jsonb_build_object(
        'cfgparser', (pg_identify_object('pg_ts_parser'::regclass, cfgparser, 0)).identity,
        'mappings', (
            SELECT string_agg(maptokentype || ' ' || mapdict::regdictionary, ', '
                              ORDER BY maptokentype, mapseqno)
            FROM pg_ts_config_map WHERE mapcfg = c.oid))
    FROM pg_ts_config c WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, dictnamespace, dictowner, jsonb_build_object(
        'dicttemplate', (pg_identify_object('pg_ts_template'::regclass, dicttemplate, 0)).identity,
        'dictinitoption', dictinitoption)
    FROM pg_ts_dict WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, prsnamespace, NULL, to_jsonb(p) - '{oid,prsname,prsnamespace}'::text[]
    FROM pg_ts_parser p WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, tmplnamespace, NULL, to_jsonb(t) - '{oid,tmplname,tmplnamespace}'::text[]
    FROM pg_ts_template t WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, NULL, NULL, jsonb_build_object('definition',
        format('TYPE %s HANDLER %s', CASE amtype WHEN 't' THEN 'TABLE' ELSE 'INDEX' END, amhandler))
    FROM pg_am
    UNION ALL
    -- A cast counts as part of the schema of its target, its source or its function.
    SELECT tableoid, oid, coalesce(
            (SELECT typnamespace FROM pg_type JOIN space ON space.oid = typnamespace
             WHERE pg_type.oid IN (castsource, casttarget) ORDER BY pg_type.oid = castsource LIMIT 1),
            (SELECT pronamespace FROM pg_proc JOIN space ON space.oid = pronamespace
             WHERE pg_proc.oid = castfunc)),
        NULL, jsonb_build_object('definition', concat(
            CASE castmethod WHEN 'i' THEN 'WITH INOUT' WHEN 'b' THEN 'WITHOUT FUNCTION'
                ELSE 'WITH FUNCTION ' || castfunc::regprocedure END,
            CASE castcontext WHEN 'i' THEN ' AS IMPLICIT' WHEN 'a' THEN ' AS ASSIGNMENT' END))
    FROM pg_cast WHERE oid >= 16384
) o (class, oid, namespace, owner, facts) LEFT JOIN space s ON s.oid = o.namespace,
    pg_identify_object(o.class, o.oid, 0) i
WHERE o.oid >= 16384 AND (o.namespace IS NULL OR s.oid IS NOT NULL)
    AND (o.class, o.oid) NOT IN (SELECT * FROM member)

concat_ws(' ', (SELECT count(*) FROM pg_cursors), (
        SELECT count(*) FROM pg_depend
        WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, pg_my_temp_schema())))
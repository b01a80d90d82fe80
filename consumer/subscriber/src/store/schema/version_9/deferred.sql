-- Version 9: a deferred statement's data is only in its columns, and no longer in a comment too.
DROP FUNCTION walbraid.read_deferred_header() CASCADE;

UPDATE walbraid.deferred_ddl SET statement = substr(statement, strpos(statement, chr(10)) + 1)
WHERE kind IS NOT NULL AND starts_with(statement, '-- walbraid {');

SELECT nullif(regexp_replace(note, pattern, ''), '') AS own_comment,
    substring(note, pattern) AS closure, (
        SELECT split_part(one, '=', 2)::boolean FROM pg_db_role_setting, unnest(setconfig) one
        WHERE setdatabase = d.oid AND setrole = 0
            AND starts_with(one, 'default_transaction_read_only=')) AS setting
FROM pg_database d, shobj_description(d.oid, 'pg_database') note,
    (VALUES (E'(?:^|\n)walbraid switch: ([{][^\n]*[}])$')) p (pattern)
WHERE datname = current_database()

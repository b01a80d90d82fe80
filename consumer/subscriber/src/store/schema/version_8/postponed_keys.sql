-- Version 8: the foreign key whose check a deferred statement makes up for.
ALTER TABLE walbraid.deferred_ddl
    ADD COLUMN key_oid oid,
    ADD COLUMN key_relation oid,
    ADD COLUMN key_name name;

COMMENT ON COLUMN walbraid.deferred_ddl.key_oid IS
    'the statement is deleted once no constraint has this OID, or key_relation and key_name';

CREATE OR REPLACE VIEW walbraid.deferred_ddl_writer AS SELECT * FROM walbraid.deferred_ddl
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

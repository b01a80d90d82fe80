//! DDL on the publisher, and the marks that it must cause.

/// The tables that each case starts with on both servers, in a schema of its own.
pub(super) const TABLES: &str = "
    CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1);
    CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (-1);
    CREATE TABLE root (id int PRIMARY KEY) PARTITION BY LIST (id);
    CREATE TABLE ten PARTITION OF root FOR VALUES IN (10);
    CREATE TABLE twenty PARTITION OF root FOR VALUES IN (20);
    INSERT INTO root VALUES (10), (20)";

/// The subscriber's tables for rows of tables that a case creates.
pub(super) const SUBSCRIBER: &str =
    "CREATE TABLE new (id int PRIMARY KEY); CREATE TABLE rest PARTITION OF root DEFAULT";

/// The publications that the cases share.
pub(super) const PUBLICATIONS: &str = "
    DROP PUBLICATION everything;
    CREATE PUBLICATION schemas;
    CREATE PUBLICATION listed WITH (publish_via_partition_root)";

/// In the SQL of a case, `@` stands for its name.
pub(super) struct Case {
    pub(super) name: &'static str,
    /// Runs before `setup`.
    pub(super) before: &'static str,
    /// One transaction each.
    pub(super) steps: &'static [&'static str],
    /// Each as `table:cause`, if all steps happen between two inventories.
    pub(super) marks: &'static str,
}

pub(super) const CASES: &[Case] = &[
    Case {
        name: "added",
        before: "",
        steps: &[
            "ALTER PUBLICATION listed ADD TABLE a",
            "INSERT INTO a VALUES (2)",
        ],
        marks: "a:added",
    },
    Case {
        name: "added_then_idle",
        before: "",
        steps: &["ALTER PUBLICATION listed ADD TABLE a"],
        marks: "a:added",
    },
    Case {
        name: "added_then_updated",
        before: "",
        steps: &[
            "ALTER PUBLICATION listed ADD TABLE a",
            "UPDATE a SET id = id",
        ],
        marks: "a:added",
    },
    Case {
        name: "filled_and_added",
        before: "",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (2);
             ALTER PUBLICATION listed ADD TABLE new",
        ],
        marks: "new:added",
    },
    Case {
        name: "removed",
        before: "ALTER PUBLICATION listed ADD TABLE a",
        steps: &["ALTER PUBLICATION listed DROP TABLE a"],
        marks: "a:removed",
    },
    Case {
        name: "added_again",
        before: "ALTER PUBLICATION listed ADD TABLE a",
        steps: &[
            "ALTER PUBLICATION listed DROP TABLE a",
            "DELETE FROM a",
            "ALTER PUBLICATION listed ADD TABLE a",
        ],
        marks: "a:interrupted",
    },
    Case {
        name: "set_table",
        before: "CREATE PUBLICATION @ FOR TABLE a, root",
        steps: &["ALTER PUBLICATION @ SET TABLE b, root"],
        marks: "a:removed b:added",
    },
    Case {
        name: "recreated",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &[
            "DROP TABLE a; CREATE TABLE a (id int)",
            "INSERT INTO a VALUES (2)",
        ],
        marks: "a:replaced",
    },
    Case {
        name: "short_lived",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY)",
            "INSERT INTO new VALUES (2)",
            "DROP TABLE new",
            "CREATE TABLE new (id int PRIMARY KEY)",
        ],
        marks: "new:replaced",
    },
    Case {
        name: "swapped",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b"],
        marks: "a:moved a:removed b:moved b:removed",
    },
    Case {
        name: "left_schema",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["CREATE SCHEMA @_2; ALTER TABLE a SET SCHEMA @_2"],
        marks: "a:removed",
    },
    Case {
        name: "entered_schema",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @;
         CREATE SCHEMA @_2; ALTER TABLE a SET SCHEMA @_2",
        steps: &["ALTER TABLE @_2.a SET SCHEMA @"],
        marks: "a:added",
    },
    Case {
        name: "attached",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["ALTER TABLE root ATTACH PARTITION a DEFAULT"],
        marks: "root:added",
    },
    Case {
        name: "attached_leaf",
        before: "CREATE PUBLICATION @ FOR TABLE root",
        steps: &["ALTER TABLE root ATTACH PARTITION a DEFAULT"],
        marks: "a:added",
    },
    Case {
        name: "detached",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["ALTER TABLE root DETACH PARTITION ten"],
        marks: "root:removed",
    },
    Case {
        name: "attached_again",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &[
            "ALTER TABLE root DETACH PARTITION ten",
            "ALTER TABLE root ATTACH PARTITION ten DEFAULT",
        ],
        marks: "root:interrupted",
    },
    Case {
        name: "dropped_partition",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["DROP TABLE ten"],
        marks: "root:removed",
    },
    Case {
        name: "truncated_partition",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["TRUNCATE ten"],
        marks: "root:truncated",
    },
    Case {
        name: "made_unlogged",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["ALTER TABLE a SET UNLOGGED"],
        marks: "a:removed",
    },
    Case {
        name: "made_logged",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @; ALTER TABLE a SET UNLOGGED",
        steps: &["ALTER TABLE a SET LOGGED"],
        marks: "a:added",
    },
    Case {
        name: "logged_again",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &[
            "ALTER TABLE a SET UNLOGGED",
            "INSERT INTO a VALUES (2)",
            "ALTER TABLE a SET LOGGED",
        ],
        marks: "a:interrupted",
    },
    Case {
        name: "loaded_unlogged",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["CREATE UNLOGGED TABLE new AS SELECT 1 AS id; ALTER TABLE new SET LOGGED"],
        marks: "new:added",
    },
    Case {
        name: "row_filter",
        before: "CREATE PUBLICATION @ FOR TABLE a WHERE (id > 5), b WHERE (id > 5)",
        steps: &["ALTER PUBLICATION @ SET TABLE a WHERE (id > 0), b WHERE (id > 5)"],
        marks: "a:redefined",
    },
    Case {
        name: "column_list",
        before: "ALTER TABLE a ADD v int; CREATE PUBLICATION @ FOR TABLE a (id)",
        steps: &["ALTER PUBLICATION @ SET TABLE a"],
        marks: "a:redefined",
    },
    Case {
        name: "generated_columns",
        before: "ALTER TABLE a ADD g int GENERATED ALWAYS AS (id) STORED;
                 CREATE PUBLICATION @ FOR TABLE a, b",
        steps: &["ALTER PUBLICATION @ SET (publish_generated_columns = stored)"],
        marks: "a:redefined",
    },
    Case {
        name: "operations",
        before: "CREATE PUBLICATION @ FOR TABLE a",
        steps: &["ALTER PUBLICATION @ SET (publish = 'insert')"],
        marks: "a:redefined",
    },
    Case {
        name: "operations_restored",
        before: "CREATE PUBLICATION @ FOR TABLE a WITH (publish = 'insert')",
        steps: &[
            "ALTER PUBLICATION @ SET (publish = '')",
            "ALTER PUBLICATION @ SET (publish = 'insert')",
        ],
        marks: "a:interrupted",
    },
    Case {
        name: "columns_swapped",
        before: "ALTER TABLE a ADD v int, ADD w int; ALTER PUBLICATION listed ADD TABLE a",
        steps: &[
            "ALTER TABLE a RENAME v TO x",
            "ALTER TABLE a RENAME w TO v",
            "ALTER TABLE a RENAME x TO w",
        ],
        marks: "a:altered",
    },
    Case {
        name: "column_added_again",
        before: "ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root",
        steps: &["ALTER TABLE root DROP v, ADD v int"],
        marks: "root:altered",
    },
    Case {
        name: "column_rewritten",
        before: "ALTER TABLE a ADD v int DEFAULT 1; ALTER TABLE b ADD v varchar(5);
         ALTER PUBLICATION listed ADD TABLE a, b",
        steps: &[
            "ALTER TABLE a ALTER v TYPE int USING v * 100; ALTER TABLE a ALTER v SET DEFAULT 100",
            "ALTER TABLE b ALTER v TYPE text USING upper(v)",
        ],
        marks: "a:altered b:altered",
    },
    Case {
        name: "enum_replaced",
        before: "CREATE TYPE old AS ENUM ('on', 'off'); ALTER TABLE a ADD v old;
         ALTER PUBLICATION listed ADD TABLE a",
        steps: &[
            "CREATE TYPE other AS ENUM ('on', 'off')",
            "ALTER TABLE a ALTER v TYPE other USING 'on'",
            "DROP TYPE old; ALTER TYPE other RENAME TO old",
        ],
        marks: "a:altered",
    },
    Case {
        name: "columns_kept",
        before: "ALTER TABLE a ADD v int DEFAULT 1; ALTER TABLE b ADD v varchar(5), ADD w int;
         ALTER PUBLICATION listed ADD TABLE a, b",
        steps: &[
            "VACUUM FULL a",
            "ALTER TABLE b ALTER v TYPE text, DROP w, ADD x int",
            "ALTER TABLE b RENAME v TO y",
        ],
        marks: "",
    },
    Case {
        name: "unlisted_column",
        before: "ALTER TABLE a ADD v int; CREATE PUBLICATION @ FOR TABLE a (id)",
        steps: &["ALTER TABLE a DROP v, ADD v int"],
        marks: "",
    },
    Case {
        name: "new_table",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY)",
            "INSERT INTO new VALUES (2)",
            "UPDATE new SET id = 3",
        ],
        marks: "",
    },
    Case {
        name: "created_as",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["CREATE TABLE new AS SELECT 1 AS id"],
        marks: "",
    },
    Case {
        name: "added_empty",
        before: "",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY)",
            "ALTER PUBLICATION listed ADD TABLE new",
            "INSERT INTO new VALUES (2)",
        ],
        marks: "",
    },
    Case {
        name: "added_and_filled",
        before: "",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY); ALTER PUBLICATION listed ADD TABLE new;
             INSERT INTO new VALUES (2)",
        ],
        marks: "",
    },
    Case {
        name: "new_partition",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &[
            "CREATE TABLE new PARTITION OF root DEFAULT",
            "INSERT INTO root VALUES (30)",
        ],
        marks: "",
    },
    Case {
        name: "attached_empty",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &[
            "CREATE TABLE new (id int PRIMARY KEY)",
            "ALTER TABLE root ATTACH PARTITION new DEFAULT",
            "INSERT INTO root VALUES (30)",
        ],
        marks: "",
    },
    Case {
        name: "vacuumed",
        before: "ALTER PUBLICATION listed ADD TABLE a, b, root",
        steps: &[
            "VACUUM FULL a, ten",
            "CLUSTER b USING b_pkey",
            "ANALYZE a",
            "REINDEX TABLE a",
        ],
        marks: "",
    },
    Case {
        name: "truncated",
        before: "ALTER PUBLICATION listed ADD TABLE a, root",
        steps: &["TRUNCATE a, root; INSERT INTO a VALUES (2)"],
        marks: "",
    },
    Case {
        name: "widened",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &[
            "ALTER TABLE a ALTER id TYPE bigint",
            "ALTER TABLE a ALTER id SET DEFAULT 0",
            "GRANT SELECT ON b TO PUBLIC",
        ],
        marks: "",
    },
    Case {
        name: "published_twice",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @",
        steps: &["ALTER PUBLICATION listed ADD TABLE a"],
        marks: "",
    },
    Case {
        name: "logged_empty",
        before: "ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @;
         CREATE UNLOGGED TABLE new (id int)",
        steps: &["ALTER TABLE new SET LOGGED", "INSERT INTO new VALUES (2)"],
        marks: "",
    },
    Case {
        name: "refilled_partition",
        before: "ALTER PUBLICATION listed ADD TABLE root;
         CREATE TABLE rest PARTITION OF root DEFAULT",
        steps: &["TRUNCATE rest; INSERT INTO root VALUES (30); ANALYZE rest"],
        marks: "root:truncated",
    },
    Case {
        name: "truncated_and_vacuumed",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["TRUNCATE ten", "VACUUM ten"],
        marks: "root:truncated",
    },
    Case {
        name: "vacuumed_empty_partition",
        before: "ALTER PUBLICATION listed ADD TABLE root;
         CREATE TABLE rest PARTITION OF root DEFAULT",
        steps: &["VACUUM FULL rest"],
        marks: "root:interrupted",
    },
    Case {
        name: "truncated_after_root",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &[
            "TRUNCATE root",
            "INSERT INTO root VALUES (10)",
            "TRUNCATE ten",
        ],
        marks: "root:truncated",
    },
    Case {
        name: "truncated_after_vacuum",
        before: "ALTER PUBLICATION listed ADD TABLE root",
        steps: &["VACUUM FULL root", "TRUNCATE ten"],
        marks: "root:truncated",
    },
    Case {
        name: "truncated_between_migrations",
        before: "ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root",
        steps: &[
            "ALTER TABLE root ALTER v TYPE bigint",
            "TRUNCATE ten",
            "ALTER TABLE root ADD w int",
        ],
        marks: "root:truncated",
    },
    Case {
        name: "rewritten_with_empty_partition",
        before: "ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root;
         CREATE TABLE rest PARTITION OF root DEFAULT; CREATE INDEX ON ten (v)",
        steps: &[
            "ALTER TABLE root ALTER v TYPE bigint",
            "GRANT SELECT ON rest TO PUBLIC",
        ],
        marks: "",
    },
];

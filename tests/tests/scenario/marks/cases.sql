-- Each line has a case's name, its marks as `table:cause`, the statements before `setup`, and then
-- its transactions. `@` stands for the name. The causes are those if no inventory falls in between.
added | a:added | | ALTER PUBLICATION listed ADD TABLE a | INSERT INTO a VALUES (2)
added_then_idle | a:added | | ALTER PUBLICATION listed ADD TABLE a
added_then_updated | a:added | | ALTER PUBLICATION listed ADD TABLE a | UPDATE a SET id = id
filled_and_added | new:added | | CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (2); ALTER PUBLICATION listed ADD TABLE new
removed | a:removed | ALTER PUBLICATION listed ADD TABLE a | ALTER PUBLICATION listed DROP TABLE a
added_again | a:interrupted | ALTER PUBLICATION listed ADD TABLE a | ALTER PUBLICATION listed DROP TABLE a | DELETE FROM a | ALTER PUBLICATION listed ADD TABLE a
set_table | a:removed b:added | CREATE PUBLICATION @ FOR TABLE a, root | ALTER PUBLICATION @ SET TABLE b, root
recreated | a:replaced | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | DROP TABLE a; CREATE TABLE a (id int) | INSERT INTO a VALUES (2)
short_lived | new:replaced | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | CREATE TABLE new (id int PRIMARY KEY) | INSERT INTO new VALUES (2) | DROP TABLE new | CREATE TABLE new (id int PRIMARY KEY)
swapped | a:moved a:removed b:moved b:removed | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b
left_schema | a:removed | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | CREATE SCHEMA @_2; ALTER TABLE a SET SCHEMA @_2
entered_schema | a:added | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @; CREATE SCHEMA @_2; ALTER TABLE a SET SCHEMA @_2 | ALTER TABLE @_2.a SET SCHEMA @
attached | root:added | ALTER PUBLICATION listed ADD TABLE root | ALTER TABLE root ATTACH PARTITION a DEFAULT
attached_leaf | a:added | CREATE PUBLICATION @ FOR TABLE root | ALTER TABLE root ATTACH PARTITION a DEFAULT
detached | root:removed | ALTER PUBLICATION listed ADD TABLE root | ALTER TABLE root DETACH PARTITION ten
attached_again | root:interrupted | ALTER PUBLICATION listed ADD TABLE root | ALTER TABLE root DETACH PARTITION ten | ALTER TABLE root ATTACH PARTITION ten DEFAULT
dropped_partition | root:removed | ALTER PUBLICATION listed ADD TABLE root | DROP TABLE ten
truncated_partition | root:truncated | ALTER PUBLICATION listed ADD TABLE root | TRUNCATE ten
made_unlogged | a:removed | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | ALTER TABLE a SET UNLOGGED
made_logged | a:added | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @; ALTER TABLE a SET UNLOGGED | ALTER TABLE a SET LOGGED
logged_again | a:interrupted | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | ALTER TABLE a SET UNLOGGED | INSERT INTO a VALUES (2) | ALTER TABLE a SET LOGGED
loaded_unlogged | new:added | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | CREATE UNLOGGED TABLE new AS SELECT 1 AS id; ALTER TABLE new SET LOGGED
row_filter | a:redefined | CREATE PUBLICATION @ FOR TABLE a WHERE (id > 5), b WHERE (id > 5) | ALTER PUBLICATION @ SET TABLE a WHERE (id > 0), b WHERE (id > 5)
column_list | a:redefined | ALTER TABLE a ADD v int; CREATE PUBLICATION @ FOR TABLE a (id) | ALTER PUBLICATION @ SET TABLE a
generated_columns | a:redefined | ALTER TABLE a ADD g int GENERATED ALWAYS AS (id) STORED; CREATE PUBLICATION @ FOR TABLE a, b | ALTER PUBLICATION @ SET (publish_generated_columns = stored)
operations | a:redefined | CREATE PUBLICATION @ FOR TABLE a | ALTER PUBLICATION @ SET (publish = 'insert')
operations_restored | a:interrupted | CREATE PUBLICATION @ FOR TABLE a WITH (publish = 'insert') | ALTER PUBLICATION @ SET (publish = '') | ALTER PUBLICATION @ SET (publish = 'insert')
columns_swapped | a:altered | ALTER TABLE a ADD v int, ADD w int; ALTER PUBLICATION listed ADD TABLE a | ALTER TABLE a RENAME v TO x | ALTER TABLE a RENAME w TO v | ALTER TABLE a RENAME x TO w
column_added_again | root:altered | ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root | ALTER TABLE root DROP v, ADD v int
column_rewritten | a:altered b:altered | ALTER TABLE a ADD v int DEFAULT 1; ALTER TABLE b ADD v varchar(5); ALTER PUBLICATION listed ADD TABLE a, b | ALTER TABLE a ALTER v TYPE int USING v * 100; ALTER TABLE a ALTER v SET DEFAULT 100 | ALTER TABLE b ALTER v TYPE text USING upper(v)
enum_replaced | a:altered | CREATE TYPE old AS ENUM ('on', 'off'); ALTER TABLE a ADD v old; ALTER PUBLICATION listed ADD TABLE a | CREATE TYPE other AS ENUM ('on', 'off') | ALTER TABLE a ALTER v TYPE other USING 'on' | DROP TYPE old; ALTER TYPE other RENAME TO old
columns_kept | | ALTER TABLE a ADD v int DEFAULT 1; ALTER TABLE b ADD v varchar(5), ADD w int; ALTER PUBLICATION listed ADD TABLE a, b | VACUUM FULL a | ALTER TABLE b ALTER v TYPE text, DROP w, ADD x int | ALTER TABLE b RENAME v TO y
unlisted_column | | ALTER TABLE a ADD v int; CREATE PUBLICATION @ FOR TABLE a (id) | ALTER TABLE a DROP v, ADD v int
new_table | | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | CREATE TABLE new (id int PRIMARY KEY) | INSERT INTO new VALUES (2) | UPDATE new SET id = 3
created_as | | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | CREATE TABLE new AS SELECT 1 AS id
added_empty | | | CREATE TABLE new (id int PRIMARY KEY) | ALTER PUBLICATION listed ADD TABLE new | INSERT INTO new VALUES (2)
added_and_filled | | | CREATE TABLE new (id int PRIMARY KEY); ALTER PUBLICATION listed ADD TABLE new; INSERT INTO new VALUES (2)
new_partition | | ALTER PUBLICATION listed ADD TABLE root | CREATE TABLE new PARTITION OF root DEFAULT | INSERT INTO root VALUES (30)
attached_empty | | ALTER PUBLICATION listed ADD TABLE root | CREATE TABLE new (id int PRIMARY KEY) | ALTER TABLE root ATTACH PARTITION new DEFAULT | INSERT INTO root VALUES (30)
vacuumed | | ALTER PUBLICATION listed ADD TABLE a, b, root | VACUUM FULL a, ten | CLUSTER b USING b_pkey | ANALYZE a | REINDEX TABLE a
truncated | | ALTER PUBLICATION listed ADD TABLE a, root | TRUNCATE a, root; INSERT INTO a VALUES (2)
widened | | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | ALTER TABLE a ALTER id TYPE bigint | ALTER TABLE a ALTER id SET DEFAULT 0 | GRANT SELECT ON b TO PUBLIC
published_twice | | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @ | ALTER PUBLICATION listed ADD TABLE a
logged_empty | | ALTER PUBLICATION schemas ADD TABLES IN SCHEMA @; CREATE UNLOGGED TABLE new (id int) | ALTER TABLE new SET LOGGED | INSERT INTO new VALUES (2)
refilled_partition | root:truncated | ALTER PUBLICATION listed ADD TABLE root; CREATE TABLE rest PARTITION OF root DEFAULT | TRUNCATE rest; INSERT INTO root VALUES (30); ANALYZE rest
truncated_and_vacuumed | root:truncated | ALTER PUBLICATION listed ADD TABLE root | TRUNCATE ten | VACUUM ten
vacuumed_empty_partition | root:interrupted | ALTER PUBLICATION listed ADD TABLE root; CREATE TABLE rest PARTITION OF root DEFAULT | VACUUM FULL rest
truncated_after_root | root:truncated | ALTER PUBLICATION listed ADD TABLE root | TRUNCATE root | INSERT INTO root VALUES (10) | TRUNCATE ten
truncated_after_vacuum | root:truncated | ALTER PUBLICATION listed ADD TABLE root | VACUUM FULL root | TRUNCATE ten
truncated_between_migrations | root:truncated | ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root | ALTER TABLE root ALTER v TYPE bigint | TRUNCATE ten | ALTER TABLE root ADD w int
rewritten_with_empty_partition | | ALTER TABLE root ADD v int; ALTER PUBLICATION listed ADD TABLE root; CREATE TABLE rest PARTITION OF root DEFAULT; CREATE INDEX ON ten (v) | ALTER TABLE root ALTER v TYPE bigint | GRANT SELECT ON rest TO PUBLIC

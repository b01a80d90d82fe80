//! The capture's work follows the command, and not the size or the age of the catalog.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::session::Session;

    use crate::ddl::replicating;

    const TABLES: &str = "CREATE SCHEMA app; CREATE TYPE app.mood AS ENUM ('fine');
        CREATE TABLE app.tree (id serial, day int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
        CREATE TABLE app.leaf PARTITION OF app.tree FOR VALUES IN (0)";

    /// They change only new tables, because the slot keeps the dead versions of catalog rows.
    const COMMANDS: &str = "CREATE TABLE app.t (id serial PRIMARY KEY, a app.mood)
        ALTER PUBLICATION listed ADD TABLE app.t
        ALTER TABLE app.t ADD b int
        CREATE INDEX i ON app.t (b)
        GRANT SELECT, UPDATE (b) ON app.t TO PUBLIC
        DO $$ BEGIN EXECUTE format('REVOKE ALL ON app.%I FROM PUBLIC', 't'); END $$
        DROP INDEX app.i
        ALTER PUBLICATION listed DROP TABLE app.t
        DROP TABLE app.t
        CREATE TABLE app.last PARTITION OF app.tree FOR VALUES IN (-1)
        ALTER TABLE app.tree DETACH PARTITION app.last
        ALTER TABLE app.tree ATTACH PARTITION app.last FOR VALUES IN (-1)
        CREATE INDEX whole ON ONLY app.tree (day)
        CREATE INDEX part ON app.last (day)
        ALTER INDEX app.whole ATTACH PARTITION app.part
        DROP INDEX app.whole
        DROP TABLE app.last";

    /// It is faster to rebuild the shadow than to capture each of these commands.
    const GROWTH: &str = "DO $$ BEGIN
        ALTER EVENT TRIGGER walbraid_ddl_start DISABLE;
        ALTER EVENT TRIGGER walbraid_ddl_end DISABLE;
        FOR n IN 1..300 LOOP EXECUTE format('CREATE SCHEMA s%s', n); END LOOP;
        FOR n IN 1..300 LOOP EXECUTE format(
            'CREATE TABLE app.t%1$s (id int PRIMARY KEY, a app.mood);
             CREATE TABLE app.p%1$s PARTITION OF app.tree FOR VALUES IN (%1$s)', n);
        END LOOP;
        EXECUTE (SELECT 'ALTER PUBLICATION listed ADD TABLE ' || string_agg('app.t' || n, ', ')
                 FROM generate_series(1, 300) n);
        ALTER EVENT TRIGGER walbraid_ddl_start ENABLE ALWAYS;
        ALTER EVENT TRIGGER walbraid_ddl_end ENABLE ALWAYS;
        END $$";

    /// The server itself lists a table's partitions for each command on them. The capture does that
    /// too, in the two omitted indexes.
    const COUNTED: &str = "SELECT array_agg(oid) FROM pg_class
        WHERE relnamespace IN ('pg_catalog'::regnamespace, 'walbraid_ddl'::regnamespace)
            AND relname NOT IN ('pg_inherits_parent_index', 'shadow_parents')";

    /// The rows that each command reads from the catalog and the shadow, with warm caches.
    async fn count_reads(publisher: &Session) -> Vec<i64> {
        let counted = publisher.value(COUNTED).await;
        let select = format!(
            "SELECT sum(pg_stat_get_xact_tuples_returned(one)) FROM unnest('{counted}'::oid[]) one"
        );
        let read_total = async || publisher.value(&select).await.parse::<i64>().unwrap();
        let mut fewest = vec![i64::MAX; COMMANDS.lines().count()];
        for _ in 0..3 {
            publisher.run("VACUUM walbraid_ddl.shadow").await;
            for (command, rows) in COMMANDS.lines().zip(&mut fewest) {
                publisher.run("BEGIN").await;
                let before = read_total().await;
                publisher.run(command).await;
                *rows = (read_total().await - before).min(*rows);
                publisher.run("COMMIT").await;
            }
        }
        fewest
    }

    #[tokio::test]
    async fn a_command_reads_no_more_among_many_tables_schemas_and_partitions() {
        let bed = Bed::new().await.bare();
        bed.both(TABLES).await;
        let _pipeline = bed.set_up(&replicating(&bed)).await;
        let publisher = bed.publisher().await;
        publisher
            .run("CREATE PUBLICATION listed FOR TABLE app.tree")
            .await;
        let few = count_reads(&publisher).await;
        publisher.run(GROWTH).await;
        let many = count_reads(&publisher).await;
        for ((command, few), many) in COMMANDS.lines().zip(few).zip(many) {
            assert!(many < few + 250, "{command}: {few} rows, then {many}");
        }
    }

    /// The capture's other functions inherit the setting from these.
    #[tokio::test]
    async fn every_entry_point_of_the_capture_turns_off_jit() {
        let bed = Bed::new().await.bare();
        bed.both(TABLES).await;
        let _pipeline = bed.set_up(&replicating(&bed)).await;
        let select = "SELECT ARRAY(SELECT proname FROM pg_proc
            WHERE pronamespace = 'walbraid_ddl'::regnamespace AND prosecdef
                AND 'jit=off' <> ALL (proconfig))";
        assert_eq!(bed.publisher().await.value(select).await, "{}");
    }

    /// A frozen row keeps its xmin, so that can have any distance from the current transaction's.
    #[tokio::test]
    async fn only_the_transaction_and_its_savepoints_count_as_own_writers() {
        let bed = Bed::new().await.bare();
        bed.both(TABLES).await;
        let _pipeline = bed.set_up(&replicating(&bed)).await;
        for (session, schema) in [
            (bed.publisher().await, "walbraid_ddl"),
            (bed.subscriber().await, "walbraid"),
        ] {
            let write = "BEGIN; CREATE TEMPORARY TABLE written AS SELECT 1 AS n;
                SAVEPOINT inside; INSERT INTO written VALUES (2); RELEASE inside";
            session.run(write).await;
            let own = format!("SELECT bool_and({schema}.is_own_write(xmin)) FROM written");
            assert!(session.holds(&own).await, "{schema}");
            for age in [1_u64, (1 << 31) + 5, 3 << 30, (1 << 32) - 5_000_000] {
                let writer = format!("(pg_current_xact_id()::text::int8 - {age}) & 4294967295");
                let old = format!("SELECT NOT {schema}.is_own_write(({writer})::text::xid)");
                assert!(session.holds(&old).await, "{schema}, {age}");
            }
            session.run("ROLLBACK").await;
        }
    }
}

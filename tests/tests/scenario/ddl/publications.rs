//! Schema changes under partial publications and with excluded tables.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::log::event;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::{assert_same, copied_again, migrate, replicating};

    async fn publish(bed: &Bed, tables: &str) {
        let name = PUBLICATION;
        let replace = format!("DROP PUBLICATION {name}; CREATE PUBLICATION {name} {tables}");
        bed.publisher().await.run(&replace).await;
    }

    #[tokio::test]
    async fn only_published_tables_and_columns_arrive_with_what_they_need() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE listed (id int PRIMARY KEY)")
            .await;
        publish(&bed, "FOR TABLE t, listed (id)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        let script = format!(
            "CREATE TABLE secret (id int PRIMARY KEY); CREATE TYPE unused AS ENUM ('a')
             ALTER TABLE listed ADD secret int; CREATE INDEX secret_index ON listed (secret)
             CREATE SCHEMA lib; CREATE TYPE lib.mood AS ENUM ('sad')
             ALTER TABLE t ADD moods lib.mood[], ADD s int REFERENCES secret
             ALTER TYPE lib.mood ADD VALUE 'glad'
             INSERT INTO t VALUES (1, '{{glad}}'); INSERT INTO listed VALUES (1, 2)
             CREATE TABLE lib.joins (id serial PRIMARY KEY, m lib.mood)
             CREATE INDEX ON lib.joins (m)
             INSERT INTO lib.joins (m) VALUES ('sad')
             ALTER PUBLICATION {PUBLICATION} ADD TABLE lib.joins; \
             INSERT INTO lib.joins DEFAULT VALUES"
        );
        migrate(&bed.publisher().await, &script).await;
        pipeline.catch_up().await;
        pipeline.run(&["verify"]).await.expect(0);
        pipeline.run(&["schema", "diff"]).await.expect(0);
        let subscriber = bed.subscriber().await;
        assert_eq!(
            subscriber.value("SELECT count(*) FROM lib.joins").await,
            "2"
        );
        let leaked = "SELECT count(*) FROM (SELECT relname FROM pg_class UNION ALL SELECT typname
            FROM pg_type UNION ALL SELECT attname FROM pg_attribute WHERE attrelid >= 16384
            ) n (name)
            WHERE name IN ('secret', 'secret_index', 'unused')";
        assert_eq!(subscriber.value(leaked).await, "0");
        pipeline
            .consumer()
            .expect_in_log(event("table_out_of_sync"));
        let leave = format!("ALTER PUBLICATION {PUBLICATION} DROP TABLE t; DROP TABLE t");
        bed.publisher().await.run(&leave).await;
        pipeline
            .consumer()
            .wait_for_log(event("table_out_of_sync").with("table public.t "))
            .await;
        assert_eq!(subscriber.value("SELECT count(*) FROM t").await, "1");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_table_that_joins_gets_the_sequences_that_it_owns() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        publish(&bed, "FOR TABLE t").await;
        let mut config = replicating(&bed);
        config.set("ddl", "trusted_roles", "[\"pg_monitor\"]");
        let mut pipeline = bed.pipeline_with(&config).await;
        let script = format!(
            "CREATE TABLE joins (id serial PRIMARY KEY, own serial, called int)
             CREATE SEQUENCE called OWNED BY joins.called; ALTER TABLE joins OWNER TO pg_monitor
             ALTER TABLE t ALTER id SET DEFAULT nextval('joins_id_seq')
             ALTER PUBLICATION {PUBLICATION} ADD TABLE joins; INSERT INTO t DEFAULT VALUES"
        );
        migrate(&bed.publisher().await, &script).await;
        pipeline.catch_up().await;
        let owned = "SELECT string_agg(pg_get_serial_sequence('joins', name), ' ')
                     FROM unnest('{id,own,called}'::text[]) name";
        let expected = "public.joins_id_seq public.joins_own_seq public.called";
        assert_eq!(bed.subscriber().await.value(owned).await, expected);
        pipeline.run(&["schema", "diff"]).await.expect(0);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn tables_leave_and_enter_an_except_clause_with_their_sequences() {
        let bed = Bed::on(Stack::own(19, 19).await).await.bare();
        let publisher = bed.publisher().await;
        let schema = "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES;
            CREATE TABLE own (id serial PRIMARY KEY); INSERT INTO own DEFAULT VALUES;
            CREATE TABLE root (id serial PRIMARY KEY) PARTITION BY LIST (id);
            CREATE TABLE leaf PARTITION OF root DEFAULT; INSERT INTO root DEFAULT VALUES";
        publisher.run(schema).await;
        publish(&bed, "FOR ALL TABLES EXCEPT (TABLE own, root)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        let set = format!("ALTER PUBLICATION {PUBLICATION} SET ALL TABLES");
        let inserts = "INSERT INTO t DEFAULT VALUES; INSERT INTO own DEFAULT VALUES;
            INSERT INTO root DEFAULT VALUES";
        for clause in ["EXCEPT (TABLE root)", ""] {
            publisher.run(&format!("{set} {clause}; {inserts}")).await;
            assert_same(&bed, &pipeline).await;
        }
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        let enter = format!("{set} EXCEPT (TABLE t); {inserts}");
        publisher.run(&enter).await;
        let removed = marked.with("table public.t ");
        pipeline.consumer().wait_for_log(removed).await;
        publisher.run(&format!("{set}; {inserts}")).await;
        assert_same(&bed, &pipeline).await;
        let subscriber = bed.subscriber().await;
        let sequence = "SELECT pg_get_serial_sequence('own', 'id')";
        assert_eq!(subscriber.value(sequence).await, "public.own_id_seq");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn without_replicated_ddl_only_the_tables_that_lack_rows_are_marked_on_postgresql_19() {
        let bed = Bed::on(Stack::own(19, 19).await).await.bare();
        let publisher = bed.publisher().await;
        for name in ["repacked", "unlogged", "excepted", "both_ways"] {
            bed.both(&format!("CREATE TABLE {name} (id int PRIMARY KEY)"))
                .await;
        }
        publish(&bed, "FOR ALL TABLES EXCEPT (TABLE excepted, both_ways)").await;
        let mut pipeline = bed.pipeline().await;
        pipeline.catch_up().await;
        pipeline.terminate().await;
        let script = format!(
            "INSERT INTO repacked VALUES (1); INSERT INTO excepted VALUES (1)
             REPACK (CONCURRENTLY) repacked
             ALTER TABLE unlogged SET UNLOGGED; INSERT INTO unlogged VALUES (1)
             ALTER TABLE unlogged SET LOGGED; GRANT SELECT ON unlogged TO PUBLIC
             INSERT INTO both_ways VALUES (1); ALTER PUBLICATION {PUBLICATION} SET ALL TABLES
             REPACK (CONCURRENTLY) both_ways"
        );
        migrate(&publisher, &script).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        pipeline.consumer().wait_for_log(marked).await;
        pipeline.catch_up().await;
        let marks = "SELECT string_agg(table_name || ':' || cause, ' ' ORDER BY table_name)
                     FROM walbraid.out_of_sync";
        assert_eq!(
            bed.subscriber().await.value(marks).await,
            "both_ways:added excepted:added unlogged:interrupted"
        );
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_excluded_table_is_left_alone() {
        let bed = Bed::new().await.bare();
        let mut config = replicating(&bed);
        config.set("consumer", "exclude_tables", "[\"public.audit\"]");
        let mut pipeline = bed.pipeline_with(&config).await;
        let script = "CREATE TABLE audit (id serial PRIMARY KEY); INSERT INTO audit DEFAULT VALUES
            CREATE TABLE t (id int PRIMARY KEY REFERENCES audit); INSERT INTO t VALUES (1)
            ALTER TABLE audit ADD a int";
        migrate(&bed.publisher().await, script).await;
        pipeline.catch_up().await;
        let subscriber = bed.subscriber().await;
        assert!(
            subscriber
                .holds("SELECT to_regclass('audit') IS NULL")
                .await
        );
        assert_eq!(subscriber.value("SELECT id FROM t").await, "1");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn partitions_of_a_published_root_are_copied_only_where_the_subscriber_has_none() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let root = |name| format!("CREATE TABLE {name} (id int PRIMARY KEY)");
        bed.both(&format!("{} PARTITION BY RANGE (id)", root("same")))
            .await;
        publisher
            .run(&format!("{} PARTITION BY RANGE (id)", root("flat")))
            .await;
        subscriber.run(&root("flat")).await;
        publish(
            &bed,
            "FOR TABLE same, flat WITH (publish_via_partition_root)",
        )
        .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        for name in ["same", "flat"] {
            let script = format!(
                "CREATE TABLE {name}_1 PARTITION OF {name} FOR VALUES FROM (0) TO (10)
                 CREATE TABLE {name}_2 PARTITION OF {name} FOR VALUES FROM (10) TO (20)
                 INSERT INTO {name} VALUES (1), (11); ALTER TABLE {name} ADD a int DEFAULT 3"
            );
            migrate(&publisher, &script).await;
        }
        // Only its bounds tell a partition's rows from local ones.
        let is_listed = "SELECT position('flat_1' IN baseline) > 0 FROM walbraid.inventories";
        until(
            "the partitions are in the inventory",
            PATIENCE,
            async || subscriber.holds(is_listed).await.then_some(()),
        )
        .await;
        publisher.run("DROP TABLE same_1, flat_1").await;
        pipeline.catch_up().await;
        for name in ["same", "flat"] {
            let select = format!("SELECT string_agg(t::text, ' ') FROM {name} t");
            assert_eq!(subscriber.value(&select).await, "(11,3)");
        }
        assert_eq!(copied_again(&bed).await, "flat");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_copied_table_that_leaves_its_schema_and_returns_is_moved_back_and_copied() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        bed.both("CREATE SCHEMA stage; CREATE TABLE t (id serial PRIMARY KEY)")
            .await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        publish(&bed, "FOR TABLES IN SCHEMA public").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        let relation = "SELECT string_agg(oid::text, ' ') FROM pg_class WHERE relname = 't'";
        let original = subscriber.value(relation).await;
        pipeline
            .consumer()
            .expect_in_log(event("table_out_of_sync"));
        publisher.run("ALTER TABLE t SET SCHEMA stage").await;
        pipeline
            .consumer()
            .wait_for_log(event("table_out_of_sync").with("table stage.t "))
            .await;
        let script = "INSERT INTO stage.t VALUES (2)
            ALTER TABLE stage.t SET SCHEMA public";
        migrate(&publisher, script).await;
        pipeline.catch_up().await;
        assert_eq!(subscriber.value(relation).await, original);
        until("the table is copied again", PATIENCE, async || {
            let is_copied = subscriber.holds("SELECT count(*) = 2 FROM public.t").await;
            is_copied.then_some(())
        })
        .await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_table_that_moves_into_a_published_schema_is_created_and_copied() {
        let bed = Bed::new().await.bare();
        publish(&bed, "FOR TABLES IN SCHEMA public").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let script = "CREATE SCHEMA stage; CREATE TABLE stage.t (id serial PRIMARY KEY)
            INSERT INTO stage.t DEFAULT VALUES
            ALTER TABLE stage.t SET SCHEMA public
            INSERT INTO t DEFAULT VALUES";
        migrate(&bed.publisher().await, script).await;
        assert_same(&bed, &pipeline).await;

        // The subscriber has no schema `stage`, so its table stays where it is.
        pipeline
            .consumer()
            .expect_in_log(event("table_out_of_sync"));
        let leave = "ALTER TABLE t SET SCHEMA stage";
        bed.publisher().await.run(leave).await;
        pipeline
            .consumer()
            .wait_for_log(event("table_out_of_sync").with("table public.t "))
            .await;

        // It returns under another name, so the subscriber cannot repeat the RENAME.
        let script = "ALTER TABLE stage.t RENAME TO u
            ALTER INDEX stage.t_pkey RENAME TO u_pkey
            ALTER SEQUENCE stage.t_id_seq RENAME TO u_id_seq
            ALTER TABLE stage.u SET SCHEMA public";
        migrate(&bed.publisher().await, script).await;
        pipeline.catch_up().await;
        let status = pipeline.run(&["status"]).await.stdout;
        assert!(status.contains("copied under its new name"), "{status}");
        let subscriber = bed.subscriber().await;
        subscriber.run("DROP TABLE t").await;
        let cleared = event("table_in_sync").with("table public.t ");
        pipeline.consumer().wait_for_log(cleared).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}

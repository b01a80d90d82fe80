//! `setup --create-schema` with a real pg_dump.

pub(crate) mod long {
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::{Outcome, run_under};
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;

    const SHOP: &str = include_str!("create_schema/shop.sql");
    const PRESENT: &str = "CREATE SCHEMA lib; CREATE TYPE lib.mood AS ENUM ('sad', 'glad');
        CREATE TABLE present (id int PRIMARY KEY, mood lib.mood)";
    /// The definitions that must be equal on both sides.
    const DEFINITIONS: &str = "SELECT line FROM (
            SELECT indrelid, concat(pg_get_indexdef(indexrelid), indisvalid, indisreplident)
            FROM pg_index
            UNION SELECT conrelid, concat(CASE conparentid WHEN 0 THEN conname END,
                                          pg_get_constraintdef(oid))
            FROM pg_constraint WHERE contype <> 'n'
            UNION SELECT tgrelid, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal
            UNION SELECT adrelid, pg_get_expr(adbin, adrelid) FROM pg_attrdef
            UNION SELECT inhrelid, inhparent::regclass::text FROM pg_inherits
            UNION SELECT refobjid, objid::regclass::text
            FROM pg_depend JOIN pg_sequence ON objid = seqrelid AND deptype IN ('a', 'i')
        ) d (relation, definition), concat(relation::regclass, ' ', definition) AS line
        WHERE line !~ '^(pg_|walbraid|private)' ORDER BY 1";

    /// A place on servers that the available pg_dump can dump.
    pub(crate) async fn bed(pg_dump: &Client) -> Bed {
        let bed = Bed::new().await;
        let fits = format!(
            "SELECT current_setting('server_version_num')::int / 10000 <= {}",
            pg_dump.major
        );
        let fits = bed.publisher().await.holds(&fits).await;
        match fits {
            true => bed,
            false => Bed::on(Stack::own(pg_dump.major, pg_dump.major).await).await,
        }
    }

    pub(crate) async fn create(pg_dump: &Client, pipeline: &Pipeline) -> Outcome {
        let path = pg_dump.search_path();
        run_under(
            &[("PATH", &path)],
            &pipeline.config,
            &["setup", "--create-schema"],
        )
        .await
    }

    async fn assert_same_definitions(bed: &Bed) {
        let mut wanted = bed.publisher().await.rows(DEFINITIONS).await.concat();
        wanted.retain(|line| !line.as_ref().unwrap().contains("unwanted"));
        assert_eq!(
            bed.subscriber().await.rows(DEFINITIONS).await.concat(),
            wanted
        );
    }

    #[tokio::test]
    async fn missing_objects_are_created_and_indexes_follow_the_load() {
        let pg_dump = Client::find("pg_dump").await;
        for via_root in [true, false] {
            let bed = bed(&pg_dump).await.bare();
            let (publisher, subscriber) = bed.sessions().await;
            publisher.run(SHOP).await;
            publisher
                .run(&format!(
                    "ALTER PUBLICATION everything SET (publish_via_partition_root = {via_root})"
                ))
                .await;
            subscriber.run(PRESENT).await;
            let mut pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
            let warnings = create(&pg_dump, &pipeline).await.expect(0).stderr;
            warnings.assert_has(&["unwanted_key", "unwanted_trigger", "lib.sort_key"]);
            // Only string bodies refer to lib.inner_key and to the extension that it calls.
            assert!(subscriber.holds("SELECT lib.sort_key('a') = 'A000'").await);
            let is_minimal = "SELECT to_regclass('secondary') IS NULL
                AND to_regclass('customers_pkey') IS NOT NULL
                AND to_regnamespace('private') IS NULL AND to_regtype('hstore') IS NULL";
            subscriber.assert_true(is_minimal).await;
            let again = create(&pg_dump, &pipeline).await.expect(0).stdout;
            assert!(again.contains("already set up"), "{again}");
            pipeline.start();
            pipeline.producer().expect_event("no_replica_identity");
            pipeline.consumer().expect_event("no_usable_index");
            pipeline.catch_up_equal(&bed).await;
            assert_same_definitions(&bed).await;

            pipeline.terminate_consumer().await;
            publisher
                .run(
                    "CREATE TABLE later (id serial PRIMARY KEY, c int UNIQUE REFERENCES customers);
                     INSERT INTO later (c) VALUES (1);
                     ALTER PUBLICATION everything ADD TABLE later",
                )
                .await;
            create(&pg_dump, &pipeline).await.expect(0);
            pipeline
                .spawn_consumer()
                .expect_event("table_out_of_sync")
                .expect_event("no_usable_index");
            pipeline.catch_up_equal(&bed).await;
            assert_same_definitions(&bed).await;
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn an_ordinary_role_can_repeat_a_run_that_failed_halfway() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher.run(SHOP).await;
        for number in 0..60 {
            publisher
                .run(&format!(
                    "CREATE TABLE t{number} (id serial PRIMARY KEY, u int UNIQUE);
                     ALTER PUBLICATION everything ADD TABLE t{number}"
                ))
                .await;
        }
        let role = &bed.name;
        publisher
            .run(&format!(
                r#"CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'se''cret';
                 GRANT USAGE ON SCHEMA "Odd ""one""; --" TO {role};
                 GRANT SELECT ON ALL TABLES IN SCHEMA public, "Odd ""one""; --" TO {role}"#
            ))
            .await;
        let address = bed.publisher_url.split_once('@').unwrap().1;
        let url = format!("postgres://{role}:se%27cret@{address}");
        let pipeline = bed.not_set_up(bed.config().text("publisher", "url", &url));
        subscriber.run(PRESENT).await;
        subscriber.run("CREATE TABLE t59_u_key ()").await;
        let failed = create(&pg_dump, &pipeline).await;
        assert!(
            failed.code != 0 && failed.stderr.contains("cannot create constraint"),
            "{}",
            failed.stderr
        );
        subscriber
            .assert_true("SELECT to_regclass('t0') IS NOT NULL AND to_regclass('t59') IS NULL")
            .await;
        subscriber.run("DROP TABLE t59_u_key").await;
        create(&pg_dump, &pipeline).await.expect(0);
        assert_same_definitions(&bed).await;
        publisher
            .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
            .await;
    }

    #[tokio::test]
    async fn rare_properties_are_created() {
        const SCHEMA: &str = "
            CREATE DOMAIN small AS int;
            CREATE TYPE span AS RANGE (subtype = small);
            CREATE TYPE pair AS (id int, v text);
            CREATE TABLE typed OF pair (PRIMARY KEY (id));
            CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, s span, w text);
            ALTER DOMAIN small ADD CONSTRAINT below CHECK (VALUE < 9) NOT VALID;
            CREATE INDEX lowered ON t (lower(w));
            ALTER INDEX lowered ALTER 1 SET STATISTICS 77;
            ALTER TABLE t CLUSTER ON t_pkey, ALTER w SET (n_distinct = 5);
            CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler;
            CREATE TABLE stored (id int PRIMARY KEY) USING other;
            CREATE TABLE parent (a int CHECK (a > 0));
            CREATE TABLE child (b int) INHERITS (parent); ALTER TABLE parent ADD c int;
            CREATE FUNCTION make(int) RETURNS pair RETURN ROW($1, '')::pair;
            CREATE CAST (int AS pair) WITH FUNCTION make;
            CREATE TABLE p (id int, v pair DEFAULT 1::pair) PARTITION BY LIST (id);
            CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
            CREATE TABLE p2 PARTITION OF p DEFAULT;
            CREATE INDEX partial ON ONLY p (id); CREATE INDEX attached ON p1 (id);
            ALTER INDEX partial ATTACH PARTITION attached";
        const PROPERTIES: &str = "SELECT concat_ws(' ',
            (SELECT conname FROM pg_constraint WHERE contypid = 'small'::regtype),
            (SELECT reloftype::regtype FROM pg_class WHERE relname = 'typed'),
            (SELECT indexrelid::regclass FROM pg_index WHERE indisclustered),
            (SELECT array_agg(o) FROM pg_attribute, unnest(attoptions) o
             WHERE attrelid = 't'::regclass AND attnum = 3 AND o !~ '^pg_attver='),
            (SELECT attstattarget FROM pg_attribute WHERE attrelid = 'lowered'::regclass),
            (SELECT amname FROM pg_class JOIN pg_am m ON m.oid = relam WHERE relname = 'stored'),
            (SELECT string_agg(attname, '' ORDER BY attnum) FROM pg_attribute
             WHERE attrelid = 'child'::regclass AND attnum > 0))";
        let bed = Bed::new().await.bare();
        bed.run_on_publisher(SCHEMA).await;
        let pipeline = bed.not_set_up(&bed.config());
        let setup = ["setup", "--create-schema"];
        let outcome = run_under(&[("PATH", "/nonexistent")], &pipeline.config, &setup).await;
        outcome.expect(0);
        assert_same_definitions(&bed).await;
        assert_eq!(
            bed.subscriber().await.value(PROPERTIES).await,
            "below pair t_pkey {n_distinct=5} 77 other abc"
        );
    }

    #[tokio::test]
    async fn a_failed_run_names_the_functions_that_it_has_made_invokers() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        bed.run_on_publisher(
            "CREATE FUNCTION gap(int, int) RETURNS float8 IMMUTABLE SECURITY DEFINER
                     RETURN $1 - $2;
                 CREATE OPERATOR <-> (function = gap, leftarg = int, rightarg = int);
                 CREATE TABLE t (id int PRIMARY KEY, g float8 DEFAULT (1 <-> 2))",
        )
        .await;
        bed.run_on_subscriber("CREATE TYPE t AS ENUM ()").await;
        let outcome = create(&pg_dump, &bed.not_set_up(&bed.config())).await;
        assert_ne!(outcome.code, 0);
        outcome
            .stderr
            .assert_has(&["cannot create table", "security_definer_removed"]);
    }

    #[tokio::test]
    async fn no_role_gains_a_privilege() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        let role = &bed.name;
        publisher
            .run(&format!(
                "CREATE EXTENSION citext; CREATE DOMAIN secret AS citext;
                 CREATE FUNCTION stamp() RETURNS name LANGUAGE sql SECURITY DEFINER
                     AS 'SELECT current_user';
                 CREATE TABLE t (id int PRIMARY KEY, who name DEFAULT stamp(), s secret);
                 REVOKE ALL ON FUNCTION stamp, citext_hash FROM PUBLIC;
                 REVOKE ALL ON TYPE secret, t FROM PUBLIC;
                 CREATE FUNCTION definer() RETURNS int RETURN 1;
                 CREATE ROLE {role}; ALTER FUNCTION definer OWNER TO {role}"
            ))
            .await;
        let pipeline = bed.not_set_up(&bed.config());
        let warnings = create(&pg_dump, &pipeline).await.expect(0).stderr;
        warnings.assert_has(&["SECURITY INVOKER", "public.stamp()"]);
        let gains = "SELECT has_function_privilege('public', 'stamp()', 'EXECUTE')
            OR has_function_privilege('public', 'citext_hash(citext)', 'EXECUTE')
            OR has_type_privilege('public', 'secret', 'USAGE')
            OR has_type_privilege('public', 't', 'USAGE')
            OR EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'public'::regnamespace
                                             AND (prosecdef OR proname = 'definer'))";
        assert!(!subscriber.holds(gains).await);
        publisher
            .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
            .await;
    }

    #[tokio::test]
    async fn ordinary_tables_need_no_pg_dump_and_accept_the_published_columns() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        let has_lists = "SELECT current_setting('server_version_num')::int >= 150000";
        let has_lists = publisher.holds(has_lists).await;
        let list = if has_lists { "(id)" } else { "" };
        publisher
            .run(&format!(
                "CREATE TABLE t (id int PRIMARY KEY, hidden int NOT NULL);
                 CREATE TABLE parent (a int, b int);
                 CREATE TABLE child (PRIMARY KEY (a)) INHERITS (parent);
                 DROP PUBLICATION IF EXISTS everything;
                 CREATE PUBLICATION everything FOR TABLE t {list}, child"
            ))
            .await;
        let pipeline = bed.not_set_up(&bed.config());
        let setup = ["setup", "--create-schema"];
        let outcome = run_under(&[("PATH", "/nonexistent")], &pipeline.config, &setup).await;
        outcome.expect(0);
        assert_same_definitions(&bed).await;
        let is_optional = "SELECT NOT attnotnull FROM pg_attribute
            WHERE attrelid = 't'::regclass AND attname = 'hidden'";
        assert_eq!(subscriber.holds(is_optional).await, has_lists);
        let is_inherited = "SELECT NOT attislocal FROM pg_attribute
            WHERE attrelid = 'child'::regclass AND attname = 'b'";
        subscriber.assert_true(is_inherited).await;
    }

    /// Replaces the deferred statements by those that release 0.2.0 stored for table `m`.
    const RELEASED_STATEMENTS: &str = "DELETE FROM walbraid.deferred_ddl;
        ALTER TABLE ONLY m ADD UNIQUE (k); ALTER TABLE ONLY a ADD UNIQUE (k);
        ALTER INDEX m_k_key ATTACH PARTITION a_k_key;
        INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
        SELECT stream, 'public', leaf, format(template, leaf, parent)
        FROM walbraid.streams, (VALUES ('a1', 'a'), ('b', 'm')) p (leaf, parent), unnest(ARRAY[
            E'ALTER TABLE ONLY public.%1$s\\n    ADD CONSTRAINT %1$s_k_key UNIQUE (k);\\n',
            'ALTER INDEX public.%2$s_k_key ATTACH PARTITION public.%1$s_k_key'
        ]) WITH ORDINALITY s (template, place) ORDER BY place";

    #[tokio::test]
    async fn indexes_that_are_attached_at_the_same_time_become_valid() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run(
                "CREATE TABLE m (k int UNIQUE) PARTITION BY LIST (k);
                 CREATE TABLE b PARTITION OF m DEFAULT;
                 CREATE TABLE a PARTITION OF m FOR VALUES IN (1) PARTITION BY LIST (k);
                 CREATE TABLE a1 PARTITION OF a DEFAULT",
            )
            .await;
        let mut pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
        create(&pg_dump, &pipeline).await.expect(0);
        subscriber.run(RELEASED_STATEMENTS).await;
        // Unless it has to wait, b is attached between the ATTACH and the COMMIT of a1.
        subscriber
            .run(
                "CREATE FUNCTION delay() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
                     PERFORM pg_sleep(CASE
                         WHEN TG_EVENT ~ 'end' AND current_query() ~ 'PARTITION public.a1' THEN 3
                         WHEN TG_EVENT ~ 'start' AND current_query() ~ 'PARTITION public.b' THEN 1
                         ELSE 0 END);
                 END $$;
                 CREATE EVENT TRIGGER early ON ddl_command_start EXECUTE FUNCTION delay();
                 CREATE EVENT TRIGGER late ON ddl_command_end EXECUTE FUNCTION delay();
                 ALTER EVENT TRIGGER early ENABLE ALWAYS; ALTER EVENT TRIGGER late ENABLE ALWAYS",
            )
            .await;
        pipeline.start();
        pipeline.producer().expect_event("no_replica_identity");
        pipeline.catch_up().await;
        assert_same_definitions(&bed).await;
    }
}

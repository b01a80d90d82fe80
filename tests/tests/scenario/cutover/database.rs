//! "Safe" covers the database itself: its locale, its roles and its statistics.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::session::Session;

    use crate::ddl::commands::assert_has;

    const TABLES: &str = "
        CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF root FOR VALUES FROM (0) TO (10);
        CREATE TABLE middle PARTITION OF root DEFAULT PARTITION BY RANGE (id);
        CREATE TABLE high PARTITION OF middle DEFAULT;
        CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child () INHERITS (parent);
        CREATE ROLE @_staff; CREATE ROLE @_guest; GRANT SELECT ON root TO @_staff";

    const ANALYZED: &str = "
        SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_stats
        WHERE schemaname = 'public' AND inherited = (tablename IN ('root', 'middle', 'parent'))";

    const HAS_ACCESS: &str = "
        SELECT has_table_privilege('@_gateway', 'root', 'SELECT')
            OR pg_has_role('@_gateway', 'pg_monitor', 'MEMBER')";

    #[tokio::test]
    async fn the_locale_is_named_roles_are_not_widened_and_parents_are_analyzed() {
        let bed = Bed::new().await.bare();
        let name = |sql: &str| sql.replace('@', &bed.name);
        let server = Session::open(&bed.stack.addresses.subscriber_url).await;
        server.run(&name("DROP DATABASE @ (FORCE)")).await;
        let create = "CREATE DATABASE @ TEMPLATE template0 LOCALE 'C'";
        server.run(&name(create)).await;
        bed.both(&name(TABLES)).await;
        let (publisher, subscriber) = bed.sessions().await;
        let wanted = "CREATE ROLE @_gateway NOINHERIT IN ROLE @_staff;
            INSERT INTO root VALUES (1), (11); INSERT INTO child VALUES (1)";
        publisher.run(&name(wanted)).await;
        let present = "CREATE ROLE @_gateway BYPASSRLS; ALTER ROLE @_gateway SET app.tenant = 1;
            GRANT pg_monitor TO @_staff; GRANT @_staff TO @_guest WITH ADMIN OPTION";
        subscriber.run(&name(present)).await;

        let mut pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
        for command in ["check", "setup"] {
            let said = pipeline.succeed(&[command]).await.stdout;
            assert_has(&said, &["another locale", "LC_COLLATE 'C.UTF-8'"]);
        }
        pipeline.start();
        pipeline.succeed(&["wait"]).await;
        let all = "child high low middle parent root";
        assert_eq!(subscriber.value(ANALYZED).await, all);

        let report = pipeline.exit_with(8, &["cutover", "--check"]).await.stdout;
        assert_has(&report, &["[--accept schema:locale]"]);
        let (_, rest) = report.split_once(" TEMPLATE ").unwrap();
        let (options, _) = rest.split_once(';').unwrap();
        let create = format!("CREATE DATABASE @_new TEMPLATE {options}");
        server.run(&name(&create)).await;
        server.run(&name("DROP DATABASE @_new")).await;
        let remedies = Vec::from_iter(report.split("Run this on the subscriber: ").skip(1));
        assert_eq!(remedies.len(), 6, "{report}");
        for remedy in remedies {
            subscriber.run(remedy.split_once(';').unwrap().0).await;
            assert!(!subscriber.holds(&name(HAS_ACCESS)).await, "{remedy}");
        }

        let forget = "DELETE FROM pg_statistic WHERE starelid = ANY ('{root,child}'::regclass[])";
        subscriber.run(forget).await;
        let command = ["cutover", "--quiet-period=0", "--accept=schema:locale"];
        let report = pipeline.succeed(&command).await.stdout;
        assert_has(&report, &["analyzed  2 tables"]);
        assert_eq!(subscriber.value(ANALYZED).await, all);
        pipeline.await_end().await;
    }
}

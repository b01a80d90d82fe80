//! The rehearsal's account of the clients, the roles that a closed server refuses, and the writes
//! that still reach it.

mod long {
    use walbraid_tests::pooler::read_guide_block;
    use walbraid_tests::session::Session;
    use walbraid_tests::wait::{PATIENCE, eventually, until};

    use crate::ddl::commands::{as_role, assert_has};
    use crate::tutorials::WORK;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::switch::{await_exit, read_privileges};

    const SWITCH: &str = "walbraid cutover --switch --reverse --set cutover.switch_command=true \
        --set cutover.pause_limit=60s";
    const BACK: &str = "walbraid --config walbraid.reverse.toml";
    /// The scrub can mark a table too.
    const MARKS: &str =
        "SELECT array(SELECT DISTINCT table_name FROM walbraid.out_of_sync ORDER BY 1)::text";

    async fn rehearse(reader: &TutorialReader) {
        let old = reader.bed.publisher().await;
        old.run("ALTER SYSTEM SET TimeZone = 'Asia/Tokyo'").await;
        old.run("SELECT pg_reload_conf(); GRANT analyst TO loader")
            .await;
        old.run("SELECT pg_replication_origin_create('tool')").await;
        old.run("BEGIN; PREPARE TRANSACTION 'payment'").await;
        let new = reader.bed.subscriber().await;
        new.run("ALTER ROLE app PASSWORD NULL; CREATE USER loader PASSWORD 'secret'")
            .await;
        let _loader = Session::open(&as_role(&reader.bed.publisher_url, "loader")).await;
        let worker = reader.open_application(&reader.bed.publisher_url).await;
        worker
            .run("SET application_name = jobs; BEGIN; SELECT pg_advisory_lock(1); LISTEN a")
            .await;
        let refused = reader.type_command(&format!("{SWITCH} --check")).await;
        let refused = refused.expect(8).stdout;
        let zone = reader.localize("ALTER DATABASE shop SET TimeZone = 'Asia/Tokyo'");
        assert_has(
            &refused,
            &[
                "1 session (role \"app\", application \"jobs\", from 127.0.0.1)",
                "a long transaction",
                "an advisory lock",
                "a listener",
                "first: 'payment'",
                "OIDs on the subscriber: public.citext, public.state.",
                "\"app\" has a password only on the publisher",
                "logins are untested: loader",
                "set max_slot_wal_keep_size",
                "\"postgres\" can still write",
                "writer:loader]",
                "writer:tool]",
                &zone,
            ],
        );
        assert!(!refused.contains("SCRAM-SHA"), "{refused}");
        old.run("ROLLBACK PREPARED 'payment'").await;
        old.run("REVOKE analyst FROM loader").await;
        old.run("SELECT pg_replication_origin_drop('tool')").await;
        new.run(&zone).await;
        reader
            .type_command(&read_guide_block("pg_authid"))
            .await
            .expect(0);
    }

    async fn write_to_the_closed_server(reader: &TutorialReader) {
        let run = async |command: &str| reader.type_command(&format!("{BACK} {command}")).await;
        let old = reader.bed.publisher().await;
        old.run("SET default_transaction_read_only = off").await;
        old.run(r#"INSERT INTO "a: ""b"", c" VALUES (1); TRUNCATE notes"#)
            .await;
        // From here on, the watch also decodes the reverse stream's own transactions.
        old.run("SELECT pg_replication_origin_create('tool')").await;
        old.run("SELECT pg_replication_origin_session_setup('tool')")
            .await;
        old.run("TRUNCATE visits").await;
        old.run("SELECT pg_replication_origin_session_reset()")
            .await;
        eventually("the tables are marked", async || {
            old.value(MARKS).await == r#"{"a: \"b\", c",notes,visits}"#
        })
        .await;
        let servers = reader.localize("publisher db2.example/shop, subscriber db1.example/shop");
        assert_has(
            &run("status").await.stdout,
            &["is not healthy", "public.visits", &servers],
        );

        // Neither a copy, a repair nor a replicated row is such a write.
        run("resync --yes public.visits").await.expect(0);
        run("wait").await.expect(0);
        run("verify --repair --yes").await.expect(0);
        reader
            .open_application(&reader.bed.subscriber_url)
            .await
            .run(WORK)
            .await;
        run("cutover --check").await.expect(0);

        let new = reader.bed.subscriber().await;
        new.run("CREATE PUBLICATION native FOR TABLE notes").await;
        old.run(&format!(
            "CREATE SUBSCRIPTION native CONNECTION '{}' PUBLICATION native",
            reader.bed.subscriber_url
        ))
        .await;
        let privilege = "EXECUTE ON FUNCTION pg_logical_slot_peek_changes";
        old.run(&format!("REVOKE {privilege} FROM PUBLIC")).await;
        let refused = run("cutover --check").await.expect(8).stdout;
        assert_has(&refused, &["mark:public.notes]", "late-writes:watch]"]);
        old.run(&format!("GRANT {privilege} TO PUBLIC")).await;
        old.run("DROP SUBSCRIPTION native").await;

        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
        until("the slot is dropped", PATIENCE, async || {
            old.try_rows(drop).await.ok()
        })
        .await;
        let refused = run("cutover --check --no-verify").await.expect(8).stdout;
        assert_has(&refused, &["was lost", "mark:public.orders]"]);
        let compared = run("cutover --check").await.expect(0).stdout;
        assert_has(&compared, &["cleared   public.notes", "2 tables more"]);
        assert_eq!(old.value(MARKS).await, "{}");
    }

    #[tokio::test]
    async fn the_old_server_refuses_writers_and_a_write_that_arrives_is_marked() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        let url = reader.bed.publisher_url.clone();
        let site = reader.localize(
            r#"CREATE USER analyst PASSWORD 'secret';
            CREATE USER loader NOINHERIT PASSWORD 'secret' IN ROLE pg_write_all_data;
            ALTER USER loader INHERIT; GRANT CONNECT ON DATABASE shop TO loader WITH GRANT OPTION;
            SET ROLE app; CREATE TABLE "a: ""b"", c" (id int PRIMARY KEY);
            CREATE TABLE notes (id int PRIMARY KEY);
            CREATE FUNCTION read_secret(name) RETURNS text LANGUAGE sql SECURITY DEFINER
                AS 'SELECT passwd FROM pg_shadow WHERE usename = $1';
            CREATE FUNCTION note() RETURNS void LANGUAGE sql AS 'INSERT INTO notes VALUES (1)';
            CREATE FUNCTION log_in() RETURNS void LANGUAGE sql SECURITY DEFINER
                AS 'SELECT note() FROM pg_shadow';
            REVOKE ALL ON FUNCTION log_in FROM PUBLIC; GRANT ALL ON FUNCTION log_in TO reviewer"#,
        );
        let old = reader.bed.publisher().await;
        old.run("CREATE USER reviewer PASSWORD 'secret'").await;
        let copy = "SELECT format('CREATE USER reviewer PASSWORD %L', rolpassword)
            FROM pg_authid WHERE rolname = 'reviewer'";
        let copy = old.value(copy).await;
        reader.bed.run_on_subscriber(&copy).await;
        old.run(&site).await;
        drop(old);
        reader.follow_until("walbraid wait").await;
        // The setup would have refused a role that can read the capture's key.
        let reading = "GRANT pg_read_all_data TO analyst";
        reader.bed.run_on_publisher(reading).await;
        let privileges = read_privileges(&reader.bed.publisher().await).await;
        rehearse(&reader).await;

        let file = std::fs::read_to_string(reader.locate("walbraid.toml")).unwrap();
        let own_url = file
            .split('"')
            .find(|text| text.contains("password="))
            .unwrap();
        let switch = format!("WALBRAID_PUBLISHER_URL='{own_url}' {SWITCH}");
        let switched = reader.type_command(&switch).await.expect(0).stdout;
        assert_has(&switched, &["set WALBRAID_SUBSCRIBER_URL"]);
        let path = reader.locate("walbraid.reverse.toml");
        let written = std::fs::read_to_string(&path).unwrap();
        let password = own_url.rsplit_once('?').unwrap().1;
        assert!(!written.contains(&password["password=".len()..]));
        std::fs::write(
            path,
            written.replace("dbname=", &format!("{password} dbname=")),
        )
        .unwrap();
        let verdict = "complete. (publisher db1.example/shop, subscriber db2.example/shop)";
        assert_has(&switched, &[&reader.localize(verdict)]);
        assert!(!switched.contains("untested"), "{switched}");
        await_exit(&mut reader).await;
        for role in ["app", "loader", "reviewer", "analyst"] {
            let login = Session::try_open(&as_role(&url, role)).await;
            assert_eq!(login.is_ok(), role == "analyst", "{role}");
        }
        reader.start(&format!("{BACK} run"));
        reader.background.as_mut().unwrap().expect_in_log("");
        write_to_the_closed_server(&reader).await;

        reader.background.take().unwrap().terminate().await;
        reader
            .type_command(&format!("{BACK} teardown --yes"))
            .await
            .expect(0);
        let old = reader.bed.publisher().await;
        assert_eq!(read_privileges(&old).await, privileges);
        old.assert_value("SELECT count(*) FROM pg_replication_slots", "0")
            .await;
    }
}

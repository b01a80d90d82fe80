//! A switch closes the old database, and the way back and the clean-up open it again.

mod long {
    use tokio_postgres::error::SqlState;
    use walbraid_tests::managed::Provider;
    use walbraid_tests::session::Session;

    use crate::ddl::commands::{as_role, assert_has};
    use crate::tutorials::WORK;
    use crate::tutorials::reader::TutorialReader;

    const SWITCH: &str = "walbraid cutover --switch --reverse --set cutover.switch_command=true";
    const BACK: &str = "walbraid --config walbraid.reverse.toml";
    const AS_ADMIN: &str = "psql postgres://admin@db1.example/shop";

    /// Whether a new session of the application can write to the first publisher.
    async fn is_open(reader: &TutorialReader) -> bool {
        crate::tutorials::switch::is_open(&reader.bed.publisher_url).await
    }

    async fn assert_ended(session: &Session) {
        assert!(session.try_rows("SELECT").await.is_err());
    }

    /// Each obstacle names its remedy. The superuser's session stays, and must be accepted.
    async fn rehearse(reader: &TutorialReader, superuser: &Session) {
        let new = reader.bed.subscriber().await;
        let name = &reader.bed.name;
        let exempt = "ALTER ROLE app SET default_transaction_read_only = off";
        superuser.run(exempt).await;
        let read_only = format!("ALTER DATABASE {name} SET default_transaction_read_only = on");
        new.run(&read_only).await;
        let lock_out = "ALTER ROLE app NOLOGIN;
            ALTER ROLE app SET default_transaction_read_only = on";
        new.run(lock_out).await;
        superuser.run("ALTER ROLE app SET work_mem = '9MB'").await;
        let check = format!("{SWITCH} --check");
        let refused = reader.type_command(&check).await.expect(8).stdout;
        let reset = "ALTER ROLE \"app\" RESET default_transaction_read_only";
        assert_has(
            &refused,
            &[reset, "--accept writer:postgres", "--accept read-only"],
        );
        assert_has(&refused, &["login:app", "read-only:app", "work_mem"]);
        superuser.run(reset).await;
        new.run(reset).await;
        new.run(&read_only.replace("= on", "TO DEFAULT")).await;

        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run("CREATE TABLE outside (id int)").await;
        let exclude = format!("{check} --set consumer.exclude_tables=outside");
        let partial = reader.type_command(&exclude).await.expect(8).stdout;
        let said = ["does not replicate public.outside", "login:app"];
        assert_has(&partial, &said);
        assert!(!partial.contains("read-only:app"), "{partial}");
        new.run("ALTER ROLE app LOGIN").await;
        application.run("DROP TABLE outside").await;
    }

    /// Closes the database as a switch does, with init's function.
    async fn close(reader: &TutorialReader) {
        let call = format!(
            "{AS_ADMIN} -c \"SELECT walbraid_gate.run_step(step, 'shop')
             FROM unnest(ARRAY['close', 'refuse writers']) step\""
        );
        reader.type_command(&call).await.expect(0);
        assert!(!is_open(reader).await);
    }

    #[tokio::test]
    async fn a_switch_closes_the_publisher_until_a_promotion_or_the_clean_up() {
        let mut reader = TutorialReader::open("migration.md", Some(Provider::CloudSql)).await;
        let (old, name) = (reader.bed.publisher_url.clone(), reader.bed.name.clone());
        reader.adapt(
            "@db1.example/shop",
            "@db1.example/shop?target_session_attrs=read-write",
        );
        reader.follow_until("walbraid wait").await;
        // The function reaches a server that has the capture already, as after an upgrade.
        let superuser = reader.bed.publisher().await;
        let prepare =
            format!("DROP SCHEMA walbraid_gate CASCADE; COMMENT ON DATABASE {name} IS 'ours'");
        superuser.run(&prepare).await;
        let script = format!("walbraid init --print-sql publisher | {AS_ADMIN}");
        reader.type_command(&script).await.expect(0);
        let application = reader.open_application(&old).await;
        let call = "SELECT walbraid_gate.run_step('close', 'x')";
        let refusal = application.try_rows(call).await.unwrap_err();
        assert_eq!(refusal.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
        rehearse(&reader, &superuser).await;
        assert!(is_open(&reader).await);

        let switch = format!("{SWITCH} --accept writer:postgres");
        reader.type_command(&switch).await.expect(0);
        let mut first = reader.background.take().unwrap();
        assert_eq!(first.expect_in_log("").end().await, 0);
        assert_ended(&application).await;
        assert!(!is_open(&reader).await);

        reader.start(&format!("{BACK} run"));
        let moved = reader.open_application(&reader.bed.subscriber_url).await;
        moved.run(WORK).await;
        moved.run("ALTER TABLE orders ADD note text").await;
        let wait = format!("{BACK} wait --timeout 100");
        reader.type_command(&wait).await.expect(0);
        reader.assert_equal().await;
        let doctor = reader.type_command("walbraid doctor").await.stdout;
        assert_has(&doctor, &["closed the database to writes"]);
        let kept = reader.type_command("walbraid teardown").await.expect(0);
        assert_has(&kept.stdout, &["kept the publisher closed"]);
        assert!(!is_open(&reader).await);

        reader.background.take().unwrap().terminate().await;
        let read_only = Session::open(&as_role(&old, "admin")).await;
        let promote = format!("{BACK} promote --force");
        let promoted = reader.type_command(&promote).await.expect(0);
        let note = "SET default_transaction_read_only = off;";
        assert_has(&promoted.stdout, &["opened    the subscriber", note]);
        assert_ended(&read_only).await;
        assert!(is_open(&reader).await);

        let undo = format!("walbraid init --print-sql publisher --undo | {AS_ADMIN}");
        let teardown = format!("{BACK} teardown --yes");
        for (command, said) in [
            (teardown.as_str(), "reopened the subscriber"),
            ("walbraid teardown", "reopened the publisher"),
            (undo.as_str(), ""),
        ] {
            close(&reader).await;
            let outcome = reader.type_command(command).await.expect(0);
            assert_has(&outcome.stdout, &[said]);
            assert!(is_open(&reader).await);
        }
        let is_as_before = "
            SELECT shobj_description(oid, 'pg_database') = 'ours'
                AND to_regnamespace('walbraid_gate') IS NULL AND to_regrole('walbraid') IS NULL
            FROM pg_database WHERE datname = current_database()";
        superuser.assert_true(is_as_before).await;
    }
}

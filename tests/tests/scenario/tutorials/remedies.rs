//! The options of `init --goal`, and commands that work as walbraid prints them.

use walbraid_tests::process::run;

use crate::ddl::commands::assert_has;

#[tokio::test]
async fn init_refuses_goals_that_contradict_its_options_and_writes_no_password_into_a_script() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("walbraid.toml");
    let init = async |line: &str| run(&file, &Vec::from_iter(line.split(' '))).await;
    for (line, cause) in [
        ("init --goal replica", "needs --owner"),
        (
            "init --goal migration --no-ddl",
            "a migration needs --owner",
        ),
        (
            "init --goal replica --no-ddl --role PUBLIC",
            "PUBLIC is not",
        ),
        ("init --goal export --subscriber host=a", "no subscriber"),
        ("init --goal export --set kafka.topc=a", "kafka.topic"),
    ] {
        assert_has(&init(line).await.stops(2), &[cause]);
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
    let line = "init --goal replica,export --no-ddl --no-sequences --set export.format=json \
                --publisher postgres://me:s3cret@a/b";
    let said = init(line).await.expect(0);
    let text = std::fs::read_to_string(&file).unwrap();
    assert_has(
        &text,
        &[
            "format = \"json\"",
            "[ddl]\nmode = \"off\"",
            "[sequences]\nmode = \"off\"",
            "app?password=",
        ],
    );
    let script = std::fs::read_to_string(file.with_extension("publisher.sql")).unwrap();
    assert_has(&script, &["SCRAM-SHA-256$"]);
    assert!(!(script + &said.stdout + &said.stderr).contains("s3cret"));
}

mod long {
    use walbraid_tests::managed::Provider;

    use crate::ddl::commands::assert_has;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::{WORK, await_exit, upgrade};

    const SERVERS: &str = "--kafka kafka.example:9092 --registry http://registry.example:8081 \
        --stream shop --publisher postgres://walbraid@db1.example/shop \
        --subscriber postgres://walbraid@db2.example/shop";

    /// The commands between backticks in the HINT of an error.
    fn list_commands(error: &str) -> Vec<&str> {
        let (_, hint) = error.split_once("HINT:").unwrap();
        hint.split('`').skip(1).step_by(2).collect()
    }

    #[tokio::test]
    async fn the_hint_for_the_capture_works_with_any_options_and_file() {
        let reader = TutorialReader::open("replica.md", None).await;
        let prepare = format!(
            "walbraid --config 'my file.toml' init --goal replica,export --no-ddl --owner app \
             --role reporting {SERVERS}
             psql postgres://admin@db1.example/shop -f 'my file.publisher.sql'
             psql postgres://admin@db2.example/shop -f 'my file.subscriber.sql'
             sed -i '/^mode = .off.$/d' 'my file.toml'"
        );
        reader.type_command(&prepare).await.expect(0);
        let publisher = reader.bed.publisher().await;
        publisher
            .run("CREATE ROLE reporting; GRANT SELECT ON orders TO reporting")
            .await;
        let setup = "walbraid --config 'my file.toml' setup --create-schema=all";
        let refused = reader.type_command(setup).await.stops(12);
        let commands = list_commands(&refused).join("\n");
        let database = "psql() { command psql \"$@\" postgres://admin@db1.example/shop; }";
        let typed = format!("{database}\n{commands}");
        reader.type_command(&typed).await.expect(0);
        reader.type_command(setup).await.expect(0);

        publisher.run("REVOKE pg_read_all_data FROM walbraid").await;
        let check = reader
            .type_command("walbraid --config 'my file.toml' check --verbose")
            .await;
        assert_eq!(
            check
                .stdout
                .matches("cannot copy table public.orders")
                .count(),
            1
        );
        let fixes = check
            .stdout
            .lines()
            .filter(|line| line.trim_start().starts_with("GRANT "));
        publisher.run(&String::from_iter(fixes)).await;
        reader
            .type_command("walbraid --config 'my file.toml' check")
            .await
            .expect(0);
    }

    #[tokio::test]
    async fn cutover_names_the_memberships_and_settings_of_the_applications_roles() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        let roles = format!(
            "CREATE ROLE readers; CREATE USER web IN ROLE readers;
             CREATE USER batch IN ROLE readers;
             ALTER ROLE web BYPASSRLS; ALTER ROLE web SET app.key = 'hidden';
             GRANT SELECT ON orders TO readers; ALTER ROLE web SET search_path = public;
             REVOKE CONNECT, TEMPORARY ON DATABASE {} FROM PUBLIC",
            reader.bed.name
        );
        reader.bed.run_on_publisher(&roles).await;
        reader.adapt(
            "--owner app",
            "--owner app --role web --role readers --no-reverse",
        );
        reader.follow_until("walbraid wait").await;
        let check = "walbraid cutover --check";
        let report = reader.type_command(check).await.expect(8).stdout;
        assert_has(
            &report,
            &["only on the publisher: batch", "every role may connect"],
        );
        let remedies = report.split("Run this on the subscriber: ").skip(1);
        let remedies = Vec::from_iter(remedies.map(|rest| rest.split_once(';').unwrap().0));
        assert!(
            remedies.len() == 4 && !report.contains("hidden"),
            "{report}"
        );
        let remedies = remedies
            .join(";")
            .replace("(its value in pg_db_role_setting)", "'hidden'");
        reader.bed.run_on_subscriber(&remedies).await;
        reader.type_command(check).await.expect(0);
        reader.background.take().unwrap().terminate().await;
    }

    #[tokio::test]
    async fn a_migration_with_a_superusers_objects_goes_back_and_is_undone() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        let old = reader.bed.publisher().await;
        let objects = "ALTER SCHEMA public OWNER TO postgres; GRANT ALL ON SCHEMA public TO app;
            CREATE SCHEMA ext; GRANT USAGE ON SCHEMA ext TO PUBLIC;
            ALTER DEFAULT PRIVILEGES IN SCHEMA ext GRANT SELECT ON TABLES TO app;
            CREATE FUNCTION ext.one() RETURNS int SECURITY DEFINER RETURN 1;
            CREATE TABLE kept (id int PRIMARY KEY)";
        old.run(objects).await;
        reader.follow_until("walbraid wait").await;
        let rehearsal = "walbraid cutover --check --reverse";
        let report = reader.type_command(rehearsal).await.expect(8).stdout;
        assert_has(&report, &["does not own table public.kept", "OWNER TO"]);
        old.run("ALTER TABLE kept OWNER TO app").await;
        reader.follow_cutover().await;
        await_exit(&mut reader).await;

        reader.follow_until("reverse.toml wait").await;
        let status = "walbraid --config walbraid.reverse.toml status --strict";
        reader.type_command(status).await.expect(0);
        let report = reader.follow_cutover().await.stdout;
        assert_has(&report, &["not compared: the owner postgres", "schema ext"]);

        let warning = reader.follow_until("undo.db2").await.stderr;
        assert_has(&warning, &["owner of schema ext", "REASSIGN OWNED"]);
        let new = reader.bed.subscriber().await;
        new.run("REASSIGN OWNED BY walbraid TO admin").await;
        let undo = "walbraid init --print-sql subscriber --undo |
            psql postgres://admin@db2.example/shop";
        reader.type_command(undo).await.expect(0);
        assert!(new.holds("SELECT to_regrole('walbraid') IS NULL").await);
    }

    #[tokio::test]
    async fn a_goal_refuses_a_publication_that_would_miss_later_tables() {
        let mut reader = TutorialReader::open("events.md", Some(Provider::CloudSql)).await;
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application
            .run("CREATE SCHEMA other; CREATE TABLE other.t (id int PRIMARY KEY)")
            .await;
        reader.adapt("--goal export", "--goal export --schema public");
        reader.follow_until("walbraid init").await;
        let script = "psql postgres://admin@db1.example/shop -f walbraid.publisher.sql";
        let refused = reader.type_command(script).await.expect(3).stderr;
        assert_has(&refused, &["would miss later ones", "other"]);
        let is_unchanged = "SELECT to_regrole('walbraid') IS NULL";
        assert!(reader.bed.publisher().await.holds(is_unchanged).await);
    }

    /// Supabase's administrator often owns the application, and cannot grant its own role.
    #[tokio::test]
    async fn the_administrator_can_be_the_owner_and_walbraids_role() {
        let mut reader = TutorialReader::open("replica.md", Some(Provider::Supabase)).await;
        let publisher = reader.bed.publisher().await;
        publisher.run("REASSIGN OWNED BY app TO admin").await;
        reader.adapt("--owner app", "--owner admin");
        reader.adapt("walbraid@db2", "admin@db2");
        reader.follow_until("walbraid wait").await;
        reader.background.as_mut().unwrap().expect_in_log("origin");
        let url = crate::ddl::commands::as_role(&reader.bed.publisher_url, "admin");
        let application = walbraid_tests::session::Session::open(&url).await;
        application.run(&upgrade(1)).await;
        application.run(WORK).await;
        reader.bed.run_on_subscriber("DELETE FROM visits").await;
        let repair = "walbraid wait && walbraid verify --repair --yes";
        reader.background.as_mut().unwrap().expect_in_log("visits");
        reader.type_command(repair).await.expect(0);
        reader.assert_equal().await;
        let has_default = "SELECT EXISTS (SELECT FROM pg_db_role_setting WHERE setrole <> 0)";
        assert!(!reader.bed.subscriber().await.holds(has_default).await);
        reader.background.take().unwrap().terminate().await;
    }
}

//! Builds, extends and removes a stream without `init`, as the guides describe.

use super::inventory::RecipeName;

const PRIVILEGES: &str = "docs/reference/privileges.md";

pub(super) const RECIPES: &[RecipeName] = &[
    ("docs/guides/manual-migrations.md", "REPLICA IDENTITY FULL"),
    (PRIVILEGES, "LOGIN REPLICATION"),
    ("docs/guides/copy-and-resync.md", "--no-owner"),
    (PRIVILEGES, "GRANT EXECUTE ON FUNCTION"),
    (PRIVILEGES, "SET session_replication_role = replica"),
    (PRIVILEGES, "ON walbraid.lanes"),
    (PRIVILEGES, "GRANT shop_owner"),
    (PRIVILEGES, "-- on the subscriber"),
    ("docs/guides/outbox.md", "CREATE TABLE outbox"),
    ("docs/guides/outbox.md", "pg_logical_emit_message"),
    ("docs/guides/manual-migrations.md", "schema apply"),
    ("docs/guides/copy-and-resync.md", "ALTER ROUTINE"),
    ("docs/guides/fan-out.md", "reports.toml"),
    ("docs/guides/schema-changes.md", "--print-capture"),
    ("docs/operations/backups.md", "app.dump"),
    ("docs/guides/copy-and-resync.md", "rows.dump"),
];

mod long {
    use walbraid_tests::application::Application;
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::session::Session;

    use super::RECIPES;
    use crate::backups::{bed_for, create_database};
    use crate::ddl::commands::as_role;
    use crate::recipes::runner::RecipeRunner;

    async fn publish(runner: &RecipeRunner, bed: &Bed) {
        for table in ["shop.ledger_audit", "shop.ledger_totals"] {
            let identify = runner.read("REPLICA IDENTITY FULL", &[("visits", table)]);
            runner.run_sql(&bed.publisher_url, &identify).await;
        }
        let grant = runner.read("LOGIN REPLICATION", &[]);
        runner.run_sql(&bed.publisher_url, &grant).await;
        let publish = format!(
            "CREATE PUBLICATION {PUBLICATION} FOR TABLE
             shop.ledger_accounts, shop.ledger_entries, shop.ledger_audit, shop.ledger_totals"
        );
        bed.run_on_publisher(&publish).await;
    }

    async fn copy(runner: &RecipeRunner, bed: &Bed, words: &str) {
        let urls = [
            ("postgres://me@publisher.example/shop", r#""$FROM""#),
            ("postgres://me@subscriber.example/shop", r#""$TO""#),
        ];
        let variables = [("FROM", &*bed.publisher_url), ("TO", &*bed.subscriber_url)];
        runner
            .run_shell(&runner.read(words, &urls), &variables)
            .await;
    }

    async fn grant(runner: &RecipeRunner, bed: &Bed) {
        let database = format!("DATABASE {}", bed.name);
        for words in [
            "GRANT EXECUTE ON FUNCTION",
            "SET session_replication_role = replica",
            "ON walbraid.lanes",
            "GRANT shop_owner",
        ] {
            let sql = runner.read(words, &[("DATABASE shop", &database)]);
            runner.run_sql(&bed.subscriber_url, &sql).await;
        }
        let sequences = runner.read("-- on the subscriber", &[]);
        let urls = [&bed.publisher_url, &bed.subscriber_url];
        for (url, line) in urls.into_iter().zip(sequences.lines()) {
            runner.run_sql(url, line).await;
        }
    }

    async fn add_outbox(runner: &RecipeRunner, bed: &Bed) {
        let create = runner.read("CREATE TABLE outbox", &[]);
        let emit = runner.read("pg_logical_emit_message", &[]);
        let sql = format!("{create}\nALTER PUBLICATION {PUBLICATION} ADD TABLE outbox;\n{emit}");
        runner.run_sql(&bed.publisher_url, &sql).await;
        let answers = [("diff ", "diff || test $? = 7"), ("apply ", "apply --yes")];
        runner
            .run_shell(&runner.read("schema apply", &answers), &[])
            .await;

        bed.run_on_subscriber("CREATE FUNCTION one() RETURNS int RETURN 1")
            .await;
        let restore = runner.read("ALTER ROUTINE", &[("…", "one")]);
        runner.run_sql(&bed.subscriber_url, &restore).await;
    }

    /// A repair keeps the values of a column that only the subscriber has.
    async fn repair(bed: &Bed, pipeline: &Pipeline) {
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        pipeline.catch_up().await;
        let subscriber = bed.subscriber().await;
        let damage = "ALTER TABLE shop.ledger_entries ADD note text";
        subscriber.run(damage).await;
        let damage = "SET session_replication_role = replica;
                      UPDATE shop.ledger_entries SET note = 'ours', account = 2 WHERE id = 1";
        subscriber.run(damage).await;
        let repair = ["verify", "--repair", "--yes"];
        pipeline.succeed(&repair).await;
        let select = "SELECT (account, note) FROM shop.ledger_entries WHERE id = 1";
        assert_eq!(subscriber.value(select).await, "(1,ours)");
    }

    async fn fan_out(runner: &RecipeRunner, bed: &Bed) {
        let url = create_database(&bed.subscriber_url, "reports", "").await;
        let (mut config, file) = (bed.config(), runner.locate("reports.toml"));
        config
            .text("kafka", "group.id", &format!("{}.reports", bed.topic.name))
            .text("subscriber", "url", &url)
            .text("snapshot", "mode", "initial")
            .write(&file);
        let recipe = runner.read("reports.toml", &[]);
        let (setup, consume) = recipe.split_once('\n').unwrap();
        runner.run_shell(setup, &[]).await;
        assert_eq!(consume, "walbraid consume --config reports.toml");
        let consumer = Process::start(&file, &["consume"]);
        run(&file, &["wait", "--timeout", "100"]).await.expect(0);
        consumer.terminate().await;
        run(&file, &["teardown", "--yes"]).await.expect(0);
    }

    async fn capture_and_back_up(runner: &RecipeRunner, bed: &Bed) {
        let mut config = bed.config();
        config.text("ddl", "mode", "replicate");
        config.write(&runner.locate("ddl.toml"));
        let capture = runner.read(
            "--print-capture",
            &[("walbraid setup", "walbraid --config ddl.toml setup")],
        );
        let variables = [("PUBLISHER_AS_ADMINISTRATOR", &*bed.publisher_url)];
        runner.run_shell(&capture, &variables).await;

        let copy = create_database(&bed.publisher_url, "restored", "").await;
        let variables = [("DATABASE", &*bed.publisher_url), ("NEW_DATABASE", &*copy)];
        runner
            .run_shell(&runner.read("app.dump", &[]), &variables)
            .await;
    }

    /// The subscriber's sequence and the states of its triggers are its own.
    async fn copy_into_existing_tables(runner: &RecipeRunner, bed: &Bed, subscriber: &Session) {
        subscriber
            .run(
                "TRUNCATE shop.ledger_accounts, shop.ledger_audit, shop.ledger_totals CASCADE;
                 SELECT setval('shop.ledger_entries_id_seq', 1000000);
                 CREATE TRIGGER idle BEFORE UPDATE ON shop.ledger_entries
                     FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
                 ALTER TABLE shop.ledger_entries DISABLE TRIGGER idle",
            )
            .await;
        copy(runner, bed, "rows.dump").await;
        let is_kept = "SELECT last_value = 1000000 AND tgenabled = 'D'
                       FROM shop.ledger_entries_id_seq, pg_trigger WHERE tgname = 'idle'";
        subscriber.assert_true(is_kept).await;
    }

    async fn tear_down(bed: &Bed, pipeline: &mut Pipeline) {
        pipeline.terminate().await;
        bed.publisher().await.until_free(&bed.name).await;
        pipeline.succeed(&["teardown", "--yes"]).await;
    }

    #[tokio::test]
    async fn a_stream_is_built_by_hand_beside_the_application() {
        let programs = Client::find("pg_dump").await;
        let bed = bed_for(&programs).await.bare();
        let runner = RecipeRunner::new(programs, RECIPES);
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE USER shop_owner PASSWORD 'secret'").await;
        let create = "CREATE SCHEMA shop AUTHORIZATION shop_owner";
        publisher
            .run(&format!("DROP PUBLICATION {PUBLICATION}; {create}"))
            .await;
        subscriber.run("CREATE SCHEMA neighbor").await;
        let owner = as_role(&bed.publisher_url, "shop_owner");
        let mut application = Application::launch(&owner, "shop").await;
        let mut neighbor = Application::launch(&bed.subscriber_url, "neighbor").await;
        bed.config().write(&runner.locate("walbraid.toml"));
        let mut pipeline = bed.not_set_up(&bed.config());

        publish(&runner, &bed).await;
        copy(&runner, &bed, "--no-owner").await;
        grant(&runner, &bed).await;
        pipeline.start();
        pipeline.consumer().expect_in_log("outbox");
        pipeline.consumer().expect_in_log("unverified");
        pipeline.catch_up().await;
        pipeline.succeed(&["verify"]).await;
        add_outbox(&runner, &bed).await;
        repair(&bed, &pipeline).await;
        fan_out(&runner, &bed).await;
        capture_and_back_up(&runner, &bed).await;
        tear_down(&bed, &mut pipeline).await;

        copy_into_existing_tables(&runner, &bed, &subscriber).await;
        pipeline.start();
        pipeline.consumer().expect_in_log("unverified");
        pipeline.succeed(&["verify"]).await;
        tear_down(&bed, &mut pipeline).await;
        tokio::join!(application.stop(), neighbor.stop());
        neighbor.assert_definitions_unchanged().await;
        runner.finish();
    }
}

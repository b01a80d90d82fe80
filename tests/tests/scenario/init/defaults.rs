//! A stream with nothing but three addresses, and the options that turn a protection off.

use std::path::Path;

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::process::{Outcome, Process};
use walbraid_tests::wait::eventually;
use walbraid_tests::workspace::{root, walbraid};

use crate::backups::bed_for;
use crate::ddl::commands::{as_role, assert_has};

/// `@` stands for the bed's name.
const APPLICATION: &str = "
    CREATE ROLE @_app; CREATE ROLE @_reader; CREATE SCHEMA billing AUTHORIZATION @_app;
    GRANT CREATE ON SCHEMA public TO @_app; SET ROLE @_app;
    CREATE TABLE customer (id serial PRIMARY KEY, name text UNIQUE);
    CREATE TABLE billing.invoice (id serial PRIMARY KEY, customer int REFERENCES customer, euros
        int);
    CREATE TABLE visit (customer int);
    CREATE VIEW billing.total AS SELECT count(*) FROM billing.invoice;
    GRANT SELECT ON customer TO @_reader;
    INSERT INTO customer (name) SELECT n FROM generate_series(1, 100) n;
    INSERT INTO billing.invoice (customer, euros) SELECT id, id FROM customer;
    INSERT INTO visit SELECT id FROM customer; RESET ROLE";

const UPGRADE: &str = "SET ROLE @_app;
    ALTER TABLE billing.invoice ALTER euros TYPE bigint USING euros * 100;
    ALTER TABLE billing.invoice RENAME euros TO cents;
    REVOKE SELECT ON customer FROM @_reader; GRANT SELECT ON visit TO @_reader;
    CREATE TABLE billing.note (text text); INSERT INTO billing.note VALUES ('a'), ('b');
    CREATE OR REPLACE VIEW billing.total AS SELECT count(*) FROM billing.invoice WHERE id > 1;
    DELETE FROM billing.note WHERE text = 'a'; DELETE FROM visit WHERE customer < 10; RESET ROLE";

const LEFTOVERS: &str = "
    SELECT count(*) FROM (
        SELECT FROM pg_publication UNION ALL SELECT FROM pg_event_trigger
        UNION ALL SELECT FROM pg_class WHERE relreplident = 'f') t";

/// A shell that has the variables of the manual, and no configuration file.
struct PlainShell<'a> {
    programs: &'a Client,
    publisher: String,
    subscriber: String,
    kafka: &'a str,
}

impl<'a> PlainShell<'a> {
    async fn open(bed: &'a Bed, programs: &'a Client) -> Self {
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("DROP PUBLICATION {PUBLICATION}"))
            .await;
        publisher.run(&APPLICATION.replace('@', &bed.name)).await;
        Self {
            programs,
            publisher: bed.publisher_url.clone(),
            subscriber: bed.subscriber_url.clone(),
            kafka: &bed.topic.kafka,
        }
    }

    async fn run(&self, script: &str) -> Outcome {
        let page = std::fs::read_to_string(root().join("docs/start/getting-started.md")).unwrap();
        let exports = page
            .split_inclusive('\n')
            .filter(|line| line.starts_with("export "));
        let exports = String::from_iter(exports)
            .replace("postgres://admin@db1.example/shop", &self.publisher)
            .replace("postgres://admin@db2.example/shop", &self.subscriber)
            .replace("kafka.example:9092", self.kafka);
        // Other tests' transactions delay the slot.
        let script = format!(
            "unset \"${{!WALBRAID_@}}\"; PATH=$BINARIES:$PATH\n{exports}\
             export WALBRAID_PUBLISHER_SLOT_LOCK_TIMEOUT_MS=100000\n{script}"
        );
        let binaries = walbraid().parent().unwrap().to_str().unwrap();
        self.programs
            .shell(&script, &[("BINARIES", binaries)])
            .await
    }

    fn start(&self) -> Process {
        let settings = [
            format!("--set=publisher.url={}", self.publisher),
            format!("--set=subscriber.url={}", self.subscriber),
            format!("--set=kafka.bootstrap.servers={}", self.kafka),
        ];
        let mut arguments = vec!["run", "--set=producer.stall_warning_ms=30000"];
        arguments.extend(settings.iter().map(String::as_str));
        Process::start(Path::new("/dev/null"), &arguments)
    }
}

#[tokio::test]
async fn three_variables_and_two_commands_make_a_replica_that_follows_an_upgrade() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await.bare();
    let shell = PlainShell::open(&bed, &programs).await;
    shell.run("walbraid check").await.expect(0);
    let report = shell.run("walbraid setup").await.expect(0).stdout;
    let changes = [
        "tables without a key: public.visit",
        "for the whole database",
        "created DDL capture",
        &format!("created role {}_reader", bed.name),
    ];
    assert_has(&report, &changes);
    let process = shell.start();
    let publisher = bed.publisher().await;
    publisher.run(&UPGRADE.replace('@', &bed.name)).await;
    let checks = "walbraid wait; walbraid check; walbraid verify; walbraid status --strict";
    shell.run(checks).await.expect(0);
    let options = "--exclude-schema='walbraid*' --no-publications --schema=public --schema=billing";
    let dump = async |url: &str| {
        let text = programs.dump(url, options).await;
        let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
        // The subscriber's sequences are ahead.
        lines.retain(|line| !line.contains("setval"));
        lines.sort();
        lines
    };
    assert_eq!(
        dump(&bed.publisher_url).await,
        dump(&bed.subscriber_url).await
    );
    let is_ahead = "SELECT nextval('customer_id_seq') > 100";
    assert!(bed.subscriber().await.holds(is_ahead).await);
    process.terminate().await;
    shell.run("walbraid teardown --yes").await.expect(0);
    assert_eq!(publisher.value(LEFTOVERS).await, "0");
}

#[tokio::test]
async fn default_names_take_over_neither_a_slot_nor_a_topic() {
    let programs = Client::find("pg_dump").await;
    let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
    let mut shell = PlainShell::open(&bed, &programs).await;
    shell.run("walbraid setup").await.expect(0);
    shell.subscriber.clone_from(&other.subscriber_url);
    let refusal = shell.run("walbraid setup").await.stderr;
    assert_has(&refusal, &["already exists", "WALBRAID_STREAM"]);
    // A second stream of the same database leaves the first one's publication and capture.
    let second = "export WALBRAID_STREAM=second_$RANDOM; walbraid setup; walbraid teardown --yes";
    shell.run(second).await.expect(0);
    let publications = "SELECT string_agg(pubname, ' ') FROM pg_publication
        WHERE EXISTS (SELECT FROM pg_event_trigger)";
    let publisher = bed.publisher().await;
    assert_eq!(
        publisher.value(publications).await,
        format!("walbraid_{}", bed.name)
    );

    // The subscriber's server has a database of the same name.
    shell.publisher.clone_from(&bed.subscriber_url);
    shell.subscriber.clone_from(&other.publisher_url);
    let refusal = shell.run("walbraid setup").await.stderr;
    assert_has(&refusal, &["records of another stream", "WALBRAID_STREAM"]);
    let is_unpublished = "SELECT count(*) = 0 FROM pg_publication";
    assert!(bed.subscriber().await.holds(is_unpublished).await);
}

#[tokio::test]
async fn a_login_that_may_not_gets_the_sql_for_its_administrator() {
    let programs = Client::find("pg_dump").await;
    let bed = Bed::new().await.bare();
    let mut shell = PlainShell::open(&bed, &programs).await;
    bed.both(&format!("CREATE USER {} PASSWORD 'secret'", bed.name))
        .await;
    shell.publisher = as_role(&bed.publisher_url, &bed.name);
    shell.subscriber = as_role(&bed.subscriber_url, &bed.name);
    for url in [&bed.subscriber_url, &bed.publisher_url] {
        let refusal = shell.run("walbraid setup").await.expect(12).stderr;
        assert_eq!(bed.publisher().await.value(LEFTOVERS).await, "0");
        let command = refusal.rsplit('`').nth(1).unwrap();
        shell
            .run(&format!("{command}; psql {url} -f *.sql"))
            .await
            .expect(0);
    }
    shell.run("walbraid setup").await.expect(0);
    let process = shell.start();
    shell
        .run("walbraid wait; walbraid check; walbraid verify")
        .await
        .expect(0);
    process.terminate().await;
}

#[tokio::test]
async fn an_administrator_who_is_no_superuser_creates_the_owners() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("pg_dump").await);
    let mut shell = PlainShell::open(&bed, &programs).await;
    let (name, subscriber) = (&bed.name, bed.subscriber().await);
    let administrator = format!(
        "CREATE USER {name} CREATEROLE PASSWORD 'secret'; ALTER DATABASE {name} OWNER TO {name};
         ALTER ROLE {name} SET session_replication_role = replica"
    );
    subscriber.run(&administrator).await;
    shell.subscriber = as_role(&bed.subscriber_url, name);
    shell.run("walbraid setup").await.expect(0);
    let owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'invoice'";
    assert_eq!(subscriber.value(owner).await, format!("{name}_app"));
}

#[tokio::test]
async fn teardown_removes_the_publication_that_a_refused_setup_has_left() {
    let (bed, programs) = (Bed::new().await.bare(), Client::find("pg_dump").await);
    let shell = PlainShell::open(&bed, &programs).await;
    bed.run_on_subscriber("CREATE TABLE visit AS SELECT 1 AS customer")
        .await;
    let refusal = shell.run("walbraid setup").await.expect(2).stderr;
    assert_has(&refusal, &["already has rows", "publication remains"]);
    shell.run("walbraid teardown").await.expect(0);
    assert_eq!(bed.publisher().await.value(LEFTOVERS).await, "0");
}

#[tokio::test]
async fn setup_refuses_a_stream_that_could_not_apply_its_first_change() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .await;
    let pipeline = bed.not_set_up(&bed.config());
    for (table, expected) in [
        ("TABLE other ()", "public.t"),
        ("TABLE t (id int PRIMARY KEY)", "\"v\""),
        (
            "UNLOGGED TABLE t (id int PRIMARY KEY, v text)",
            "is unlogged",
        ),
    ] {
        subscriber
            .run(&format!("DROP TABLE IF EXISTS t; CREATE {table}"))
            .await;
        assert_has(&pipeline.fail(26, &["setup"]).await, &[expected]);
        assert!(!bed.topic.exists().await);
    }
    subscriber.run("ALTER TABLE t SET LOGGED").await;
    pipeline.succeed(&["setup"]).await;

    subscriber
        .run(&format!("CREATE PUBLICATION {PUBLICATION} FOR TABLE t"))
        .await;
    let mut back = bed.config();
    back.text("publisher", "url", &bed.subscriber_url)
        .text("subscriber", "url", &bed.publisher_url)
        .text("kafka", "topic", &format!("{}.back", bed.topic.name));
    let refusal = bed.not_set_up(&back).run(&["setup"]).await.stops(2);
    assert_has(&refusal, &["changes would loop", "public.t"]);
}

async fn read_status(pipeline: &Pipeline) -> Value {
    pipeline.succeed(&["status", "--json"]).await.json()
}

async fn list_marks(bed: &Bed) -> String {
    let select = "SELECT coalesce(string_agg(table_name || ' ' || cause, ', ' ORDER BY table_name, \
                  cause), '') FROM walbraid.out_of_sync";
    bed.subscriber().await.value(select).await
}

#[tokio::test]
async fn rows_that_walbraid_has_not_copied_are_unverified_until_they_are_compared() {
    let bed = Bed::bare_with(
        "CREATE TABLE equal (id int PRIMARY KEY); INSERT INTO equal VALUES (1);
         CREATE TABLE large (id int PRIMARY KEY); INSERT INTO large SELECT generate_series(1, 1e5);
         CREATE TABLE changed (id int PRIMARY KEY, v text); INSERT INTO changed VALUES (1, 'a')",
    )
    .await;
    bed.run_on_subscriber("UPDATE changed SET v = 'b'").await;
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 50);
    let mut pipeline = bed.not_set_up(&config);
    pipeline.succeed(&["setup"]).await;
    assert_eq!(
        list_marks(&bed).await,
        "changed unverified, large unverified"
    );
    pipeline.start();
    pipeline.consumer().expect_in_log("out of sync");
    eventually("the scrub has compared the tables", async || {
        list_marks(&bed).await == "changed different, changed unverified"
    })
    .await;
    pipeline.exit_with(4, &["status", "--strict"]).await;
    pipeline.succeed(&["verify", "--repair", "--yes"]).await;
    assert_eq!(list_marks(&bed).await, "");
    pipeline.terminate().await;
}

#[tokio::test]
async fn drift_is_found_without_replicated_ddl() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let mut config = bed.config();
    config.set("ddl", "drift_interval_ms", 200);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("schema_drift");
    bed.run_on_publisher("ALTER TABLE t ENABLE ROW LEVEL SECURITY")
        .await;
    eventually("status names the table", async || {
        let drift = read_status(&pipeline).await["drift"].to_string();
        drift.contains("public.t")
    })
    .await;
    pipeline.exit_with(4, &["status", "--strict"]).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn status_verify_and_promote_say_what_is_left_out() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    let narrow =
        format!("DROP PUBLICATION {PUBLICATION}; CREATE PUBLICATION {PUBLICATION} FOR TABLE t");
    publisher.run(&narrow).await;
    let mut pipeline = bed.pipeline().await;
    publisher
        .run("CREATE SCHEMA billing; CREATE TABLE billing.invoice (id int)")
        .await;
    assert_eq!(
        read_status(&pipeline).await["left_out"],
        json!(["billing.invoice"])
    );
    for command in ["status", "verify"] {
        assert_has(
            &pipeline.succeed(&[command]).await.stdout,
            &["billing.invoice"],
        );
    }
    eventually("the rehearsal names the schema", async || {
        let rehearsal = pipeline
            .run(&["promote", "--check", "--force"])
            .await
            .stdout;
        rehearsal.contains("were not replicated: billing")
    })
    .await;
    pipeline.terminate().await;
}

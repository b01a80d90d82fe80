//! The commands of the guide that collects three databases in one, run from its text.

mod long {
    use tempfile::TempDir;
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::Process;
    use walbraid_tests::workspace::{root, walbraid};

    use crate::backups::bed_for;
    use crate::schema_map::{MappedStream, SharedSubscriber};

    const PAGE: &str = "docs/guides/several-databases.md";
    const SERVICES: [&str; 3] = ["billing", "orders", "users"];
    const TABLES: &str = "CREATE TYPE state AS ENUM ('new');
        CREATE TABLE events (id serial PRIMARY KEY, state state DEFAULT 'new', origin text);
        CREATE VIEW recent AS SELECT id FROM events;
        INSERT INTO events (origin) VALUES (current_database())";

    /// Runs a block with the test's servers. Each service has the name of its bed.
    async fn run_block(block: &str, streams: &[MappedStream], directory: &TempDir) {
        let bed = &streams[0].bed;
        // The third to fifth parts are the user, the server and the database.
        let publisher = Vec::from_iter(bed.publisher_url.split(['@', '/', '?']));
        let subscriber = Vec::from_iter(bed.subscriber_url.split(['@', '/', '?']));
        let servers = &bed.stack.addresses;
        let mut script = block
            .replace("admin@", &format!("{}@", publisher[2]))
            .replace("$service.example", publisher[3])
            .replace("orders.example", publisher[3])
            .replace("analytics.example/analytics", &subscriber[3..5].join("/"))
            .replace("kafka.example:9092", &servers.kafka);
        assert!(!script.contains(".example"), "{script}");
        for (service, stream) in SERVICES.iter().zip(streams) {
            script = script.replace(service, &stream.bed.name);
        }
        // The harness's variables would override keys of the configuration.
        let prologue = r#"unset "${!WALBRAID_@}"; cd "$DIRECTORY"; PATH=$BINARIES:$PATH"#;
        let script = format!("{prologue}; exec </dev/null\n{script}");
        let variables = [
            ("DIRECTORY", directory.path().to_str().unwrap()),
            ("BINARIES", walbraid().parent().unwrap().to_str().unwrap()),
        ];
        let programs = Client::find("pg_dump").await;
        programs.shell(&script, &variables).await.expect(0);
    }

    async fn migrate(stream: &MappedStream, sql: &str) {
        let as_owner = format!("SET ROLE {}_app; {sql}", stream.bed.name);
        stream.bed.run_on_publisher(&as_owner).await;
    }

    async fn add_service(subscriber: &SharedSubscriber) -> MappedStream {
        let mut stream = subscriber.add_stream(&[]).await;
        let name = &stream.bed.name;
        stream.pairs = vec![("public".to_owned(), name.clone())];
        let prepare = format!(
            "DROP PUBLICATION everything; CREATE USER {name}_app;
             GRANT CREATE ON SCHEMA public TO {name}_app"
        );
        stream.bed.run_on_publisher(&prepare).await;
        migrate(&stream, TABLES).await;
        stream
    }

    #[tokio::test]
    async fn three_databases_arrive_in_one_and_one_stream_is_removed() {
        let page = std::fs::read_to_string(root().join(PAGE)).unwrap();
        let blocks = page.split("```sh\n").skip(1);
        let blocks = Vec::from_iter(blocks.map(|rest| rest.split_once("```").unwrap().0));
        let [prepare, start, check, remove] = <[_; 4]>::try_from(blocks).unwrap();
        // The scripts create and drop roles, so they get servers of their own.
        let bed = bed_for(&Client::find("pg_dump").await).await.bare();
        let subscriber = SharedSubscriber::in_bed(bed, TABLES).await;
        let mut streams = Vec::new();
        for _ in SERVICES {
            streams.push(add_service(&subscriber).await);
        }
        let directory = TempDir::new().unwrap();
        run_block(prepare, &streams, &directory).await;

        let mut processes = Vec::new();
        for (service, stream) in SERVICES.iter().zip(&streams) {
            assert!(start.contains(&format!("walbraid --config {service}.toml run &")));
            let config = directory.path().join(format!("{}.toml", stream.bed.name));
            let arguments = ["run", "--set=producer.stall_warning_ms=30000"];
            processes.push(Process::start(&config, &arguments));
        }
        run_block(check, &streams, &directory).await;

        processes.remove(1).terminate().await;
        run_block(remove, &streams, &directory).await;
        let billing = &streams[0].bed.name;
        let analysts = format!("{billing}_analysts");
        let grants = page.split("```sql\n").nth(1).unwrap();
        let grants = grants
            .split_once("```")
            .unwrap()
            .0
            .replace("billing", billing);
        let session = subscriber.bed.subscriber().await;
        session.run(&format!("CREATE ROLE {analysts}")).await;
        session.run(&grants.replace("analysts", &analysts)).await;
        for stream in [&streams[0], &streams[2]] {
            let migration = "ALTER TABLE events ADD note text; INSERT INTO events DEFAULT VALUES;
                CREATE TABLE later (id serial PRIMARY KEY); INSERT INTO later DEFAULT VALUES";
            migrate(stream, migration).await;
        }
        run_block(&check.replace(" orders ", " "), &streams, &directory).await;
        for stream in &streams {
            stream.assert_like_renamed(&[]).await;
        }
        subscriber.assert_decoys_unchanged().await;
        session.run(&format!("SET ROLE {analysts}")).await;
        assert_eq!(session.value(&format!("TABLE {billing}.later")).await, "1");

        for (service, process) in ["billing", "users"].into_iter().zip(processes) {
            process.terminate().await;
            let remove = remove.replace("/orders", &format!("/{service}"));
            let remove = remove.replace("orders.toml", &format!("{service}.toml"));
            run_block(&remove, &streams, &directory).await;
        }
    }
}

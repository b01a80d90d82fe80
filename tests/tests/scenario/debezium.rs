//! The export beside real Debezium: equal events, a switch between the two, and the JDBC sink.
//!
//! The tests of one run share a Kafka Connect worker while they overlap.

mod defaults;
mod difference;
mod flatten;
mod repair;
mod settings;
pub(crate) mod topics;

mod long {
    use std::collections::BTreeMap;
    use std::sync::{Arc, Weak};
    use std::time::Duration;

    use tokio::sync::Mutex;
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::config::Config;
    use walbraid_tests::connect::{ConnectWorker, ConnectorConfig};
    use walbraid_tests::oracle;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::wait::until;

    use super::difference::list_differences;
    use super::topics::EventTopics;

    const DEADLINE: Duration = Duration::from_secs(240);
    const PARTITIONS: &str = "3";
    /// The value of a property that a connector leaves to its default.
    pub(super) const ABSENT: &str = "ABSENT";

    pub(super) async fn share_worker(bed: &Bed) -> Arc<ConnectWorker> {
        static WORKER: Mutex<Weak<ConnectWorker>> = Mutex::const_new(Weak::new());
        let mut shared = WORKER.lock().await;
        if let Some(worker) = shared.upgrade() {
            return worker;
        }
        let worker = Arc::new(ConnectWorker::start(&bed.stack.addresses).await);
        *shared = Arc::downgrade(&worker);
        worker
    }

    /// A stream without a subscriber. Its topic prefix is the bed's name.
    pub(super) fn configure_export(bed: &Bed, format: &str) -> Config {
        let mut config = bed.config();
        config
            .remove_section("subscriber")
            .remove_section("consumer")
            .text("export", "topic_prefix", &bed.name)
            .text("export", "format", format)
            .set("export", "partitions", PARTITIONS);
        config
    }

    async fn start_export(bed: &Bed, config: &Config) -> (Pipeline, Process) {
        let pipeline = bed.set_up(config).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.catch_up().await;
        (pipeline, process)
    }

    /// In `settings`, `PREFIX` stands for the topic prefix.
    fn configure_connector(bed: &Bed, format: &str, settings: &[(&str, &str)]) -> ConnectorConfig {
        let name = format!("dbz_{}", bed.name);
        let mut config = ConnectorConfig::source(bed, &name)
            .with("topic.prefix", &bed.name)
            .with("topic.creation.default.partitions", PARTITIONS);
        config = if format == "json" {
            config.with_json()
        } else {
            config
                .with("schema.name.adjustment.mode", "avro")
                .with("field.name.adjustment.mode", "avro")
        };
        // As the guide says. Debezium accepts only one of its two lists of prefixes.
        let include_list = "message.prefix.include.list";
        if settings.iter().all(|(key, _)| *key != include_list) {
            config = config.with("message.prefix.exclude.list", r"walbraid\..*");
        }
        for (key, value) in settings {
            config = match *value {
                ABSENT => config.without(key),
                _ => config.with(key, &value.replace("PREFIX", &bed.name)),
            };
        }
        config
    }

    /// The bed's stream, with the section `[export]` that `init --from-debezium` writes.
    async fn translate_connector(bed: &Bed, format: &str, connector: &ConnectorConfig) -> Config {
        let folder = tempfile::tempdir().unwrap();
        let source = folder.path().join("connector.json");
        let written = folder.path().join("walbraid.toml");
        std::fs::write(&source, connector.to_request("source")).unwrap();
        let mut command = vec!["init", "--from-debezium", source.to_str().unwrap()];
        // The file does not say which version of Debezium reads it.
        let request = connector.to_request("source");
        if request.contains("ExtractNewRecordState") && !request.contains(".delete.") {
            command.extend(["--set", "export.flatten_deletes=tombstone"]);
        }
        if format == "avro" {
            // The connector leaves its converters to the worker.
            command.extend(["--set", "export.format=avro"]);
        }
        run(&written, &command).await.expect(0);
        let text = std::fs::read_to_string(written).unwrap();
        let mut config = bed.config();
        config
            .remove_section("subscriber")
            .remove_section("consumer");
        let publication = text
            .lines()
            .find_map(|line| line.strip_prefix("publication = "));
        config.set("publisher", "publication", publication.unwrap());
        let section = text.split_once("[export]\n").unwrap().1.lines();
        for (key, value) in section.map_while(|line| line.split_once(" = ")) {
            config.set("export", key, value);
        }
        config
    }

    /// Debezium's source connector with the same topic prefix as the export.
    struct DebeziumSource<'a> {
        bed: &'a Bed,
        worker: Arc<ConnectWorker>,
        /// The name of the connector and of its slot.
        name: String,
    }

    impl<'a> DebeziumSource<'a> {
        /// Returns once the connector has read the existing rows.
        async fn start(bed: &'a Bed, config: &ConnectorConfig) -> Self {
            let name = format!("dbz_{}", bed.name);
            let worker = share_worker(bed).await;
            worker.create_connector(&name, config).await;
            let streams = format!(
                "SELECT count(*) = 1 FROM pg_replication_slots JOIN pg_stat_replication
                 ON pid = active_pid WHERE slot_name = '{name}' AND state = 'streaming'"
            );
            let publisher = bed.publisher().await;
            until("Debezium streams", DEADLINE, async || {
                (worker.is_running(&name).await && publisher.holds(&streams).await).then_some(())
            })
            .await;
            Self { bed, worker, name }
        }

        /// Runs a statement, and waits until Debezium has stored an offset within or after it.
        async fn pass(&self, sql: &str) {
            let publisher = self.bed.publisher().await;
            let before = publisher
                .value("SELECT pg_current_wal_insert_lsn() - '0/0'")
                .await;
            let before = before.parse().ok();
            publisher.run(sql).await;
            until("Debezium catches up", DEADLINE, async || {
                self.worker.is_running(&self.name).await;
                (self.worker.read_offset(&self.name).await["lsn"].as_u64() >= before).then_some(())
            })
            .await;
        }
    }

    /// The tables, the changes with one transaction on each line, and the fewest events they give.
    pub(super) type Workload = (&'static str, &'static str, usize);

    pub(super) const ALL_TYPES: Workload = (
        concat!(
            include_str!("debezium/types.sql"),
            include_str!("debezium/tables.sql"),
            "SELECT fill(0)"
        ),
        include_str!("debezium/changes.sql"),
        120,
    );

    async fn compare(format: &str, theirs: &[(&str, &str)]) {
        compare_workload(ALL_TYPES, format, theirs).await;
    }

    /// Has both programs export the same rows and changes, and compares all their topics.
    ///
    /// `theirs` holds the connector's properties, from which `init` derives the export's settings.
    pub(super) async fn compare_workload(
        (tables, changes, events_min): Workload,
        format: &str,
        theirs: &[(&str, &str)],
    ) {
        let bed = Bed::new().await.bare_stream();
        let publisher = bed.publisher().await;
        publisher.run(tables).await;
        let our_topics = EventTopics::new(&bed, &bed.name);
        let their_topics = EventTopics::new(&bed, &format!("dbz_{}", bed.name));

        let connector = configure_connector(&bed, format, theirs);
        let config = translate_connector(&bed, format, &connector).await;
        // Only the topics are renamed, so that schemas and keys can be equal byte for byte.
        let own = theirs.iter().rfind(|(key, _)| *key == "transforms");
        let chain = own.map_or("route".to_owned(), |(_, list)| format!("{list},route"));
        let connector = connector
            .with("transforms", &chain)
            .with(
                "transforms.route.type",
                "org.apache.kafka.connect.transforms.RegexRouter",
            )
            .with("transforms.route.regex", "(.+)")
            .with("transforms.route.replacement", "dbz_$1");
        let debezium = DebeziumSource::start(&bed, &connector).await;
        let (pipeline, mut process) = start_export(&bed, &config).await;
        process.expect_event("no_replica_identity");

        // A TRUNCATE without an event is a listed difference, which `repair` compares at a sink.
        let has_truncates = theirs.contains(&("skipped.operations", "none")) && own.is_none();
        let (changes, last) = changes.trim_end().rsplit_once('\n').unwrap();
        for line in changes.lines() {
            if has_truncates || !line.trim_start().starts_with("TRUNCATE") {
                publisher.run(line).await;
            }
        }
        debezium.pass(last).await;
        pipeline.catch_up().await;
        process.terminate().await;
        debezium.worker.stop_connector(&debezium.name).await;

        let (ours, theirs) = (our_topics.read().await, their_topics.read().await);
        assert!(
            theirs.len() >= events_min,
            "Debezium wrote only {} events",
            theirs.len()
        );
        let differences = list_differences(ours, theirs);
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    #[tokio::test]
    async fn avro_events_equal_those_of_debezium() {
        compare("avro", &[]).await;
    }

    #[tokio::test]
    async fn json_events_equal_those_of_debezium() {
        compare("json", &[]).await;
    }

    #[tokio::test]
    async fn optional_settings_equal_those_of_debezium() {
        let theirs = [
            ("provide.transaction.metadata", "true"),
            ("skipped.operations", "none"),
            ("tombstones.on.delete", "false"),
            ("decimal.handling.mode", "string"),
            ("include.unknown.datatypes", "true"),
            (
                "column.exclude.list",
                r"public\.by_.*\.note,public\.toasted\.n",
            ),
            ("message.key.columns", "public.keyless:amount,id"),
        ];
        compare("avro", &theirs).await;
    }

    #[tokio::test]
    async fn flattened_rows_equal_those_of_debezium() {
        let theirs = [
            ("transforms", "flatten"),
            (
                "transforms.flatten.type",
                "io.debezium.transforms.ExtractNewRecordState",
            ),
            ("decimal.handling.mode", "double"),
            ("table.exclude.list", "public.keyless"),
        ];
        compare("json", &theirs).await;
    }

    /// Follows "Switch without a gap" in the guide.
    #[tokio::test]
    async fn the_export_continues_the_topics_of_debezium() {
        let bed = Bed::new().await.bare();
        let topics = EventTopics::new(&bed, &bed.name);
        let publisher = bed.publisher().await;
        publisher
            .run("CREATE TABLE counters (id serial PRIMARY KEY, n int4)")
            .await;
        publisher
            .run("INSERT INTO counters (n) SELECT 0 FROM generate_series(1, 12)")
            .await;
        let count = "UPDATE counters SET n = n + 1";
        let debezium = DebeziumSource::start(&bed, &configure_connector(&bed, "avro", &[])).await;
        debezium.pass(count).await;

        let mut config = configure_export(&bed, "avro");
        config
            .text("export", "snapshot", "never")
            .set("export", "partitions", 1);
        bed.set_up(&config).await;
        for _ in 0..3 {
            debezium.pass(count).await;
        }
        debezium.worker.stop_connector(&debezium.name).await;
        publisher.until_free(&debezium.name).await;
        publisher.run(count).await;
        let stored = debezium.worker.read_offset(&debezium.name).await["lsn_commit"].take();
        let start_lsn = publisher
            .value(&format!("SELECT '0/0'::pg_lsn + {stored}"))
            .await;
        let pipeline = bed.not_set_up(config.text("export", "start_lsn", &start_lsn));
        let process = Process::start(&pipeline.config, &["run"]);
        publisher.run(count).await;
        pipeline.catch_up().await;
        process.terminate().await;

        let mut histories = BTreeMap::<_, Vec<_>>::new();
        for event in topics.read().await {
            let count = event.value["after"]["n"].as_i64().unwrap();
            histories
                .entry((event.key, event.partition))
                .or_default()
                .push(count);
        }
        assert_eq!(
            histories.len(),
            12,
            "a key has changed its bytes or its partition"
        );
        for history in histories.values() {
            // Debezium's offset names the commit before its last transaction, which so repeats.
            assert_eq!(history, &[0, 1, 2, 3, 4, 4, 5, 6]);
        }
    }

    async fn apply_with_the_jdbc_sink(format: &str) {
        let bed = Bed::new().await;
        let _topics = EventTopics::new(&bed, &bed.name);
        bed.both(include_str!("debezium/sink.sql")).await;
        let publisher = bed.publisher().await;
        publisher.run("SELECT fill(1, 50)").await;
        let (pipeline, process) = start_export(&bed, &configure_export(&bed, format)).await;
        for sql in [
            "SELECT fill(51, 100)",
            "UPDATE orders SET price = -price, note = NULL WHERE id % 3 = 0",
            "UPDATE orders SET id = id + 1000 WHERE id % 5 = 0",
            "DELETE FROM orders WHERE id % 7 = 0",
            "UPDATE documents SET revision = revision + 1 WHERE revision % 2 = 0",
            "DELETE FROM documents WHERE revision % 9 = 0",
        ] {
            publisher.run(sql).await;
        }
        pipeline.catch_up().await;
        process.terminate().await;

        let mut sink = ConnectorConfig::sink(&bed.subscriber_url, &bed.name);
        if format == "json" {
            sink = sink.with_json();
        }
        let worker = share_worker(&bed).await;
        worker.create_connector(&bed.name, &sink).await;
        await_equal_sink(&bed, &worker).await;
        worker.stop_connector(&bed.name).await;
    }

    /// Waits until the sink that has the bed's name has made the subscriber equal.
    pub(super) async fn await_equal_sink(bed: &Bed, worker: &ConnectWorker) {
        let (publisher, subscriber) = bed.sessions().await;
        let deadline = tokio::time::Instant::now() + DEADLINE / 2;
        until("the sink has applied all events", DEADLINE, async || {
            worker.is_running(&bed.name).await;
            let found = oracle::differences(&publisher, &subscriber, PUBLICATION).await;
            (found.is_empty() || tokio::time::Instant::now() > deadline).then_some(())
        })
        .await;
        bed.assert_equal().await;
    }

    #[tokio::test]
    async fn the_jdbc_sink_builds_an_equal_database_from_avro() {
        apply_with_the_jdbc_sink("avro").await;
    }

    #[tokio::test]
    async fn the_jdbc_sink_builds_an_equal_database_from_json() {
        apply_with_the_jdbc_sink("json").await;
    }
}

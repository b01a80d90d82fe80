//! A `read_committed` reader sees each transaction once and whole, whatever happens to processes.

mod long {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::Bed;
    use walbraid_tests::committed::CommittedReader;
    use walbraid_tests::log::event;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};
    use walbraid_tests::wait::{PATIENCE, moment, until};

    use crate::export::outbox::{OUTBOX, emit, read_outbox, with_outbox};
    use crate::export::{TABLE, alone, events, read_more, start, status, topic, wait};

    fn insert(first: u32, rows: u32, value: &str) -> String {
        let last = first + rows - 1;
        format!("INSERT INTO t SELECT i, {value} FROM generate_series({first}, {last}) i")
    }

    #[tokio::test]
    async fn the_last_heartbeat_is_committed_although_nothing_follows_it() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.terminate().await;
        publisher.run("CREATE TEMP TABLE unpublished ()").await;
        let lsn = publisher.value("SELECT pg_current_wal_insert_lsn()").await;
        publisher.run("CHECKPOINT").await;
        bed.until_confirmed(&lsn).await;
        pipeline.terminate().await;
        bed.write(
            alone(&bed).set("export", "commit_interval_ms", 1_000),
            "walbraid",
        );
        let exporter = start(&pipeline, "export");
        pipeline
            .succeed(&["wait", "--lsn", &lsn, "--timeout", "40"])
            .await;
        exporter.terminate().await;
    }

    /// The publisher's history, as the events that it must give.
    #[derive(Default)]
    struct History {
        rows: Vec<String>,
        /// The number of rows after each transaction.
        boundaries: Vec<usize>,
        next_id: u32,
        /// The numbers of the outbox events of each key.
        outbox: BTreeMap<String, Vec<u64>>,
    }

    impl History {
        /// Runs a random transaction. Some are prepared or rolled back, and some are larger than
        /// the exporter holds in memory.
        async fn write(&mut self, publisher: &Session, gid: &str, random: &mut StdRng) {
            let (rows, width) = match random.random_range(0..100) {
                0 => (150, 30_000),
                1..10 => (60, 1_000),
                _ => (random.random_range(1..5), 1),
            };
            let first = self.next_id + 1;
            self.next_id += rows;
            let (key, number) = (format!("k{}", random.random_range(0..7)), u64::from(first));
            let route = if key.as_str() < "k3" { "a" } else { "b" };
            let event = if random.random_bool(0.3) {
                emit(route, &key, number)
            } else {
                format!(
                    "INSERT INTO outbox VALUES ({number}, '{route}', '{key}', '{number}');
                     DELETE FROM outbox"
                )
            };
            let work = format!(
                "BEGIN; {}; UPDATE counter SET n = n + 1; {event}",
                insert(first, rows, &format!("'a', repeat('x', {width})"))
            );
            let (is_prepared, commits) = (random.random_bool(0.2), random.random_bool(0.85));
            let end = if commits { "COMMIT" } else { "ROLLBACK" };
            if is_prepared {
                publisher
                    .run(&format!("{work}; PREPARE TRANSACTION '{gid}'"))
                    .await;
                moment(Duration::from_millis(random.random_range(0..60))).await;
                publisher.run(&format!("{end} PREPARED '{gid}'")).await;
            } else {
                publisher.run(&format!("{work}; {end}")).await;
            }
            if commits {
                self.rows
                    .extend((first..first + rows).map(|id| format!("c {id} a")));
                self.boundaries.push(self.rows.len());
                self.outbox
                    .entry(format!("{route} {key}"))
                    .or_default()
                    .push(number);
            }
        }
    }

    #[tokio::test]
    async fn under_random_kills_the_events_equal_the_history() {
        let seed = std::env::var("WALBRAID_SEED").map_or(29, |seed| seed.parse().unwrap());
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "{TABLE}; ALTER TABLE t ADD padding text; {OUTBOX}"
            ))
            .await;
        publisher
            .run("CREATE TABLE counter (id int PRIMARY KEY, n int)")
            .await;
        publisher
            .run("INSERT INTO counter VALUES (1, 0); INSERT INTO t VALUES (0, 'a')")
            .await;
        let mut config = with_outbox(alone(&bed), &bed);
        config
            .set("kafka", "partitions", 2)
            .text("lanes", "key", "id");
        config
            .set("publisher", "two_phase", true)
            .set("producer", "record_bytes_max", 40_000);
        config.text("export", "exclude_columns", "public.t.padding");
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start(&pipeline, "export");
        wait(&pipeline).await;

        let mut history = History::default();
        history.rows.push("r 0 a".to_owned());
        history.boundaries.push(1);
        let (gid, mut seen_lengths) = (format!("{} kills", bed.name), Vec::new());
        let kills = soak::count(20, 100);
        for kill in 1..=kills {
            let length = Duration::from_millis(random.random_range(100..1_600));
            let end = tokio::time::Instant::now() + length;
            let (mut writes, kills_producer) =
                (StdRng::from_rng(&mut random), random.random_bool(0.25));
            let writing = async {
                while tokio::time::Instant::now() < end + Duration::from_millis(100) {
                    history.write(&publisher, &gid, &mut writes).await;
                    moment(Duration::from_millis(40)).await;
                }
            };
            let killing = async {
                moment(length).await;
                if kills_producer {
                    pipeline.restart_producer().await;
                    pipeline.producer().expect(&[SLOT_IN_USE, CARRYING]);
                    return exporter;
                }
                exporter.kill().await;
                start(&pipeline, "export")
            };
            exporter = tokio::join!(writing, killing).1;
            if kill % (kills / 10) == 0 {
                // On a busy machine, every kill would come before the exporter has started.
                let has_advanced = async || {
                    let length = events(&bed, "t").await.len();
                    (Some(&length) > seen_lengths.last() || length == history.rows.len())
                        .then_some(length)
                };
                let length = until("the export advances", PATIENCE, has_advanced).await;
                seen_lengths.push(length);
            }
        }
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, history.rows);
        assert_eq!(read_outbox(&bed).await, history.outbox);
        let counts = (1..history.boundaries.len()).map(|n| format!("u 1 {n}"));
        let counts = Vec::from_iter(["r 1 0".to_owned()].into_iter().chain(counts));
        assert_eq!(events(&bed, "counter").await, counts);
        eprintln!(
            "{} transactions; readers saw {seen_lengths:?} rows",
            counts.len() - 1
        );
        assert!(
            seen_lengths
                .iter()
                .all(|length| history.boundaries.contains(length))
        );
        seen_lengths.dedup();
        assert!(
            seen_lengths.len() > 2,
            "the export made no progress between the kills"
        );
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_standby_takes_over_from_an_exporter_that_froze_inside_a_transaction() {
        const ROWS: u32 = 60_000;
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (0, 'a')"))
            .await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        pipeline.start_producer();
        let frozen = start(&pipeline, "export");
        wait(&pipeline).await;
        let standby = start(&pipeline, "export");
        standby.await_event("exporter_standby").await;

        publisher.run(&insert(1, ROWS, "'a'")).await;
        let table = topic(&bed, "t");
        let is_writing = async || (table.written(1).await > 100).then_some(());
        until("the transaction is being written", PATIENCE, is_writing).await;
        frozen.pause();
        publisher.run(&insert(ROWS + 1, 1, "'a'")).await;
        wait(&pipeline).await;
        frozen.resume();
        frozen.await_event("exporter_standby").await;
        publisher.run(&insert(ROWS + 2, 1, "'a'")).await;
        wait(&pipeline).await;
        let expected = (1..=ROWS + 2).map(|id| format!("c {id} a"));
        let expected = Vec::from_iter(["r 0 a".to_owned()].into_iter().chain(expected));
        assert!(events(&bed, "t").await == expected);
        for mut process in [frozen, standby] {
            process.expect_in_log(event("retry_started").with("the export"));
            process.terminate().await;
        }
        pipeline.terminate().await;
    }

    /// Lets a paused process run for a moment, and pauses it again.
    async fn run_briefly(process: &Process) {
        process.resume();
        moment(Duration::from_millis(15)).await;
        process.pause();
    }

    #[tokio::test]
    async fn a_transaction_that_outlasts_the_timeout_and_a_copy_continue_after_a_kill() {
        const ROWS: u32 = 150_000;
        const TIMEOUT_SECONDS: u32 = 20;
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; {}", insert(1, ROWS, "repeat('a', 30)")))
            .await;
        let mut config = alone(&bed);
        config.set("export", "transaction_metadata", true);
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start(&pipeline, "export");
        let is_copying = async || {
            let status = status(&pipeline).await;
            let rows = &status["tables"][0]["copied_rows"];
            (rows.as_u64() > Some(0) || status["state"] == "running").then_some(())
        };
        until("rows are committed", PATIENCE, is_copying).await;
        exporter.kill().await;
        exporter = start(&pipeline, "export");
        exporter.expect_event("retry_started");
        wait(&pipeline).await;

        exporter.terminate().await;
        config.set("export", "transaction_timeout_ms", TIMEOUT_SECONDS * 1_000);
        config.write(&pipeline.config);
        exporter = start(&pipeline, "export");
        exporter
            .expect_event("export_transaction_split")
            .expect_event("retry_started");
        exporter.await_event("export_started").await;
        wait(&pipeline).await;

        // The exporter only runs for moments, so the transaction is slow on any machine.
        let table = topic(&bed, "t");
        let before = table.written(1).await;
        let reader = CommittedReader::open(&table);
        exporter.pause();
        publisher
            .run(&insert(ROWS + 1, ROWS, "repeat('a', 30)"))
            .await;
        let is_writing = async || {
            run_briefly(&exporter).await;
            (table.written(1).await > before + 100).then_some(())
        };
        until("the transaction is being written", PATIENCE, is_writing).await;
        // Long pauses leave most of the transaction unwritten until the split is due, at three
        // quarters of the timeout. Then short ones let the exporter reach it on a busy machine.
        for _ in 0..TIMEOUT_SECONDS * 3 / 4 {
            moment(Duration::from_secs(1)).await;
            run_briefly(&exporter).await;
        }
        let is_split = async || {
            run_briefly(&exporter).await;
            (exporter.count_in_log(event("export_transaction_split")) > 0).then_some(())
        };
        until("the transaction is split", PATIENCE, is_split).await;
        let is_committed = async || {
            run_briefly(&exporter).await;
            (reader.find_stable_offset() > before + 100).then_some(())
        };
        until("a part is committed", PATIENCE, is_committed).await;
        exporter.kill().await;
        exporter = start(&pipeline, "export");
        exporter.expect_event("retry_started");
        wait(&pipeline).await;

        let mut events = read_more(&reader, Vec::new()).await;
        let id = |event: &String| event.split(' ').nth(1).unwrap().parse::<u32>().unwrap();
        events[..ROWS as usize].sort_by_key(id);
        let expected = |id| {
            format!(
                "{} {id} {}",
                if id <= ROWS { 'r' } else { 'c' },
                "a".repeat(30)
            )
        };
        assert!(events == Vec::from_iter((1..=2 * ROWS).map(expected)));
        pipeline.terminate_with(exporter).await;
    }
}

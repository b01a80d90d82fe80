//! The whole product under random migrations, writes, copies and kills.
//!
//! The judges are `pg_dump`, the rows of both databases, and a stock reader of the table topics.
//! `WALBRAID_SEED=n` chooses the steps, and `WALBRAID_DDL_COMMANDS=n` the number of migrations.

mod long {
    use std::cell::Cell;
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::log::event;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::trouble::SLOT_IN_USE;
    use walbraid_tests::wait::{PATIENCE, moment, until};

    use crate::ddl::{replicating, with_lanes};
    use crate::export::reader::FoldingReader;
    use crate::export::{read_marks, set_level, start_marking, status};
    use crate::schema_diff::random::choose;

    const MIGRATIONS: &str = include_str!("whole.sql");
    const ROUND_MIGRATIONS: u64 = 15;
    const TABLES: [&str; 7] = ["t0", "t1", "t2", "t3", "t4", "t5", "parted"];
    const COMMANDS: [&str; 3] = ["produce", "consume", "export"];

    const START: &str = "
        CREATE TYPE mood AS ENUM ('m0');
        CREATE TABLE t0 (id serial PRIMARY KEY, a int); CREATE TABLE t1 (id serial PRIMARY KEY);
        CREATE TABLE parted (id bigserial PRIMARY KEY, a int) PARTITION BY RANGE (id);
        CREATE TABLE high PARTITION OF parted FOR VALUES FROM (0) TO (MAXVALUE);
        INSERT INTO t0 (a) SELECT generate_series(1, 200); INSERT INTO parted (a) VALUES (1);
        CREATE PUBLICATION roots FOR ALL TABLES WITH (publish_via_partition_root)";

    const WRITES: &str = "INSERT INTO @ DEFAULT VALUES
        INSERT INTO @ ({a|b|c}) VALUES ('{1|2}'), ('3')
        INSERT INTO t0 DEFAULT VALUES; INSERT INTO @ DEFAULT VALUES
        UPDATE @ SET {a|b|c} = '{4|5|6}' WHERE id % 17 = {0|1|2|3}
        UPDATE @ SET id = DEFAULT WHERE id % 19 = 4
        DELETE FROM @ WHERE id % 23 = {0|1|2}";

    /// Runs one of the lines on a random table. Returns it, unless the publisher refuses it.
    async fn attempt(session: &Session, lines: &str, random: &mut StdRng) -> Option<String> {
        let line = lines
            .lines()
            .nth(random.random_range(..lines.lines().count()))?;
        let sql = choose(line, random).replace('@', TABLES[random.random_range(..TABLES.len())]);
        session.try_rows(&sql).await.ok().map(|_| sql)
    }

    fn start_process(pipeline: &Pipeline, command: &str) -> Process {
        let mut process = start_marking(pipeline, command);
        process.expect(&[SLOT_IN_USE]);
        process.expect_in_log(event("export_stopped"));
        process
    }

    struct ProductRun<'a> {
        bed: &'a Bed,
        pipeline: Pipeline,
        /// One for each of `COMMANDS`.
        processes: Vec<Process>,
        publisher: Session,
        reader: FoldingReader,
        marks: usize,
        stops: usize,
    }

    impl ProductRun<'_> {
        async fn list_tables(&self) -> Vec<&'static str> {
            let rows = self
                .publisher
                .rows("SELECT tablename FROM pg_tables")
                .await
                .concat();
            let exists = |table: &&str| rows.iter().flatten().any(|name| name == table);
            TABLES.into_iter().filter(exists).collect()
        }

        /// Runs migrations, copies and kills under writes.
        async fn run_round(&mut self, random: &mut StdRng) {
            let (writer, mut writes) = (self.bed.publisher().await, StdRng::from_rng(random));
            let is_done = Cell::new(false);
            let writing = async {
                while !is_done.get() {
                    attempt(&writer, WRITES, &mut writes).await;
                    moment(Duration::from_millis(15)).await;
                }
            };
            let migrating = async {
                let mut done = 0;
                while done < ROUND_MIGRATIONS {
                    if let Some(sql) = attempt(&self.publisher, MIGRATIONS, random).await {
                        eprintln!("{sql}");
                        done += 1;
                        moment(Duration::from_millis(random.random_range(0..500))).await;
                        self.disturb(random).await;
                    }
                }
                is_done.set(true);
            };
            tokio::join!(writing, migrating);
        }

        async fn disturb(&mut self, random: &mut StdRng) {
            match random.random_range(..25_usize) {
                victim @ 0..4 => {
                    let victim = victim.min(2);
                    eprintln!("kill {}", COMMANDS[victim]);
                    assert!(self.processes[victim].is_running());
                    self.processes.remove(victim).kill().await;
                    let process = start_process(&self.pipeline, COMMANDS[victim]);
                    self.processes.insert(victim, process);
                }
                4 => {
                    self.pipeline
                        .run(&["resync", "t0", "--yes"])
                        .await
                        .expect(0);
                }
                _ => {}
            }
        }

        /// Waits for the subscriber and the export, and runs the command in each stop's hint.
        async fn catch_up(&mut self) {
            let mut accepted = None;
            until("everything has caught up", 5 * PATIENCE, async || {
                let waited = self.pipeline.run(&["wait", "--timeout", "240"]).await;
                if waited.code == 0 {
                    return Some(());
                }
                let hint = waited
                    .stderr
                    .split_once("\"walbraid export --accept-schema ");
                let table = hint.expect(&waited.stderr).1.split([' ', '"']).next()?;
                let stop = status(&self.pipeline).await["stop"].take();
                if !stop.is_null() && accepted.as_ref() != Some(&stop) {
                    eprintln!("stop: {} {}", stop["message"], stop["detail"]);
                    let command = ["export", "--accept-schema", table];
                    self.pipeline.run(&command).await.expect(0);
                    (self.stops, accepted) = (self.stops + 1, Some(stop));
                }
                None
            })
            .await;
        }

        /// Fails on an unmarked difference. Requests the repair of the marked tables, and returns
        /// whether there were any.
        async fn judge_export(&mut self) -> bool {
            self.catch_up().await;
            if !self.reader.follow_rewinds(&self.pipeline).await.is_empty() {
                self.catch_up().await;
            }
            self.reader.read().await;
            let marks = read_marks(&self.pipeline).await;
            for table in self.list_tables().await {
                if let Some(mark) = marks.get(table) {
                    eprintln!("mark: {table}: {mark}");
                    self.pipeline
                        .run(&["export", "--again", table])
                        .await
                        .expect(0);
                } else {
                    assert_eq!(
                        self.reader.find_difference(&self.publisher, table).await,
                        None
                    );
                }
            }
            self.marks += marks.len();
            !marks.is_empty()
        }

        async fn judge_subscriber(&self, pg_dump: &Client) {
            let options = "--schema-only --no-publications --schema=public";
            let mut dumps = Vec::new();
            for url in [&self.bed.publisher_url, &self.bed.subscriber_url] {
                dumps.push(pg_dump.dump(url, options).await);
            }
            assert!(dumps[0] == dumps[1], "{}", dumps.join("\n=====\n"));
            self.bed.assert_equal().await;
            let subscriber = self.bed.subscriber().await;
            for table in self.list_tables().await {
                let is_ahead = format!(
                    "SELECT count(*) = 0 FROM {table} WHERE id > coalesce(
                         pg_sequence_last_value(pg_get_serial_sequence('{table}', 'id')), 0)"
                );
                assert!(
                    subscriber.holds(&is_ahead).await,
                    "the sequence of {table} is behind"
                );
            }
        }
    }

    #[tokio::test]
    async fn every_copy_equals_its_table_or_is_marked_under_random_migrations_and_kills() {
        let setting = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        let seed = setting("WALBRAID_SEED").unwrap_or(41);
        let rounds = setting("WALBRAID_DDL_COMMANDS")
            .unwrap_or(soak::count(15, 90))
            .div_ceil(ROUND_MIGRATIONS);
        eprintln!("seed {seed}");
        let pg_dump = Client::find("pg_dump").await;
        let bed = crate::schema_diff::create_schema::long::bed(&pg_dump).await;
        let publisher = bed.publisher().await;
        publisher.run(START).await;
        for table in TABLES {
            set_level(&bed, table, "BACKWARD").await;
        }
        let mut config = with_lanes(replicating(&bed), "dependency");
        for [section, key, value] in [
            ["publisher", "publication", "roots"],
            ["sequences", "mode", "replicate"],
            ["export", "topic_prefix", &bed.name],
            ["export", "on_rewrite", "again"],
            ["export", "on_error", "wait"],
        ] {
            config.text(section, key, value);
        }
        let pipeline = bed.not_set_up(config.set("export", "partitions", 3));
        pipeline
            .run(&["setup", "--create-schema=all"])
            .await
            .expect(0);
        let mut run = ProductRun {
            processes: COMMANDS
                .map(|command| start_process(&pipeline, command))
                .into(),
            reader: FoldingReader::new(&bed),
            bed: &bed,
            pipeline,
            publisher,
            marks: 0,
            stops: 0,
        };
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..rounds {
            run.run_round(&mut random).await;
            if run.judge_export().await {
                assert!(!run.judge_export().await, "a mark has outlasted its repair");
            }
            run.judge_subscriber(&pg_dump).await;
        }
        let (migrations, marks, stops) = (rounds * ROUND_MIGRATIONS, run.marks, run.stops);
        eprintln!("{migrations} migrations needed a person for {marks} marks and {stops} stops");
        for process in run.processes {
            process.terminate().await;
        }
    }
}

//! Random DDL under concurrent writes and kills ends with equal rows and equal schemas.
//!
//! `WALBRAID_SEED=n` chooses the commands, and `WALBRAID_DDL_COMMANDS=n` their number.

pub(crate) mod long {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::config::Config;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::moment;

    use crate::ddl::{assert_same, replicating, with_lanes};
    use crate::schema_diff::random::choose;

    pub(crate) const COMMANDS: &str = include_str!("commands.sql");

    pub(crate) const START: &str = "
        CREATE TYPE mood AS ENUM ('m0'); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE TABLE parted (id bigserial, part int, PRIMARY KEY (id, part))
            PARTITION BY LIST (part);
        CREATE FUNCTION add_keys() RETURNS void LANGUAGE plpgsql AS $$ DECLARE t regclass; BEGIN
            FOR t IN SELECT oid FROM pg_class WHERE relname ~ '^t[0-3]$' AND NOT relhasindex LOOP
                EXECUTE format('ALTER TABLE %s ADD PRIMARY KEY (id)', t);
            END LOOP; END $$";

    const WRITES: [&str; 6] = [
        "INSERT INTO {t0|t1|t2|t3} DEFAULT VALUES",
        "INSERT INTO {t0|t1|t2|t3} ({a|b|c|d}) VALUES ('{1|2|m0|m1}')",
        "INSERT INTO parted (part) VALUES ({1|2})",
        "UPDATE {t0|t1|t2|t3|parted} SET {a|b|c|d} = '{1|2|m0}' WHERE id % 7 = {0|1|2|3}",
        "DELETE FROM {t0|t1|t2|t3|parted} WHERE id % 23 = {0|1|2}",
        "INSERT INTO t0 DEFAULT VALUES; INSERT INTO {t1|t2|t3} DEFAULT VALUES",
    ];

    pub(crate) async fn attempt(session: &Session, sql: &str) -> bool {
        let has_failed = session.try_rows(sql).await.is_err();
        if has_failed {
            session.run("ROLLBACK").await;
        }
        !has_failed
    }

    pub(crate) async fn write(bed: &Bed, seed: u64, is_done: &AtomicBool) {
        let (session, mut random) = (bed.publisher().await, StdRng::seed_from_u64(seed));
        while !is_done.load(Ordering::Relaxed) {
            let template = WRITES[random.random_range(..WRITES.len())];
            attempt(&session, &choose(template, &mut random)).await;
            moment(Duration::from_millis(soak::count(12, 3))).await;
        }
    }

    async fn alter(bed: &Bed, pipeline: &mut Pipeline, seed: u64, count: u64) {
        let (session, mut random) = (bed.publisher().await, StdRng::seed_from_u64(seed));
        let templates = Vec::from_iter(COMMANDS.lines());
        let mut done = 0;
        while done < count {
            let sql = choose(
                templates[random.random_range(..templates.len())],
                &mut random,
            );
            let is_victim = random.random_range(..soak::count(20_u32, 80));
            if !attempt(&session, &sql).await {
                continue;
            }
            eprintln!("{sql}");
            done += 1;
            assert!(pipeline.consumer().is_running() && pipeline.producer().is_running());
            moment(Duration::from_millis(60)).await;
            if is_victim == 0 {
                pipeline.consumer.take().unwrap().kill().await;
                pipeline.start_consumer();
            } else if is_victim == 1 {
                pipeline.producer.take().unwrap().kill().await;
                pipeline.start_producer();
            }
        }
    }

    /// Starts a pipeline, runs the commands, and waits until they have arrived.
    pub(crate) async fn play_random_ddl(bed: &Bed, config: &Config, seed: u64) -> Pipeline {
        let setting = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        let seed = setting("WALBRAID_SEED").unwrap_or(seed);
        eprintln!("seed {seed}");
        let mut config = config.clone();
        config.text("ddl", "grants", "replicate");
        let mut pipeline = bed.pipeline_with(&config).await;
        bed.publisher().await.run(START).await;
        let is_done = AtomicBool::new(false);
        let altering = async {
            let count = setting("WALBRAID_DDL_COMMANDS").unwrap_or(soak::count(50, 250));
            alter(bed, &mut pipeline, seed, count).await;
            is_done.store(true, Ordering::Relaxed);
        };
        tokio::join!(
            altering,
            write(bed, seed + 1, &is_done),
            write(bed, seed + 2, &is_done)
        );
        // On a busy machine, the backlog takes longer than a test usually waits.
        pipeline.run(&["wait", "--timeout", "900"]).await.expect(0);
        pipeline
    }

    async fn check(bed: &Bed, config: &Config, seed: u64) {
        let mut pipeline = play_random_ddl(bed, config, seed).await;
        assert_same(bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn random_ddl_on_one_lane() {
        let bed = Bed::new().await;
        check(&bed, &replicating(&bed), 1).await;
    }

    #[tokio::test]
    async fn random_ddl_on_lanes_in_dependency_order() {
        let bed = Bed::new().await;
        check(&bed, &with_lanes(replicating(&bed), "dependency"), 2).await;
    }

    #[tokio::test]
    async fn random_ddl_from_the_oldest_version() {
        for subscriber in soak::versions(&[19], &[14]) {
            let bed = Bed::on(Stack::own(14, subscriber).await).await.bare();
            check(&bed, &replicating(&bed), subscriber.into()).await;
        }
    }
}

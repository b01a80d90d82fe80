//! Clones that are taken at random moments, under writes and migrations, are never silently wrong:
//! `setup` refuses, or marks remain, or `pg_dump` finds both sides equal.
//!
//! `WALBRAID_SEED=n` repeats the choices of one round, but not its timing.

mod long {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::cluster::{CloneMethod, ClusterBed};
    use walbraid_tests::log::event;
    use walbraid_tests::process::Outcome;
    use walbraid_tests::soak;
    use walbraid_tests::wait::moment;

    use crate::ddl::{replicating, with_lanes};
    use crate::schema_diff::random::choose;

    const MAJOR: u32 = 18;
    const TABLES_DIFFER: i32 = 7;

    /// The tables `held` and `held_parted` belong to `clone_amid_migrations`.
    const SCHEMA: &str = "
        CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
        INSERT INTO accounts SELECT id, 0 FROM generate_series(1, 500) id;
        CREATE TABLE keyless (kind int, amount int);
        ALTER TABLE keyless REPLICA IDENTITY FULL;
        CREATE TABLE parted (id bigserial, part int, PRIMARY KEY (id, part))
            PARTITION BY LIST (part);
        CREATE TABLE p0 PARTITION OF parted FOR VALUES IN (0);
        CREATE TABLE t0 (id bigserial PRIMARY KEY);
        CREATE TABLE held (id int PRIMARY KEY, v int);
        CREATE TABLE held_parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE held_old PARTITION OF held_parted FOR VALUES FROM (0) TO (10);
        CREATE TABLE held_new PARTITION OF held_parted FOR VALUES FROM (10) TO (20);
        INSERT INTO held VALUES (1, 1); INSERT INTO held_parted VALUES (1), (11)";

    /// No write touches the accounts above 100.
    const UNTOUCHED: &str = "SELECT id, xmin FROM accounts WHERE id > 100 ORDER BY id";

    /// Most of these leave other rows if they are lost or applied twice.
    const WRITES: [&str; 7] = [
        "INSERT INTO keyless (kind, amount) VALUES ({1|2|3}, {1|2})",
        "UPDATE accounts SET balance = balance + 1 WHERE id = {1|2|3|4|5|6|7|8|9}{0|1|2|3};
         INSERT INTO keyless (kind, amount) VALUES (0, {1|2|3|4})",
        "UPDATE keyless SET amount = amount + 1
         WHERE ctid = (SELECT min(ctid) FROM keyless WHERE kind = {1|2|3})",
        "DELETE FROM keyless WHERE ctid = (SELECT max(ctid) FROM keyless WHERE kind = {1|2|3})",
        "INSERT INTO parted (part) VALUES ({0|1|2})",
        "INSERT INTO {t0|t1|t2} DEFAULT VALUES",
        "DELETE FROM {t0|t1|t2|parted} WHERE id % 23 = {0|1|2}",
    ];

    /// None of these rewrites a table, so none needs a copy.
    const MIGRATIONS: [&str; 12] = [
        "ALTER TABLE {accounts|keyless|t0|t1} ADD {a|b|c} int DEFAULT {1|2}",
        "ALTER TABLE {accounts|keyless|t0|t1} DROP {a|b|c}",
        "ALTER TABLE {accounts|t0|t1} RENAME {a|b|c} TO {a|b|c}",
        "CREATE TABLE {t1|t2} (id bigserial PRIMARY KEY); INSERT INTO t1 DEFAULT VALUES",
        "DROP TABLE {t2|p2}",
        "TRUNCATE {t0|t1}",
        "CREATE INDEX CONCURRENTLY {i0|i1|i2} ON {accounts (balance)|keyless (kind)|t0 (id)}",
        "DROP INDEX {CONCURRENTLY|} {i0|i1|i2}",
        "CREATE TABLE p1 PARTITION OF parted FOR VALUES IN (1)",
        "CREATE TABLE p2 PARTITION OF parted FOR VALUES IN (2)",
        "ALTER TABLE parted DETACH PARTITION p1 {CONCURRENTLY|}",
        "ALTER TABLE parted ATTACH PARTITION p1 FOR VALUES IN (1)",
    ];

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Disturbance {
        Nothing,
        /// Afterwards, the clone reports a replay position in its own WAL.
        CrashBeforeSetup,
        UpgradeAfterSetup,
        CrashWhileApplying,
    }

    #[derive(Clone, Copy, Debug)]
    struct CloneRound {
        seed: u64,
        method: CloneMethod,
        disturbance: Disturbance,
    }

    impl CloneRound {
        /// Any twelve consecutive seeds have every combination.
        fn new(seed: u64) -> Self {
            let disturbances = [
                Disturbance::Nothing,
                Disturbance::CrashBeforeSetup,
                Disturbance::UpgradeAfterSetup,
                Disturbance::CrashWhileApplying,
            ];
            let place = usize::try_from(seed % 12).unwrap();
            Self {
                seed,
                method: CloneMethod::ALL[place % 3],
                disturbance: disturbances[place % 4],
            }
        }

        fn is_proven(self) -> bool {
            self.method == CloneMethod::PromotedStandby
        }

        /// Every other round must end with equal databases.
        fn may_have_wrong_position(self) -> bool {
            !self.is_proven() && self.disturbance == Disturbance::CrashBeforeSetup
        }
    }

    /// Runs random statements until `is_done`, and pauses after each one that succeeds.
    async fn run_load(
        bed: &Bed,
        templates: &[&str],
        pause_ms: u64,
        seed: u64,
        is_done: &AtomicBool,
    ) {
        let (session, mut random) = (bed.publisher().await, StdRng::seed_from_u64(seed));
        let mut successes = 0;
        while !is_done.load(Ordering::Relaxed) {
            let template = templates[random.random_range(..templates.len())];
            let sql = choose(template, &mut random);
            if session.try_rows(&sql).await.is_ok() {
                successes += 1;
                moment(Duration::from_millis(pause_ms)).await;
            }
        }
        assert!(successes > 0, "none of {templates:?} succeeded");
    }

    /// Clones while a transaction is open, and two migrations wait for it between their own
    /// transactions. A random moment would seldom find an invalid index or a pending detach.
    async fn clone_amid_migrations(cluster: &ClusterBed, method: CloneMethod) {
        let bed = &cluster.bed;
        let (holder, observer) = (bed.publisher().await, bed.publisher().await);
        let (indexer, detacher) = (bed.publisher().await, bed.publisher().await);
        holder
            .run("BEGIN; INSERT INTO held VALUES (2, 2); INSERT INTO held_parted VALUES (2), (12)")
            .await;
        let are_unfinished = "SELECT to_regclass('held_v') IS NOT NULL AND inhdetachpending
                              FROM pg_inherits WHERE inhrelid = 'held_old'::regclass";
        let cloning = async {
            observer.await_true(are_unfinished).await;
            let clone = cluster.make_clone(method).await.session().await;
            clone.assert_true(are_unfinished).await;
            holder.run("COMMIT").await;
        };
        tokio::join!(
            indexer.run("CREATE INDEX CONCURRENTLY held_v ON held (v)"),
            detacher.run("ALTER TABLE held_parted DETACH PARTITION held_old CONCURRENTLY"),
            cloning
        );
    }

    /// Runs `setup --from-clone`, after the remedy for the slots of a disk snapshot.
    async fn set_up_clone(bed: &Bed, pipeline: &Pipeline) -> Outcome {
        let (clone, setup) = (bed.subscriber().await, ["setup", "--from-clone"]);
        let outcome = pipeline.run(&setup).await;
        let drop_slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
        if clone.rows(drop_slots).await.is_empty() {
            return outcome;
        }
        assert_ne!(outcome.code, 0, "an inherited slot was accepted");
        pipeline.run(&setup).await
    }

    /// Clones, sets up and disturbs, while the load runs. Returns false if `setup` refuses.
    async fn start_subscriber(
        cluster: &ClusterBed,
        pipeline: &mut Pipeline,
        round: CloneRound,
        random: &mut StdRng,
    ) -> bool {
        let (bed, clone) = (&cluster.bed, cluster.server("clone"));
        moment(Duration::from_millis(random.random_range(..1_500_u64))).await;
        clone_amid_migrations(cluster, round.method).await;
        if round.disturbance == Disturbance::CrashBeforeSetup {
            let bytes = random.random_range(..20_000_u32);
            let write = format!("SELECT pg_logical_emit_message(true, '', repeat('x', {bytes}))");
            clone.session().await.run(&write).await;
            clone.crash().await;
        }
        let outcome = set_up_clone(bed, pipeline).await;
        if outcome.code != 0 && round.may_have_wrong_position() {
            let code = outcome.code;
            eprintln!("{}", outcome.stops(code));
            return false;
        }
        outcome.expect(0);
        if !round.is_proven() {
            assert!(list_marks(bed).await.contains("keyless"));
        }
        if round.disturbance == Disturbance::CrashWhileApplying {
            pipeline.spawn_consumer().expect_in_log("");
            clone
                .session()
                .await
                .await_true("SELECT count(*) = 2 FROM held")
                .await;
            clone.crash().await;
        }
        true
    }

    async fn list_marks(bed: &Bed) -> String {
        let select = "SELECT coalesce(string_agg(table_name || ': ' || cause, ', '), '')
                      FROM walbraid.out_of_sync";
        bed.subscriber().await.value(select).await
    }

    /// The schema, and then the rows in a fixed order.
    async fn dump_database(pg_dump: &Client, url: &str) -> Vec<String> {
        let schema = pg_dump.dump(url, "-n public --schema-only").await;
        let options = "-n public --data-only --inserts --exclude-table-data='*_seq*'";
        let rows = pg_dump.dump(url, options).await;
        let mut rows = Vec::from_iter(rows.lines());
        rows.sort_unstable();
        Vec::from_iter(schema.lines().chain(rows).map(str::to_owned))
    }

    /// Lets the clone catch up, and judges it. Returns how the round ended.
    async fn judge_clone(bed: &Bed, pipeline: &mut Pipeline, round: CloneRound) -> &'static str {
        if pipeline.consumer.is_none() {
            pipeline.start_consumer();
        }
        let mark = event("table_out_of_sync").with("unproven_clone");
        pipeline.consumer().expect_in_log(mark);
        if round.may_have_wrong_position() {
            // Transactions after a gap can stop the consumer.
            pipeline.consumer().expect_in_log("");
            if pipeline.run(&["wait", "--timeout", "15"]).await.code != 0 {
                assert_ne!(list_marks(bed).await, "");
                return "the stream did not catch up, and marks remain";
            }
        } else {
            pipeline.catch_up().await;
        }
        if !round.is_proven() || round.disturbance == Disturbance::CrashBeforeSetup {
            let verified = pipeline.run(&["verify"]).await;
            if verified.code == TABLES_DIFFER && round.may_have_wrong_position() {
                assert_ne!(list_marks(bed).await, "");
                return "verify found differences, and marks remain";
            }
            verified.expect(0);
        }
        assert_eq!(list_marks(bed).await, "");
        let pg_dump = Client::find("pg_dump").await;
        let (expected, found) = tokio::join!(
            dump_database(&pg_dump, &bed.publisher_url),
            dump_database(&pg_dump, &bed.subscriber_url)
        );
        let difference = expected
            .iter()
            .zip(&found)
            .find(|(one, other)| one != other);
        assert_eq!((difference, expected.len()), (None, found.len()));
        pipeline.succeed(&["schema", "diff"]).await;
        pipeline.terminate().await;
        "both sides are equal"
    }

    async fn play_round(round: CloneRound) -> &'static str {
        let cluster = ClusterBed::for_clone(MAJOR).await.bare();
        let (bed, mut random) = (&cluster.bed, StdRng::seed_from_u64(round.seed));
        let publisher = bed.publisher().await;
        publisher.run(SCHEMA).await;
        let untouched = publisher.rows(UNTOUCHED).await;
        let order = choose("{total|dependency}", &mut random);
        let mut pipeline = bed.not_set_up(&with_lanes(replicating(bed), &order));
        pipeline.succeed(&["setup", "--for-clone"]).await;
        pipeline.start_producer();
        let (seeds, is_done) = (random.random::<[u64; 3]>(), AtomicBool::new(false));
        let starting = async {
            let is_set_up = start_subscriber(&cluster, &mut pipeline, round, &mut random).await;
            is_done.store(true, Ordering::Relaxed);
            is_set_up
        };
        let (is_set_up, (), (), ()) = tokio::join!(
            Box::pin(starting),
            run_load(bed, &WRITES, 10, seeds[0], &is_done),
            run_load(bed, &WRITES, 10, seeds[1], &is_done),
            run_load(bed, &MIGRATIONS, 200, seeds[2], &is_done)
        );
        if !is_set_up {
            return "setup refused";
        }
        if round.disturbance == Disturbance::UpgradeAfterSetup {
            cluster.server("clone").upgrade(MAJOR).await;
        }
        let ending = judge_clone(bed, &mut pipeline, round).await;
        assert_eq!(bed.subscriber().await.rows(UNTOUCHED).await, untouched);
        ending
    }

    #[tokio::test]
    async fn a_random_clone_is_refused_or_marked_or_equal() {
        let chosen = std::env::var("WALBRAID_SEED").map(|seed| seed.parse::<u64>().unwrap());
        for seed in chosen.map_or(0..soak::count(4, 36), |seed| seed..seed + 1) {
            let round = CloneRound::new(seed);
            eprintln!("WALBRAID_SEED={seed}: {round:?}");
            let ending = Box::pin(play_round(round)).await;
            eprintln!("WALBRAID_SEED={seed}: {ending}");
        }
    }
}

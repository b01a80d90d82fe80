//! After each random command, every role reads the same rows on both sides, or fewer on the
//! subscriber. `WALBRAID_SEED=n` chooses the commands.

mod long {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::Bed;
    use walbraid_tests::soak;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::access::{create_roles, granting, read_as};
    use crate::ddl::assert_same;
    use crate::schema_diff::random::choose;

    const COMMANDS: &str = include_str!("commands.sql");

    const START: &str = "
        CREATE TABLE steps (n int PRIMARY KEY);
        CREATE FUNCTION allows(int) RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE FUNCTION fill() RETURNS void LANGUAGE plpgsql AS $$ DECLARE t regclass; BEGIN
            FOR t IN SELECT oid FROM pg_class WHERE relname ~ '^t[0-2]$' AND relhasindex LOOP
                EXECUTE format('INSERT INTO %s SELECT n, n FROM generate_series(1, 6) n
                                ON CONFLICT DO NOTHING', t);
            END LOOP; END $$";

    /// If `is_complete`, the subscriber has every role, so it must refuse nothing.
    async fn check(seed: u64, is_complete: bool) {
        let seed = std::env::var("WALBRAID_SEED").map_or(seed, |text| text.parse().unwrap());
        let (bed, mut random) = (Bed::new().await, StdRng::seed_from_u64(seed));
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let roles = create_roles(&bed, ["a", "b", "owner"]).await;
        let (absent, config) = (format!("{}_absent", bed.name), granting(&bed));
        publisher.run(&format!("CREATE ROLE {absent}")).await;
        if is_complete {
            subscriber.run(&format!("CREATE ROLE {absent}")).await;
        }
        let mut pipeline = bed.pipeline_with(&config).await;
        publisher.run(START).await;
        pipeline.catch_up().await;
        let (templates, mut step, mut rows) = (Vec::from_iter(COMMANDS.lines()), 0, 0);
        let steps = soak::count(100, 200);
        while step < steps {
            let template = templates[random.random_range(..templates.len())];
            let sql = choose(template, &mut random).replace('@', &format!("{}_", bed.name));
            let marked = format!("{sql}; INSERT INTO steps VALUES ({step})");
            if publisher.try_rows(&marked).await.is_err() {
                continue;
            }
            eprintln!("{sql}");
            let has_arrived = format!("SELECT EXISTS (SELECT FROM steps WHERE n = {step})");
            until("the command is applied", PATIENCE, async || {
                assert!(pipeline.consumer().is_running(), "seed {seed}");
                subscriber.holds(&has_arrived).await.then_some(())
            })
            .await;
            for role in &roles {
                let published = read_as(&publisher, role).await;
                let seen = read_as(&subscriber, role).await;
                let is_right = seen == published || !is_complete && seen.is_subset(&published);
                assert!(is_right, "seed {seed}, {role}: {seen:?}, not {published:?}");
                rows += seen.len();
            }
            step += 1;
        }
        assert!(rows > steps, "the roles read only {rows} rows");
        if is_complete {
            assert_same(&bed, &pipeline).await;
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn every_role_reads_the_same_rows_after_each_command() {
        check(1, true).await;
    }

    #[tokio::test]
    async fn no_role_reads_more_where_roles_are_missing() {
        check(2, false).await;
    }
}

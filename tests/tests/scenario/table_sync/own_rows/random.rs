//! Random migrations and marks remove no row of the subscriber's own, and a replica repairs itself.

mod long {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::soak;

    use crate::ddl::{migrate, replicating};
    use crate::schema_diff::random::choose;
    use crate::table_sync::own_rows::{VIA_ROOT, follow, list_marked, list_values};

    /// Each table, and the statements that its publication of the same name has.
    const PUBLISHED: [(&str, &str); 4] = [
        ("plain", "insert, update, delete, truncate"),
        ("written", "insert, update, delete, truncate"),
        ("purged", "insert, update"),
        ("emptied", "insert, update, delete"),
    ];

    /// `@` is the table, and `#` the number of the step.
    const SCHEMA: &str = "
        CREATE TABLE @ (id serial, part int, n int DEFAULT 1, PRIMARY KEY (id, part))
            PARTITION BY LIST (part);
        CREATE TABLE @_main PARTITION OF @ FOR VALUES IN (0);
        CREATE TABLE @_side PARTITION OF @ FOR VALUES IN (-1);";

    const WRITES: &str = "INSERT INTO @ (part) VALUES (0), (0), (0), (-1)
        UPDATE @ SET n = # WHERE id % 3 = {0|1|2}
        DELETE FROM @ WHERE id % 5 = {0|1|2|3|4}";

    const STEPS: [&str; 9] = [
        "ALTER TABLE @ ADD c# {float8 DEFAULT random()|uuid DEFAULT gen_random_uuid()|int}",
        "ALTER TABLE @ ADD c# float8 DEFAULT random(); DELETE FROM @ WHERE id % 7 = {0|1}",
        "ALTER TABLE @ ALTER n TYPE {bigint|numeric(12, 2)|int} {|USING n + 1}",
        "ALTER TABLE @ ALTER id TYPE {bigint|int}",
        "ALTER TABLE @ ADD c# float8 DEFAULT random()\nALTER TABLE @ RENAME c# TO d#",
        "TRUNCATE @_side",
        "ALTER PUBLICATION @ DROP TABLE @; INSERT INTO @ (part) VALUES (0); \
         ALTER PUBLICATION @ ADD TABLE @",
        "CREATE TABLE @_# (LIKE @); INSERT INTO @_# (id, part) VALUES (1, #)
         ALTER TABLE @ ATTACH PARTITION @_# FOR VALUES IN (#)",
        "CREATE TABLE @_# PARTITION OF @ FOR VALUES IN (#); INSERT INTO @ (part) VALUES (#)
         DROP TABLE @_#",
    ];

    /// Gives each table but `plain` a row with this id that only the subscriber has.
    async fn add_own_rows(bed: &Bed, id: i32) {
        let purge = format!(
            "INSERT INTO purged VALUES ({id}, 0); DELETE FROM purged WHERE id < 0;
             INSERT INTO emptied VALUES ({id}, 0); TRUNCATE emptied"
        );
        bed.publisher().await.run(&purge).await;
        bed.subscriber()
            .await
            .run(&format!("INSERT INTO written VALUES ({id}, 0)"))
            .await;
    }

    async fn play(seed: u64) {
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let mut schema = String::new();
        for (table, statements) in PUBLISHED {
            let publish = format!(
                "CREATE PUBLICATION @ FOR TABLE @ WITH ({VIA_ROOT}, publish = '{statements}');"
            );
            schema += &format!("{SCHEMA} {publish}").replace('@', table);
        }
        let mut config = replicating(&bed);
        config.set(
            "publisher",
            "publication",
            format!("{:?}", PUBLISHED.map(|one| one.0)),
        );
        let mut pipeline = follow(&bed, &config, VIA_ROOT, &schema).await;
        // A row from while its table was unpublished can change before the copy starts.
        pipeline.consumer().expect_in_log(event("row_missing"));
        for round in 1..=6 {
            add_own_rows(&bed, -round).await;
            for step in 0..random.random_range(1..3) {
                let template = STEPS[random.random_range(..STEPS.len())];
                let script = choose(&[WRITES, template, WRITES].join("\n"), &mut random);
                let script = script.replace('#', &format!("{round}{step}"));
                eprintln!("{script}");
                // A rewrite between the same two polls hides it, which can leave a mark.
                let needs_own_poll = template.starts_with("TRUNCATE");
                if needs_own_poll {
                    pipeline.catch_up().await;
                }
                for (table, _) in PUBLISHED {
                    migrate(&publisher, &script.replace('@', table)).await;
                }
                if needs_own_poll {
                    pipeline.catch_up().await;
                }
            }
            pipeline.catch_up().await;
            for table in ["written", "purged", "emptied"] {
                let own = list_values(&bed, "count(*)", &format!("{table} WHERE id < 0")).await;
                assert_eq!(own, round.to_string(), "{table}");
            }
            let marked = list_marked(&bed).await;
            assert!(!marked.contains("plain"));
            pipeline
                .run(&["verify", "--table=public.plain"])
                .await
                .expect(0);
            for (table, _) in PUBLISHED.iter().filter(|one| !marked.contains(one.0)) {
                let name = format!("--table=public.{table}");
                pipeline
                    .run(&["verify", "--ignore-extra", &name])
                    .await
                    .expect(0);
            }
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn own_rows_survive_random_migrations_and_marks() {
        for seed in soak::seeds(8) {
            Box::pin(play(seed)).await;
        }
    }
}

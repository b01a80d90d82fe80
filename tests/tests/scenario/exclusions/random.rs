//! Seeded writes, migrations, copies and kills, for a replica and for an export.

mod long {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::process::Process;

    use crate::exclusions::stock_reader::StockReader;
    use crate::exclusions::{configure_replica, create_tables, read_status};
    use crate::export::alone;
    use crate::export::reader::assert_adds_up;

    /// `CARD` and `LOGINS` stand for the present names, and `NEXT` for a new number.
    const WRITE: &str = "INSERT INTO orders (note, CARD) VALUES ('plain', 'secret NEXT');
        UPDATE orders SET CARD = 'secret', note = 'plain NEXT' WHERE id % 7 = NEXT % 7;
        DELETE FROM orders WHERE id % 11 = NEXT % 11;
        INSERT INTO LOGINS (password) VALUES ('secret NEXT')";

    const STEPS: &[&str] = &[
        "WRITE",
        "WRITE; ALTER TABLE orders RENAME CARD TO card_NEXT",
        "ALTER TABLE orders RENAME CARD TO card_NEXT; UPDATE orders SET card_NEXT = 'secret'",
        "ALTER TABLE LOGINS RENAME TO logins_NEXT; UPDATE logins_NEXT SET password = 'secret'",
        "ALTER TABLE orders DROP IF EXISTS upper_card;
         ALTER TABLE orders ALTER CARD TYPE varchar(9NEXT) USING 'secret' || id; WRITE",
        "ALTER TABLE orders ALTER CARD SET DEFAULT 'secret NEXT'; WRITE",
        "ALTER TABLE orders REPLICA IDENTITY FULL; WRITE",
        "ALTER TABLE orders ADD extra_NEXT int; WRITE",
        "CREATE VIEW paid AS SELECT id FROM orders WHERE CARD <> 'secret'; DROP VIEW paid",
        "ALTER TABLE LOGINS ADD pin_NEXT text DEFAULT 'secret'; TRUNCATE LOGINS; WRITE",
        "SET logical_decoding_work_mem = 64;
         INSERT INTO orders (note, CARD) SELECT 'plain', 'secret' FROM generate_series(1, 3000);
         INSERT INTO LOGINS (password) SELECT repeat('secret', 9) FROM generate_series(1, 3000)",
        "BEGIN; WRITE; PREPARE TRANSACTION 'GID'",
        "copy",
        "kill",
        "kill",
    ];

    /// The export follows a renamed column only if a pattern matches both names.
    async fn play(bed: &Bed, pipeline: &Pipeline, seed: u64, copy: &[&str]) -> Process {
        let (publisher, mut random) = (bed.publisher().await, StdRng::seed_from_u64(seed));
        let mut process = Process::start(&pipeline.config, &["run"]);
        pipeline.catch_up().await;
        let mut steps = [STEPS, STEPS].concat();
        steps.shuffle(&mut random);
        let (mut card, mut logins) = ("card".to_owned(), "logins".to_owned());
        for (next, step) in steps.into_iter().enumerate() {
            let sql = step
                .replace("WRITE", WRITE)
                .replace("CARD", &card)
                .replace("LOGINS", &logins)
                .replace("GID", &bed.name)
                .replace("NEXT", &next.to_string());
            match step {
                "copy" => drop(pipeline.run(copy).await.expect(0)),
                "kill" => {
                    process.kill().await;
                    publisher.until_free(&bed.name).await;
                    process = Process::start(&pipeline.config, &["run"]);
                }
                _ => publisher.run(&sql).await,
            }
            if step.contains("PREPARE") {
                publisher
                    .run(&format!("COMMIT PREPARED '{}'", bed.name))
                    .await;
            } else if step.contains("TO card_NEXT") {
                card = format!("card_{next}");
            } else if step.contains("TO logins_NEXT") {
                logins = format!("logins_{next}");
            }
        }
        pipeline.catch_up().await;
        process
    }

    fn choose_seed() -> u64 {
        std::env::var("WALBRAID_SEED").map_or(1, |text| text.parse().unwrap())
    }

    #[tokio::test]
    async fn a_replica_gets_the_rest_and_no_topic_has_an_excluded_value() {
        let bed = Bed::new().await.bare();
        create_tables(&bed).await;
        let mut config = configure_replica(&bed);
        let pipeline = bed.set_up(config.set("publisher", "two_phase", true)).await;
        let reader = StockReader::start(&bed);
        let process = play(
            &bed,
            &pipeline,
            choose_seed(),
            &["resync", "public.orders", "--yes"],
        )
        .await;
        let rows = "SELECT id, note FROM orders ORDER BY id";
        assert_eq!(
            bed.subscriber().await.rows(rows).await,
            bed.publisher().await.rows(rows).await
        );
        pipeline.run(&["verify"]).await.expect(0);
        read_status(&pipeline).await;
        assert!(!process.log().concat().contains("secret"));
        process.kill().await;
        reader.assert_no_secret(&bed).await;
    }

    #[tokio::test]
    async fn an_export_gets_the_rest_and_no_topic_has_a_filtered_value() {
        let bed = Bed::new().await.bare_stream();
        create_tables(&bed).await;
        let publisher = bed.publisher().await;
        let masked = "CREATE TABLE people (email text PRIMARY KEY, name text, pin int);
            CREATE TABLE notes (id int PRIMARY KEY, note text);
            INSERT INTO people VALUES ('secret', 'a secret', 1); INSERT INTO notes VALUES (1,
                'plain')";
        publisher.run(masked).await;
        let mut config = alone(&bed);
        config
            .remove_section("registry")
            .set("publisher", "two_phase", true)
            .text("publisher", "streaming", "auto")
            .text("ddl", "mode", "replicate")
            .text("export", "exclude_tables", "public.logins*")
            .text("export", "exclude_columns", "public.orders.*card*")
            .set(
                "export",
                "hash_columns",
                r#"["*.people.email", "*.people.pin"]"#,
            )
            .text("export", "hash_salt", "salt")
            .text("export", "truncate_columns", "public.people.name=3");
        let pipeline = bed.set_up(&config).await;
        let reader = StockReader::start(&bed);
        let process = play(
            &bed,
            &pipeline,
            choose_seed(),
            &["export", "--again", "*", "--yes"],
        )
        .await;
        let last = "UPDATE people SET name = 'b secret'; UPDATE notes SET note = 'plain 2';
            SELECT pg_logical_emit_message(true, 'app', 'secret');
            SELECT pg_logical_emit_message(false, 'app', 'secret')";
        publisher.run(last).await;
        pipeline.catch_up().await;
        assert_adds_up(&bed, &["notes"]).await;
        let hash = |text| format!("encode(sha256('salt{text}'), 'hex')");
        let masked = format!(
            "SELECT concat_ws(' ', 'u', {}, 'b s', {})",
            hash("secret"),
            hash("1")
        );
        let people = crate::export::events(&bed, "people").await;
        assert_eq!(people.last(), Some(&publisher.value(&masked).await));
        assert!(!process.log().concat().contains("secret"));
        process.kill().await;
        // The judge compares all columns of the table.
        let drop = "DO $$ BEGIN EXECUTE (
            SELECT 'ALTER TABLE orders ' || string_agg('DROP ' || attname, ',') FROM pg_attribute
            WHERE attrelid = 'orders'::regclass AND attname ~ 'card'); END $$";
        publisher.run(drop).await;
        assert_adds_up(&bed, &["orders"]).await;
        reader.assert_no_secret(&bed).await;
    }
}

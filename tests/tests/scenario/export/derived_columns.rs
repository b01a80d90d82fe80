//! A column that was generated from a hidden one stops the export, whatever happens to it later.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::text::AssertText;

    use crate::export::{alone, events, start_marking, wait};

    const ADD: &str = "ALTER TABLE @ ADD folded text GENERATED ALWAYS AS (lower(email)) STORED";
    /// Each table, and its migration after a row with the generated column.
    const CASES: [[&str; 2]; 5] = [
        ["dropped", "ALTER TABLE @ DROP folded"],
        ["plain", "ALTER TABLE @ ALTER folded DROP EXPRESSION"],
        [
            "reused",
            "ALTER TABLE @ DROP folded; ALTER TABLE @ ADD folded text",
        ],
        [
            "swapped",
            "ALTER TABLE @ RENAME folded TO old; ALTER TABLE @ ADD folded text",
        ],
        [
            "reworded",
            "ALTER TABLE @ ALTER folded SET EXPRESSION AS (id::text)",
        ],
    ];

    async fn check_migrations(ddl_mode: &str) {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "ALTER PUBLICATION {PUBLICATION} SET (publish_generated_columns = stored)"
            ))
            .await;
        let create = "CREATE TABLE @ (id int PRIMARY KEY, email text); INSERT INTO @ VALUES (1)";
        for [table, _] in CASES {
            publisher.run(&create.replace('@', table)).await;
        }
        let mut excluded = "public.*.email".to_owned();
        let mut config = alone(&bed);
        config
            .text("ddl", "mode", ddl_mode)
            .text("export", "exclude_columns", &excluded);
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        // Ordinary migrations need no decision.
        for sql in [
            create,
            "ALTER TABLE @ ADD note text; INSERT INTO @ VALUES (2)",
            "ALTER TABLE @ RENAME note TO remark; ALTER TABLE @ ADD n int DEFAULT 1; DELETE FROM @",
        ] {
            publisher.run(&sql.replace('@', "ordinary")).await;
            wait(&pipeline).await;
        }
        for [table, later] in CASES {
            // It is one transaction, so the producer reads the catalog after the last command.
            let sql = format!("{ADD}; INSERT INTO @ VALUES (2, 'SECRET'); {later}");
            publisher.run(&sql.replace('@', table)).await;
            let error = exporter.stops(26).await;
            error.assert_has(&[&format!("\"folded\" of table public.{table}")]);
            excluded += &format!(",public.{table}.folded");
            bed.write(
                config.text("export", "exclude_columns", &excluded),
                "walbraid",
            );
            exporter = start_marking(&pipeline, "export");
            wait(&pipeline).await;
            assert_eq!(events(&bed, table).await, ["r 1", "c 2"]);
        }
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn no_order_of_migrations_exposes_a_derived_value() {
        tokio::join!(check_migrations("replicate"), check_migrations("off"));
    }
}

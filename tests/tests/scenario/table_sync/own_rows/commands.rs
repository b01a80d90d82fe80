//! `schema apply` names the rows that it removes, and loses none of a replicated table.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::config::Config;

    use crate::ddl::commands::assert_has;
    use crate::table_sync::own_rows::{
        ARCHIVE, TABLES, VIA_ROOT, follow, list_marked, list_values, migrate_both,
    };

    const APPLY: [&str; 4] = ["schema", "apply", "--allow-drop", "--yes"];

    fn configure_copies(bed: &Bed) -> Config {
        bed.config().text("snapshot", "mode", "initial").clone()
    }

    #[tokio::test]
    async fn a_partition_that_only_the_subscriber_has_loses_no_replicated_row() {
        let bed = Bed::new().await.bare();
        let local = "CREATE TABLE flat (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE own PARTITION OF flat DEFAULT;
            CREATE TABLE split (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE ours PARTITION OF split FOR VALUES FROM (0) TO (9)";
        bed.run_on_subscriber(local).await;
        let schema = "CREATE TABLE flat (id int PRIMARY KEY); INSERT INTO flat VALUES (1), (2);
            CREATE TABLE split (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE theirs PARTITION OF split DEFAULT; INSERT INTO split TABLE flat";
        let mut pipeline = follow(&bed, &configure_copies(&bed), VIA_ROOT, schema).await;
        let listed = pipeline.run(&["schema", "diff", "--sql"]).await.stdout;
        assert!(!listed.contains("public.own"), "{listed}");
        assert_has(&listed, &["walbraid resync public.split"]);
        let applied = pipeline.run(&APPLY).await.stdout;
        assert_has(&applied, &["DELETES 2 rows of table public.ours."]);
        pipeline.catch_up().await;
        for table in ["own", "theirs"] {
            assert_eq!(list_values(&bed, "id", table).await, "1 2", "{applied}");
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_archive_survives_a_manual_migration() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &configure_copies(&bed), ARCHIVE, TABLES).await;
        let script = "DELETE FROM @ WHERE id < 3
            ALTER TABLE @ ADD token float8 DEFAULT random(), ALTER id TYPE bigint";
        migrate_both(&bed, script).await;
        pipeline.succeed(&APPLY).await;
        pipeline.catch_up().await;
        for table in ["keyed", "keyless"] {
            assert_eq!(list_values(&bed, "id", table).await, "1 2 3 4");
            let name = format!("public.{table}");
            pipeline
                .succeed(&["verify", "--ignore-extra", "--table", &name])
                .await;
        }
        assert_eq!(list_marked(&bed).await, "");
        bed.run_on_publisher("ALTER TABLE keyed DROP n").await;
        let asked = pipeline.run(&APPLY[..3]).await.stderr;
        assert_has(&asked, &["DELETES 4 values of column public.keyed.n."]);
        pipeline.terminate().await;
    }
}

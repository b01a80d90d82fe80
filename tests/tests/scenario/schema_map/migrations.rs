//! Two publishers migrate their schema `public` at the same time, under writes and kills.
//!
//! One runs the migrations of Django and Wagtail, and the other the commands of `ddl::random`.

mod long {
    use std::process::Stdio;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncBufReadExt, BufReader};
    use tokio::process::Command;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::config::Config;
    use walbraid_tests::soak;
    use walbraid_tests::wait::moment;
    use walbraid_tests::workspace::root;

    use crate::ddl::random::long::play_random_ddl;
    use crate::ddl::with_lanes;
    use crate::schema_diff::create_schema::long::bed;
    use crate::schema_map::SharedSubscriber;

    const DECOYS: &str = "
        CREATE TYPE mood AS ENUM ('m0'); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE FUNCTION add_keys() RETURNS void LANGUAGE sql AS '';
        DO $$ DECLARE name text; BEGIN
            FOREACH name IN ARRAY '{t0, t1, t2, t3, parted, p1, p2, auth_group, auth_user,
                django_content_type, django_migrations, django_session, wagtailcore_page}'::text[]
            LOOP
                EXECUTE format('CREATE TABLE %1$I (id bigserial PRIMARY KEY, a int, b text);
                                INSERT INTO %1$I (a) VALUES (1), (2)', name);
            END LOOP; END $$;
        CREATE INDEX i0 ON t0 (a); CREATE INDEX i1 ON t1 (a); CREATE INDEX i2 ON t2 (a);
        CREATE VIEW v0 AS SELECT id FROM t0; CREATE VIEW v1 AS SELECT id FROM t1;
        CREATE POLICY p0 ON t0 USING (true); GRANT SELECT ON t0, t1, t2, t3 TO pg_monitor";

    const WRITES: [&str; 3] = [
        "INSERT INTO django_session VALUES (md5(random()::text), '', now())",
        "UPDATE django_session SET expire_date = now() WHERE session_key < '01'",
        "INSERT INTO auth_group (name) VALUES (md5(random()::text))",
    ];

    /// Gives the target the comment and the privileges that schema `public` has from the start.
    async fn create_schema(bed: &Bed, config: &Config) {
        let pipeline = bed.not_set_up(config);
        let setup = ["setup", "--create-schema=all"];
        pipeline.succeed(&setup).await;
    }

    /// A write fails until a migration has created its table.
    async fn write_rows(bed: &Bed, is_done: &AtomicBool) {
        let (session, mut written) = (bed.publisher().await, 0);
        while !is_done.load(Ordering::Relaxed) {
            for sql in WRITES {
                written += usize::from(session.try_rows(sql).await.is_ok());
            }
            moment(Duration::from_millis(50)).await;
        }
        assert!(written > 0);
    }

    async fn migrate_with_kills(bed: &Bed, pipeline: &mut Pipeline) {
        let mut django = Command::new("python3");
        django
            .args(["-B", "-m", "stack.django_history", &bed.publisher_url])
            .env("PYTHONPATH", root().join("tests"))
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut django = django.spawn().unwrap();
        let mut lines = BufReader::new(django.stdout.take().unwrap()).lines();
        let (period, mut count) = (soak::count(60, 20), 0);
        while let Some(line) = lines.next_line().await.unwrap() {
            if !line.starts_with("migrated ") {
                continue;
            }
            let is_running = pipeline.consumer().is_running() && pipeline.producer().is_running();
            assert!(is_running, "{line}");
            count += 1;
            if count % period == period / 2 {
                pipeline.restart_consumer().await;
            } else if count % period == 0 {
                pipeline.restart_producer().await;
            }
        }
        assert!(django.wait().await.unwrap().success());
        assert!(count > 150, "only {count} migrations");
    }

    #[tokio::test]
    async fn two_migration_histories_arrive_in_their_own_schemas() {
        let subscriber =
            SharedSubscriber::in_bed(bed(&Client::find("pg_dump").await).await, DECOYS).await;
        let site = subscriber.add_stream(&[("public", "site")]).await;
        let random = subscriber.add_stream(&[("public", "random")]).await;

        let config = with_lanes(site.replicating(), "total");
        create_schema(&site.bed, &config).await;
        let mut site_pipeline = site.bed.pipeline_with(&config).await;
        let is_done = AtomicBool::new(false);
        let migrating = async {
            migrate_with_kills(&site.bed, &mut site_pipeline).await;
            is_done.store(true, Ordering::Relaxed);
        };
        let config = with_lanes(random.replicating(), "dependency");
        create_schema(&random.bed, &config).await;
        let (mut random_pipeline, (), ()) = tokio::join!(
            play_random_ddl(&random.bed, &config, 3),
            migrating,
            write_rows(&site.bed, &is_done),
        );
        let wait = ["wait", "--timeout", "900"];
        site_pipeline.succeed(&wait).await;

        site.assert_like_renamed(&[]).await;
        random.assert_like_renamed_with_access(&[]).await;
        subscriber.assert_decoys_unchanged().await;
        let has_marks = "SELECT EXISTS (TABLE walbraid.out_of_sync)";
        assert!(!subscriber.bed.subscriber().await.holds(has_marks).await);
        for pipeline in [&mut site_pipeline, &mut random_pipeline] {
            pipeline.succeed(&["schema", "diff"]).await;
            pipeline.terminate().await;
        }
    }
}

//! The tutorials with real extensions, on servers that have PostgreSQL's default settings.
//!
//! `pg_dump` of the whole database judges the result, after the undo scripts. Only pg_cron's jobs
//! are compared by a query, because their ids and ports belong to one server.

use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, eventually, until};

use super::reader::TutorialReader;
use crate::ddl::commands::as_role;

pub(super) const CRON: &str = "CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO app";
const POSTGIS: &str = "CREATE EXTENSION postgis";
const GEOCODER: &str = "CREATE EXTENSION postgis_tiger_geocoder CASCADE";
const REPACK: &str = "CREATE EXTENSION pg_repack";
const PARTMAN: &str = "CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman;
                       GRANT ALL ON SCHEMA partman TO app";

const PLACES: &str = "
    CREATE TABLE places (id serial PRIMARY KEY, spot geometry(Point, 990001), globe geography);
    CREATE INDEX ON places USING gist (spot)";
const ADD_PLACE: &str =
    "INSERT INTO places (spot, globe) VALUES ('SRID=990001;POINT(1 2)', 'POINT(3 4)')";

/// The job writes only while a charge is open, so the time of day cannot change a dump.
const BILLING: &str = "
    CREATE TABLE charges (id int PRIMARY KEY, port text);
    SELECT cron.schedule('bill', '* * * * *',
        $$SELECT pg_advisory_xact_lock(7);
        UPDATE charges SET port = current_setting('port') WHERE port IS NULL$$)";

const JOBS: &str = "
    SELECT jobname, schedule, command, username, database, active,
        nodeport = current_setting('port')::int
    FROM cron.job ORDER BY jobname, command";

const EXTENSION_OWNERS: &str = "
    SELECT string_agg(DISTINCT relowner::regrole::text, ' ')
    FROM pg_class c JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
    WHERE d.deptype = 'e'";

type JobRows = Vec<Vec<Option<String>>>;

async fn run_as(url: &str, role: &str, sql: &str) {
    Session::open(&as_role(url, role)).await.run(sql).await;
}

async fn read_value(url: &str, query: &str) -> String {
    Session::open(url).await.value(query).await
}

async fn read_jobs(url: &str) -> JobRows {
    Session::open(url).await.rows(JOBS).await
}

async fn add_srid(url: &str, srid: u32) {
    let insert = format!(
        "INSERT INTO spatial_ref_sys SELECT {srid}, 'custom', {srid}, srtext, proj4text
         FROM spatial_ref_sys WHERE srid = 4326"
    );
    run_as(url, "admin", &insert).await;
}

async fn create_places(url: &str) {
    add_srid(url, 990_001).await;
    run_as(url, "app", &[PLACES, ADD_PLACE].join(";")).await;
}

async fn create_partition_set(url: &str, table: &str) {
    let create = format!(
        "CREATE TABLE {table} (id int PRIMARY KEY) PARTITION BY RANGE (id);
         SELECT partman.create_parent('public.{table}', 'id', p_interval => '10',
             p_type => CASE WHEN extversion LIKE '4.%' THEN 'native' ELSE 'range' END)
         FROM pg_extension WHERE extname = 'pg_partman';
         INSERT INTO {table} VALUES (5), (25)"
    );
    run_as(url, "app", &create).await;
}

/// Makes pg_partman add partitions to `readings`, and drop the oldest.
async fn maintain_partitions(url: &str) {
    let session = Session::open(&as_role(url, "app")).await;
    let oldest = session.value("SELECT min(id) FROM readings").await;
    for sql in [
        "INSERT INTO readings SELECT max(id) + 20 FROM readings",
        "UPDATE partman.part_config SET retention = '30', retention_keep_table = false",
        "SELECT partman.run_maintenance()",
    ] {
        session.run(sql).await;
    }
    let has_advanced = format!(
        "SELECT min(id) > {oldest} AND to_regclass('readings_p' || (max(id) + 35)) IS NOT NULL
         FROM readings"
    );
    session.assert_true(&has_advanced).await;
}

async fn repack_places(reader: &mut TutorialReader, url: &str) {
    let process = reader.background.as_mut().unwrap();
    process.expect_in_log(event("table_skipped").with("repack."));
    let file = "SELECT pg_relation_filenode('places')";
    let before = read_value(url, file).await;
    let port = read_value(url, "SHOW port").await;
    let repack =
        format!("PGPASSWORD=secret pg_repack -h 127.0.0.1 -p {port} -U admin -d shop -t places");
    reader.type_command(&repack).await.expect(0);
    assert_ne!(read_value(url, file).await, before);
}

/// Uses PostGIS, pg_partman and pg_repack on the server that has the application.
async fn use_extensions(reader: &mut TutorialReader, url: &str, round: u32) {
    add_srid(url, 990_001 + round).await;
    create_partition_set(url, &format!("samples_{round}")).await;
    maintain_partitions(url).await;
    repack_places(reader, url).await;
    run_as(url, "app", ADD_PLACE).await;
}

/// The forgotten grants must be the rehearsal's only obstacle.
async fn repeat_forgotten_grants(reader: &TutorialReader) {
    let rehearsal = "walbraid cutover --check --reverse";
    let report = reader.type_command(rehearsal).await.expect(8).stdout;
    let refusals = Vec::from_iter(report.lines().filter(|line| line.starts_with("refused ")));
    assert_eq!(refusals.len(), 1, "{report}");
    let refusal = refusals[0];
    assert!(refusal.ends_with("[--accept schema:extensions]"));
    let remedy = refusal.split("Run this on the subscriber: ").nth(1);
    let grants = remedy.unwrap().rsplit_once(';').unwrap().0;
    run_as(&reader.bed.subscriber_url, "admin", grants).await;
}

/// pg_cron starts its jobs at each full minute.
async fn await_charge(url: &str) {
    let server = Session::open(url).await;
    let failures = "SELECT return_message FROM cron.job_run_details WHERE status = 'failed'";
    let is_billed = "SELECT EXISTS (SELECT FROM charges WHERE port = current_setting('port'))";
    until("the job writes its row", 2 * PATIENCE, async || {
        assert_eq!(server.rows(failures).await, [[None; 1]; 0]);
        server.holds(is_billed).await.then_some(())
    })
    .await;
}

/// `jobs` are those that `source` had before the cutover.
async fn assert_jobs_moved(jobs: &JobRows, source: &str, target: &str) {
    assert_eq!(&read_jobs(target).await, jobs);
    let all_are_stopped = format!(
        "SELECT count(*) = {} AND NOT bool_or(active) FROM cron.job",
        jobs.len()
    );
    assert_eq!(read_value(source, &all_are_stopped).await, "t");
    // A scheduler that is terminated like a client may stay down until its server restarts.
    let schedulers =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pg_cron scheduler'";
    eventually("the scheduler runs", async || {
        read_value(target, schedulers).await == "1"
    })
    .await;
}

/// The lines of a dump, with each table's rows sorted. Two documented differences are left out:
/// sequences continue with a gap, and the subscriber's keyless tables keep their identity.
async fn read_dump(reader: &TutorialReader, url: &str) -> Vec<String> {
    let options = "--exclude-table-data='cron.*'";
    let dump = reader.programs.dump(url, options).await;
    let may_differ = |line: &str| {
        line.starts_with("SELECT pg_catalog.setval(") || line.ends_with("REPLICA IDENTITY FULL;")
    };
    let mut lines: Vec<String> = Vec::new();
    let mut first_row = 0;
    for line in dump.lines().filter(|line| !may_differ(line)) {
        if line.starts_with("COPY ") {
            first_row = lines.len() + 1;
        } else if line == "\\." {
            lines[first_row..].sort();
        }
        lines.push(line.to_owned());
    }
    lines
}

/// Each of `samples` must begin a line, which shows that the dump covers it.
async fn assert_equal_dumps(reader: &TutorialReader, samples: &[&str]) {
    let old = read_dump(reader, &reader.bed.publisher_url).await;
    let new = read_dump(reader, &reader.bed.subscriber_url).await;
    let missing = Vec::from_iter(old.iter().filter(|line| !new.contains(line)));
    let extra = Vec::from_iter(new.iter().filter(|line| !old.contains(line)));
    assert!(
        missing.is_empty() && extra.is_empty(),
        "only on db1: {missing:#?}\nonly on db2: {extra:#?}"
    );
    assert_eq!(old, new);
    for sample in samples {
        assert!(old.iter().any(|line| line.starts_with(sample)), "{sample}");
    }
    assert_eq!(old.iter().find(|line| line.contains("walbraid")), None);
}

/// A dump does not show who owns an extension's tables.
async fn assert_owners_unchanged(reader: &TutorialReader) {
    for url in [&reader.bed.publisher_url, &reader.bed.subscriber_url] {
        assert_eq!(read_value(url, EXTENSION_OWNERS).await, "admin");
    }
}

mod long {
    use serde_json::json;
    use walbraid_tests::stock::StockBed;

    use super::*;
    use crate::ddl::commands::assert_has;
    use crate::tutorials::blocked_job::BlockedJob;
    use crate::tutorials::bystanders::Bystanders;
    use crate::tutorials::{WORK, assert_no_leftovers, await_exit, switch};

    #[tokio::test]
    async fn an_application_with_debians_extensions_moves_and_returns() {
        let stock = StockBed::with_cron().await;
        let mut reader = TutorialReader::open_on_stock("migration.md", stock).await;
        let old = reader.bed.publisher_url.clone();
        let new = reader.bed.subscriber_url.clone();
        let extensions = [CRON, POSTGIS, GEOCODER, PARTMAN, REPACK].join(";");
        run_as(&old, "admin", &extensions).await;
        let forgotten = "GRANT ALL ON ALL TABLES IN SCHEMA partman TO app";
        run_as(&old, "admin", forgotten).await;
        create_places(&old).await;
        create_partition_set(&old, "readings").await;
        run_as(&old, "app", BILLING).await;
        let jobs = read_jobs(&old).await;
        let mut bystanders = Bystanders::start(&reader).await;

        reader.follow_until("walbraid.subscriber.sql").await;
        run_as(&new, "admin", &extensions).await;
        reader.follow_until("walbraid wait").await;
        use_extensions(&mut reader, &old, 1).await;
        // pg_repack would have waited for a blocked run.
        let job = BlockedJob::block(&reader).await;
        reader.type_command("walbraid wait").await.expect(0);
        repeat_forgotten_grants(&reader).await;
        reader.follow_until("cutover --check").await;
        assert_eq!(read_jobs(&old).await, jobs);
        assert!(read_jobs(&new).await.is_empty());
        let runs = "SELECT count(*) FROM cron.job_run_details";
        assert_eq!(read_value(&new, runs).await, "0");
        bystanders.pause().await;
        job.await_run().await;
        let switched = reader.follow_cutover().await;
        assert_has(&switched.stdout, &["It is safe to switch"]);
        job.assert_ended().await;
        assert_jobs_moved(&jobs, &old, &new).await;
        run_as(&new, "app", "INSERT INTO charges VALUES (1)").await;
        await_exit(&mut reader).await;

        bystanders.resume(&new).await;
        reader.follow_until("wait").await;
        use_extensions(&mut reader, &new, 2).await;
        run_as(&new, "app", WORK).await;
        assert_owners_unchanged(&reader).await;
        bystanders.pause().await;
        await_charge(&new).await;
        let wait = "walbraid --config walbraid.reverse.toml wait";
        reader.type_command(wait).await.expect(0);
        reader.follow_cutover().await;
        reader.finish().await;

        assert_jobs_moved(&jobs, &new, &old).await;
        let samples = ["990001\t", "990003\t", "public.samples_2\t"];
        assert_equal_dumps(&reader, &samples).await;
        assert_owners_unchanged(&reader).await;
        assert_no_leftovers(&reader).await;
        bystanders.resume(&old).await;
        run_as(&old, "app", &[WORK, ADD_PLACE].join(";")).await;
        maintain_partitions(&old).await;
        bystanders.finish().await;
    }

    #[tokio::test]
    async fn a_replica_gets_the_custom_srids_and_keeps_those_of_postgis() {
        let stock = StockBed::from_debian().await;
        let mut reader = TutorialReader::open_on_stock("replica.md", stock).await;
        let publisher = reader.bed.publisher_url.clone();
        let subscriber = reader.bed.subscriber_url.clone();
        run_as(&publisher, "admin", POSTGIS).await;
        run_as(&subscriber, "admin", POSTGIS).await;
        create_places(&publisher).await;
        add_srid(&publisher, 990_002).await;
        // Another version of PostGIS would have other rows of its own.
        let vary = "UPDATE spatial_ref_sys SET srtext = 'revised' WHERE srid = 3857;
                    DELETE FROM spatial_ref_sys WHERE srid = 2000";
        run_as(&subscriber, "admin", vary).await;
        let built_in = "SELECT md5(string_agg(s::text, '' ORDER BY srid))
                        FROM spatial_ref_sys s WHERE srid < 990000";
        let before = read_value(&subscriber, built_in).await;
        let custom = "SELECT array_agg(srid || ':' || auth_name ORDER BY srid)
                      FROM spatial_ref_sys WHERE srid > 990000";

        reader.follow_until("walbraid wait").await;
        let copied = read_value(&subscriber, custom).await;
        assert_eq!(copied, "{990001:custom,990002:custom}");
        add_srid(&publisher, 990_003).await;
        let change = "UPDATE spatial_ref_sys SET auth_name = 'renamed' WHERE srid = 990001;
                      DELETE FROM spatial_ref_sys WHERE srid = 990002";
        run_as(&publisher, "admin", change).await;
        run_as(&publisher, "app", ADD_PLACE).await;
        reader.type_command("walbraid wait").await.expect(0);
        let streamed = read_value(&subscriber, custom).await;
        assert_eq!(streamed, "{990001:renamed,990003:custom}");

        let damage = "UPDATE spatial_ref_sys SET srid = 990009 WHERE srid = 990003";
        run_as(&subscriber, "admin", damage).await;
        let resync = "walbraid resync --yes public.spatial_ref_sys && walbraid wait";
        reader.type_command(resync).await.expect(0);
        assert_eq!(read_value(&subscriber, custom).await, streamed);
        assert_owners_unchanged(&reader).await;
        reader.finish().await;
        assert_eq!(read_value(&subscriber, built_in).await, before);
        assert_equal_dumps(&reader, &["990003\t"]).await;
    }

    #[tokio::test]
    async fn vectors_and_their_hnsw_index_move_and_return() {
        let stock = StockBed::with_pgvector().await;
        let mut reader = TutorialReader::open_on_stock("migration.md", stock).await;
        let old = reader.bed.publisher_url.clone();
        let new = reader.bed.subscriber_url.clone();
        let create = "
            CREATE TABLE items (id serial PRIMARY KEY, embedding vector(1536), views int DEFAULT 0);
            CREATE INDEX nearest ON items USING hnsw (embedding vector_l2_ops) WITH (m = 8)";
        // Vectors of this size are stored out of line, so the UPDATE does not send them.
        let write = "
            INSERT INTO items (embedding)
            SELECT array_agg(random())::vector FROM generate_series(1, 5 * 1536) n GROUP BY n % 5;
            UPDATE items SET views = views + 1;
            DELETE FROM items WHERE id = (SELECT min(id) FROM items)";
        let search = "
            SET enable_sort = off;
            SELECT id FROM items
            ORDER BY embedding <-> (SELECT embedding FROM items WHERE id = 7) LIMIT 1";
        run_as(&old, "admin", "CREATE EXTENSION vector").await;
        run_as(&old, "app", &[create, write].join(";")).await;

        reader.follow_until("walbraid.subscriber.sql").await;
        run_as(&new, "admin", "CREATE EXTENSION vector").await;
        reader.follow_until("walbraid wait").await;
        run_as(&old, "app", write).await;
        reader.follow_cutover().await;
        await_exit(&mut reader).await;
        assert_eq!(read_value(&new, search).await, "7");
        run_as(&new, "app", write).await;
        reader.finish().await;

        let index = "CREATE INDEX nearest ON public.items USING hnsw";
        assert_equal_dumps(&reader, &[index]).await;
        run_as(&old, "app", write).await;
    }

    /// The package registries have neither extension, so only their catalogs are imitated.
    #[tokio::test]
    async fn hypertables_and_distributed_tables_are_refused_before_any_change() {
        let mut reader = TutorialReader::open("replica.md", None).await;
        reader.follow_until("walbraid init").await;
        let publisher = reader.bed.publisher().await;
        let catalogs = "
            CREATE EXTENSION tcn; CREATE SCHEMA _timescaledb_catalog;
            CREATE TABLE _timescaledb_catalog.hypertable
            AS SELECT name 'public' AS schema_name, name 'visits' AS table_name;
            SET allow_system_table_mods = on;
            CREATE TABLE pg_catalog.pg_dist_partition AS SELECT regclass 'visits' AS logicalrelid;
            ALTER EXTENSION tcn ADD TABLE pg_dist_partition";
        publisher.run(catalogs).await;
        let rename = |name| {
            format!("UPDATE pg_extension SET extname = '{name}' WHERE extname ~ '^(t|citus)'")
        };
        let names = [
            ("timescaledb", "hypertables"),
            ("citus", "distributed tables"),
        ];
        let script = "psql postgres://admin@db1.example/shop -f walbraid.publisher.sql";
        for (name, noun) in names {
            publisher.run(&rename(name)).await;
            let refusal = reader.type_command(script).await.expect(3).stderr;
            assert_has(&refusal, &[noun, "public.visits", "--publication"]);
            publisher
                .assert_true("SELECT to_regrole('walbraid') IS NULL")
                .await;
        }
        publisher.run(&rename("tcn")).await;
        reader.follow_until("walbraid.subscriber.sql").await;
        for (name, noun) in names {
            publisher.run(&rename(name)).await;
            let refusal = reader
                .type_command("walbraid setup")
                .await
                .expect(15)
                .stderr;
            assert_has(&refusal, &[noun, "public.visits"]);
        }
    }

    /// Debian's pg_cron lacks the setting, so a role can have its own value.
    async fn refuse_other_time_zone(reader: &TutorialReader) {
        let new = reader.bed.subscriber().await;
        new.run("ALTER ROLE walbraid SET cron.timezone = 'Asia/Tokyo'")
            .await;
        let refused = reader.type_command("walbraid cutover --check").await;
        let expected = ["Asia/Tokyo instead of GMT", "[--accept job:timezone]"];
        assert_has(&refused.expect(8).stdout, &expected);
        new.run("ALTER ROLE walbraid RESET cron.timezone").await;
    }

    #[tokio::test]
    async fn scheduled_jobs_move_with_a_switch_and_the_switch_back() {
        const SWITCH: &str = "walbraid cutover --switch --set cutover.switch_command=true \
            --set cutover.pause_limit=60s";
        let stock = StockBed::with_cron().await;
        let workers = json!({"cron.use_background_workers": "on"});
        stock.restart_with(workers).await;
        let mut reader = TutorialReader::open_on_stock("migration.md", stock).await;
        let old = reader.bed.publisher_url.clone();
        let new = reader.bed.subscriber_url.clone();
        // No job is ever due, because February has no 30th day.
        let schedule = r"
            SELECT cron.schedule('it''s named', '0 0 30 2 *', $$SELECT 'a\b'$$);
            SELECT cron.schedule('1 0 30 2 *', 'SELECT 1');
            SELECT cron.schedule('paused', '2 0 30 2 *', 'SELECT 2')";
        let vacuum = "SELECT cron.schedule('vacuum', '3 0 30 2 *', 'VACUUM')";
        let deactivate =
            |name: &str| format!("UPDATE cron.job SET active = false WHERE jobname = '{name}'");
        run_as(&old, "admin", CRON).await;
        run_as(&old, "app", schedule).await;
        run_as(&old, "admin", &deactivate("paused")).await;
        let vacuum_id = read_value(&as_role(&old, "admin"), vacuum).await;
        let jobs = read_jobs(&old).await;
        reader.follow_until("walbraid.subscriber.sql").await;
        run_as(&new, "admin", CRON).await;
        reader.follow_until("walbraid wait").await;

        let forward = format!("{SWITCH} --reverse");
        let refused = reader.type_command(&forward).await.expect(8).stdout;
        assert_has(&refused, &[&format!("[--accept job:{vacuum_id}]")]);
        assert_eq!(refused.matches("[--accept ").count(), 1, "{refused}");
        assert_eq!(read_jobs(&old).await, jobs);
        assert!(read_jobs(&new).await.is_empty());
        let counterpart = "SELECT cron.schedule_in_database(
            'vacuum', '3 0 30 2 *', 'VACUUM', current_database(), 'admin', active := false)";
        run_as(&new, "admin", counterpart).await;
        run_as(&new, "admin", "UPDATE cron.job SET active = true").await;
        assert_has(
            &reader.type_command("walbraid status").await.stdout,
            &["not healthy: a job runs twice"],
        );
        run_as(&new, "admin", &deactivate("vacuum")).await;

        refuse_other_time_zone(&reader).await;

        let writer = reader.open_application(&old).await;
        writer.run("BEGIN").await;
        writer.run(WORK).await;
        let refused = reader
            .type_command("walbraid cutover --quiet-period=0")
            .await;
        assert_has(
            &refused.expect(8).stdout,
            &["stopped   these pg_cron", "resumed   the"],
        );
        assert_eq!(read_jobs(&old).await, jobs);
        drop(writer);

        // This obstacle appears only in the pause.
        let disturbed = format!(
            "{SWITCH} --set cutover.resume_command=true \
             --set \"cutover.pause_command=psql {old} -c 'SELECT lo_create(1)'\""
        );
        let refused = reader.type_command(&disturbed).await.expect(8).stdout;
        assert_has(&refused, &["[--accept large-objects]"]);
        assert_eq!(read_jobs(&old).await, jobs);
        let active = "SELECT count(*) FROM cron.job WHERE active";
        assert_eq!(read_value(&new, active).await, "0");
        run_as(&old, "admin", "SELECT lo_unlink(1)").await;

        reader.type_command(&forward).await.expect(0);
        switch::await_exit(&mut reader).await;
        assert_jobs_moved(&jobs, &old, &new).await;

        // The closed server's scheduler does not come up again.
        reader.bed.stock().restart_with(json!({})).await;
        reader.start("walbraid --config walbraid.reverse.toml run");
        let reschedule = "SELECT cron.schedule('later', '4 0 30 2 *', 'SELECT 4');
                          SELECT cron.schedule('it''s named', '5 0 30 2 *', 'SELECT 5')";
        run_as(&new, "app", reschedule).await;
        let jobs = read_jobs(&new).await;
        let wait = "walbraid --config walbraid.reverse.toml wait";
        reader.type_command(wait).await.expect(0);
        assert_eq!(read_value(&old, active).await, "0");
        let back = format!("{SWITCH} --config walbraid.reverse.toml");
        reader.type_command(&back).await.expect(0);
        switch::await_exit(&mut reader).await;
        assert_jobs_moved(&jobs, &new, &old).await;
    }
}

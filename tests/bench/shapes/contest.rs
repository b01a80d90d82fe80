//! One publisher's database, a subscriber's database for each contender, and their timed turns.
//!
//! Only one contender runs at a time. Between turns, both are stopped.

mod running;

use std::time::{Duration, Instant};

use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::wait::until;

use super::report::ShapeReport;
use super::workload::{ShapeKind, ShapeWorkload};
use crate::database::checksum_as_text;
use crate::machine::{Reading, Usage, between};
use crate::native;
use crate::scale::deployment::ScaleDeployment;

const DRAIN_DEADLINE: Duration = Duration::from_secs(300);
const VACUUM_WAL_BYTES: u64 = 200_000_000;
/// The round plus this marks the start of a backlog. No other marker is as high.
const FIRST_MARKER: u32 = 1_000_000_000;

/// Freezing this table after a checkpoint logs each of its pages.
const FILLER_TABLE: &str = "
    CREATE TABLE filler AS SELECT repeat('x', 1100) FROM generate_series(1, 175000)";
const TOUCH_TABLES: &str = "
    DO $$ BEGIN FOR k IN 1..600 LOOP
        EXECUTE format('UPDATE t%s SET state = state WHERE id = 1', k);
    END LOOP; END $$";
/// Leaves the queue's single row on the last of many pages, as an earlier burst of jobs would.
const QUEUE_HISTORY: &str = "
    DELETE FROM t;
    INSERT INTO t SELECT 1, g, 'failed', '2026-01-01' FROM generate_series(-10000, 0) g;
    DELETE FROM t WHERE id < 0";
const COUNT_OBJECTS: &str = "
    SELECT format('%s indexes, %s constraints',
        (SELECT count(*) FROM pg_indexes WHERE schemaname = 'public'), count(*))
    FROM pg_constraint WHERE connamespace = 'public'::regnamespace AND convalidated";
/// `Stack::pid` does not know the servers that have pgvector.
const SERVER_PID: &str = "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contender {
    Native,
    Walbraid,
}

impl Contender {
    /// Both, in an order that alternates.
    pub(crate) fn take_turns(round: u32) -> [Self; 2] {
        let mut order = [Self::Native, Self::Walbraid];
        order.rotate_left(round as usize % 2);
        order
    }
}

pub(crate) struct ShapeContest<'a> {
    workload: &'a ShapeWorkload,
    /// A superuser's session.
    publisher: Session,
    publication: String,
    pub(crate) deployment: ScaleDeployment,
    native_bed: Bed,
    /// Has [`FILLER_TABLE`].
    filler_bed: Option<Bed>,
    pub(crate) peak_megabytes: f64,
    /// The number of transactions that `write_transactions` has committed.
    written: u32,
}

impl<'a> ShapeContest<'a> {
    pub(crate) async fn prepare(stack: &Stack, workload: &'a ShapeWorkload) -> Self {
        let bed = Bed::on(stack.between(stack, stack)).await;
        let publisher = bed.publisher().await;
        // Autovacuum would add WAL to some backlogs, and take a core from one contender.
        publisher.run("ALTER SYSTEM SET autovacuum = off").await;
        publisher.run("SELECT pg_reload_conf()").await;
        if workload.kind == ShapeKind::Pgvector {
            bed.both("CREATE EXTENSION vector").await;
        }
        let filler_bed = if workload.kind == ShapeKind::BehindVacuum {
            let other = Bed::new().await;
            other.run_on_publisher(FILLER_TABLE).await;
            Some(other)
        } else {
            None
        };
        let native_bed = bed.with_copied_subscriber().await;
        let deployment = ScaleDeployment::create_on(bed, &[workload.build_schema()]).await;
        deployment.initialize_for("replica", &[]).await;
        let publication = publisher
            .value("SELECT quote_ident(pubname) FROM pg_publication")
            .await;
        if workload.kind == ShapeKind::ViaRoot {
            let alter = format!("ALTER PUBLICATION {publication} SET (publish_via_partition_root)");
            publisher.run(&alter).await;
        }
        let mut contest = Self {
            workload,
            publisher,
            publication,
            deployment,
            native_bed,
            filler_bed,
            peak_megabytes: 0.0,
            written: 0,
        };
        contest.prepare_subscribers().await;
        contest
    }

    async fn prepare_subscribers(&mut self) {
        let theirs = self.native_bed.subscriber().await;
        if self.workload.kind == ShapeKind::FirstCopy {
            // The dump creates it.
            theirs.run("DROP SCHEMA public").await;
            return;
        }
        let database = &self.native_bed.name;
        let owner = self.deployment.application.value("SELECT user").await;
        let schema = self.workload.build_schema();
        let fill =
            format!("ALTER DATABASE {database} OWNER TO {owner}; SET LOCAL ROLE {owner}; {schema}");
        tokio::join!(theirs.run(&fill), self.copy_tables(Contender::Walbraid));
        if self.workload.kind == ShapeKind::ManyTables {
            self.publisher.run(TOUCH_TABLES).await;
            self.deployment.catch_up().await;
        }
        self.stop_processes().await;
        let ours = self.deployment.bed.subscriber().await;
        tokio::join!(theirs.run("VACUUM ANALYZE"), ours.run("VACUUM ANALYZE"));
    }

    pub(super) async fn run_round(&mut self, round: u32, report: &mut ShapeReport) {
        if self.workload.kind == ShapeKind::Running {
            return self.run_warm_round(round, report).await;
        }
        let is_copy = self.workload.kind == ShapeKind::FirstCopy;
        if !is_copy {
            self.write_backlog(round).await;
        }
        // A slot that is confirmed up to the marker can restart at this checkpoint.
        self.publisher.run("CHECKPOINT").await;
        let backlog_end = self.publisher.value("SELECT pg_current_wal_lsn()").await;
        let marker = format!("INSERT INTO marker VALUES ({round})");
        self.publisher.run(&marker).await;

        for contender in Contender::take_turns(round) {
            let subscriber = self.open_subscriber(contender).await;
            if self.workload.kind == ShapeKind::StaleQueue {
                subscriber.run(QUEUE_HISTORY).await;
                subscriber.run("VACUUM ANALYZE t").await;
            }
            subscriber.run("CHECKPOINT").await;

            let (before, began) = (Reading::take(), Instant::now());
            let mut start = Duration::ZERO;
            if is_copy {
                self.copy_tables(contender).await;
            } else {
                self.start(contender).await;
                if !self.workload.includes_start() {
                    self.await_marker(&subscriber, FIRST_MARKER + round).await;
                    start = began.elapsed();
                }
                self.await_marker(&subscriber, round).await;
            }
            let usage = self.measure_since(&before, contender).await;
            report.record(contender, &usage, start);
            match contender {
                Contender::Native if is_copy => {}
                Contender::Native => native::unsubscribe(&self.native_bed).await,
                Contender::Walbraid => {
                    self.deployment.bed.until_confirmed(&backlog_end).await;
                    self.stop_processes().await;
                }
            }
            // Otherwise autovacuum would run during the next turn.
            subscriber.run("VACUUM ANALYZE").await;
        }
    }

    /// The CPU time of each of the contender's stages. The subscriber is the first.
    pub(crate) async fn measure_since(&self, before: &Reading, contender: Contender) -> Usage {
        let after = Reading::take();
        let subscriber = self.open_subscriber(contender).await;
        let mut stages = Vec::new();
        for (name, server) in [("subscriber", &subscriber), ("publisher", &self.publisher)] {
            stages.push((name, server.value(SERVER_PID).await.parse().unwrap()));
        }
        if contender == Contender::Walbraid {
            let shared = Stack::shared().await;
            stages.push(("kafka", shared.pid(Server::Kafka)));
            stages.push(("registry", shared.pid(Server::Registry)));
            stages.extend(self.deployment.list_pids());
        }
        between(before, &after, &stages)
    }

    async fn write_backlog(&self, round: u32) {
        // Native gets a new slot. Ours moves only its restart_lsn, so neither rereads a backlog.
        let slot = &self.deployment.bed.name;
        let advance = format!(
            "SELECT pg_replication_slot_advance(slot_name, confirmed_flush_lsn)
             FROM pg_replication_slots WHERE slot_name = '{slot}'"
        );
        self.publisher.until_free(slot).await;
        self.publisher.run(&advance).await;
        native::subscribe_to(&self.native_bed, &self.publication).await;
        let marker = format!("INSERT INTO marker VALUES ({})", FIRST_MARKER + round);
        self.publisher.run(&marker).await;
        if let Some(bed) = &self.filler_bed {
            vacuum_filler(&bed.publisher().await).await;
        }
        if self.workload.kind == ShapeKind::AfterCheckpoint {
            self.publisher.run("CHECKPOINT").await;
        }
        let backlog = self.workload.build_backlog(round);
        self.deployment.application.run(&backlog).await;
    }

    pub(crate) async fn start(&mut self, contender: Contender) {
        match contender {
            Contender::Native => native::enable(&self.native_bed).await,
            Contender::Walbraid => self.deployment.start_processes(&[]),
        }
    }

    async fn await_marker(&mut self, subscriber: &Session, marker: u32) {
        // Prepared, because the polling counts towards the subscriber's CPU time.
        let query = format!("SELECT FROM marker WHERE n = {marker}");
        let statement = subscriber.prepare(&query).await.unwrap();
        until("the marker row arrives", DRAIN_DEADLINE, async || {
            self.deployment.assert_running();
            subscriber.query_opt(&statement, &[]).await.unwrap()
        })
        .await;
    }

    async fn copy_tables(&mut self, contender: Contender) {
        let deployment = &mut self.deployment;
        match contender {
            Contender::Native => {
                let source = self.native_bed.publisher_url.as_str();
                let target = self.native_bed.subscriber_url.as_str();
                let dump = [
                    "-Fd",
                    "-j4",
                    "-Z0",
                    "--no-sync",
                    "-n",
                    "public",
                    "-f",
                    "dump",
                    source,
                ];
                let restore = ["-j4", "--no-privileges", "-d", target, "dump"];
                deployment.run_client("pg_dump", &dump).await;
                deployment.run_client("pg_restore", &restore).await;
                self.native_bed.run_on_subscriber("ANALYZE").await;
            }
            Contender::Walbraid => {
                deployment
                    .run_command(&["setup", "--create-schema=all"])
                    .await;
                deployment.start_processes(&[]);
                deployment.run_command(&["wait", "--timeout", "300"]).await;
            }
        }
    }

    async fn stop_processes(&mut self) {
        for (_, megabytes) in self.deployment.stop_processes().await {
            self.peak_megabytes = self.peak_megabytes.max(megabytes);
        }
    }

    pub(crate) async fn open_subscriber(&self, contender: Contender) -> Session {
        match contender {
            Contender::Native => self.native_bed.subscriber().await,
            Contender::Walbraid => self.deployment.bed.subscriber().await,
        }
    }

    pub(crate) async fn compare_tables(&self) {
        let ours = self.open_subscriber(Contender::Walbraid).await;
        let theirs = self.open_subscriber(Contender::Native).await;
        let (expected, of_walbraid, of_native) = tokio::join!(
            summarize_tables(&self.publisher),
            summarize_tables(&ours),
            summarize_tables(&theirs)
        );
        assert_eq!(of_walbraid, expected, "walbraid's tables differ");
        assert_eq!(of_native, expected, "native's tables differ");
    }
}

/// The checksums, and the numbers of indexes and constraints.
async fn summarize_tables(session: &Session) -> Vec<String> {
    let mut summary = checksum_as_text(session).await;
    summary.push(session.value(COUNT_OBJECTS).await);
    summary
}

async fn vacuum_filler(session: &Session) {
    session.run("CHECKPOINT").await;
    let start = session.value("SELECT pg_current_wal_insert_lsn()").await;
    session.run("VACUUM FREEZE filler").await;
    let written = format!("SELECT pg_current_wal_insert_lsn() - '{start}'");
    let bytes: u64 = session.value(&written).await.parse().unwrap();
    assert!(
        bytes >= VACUUM_WAL_BYTES,
        "VACUUM logged only {bytes} bytes"
    );
}

//! The costs of a two-way pair apart from its throughput: on a hot key, and while it is idle.

use std::time::Duration;

use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::moment;

use crate::machine::Reading;

const TABLES: u32 = 3_000;

/// How long the streams get to settle before they count as idle.
const SETTLING: Duration = Duration::from_secs(15);

const IDLE: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(86_400);

/// Two nodes under `last_update_wins`, with a stream from A to B and one back.
struct NodePair {
    beds: [Bed; 2],
    streams: [Pipeline; 2],
    nodes: [Session; 2],
    _stack: Stack,
}

impl NodePair {
    /// Sets up both streams, and starts nothing.
    async fn new(schema: &str, adjust: impl Fn(&mut Config)) -> Self {
        let stack = Stack::shared().await;
        let bed = async || {
            Bed::on(stack.between(&stack, &stack))
                .await
                .without(&["snapshot.mode"])
        };
        let beds = [bed().await, bed().await];
        let nodes = [beds[0].publisher().await, beds[0].subscriber().await];
        tokio::join!(nodes[0].run(schema), nodes[1].run(schema));
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
        nodes[1].run(&publish).await;
        let urls = [&beds[0].publisher_url, &beds[0].subscriber_url];
        let set_up = async |from: usize| {
            let mut config = beds[from].config();
            config
                .text("publisher", "url", urls[from])
                .text("publisher", "origin", "none")
                .text("subscriber", "url", urls[1 - from])
                .text("conflicts", "policy", "last_update_wins")
                .text("conflicts", "feedback_slots", &beds[1 - from].name);
            adjust(&mut config);
            beds[from].set_up(&config).await
        };
        let streams = [set_up(0).await, set_up(1).await];
        Self {
            beds,
            streams,
            nodes,
            _stack: stack,
        }
    }

    /// Starts both streams, and waits until they are idle.
    async fn settle(&mut self) {
        for stream in &mut self.streams {
            stream.start();
        }
        for stream in &self.streams {
            stream.catch_up().await;
        }
        moment(SETTLING).await;
    }

    /// The CPU seconds so far of B's sessions whose names match this LIKE pattern.
    async fn cpu_seconds(&self, sessions: &str) -> f64 {
        let select = format!(
            "SELECT pid FROM pg_stat_activity WHERE datname = current_database()
                 AND application_name LIKE '{sessions}' AND pid <> pg_backend_pid()"
        );
        let rows = self.nodes[1].rows(&select).await;
        assert!(!rows.is_empty(), "no session is named {sessions}");
        let pids = rows.iter().flatten().flatten();
        let reading = Reading::take();
        pids.map(|pid| reading.cpu_seconds(pid.parse().unwrap()))
            .sum()
    }

    async fn finish(mut self) {
        for stream in &mut self.streams {
            stream.terminate().await;
        }
        for stream in &self.streams {
            stream.run(&["teardown", "--yes"]).await.expect(0);
        }
    }
}

/// B's milliseconds of CPU for one INSERT and DELETE of A, after both nodes have repeated them so
/// often on one key.
pub(super) async fn hot_key_cost(repetitions: u32) -> f64 {
    let mut pair = NodePair::new("CREATE TABLE lock (id int PRIMARY KEY)", |config| {
        config.set("consumer", "workers", 1);
    })
    .await;
    pair.streams[0].start_producer();
    let churn = format!(
        "DO $$ BEGIN FOR i IN 1..{repetitions} LOOP
             INSERT INTO lock VALUES (1); COMMIT; DELETE FROM lock; COMMIT;
         END LOOP; END $$"
    );
    for node in &pair.nodes {
        node.run("SET synchronous_commit = off").await;
        node.run(&churn).await;
        node.run("RESET synchronous_commit; CHECKPOINT").await;
    }
    pair.streams[0].start_consumer();
    pair.streams[0].catch_up().await;
    let seconds = pair.cpu_seconds("walbraid%").await;
    pair.finish().await;
    seconds * 1e3 / f64::from(repetitions)
}

/// The percentage of a core that idle delete tracking takes, with [`TABLES`] tables. Another
/// session keeps committing, as on a server that has other work.
pub(super) async fn idle_tracking_share() -> f64 {
    let tables = format!(
        "DO $$ BEGIN FOR n IN 1..{TABLES} LOOP
             EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY, v int)', n);
             IF n % 50 = 0 THEN COMMIT; END IF;
         END LOOP; END $$"
    );
    let mut pair = NodePair::new(&tables, |_| ()).await;
    pair.settle().await;
    let before = pair.cpu_seconds("walbraid % tombstones").await;
    for _ in 0..IDLE.as_secs() {
        pair.nodes[1].run("SELECT pg_current_xact_id()").await;
        moment(Duration::from_secs(1)).await;
    }
    let seconds = pair.cpu_seconds("walbraid % tombstones").await - before;
    pair.finish().await;
    seconds * 100.0 / IDLE.as_secs_f64()
}

/// The records a day in the busier topic of an idle pair with four lanes, and in that of an idle
/// one-way stream.
pub(super) async fn idle_records() -> (f64, f64) {
    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";
    let with_lanes = |config: &mut Config| {
        config
            .set("kafka", "partitions", 4)
            .text("lanes", "order", "dependency")
            .text("lanes", "key", "id");
    };
    // One after the other, because each would see the other's WAL.
    let mut pair = NodePair::new(TABLE, with_lanes).await;
    pair.settle().await;
    let (there, back) = tokio::join!(records_a_day(&pair.beds[0]), records_a_day(&pair.beds[1]));
    pair.finish().await;
    let bed = Bed::with_tables(TABLE).await;
    let mut config = bed.config();
    with_lanes(&mut config);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    moment(SETTLING).await;
    let one_way = records_a_day(&bed).await;
    pipeline.terminate().await;
    (there.max(back), one_way)
}

async fn records_a_day(bed: &Bed) -> f64 {
    let before = bed.topic.written(4).await;
    moment(IDLE).await;
    (bed.topic.written(4).await - before) as f64 * DAY.div_duration_f64(IDLE)
}

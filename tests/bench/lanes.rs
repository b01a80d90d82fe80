//! `lanes`: several partitions and members, against one partition and one member.
//!
//! The members share out the lanes first. A producer then starts on a backlog in the publisher's
//! WAL, so the rate includes routing and excludes joining the group. Every drain ends with a
//! comparison of both databases.

use std::time::{Duration, Instant};

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::{Process, peak_resident_bytes};
use walbraid_tests::session::Session;
use walbraid_tests::wait::until;

use crate::database::{checksums, pgbench};
use crate::small::until_in_kafka;
use crate::summary::{Samples, Verdict};

const LONGEST: Duration = Duration::from_secs(300);
const CEILING_BYTES: u64 = 200_000_000;

const TENANTS: &str = "
CREATE TABLE tenant (tenant_id int PRIMARY KEY, sales bigint NOT NULL, credits bigint NOT NULL);
CREATE TABLE sale (tenant_id int, id bigint, note text, PRIMARY KEY (tenant_id, id));
INSERT INTO tenant SELECT i, 0, 0 FROM generate_series(0, 63) i;
CREATE PROCEDURE work(count bigint, crossing float8, width int) LANGUAGE plpgsql AS $$
DECLARE
    own int;
    other int;
BEGIN
    FOR i IN 1..count LOOP
        own := floor(random() * 64);
        other := (own + 1 + floor(random() * 63)::int) % 64;
        INSERT INTO sale VALUES (own, i, repeat(md5(i::text), width));
        UPDATE tenant SET sales = sales + 1 WHERE tenant_id = own;
        IF random() < crossing THEN
            UPDATE tenant SET credits = credits + 1 WHERE tenant_id = other;
        END IF;
        COMMIT;
    END LOOP;
END $$;
CREATE VIEW done AS SELECT sum(sales) FROM tenant";

const STALL: &str = "
CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN PERFORM pg_sleep(0.002); RETURN NEW; END $$;
CREATE TRIGGER stall BEFORE INSERT ON sale FOR EACH ROW EXECUTE FUNCTION stall();
ALTER TABLE sale ENABLE ALWAYS TRIGGER stall";

const PGBENCH_DONE: &str = "CREATE VIEW done AS SELECT count(*) FROM pgbench_history";

#[derive(Clone, Copy)]
enum Work {
    /// 64 tenants with 2 ms stalls. This share of the transactions changes a second tenant.
    Stalling(f64),
    /// 64 tenants with rows of 8 kB.
    Wide,
    /// pgbench's default script at scale 1.
    Pgbench,
}

#[derive(Clone, Copy)]
struct Layout {
    partitions: u32,
    members: u64,
    order: &'static str,
}

const SINGLE: Layout = Layout {
    partitions: 1,
    members: 1,
    order: "total",
};
const MERGED: Layout = Layout {
    partitions: 4,
    ..SINGLE
};
const SHARED: Layout = Layout {
    partitions: 4,
    members: 4,
    order: "dependency",
};

/// Each comparison's name, floor and target.
const ROWS: [(&str, f64, f64); 4] = [
    ("lanes independent", 3.0, 3.7),
    ("lanes crossing", 1.5, 2.5),
    ("lanes pgbench total", 0.85, 1.0),
    ("lanes pgbench dependency", 0.85, 1.0),
];

/// Runs `rounds` rounds at `percent` of the full size. True if every floor was reached.
pub(crate) async fn run(rounds: u32, percent: u64) -> bool {
    let mut ratios = ROWS.map(|_| Samples::default());
    for round in 1..=rounds {
        let mut rates = Vec::new();
        for work in [Work::Stalling(0.0), Work::Stalling(0.05)] {
            let single = measure(work, &[SINGLE], 30 * percent).await[0];
            rates.push((measure(work, &[SHARED], 100 * percent).await[0], single));
        }
        let all = measure(Work::Pgbench, &[SINGLE, MERGED, SHARED], 600 * percent).await;
        rates.extend([(all[1], all[0]), (all[2], all[0])]);
        for (((name, ..), samples), (rate, single)) in ROWS.iter().zip(&mut ratios).zip(rates) {
            println!("round {round}: {name} {rate:.0} against {single:.0} transactions/s");
            samples.push(rate / single);
        }
    }
    let layouts = ["total", "dependency"].map(|order| Layout {
        partitions: 16,
        members: 1,
        order,
    });
    let (mut peak, count) = (0, 300 * percent);
    let mut streams = backlog(Work::Wide, &layouts, count).await;
    for ((bed, pipeline), layout) in streams.iter_mut().zip(layouts) {
        peak = peak.max(memory(bed, pipeline, layout.order, count).await);
    }
    let (megabytes, ceiling) = (peak / 1_000_000, CEILING_BYTES / 1_000_000);
    println!("lanes memory {megabytes} MB (ceiling {ceiling} MB)");
    let mut passed = peak <= CEILING_BYTES;
    for ((name, floor, target), samples) in ROWS.into_iter().zip(&ratios) {
        let ratio = samples.median();
        let verdict = Verdict {
            name,
            ratio,
            floor,
            target,
        };
        println!("{verdict}");
        passed &= verdict.passed();
    }
    passed
}

/// One stream for each layout. They all read the same `count` transactions from one database.
async fn backlog(work: Work, layouts: &[Layout], count: u64) -> Vec<(Bed, Pipeline)> {
    let mut streams: Vec<(Bed, Pipeline)> = Vec::new();
    for &layout in layouts {
        let mut bed = Bed::new().await.without(&["snapshot.mode"]);
        match streams.first() {
            Some((first, _)) => bed.publisher_url.clone_from(&first.publisher_url),
            None => create_tables(&bed.publisher_url, work).await,
        }
        create_tables(&bed.subscriber_url, work).await;
        streams.push(set_up(bed, work, layout).await);
    }
    write(&streams[0].0, work, count).await;
    streams
}

async fn create_tables(url: &str, work: Work) {
    let session = Session::open(url).await;
    if let Work::Pgbench = work {
        pgbench(url, "--initialize --init-steps=tGvp").await;
        session.run(PGBENCH_DONE).await;
    } else {
        session.run(TENANTS).await;
    }
}

async fn set_up(bed: Bed, work: Work, layout: Layout) -> (Bed, Pipeline) {
    let mut config = bed.config();
    config
        .set("kafka", "partitions", layout.partitions)
        .text("lanes", "order", layout.order);
    if !matches!(work, Work::Pgbench) {
        config.text("lanes", "key", "tenant_id");
    }
    if let Work::Stalling(_) = work {
        bed.run_on_subscriber(STALL).await;
        config
            .set("consumer", "workers", 2)
            .text("consumer", "parallel_safe", "public.sale");
    }
    let pipeline = bed.set_up(&config).await;
    (bed, pipeline)
}

async fn write(bed: &Bed, work: Work, count: u64) {
    let publisher = bed.publisher().await;
    publisher
        .run("SET synchronous_commit = off; SELECT setseed(0.5)")
        .await;
    match work {
        Work::Stalling(crossing) => {
            publisher
                .run(&format!("CALL work({count}, {crossing}, 1)"))
                .await;
        }
        Work::Wide => {
            publisher
                .run(&format!("CALL work({count}, 0.05, 250)"))
                .await;
        }
        Work::Pgbench => {
            let arguments = format!("--no-vacuum --protocol=prepared --random-seed=1 -t {count}");
            pgbench(&bed.publisher_url, &arguments).await;
        }
    }
    // A synchronous commit flushes the backlog, which only then can be decoded.
    publisher
        .run("SET synchronous_commit = on; CREATE SEQUENCE flushed")
        .await;
}

/// Waits until at least `count` transactions are visible, and returns their number.
async fn applied(subscriber: &Session, count: u64) -> u64 {
    until("transactions are applied", LONGEST, async || {
        let done: u64 = subscriber.value("TABLE done").await.parse().unwrap();
        (done >= count).then_some(done)
    })
    .await
}

/// The rate of each layout on one backlog.
async fn measure(work: Work, layouts: &[Layout], count: u64) -> Vec<f64> {
    let (mut streams, mut rates) = (backlog(work, layouts, count).await, Vec::new());
    for ((bed, pipeline), layout) in streams.iter_mut().zip(layouts) {
        rates.push(drain(bed, pipeline, *layout, count).await);
    }
    rates
}

/// Transactions a second, from the first that is visible to the last.
async fn drain(bed: &Bed, pipeline: &mut Pipeline, layout: Layout, count: u64) -> f64 {
    let start = |_| Process::start(&pipeline.config, &["consume"]);
    let members: Vec<Process> = (0..layout.members).map(start).collect();
    let subscriber = bed.subscriber().await;
    let shared = format!(
        "SELECT count(DISTINCT member) = {} AND bool_and(state = 'running') FROM walbraid.lanes",
        layout.members
    );
    subscriber.await_true_within(&shared, LONGEST).await;
    pipeline.start_producer();

    let first = applied(&subscriber, 1).await;
    let started = Instant::now();
    applied(&subscriber, count).await;
    let rate = (count - first) as f64 / started.elapsed().as_secs_f64();
    for member in members {
        member.terminate().await;
    }
    finish(bed, pipeline).await;
    rate
}

/// The larger peak of the producer and one consumer with a backlog in 16 partitions, in bytes.
async fn memory(bed: &Bed, pipeline: &mut Pipeline, order: &str, count: u64) -> u64 {
    let publisher = bed.publisher().await;
    pipeline.start_producer();
    until_in_kafka(bed, &publisher, LONGEST).await;
    pipeline.start_consumer();
    applied(&bed.subscriber().await, count).await;
    let pids = [pipeline.producer().pid(), pipeline.consumer().pid()];
    let [producer, consumer] = pids.map(|pid| peak_resident_bytes(pid).unwrap());
    println!(
        "16 partitions, {order}: producer {} MB, consumer {} MB at most",
        producer / 1_000_000,
        consumer / 1_000_000
    );
    finish(bed, pipeline).await;
    producer.max(consumer)
}

async fn finish(bed: &Bed, pipeline: &mut Pipeline) {
    pipeline.terminate().await;
    let (publisher, subscriber) = bed.sessions().await;
    let (wanted, found) = tokio::join!(checksums(&publisher), checksums(&subscriber));
    assert_eq!(wanted, found, "the tables differ");
    pipeline.succeed(&["teardown", "--yes"]).await;
}

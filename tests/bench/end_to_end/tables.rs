//! The cost of 3,000 published tables: the first use of each, and idling once all were used.

use std::time::Duration;

use walbraid_tests::bed::Bed;
use walbraid_tests::wait::moment;

use super::drain::{self, await_marker};
use crate::database::checksums;
use crate::machine::{Reading, Usage, between};

const TABLES: u32 = 3000;
const IDLE: Duration = Duration::from_secs(30);

/// `percent` scales the number of tables that are used, and the idle time.
pub(super) async fn run(percent: u32) -> (String, bool) {
    let used = (TABLES * percent / 100).clamp(1, TABLES);
    println!("== {TABLES} tables, of which {used} are used");
    // A copy would be the first use of every table.
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    bed.both(drain::MARKERS).await;
    let (publisher, subscriber) = bed.sessions().await;
    let create = for_each_table(
        TABLES,
        "CREATE TABLE t%s (id int PRIMARY KEY, code varchar(40) UNIQUE, at timestamptz)",
    );
    tokio::join!(publisher.run(&create), subscriber.run(&create));
    bed.both("VACUUM ANALYZE pg_class, pg_attribute, pg_type, pg_index, pg_constraint, pg_depend")
        .await;
    let config = bed.set_up(&bed.config()).await.config;
    let servers = super::servers(&bed).await;

    publisher.run("INSERT INTO marker VALUES (1)").await;
    let before = Reading::take();
    let mut processes = drain::start(walbraid_tests::workspace::walbraid(), &config, None);
    let roots = drain::roots(&servers, &processes);
    await_marker(&subscriber, 1, &mut processes).await;
    println!("first row: {}", between(&before, &Reading::take(), &roots));
    moment(Duration::from_secs(2)).await;

    let before = Reading::take();
    let insert = for_each_table(used, "INSERT INTO t%s VALUES (1, 'first', now())");
    publisher.run(&insert).await;
    publisher.run("INSERT INTO marker VALUES (2)").await;
    await_marker(&subscriber, 2, &mut processes).await;
    let first_use = between(&before, &Reading::take(), &roots);
    let per_table = 1000.0 / f64::from(used);
    let elapsed = first_use.elapsed.as_secs_f64() * per_table;
    println!("first use, elapsed ms per table: {elapsed:.1}");
    let first_use = print("first use, CPU ms per table", &first_use, per_table);
    moment(Duration::from_secs(2)).await;

    let before = Reading::take();
    moment((IDLE * percent / 100).max(IDLE / 3)).await;
    let idle = between(&before, &Reading::take(), &roots);
    let idle = print(
        "idle, % of a core",
        &idle,
        100.0 / idle.elapsed.as_secs_f64(),
    );

    for (_, process) in processes {
        process.terminate().await;
    }
    let (expected, actual) = tokio::join!(checksums(&publisher), checksums(&subscriber));
    assert!(expected == actual, "the tables differ");
    (
        format!(
            "tables: subscriber CPU {first_use:.1} ms per first use (limit 10 ms), \
             {idle:.2} % idle (limit 1 %)"
        ),
        first_use < 10.0 && idle < 1.0,
    )
}

/// Runs `statement` for the tables 1 to `count`, 50 tables per transaction.
fn for_each_table(count: u32, statement: &str) -> String {
    format!(
        "DO $$ BEGIN
             FOR n IN 1..{count} LOOP
                 EXECUTE format($sql${statement}$sql$, n);
                 IF n % 50 = 0 THEN COMMIT; END IF;
             END LOOP;
         END $$"
    )
}

/// Prints each process's CPU seconds times `factor`, and returns the subscriber's figure.
fn print(label: &str, usage: &Usage, factor: f64) -> f64 {
    let figures: Vec<String> = usage
        .named
        .iter()
        .map(|(name, seconds)| format!("{name} {:.2}", seconds * factor))
        .collect();
    println!("{label}: {}", figures.join(", "));
    let subscriber = usage.named.iter().find(|(name, _)| name == "subscriber");
    subscriber.unwrap().1 * factor
}

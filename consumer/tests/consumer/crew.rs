//! Workers that come and go where their number is not fixed.

use walbraid_schemas::Value;
use walbraid_subscriber::config::Workers;

use crate::bed::{Bed, connect};
use crate::log::{insert, table, update};

/// Each row takes longer than one that does not wait.
const SLOW: &str = "
CREATE TABLE n (id int PRIMARY KEY);
CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN PERFORM pg_sleep(0.03); RETURN NULL; END';
CREATE TRIGGER stall AFTER INSERT ON n FOR EACH ROW EXECUTE FUNCTION stall();
ALTER TABLE n ENABLE ALWAYS TRIGGER stall";

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_is_not_needed_gives_its_origin_back_and_joins_again() {
    let bed = Bed::new("crew", SLOW).await;
    let n = table("n", &["id int4*"]);
    let tables = [bed.log.table(&n).await];
    let mut config = bed.config();
    config.apply.workers = Workers::Auto { most: 3 };
    config.apply.parallel_safe = vec!["public.n".to_owned()];
    config.apply.group_transactions_max = 1;
    config.apply.spare_ms = 1_000;
    let consumer = bed.consume_with(config);
    let workers = format!(
        "SELECT (SELECT count(*) FROM pg_stat_activity
                 WHERE application_name LIKE 'walbraid {0} 0 worker %') || ' ' ||
                (SELECT count(*) FROM pg_replication_origin WHERE roname ~ '_{0}_.*_0_[0-9]+$')",
        bed.name
    );
    for turn in 0..2 {
        let each = (0..120).map(|id| vec![insert(0, &n, &[Value::Int(turn * 1_000 + id)])]);
        bed.log.transactions(&tables, each.collect()).await;
        for (what, expected) in [("three work", "3 3"), ("one is left", "1 1")] {
            let are = async || bed.value(&workers).await == expected;
            bed.until(what, are).await;
        }
        bed.drained().await;
    }
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "240");
    consumer.stop().await;
    bed.done().await;
}

/// The large one waits for somebody else, so that nothing commits and nothing is measured.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_transaction_runs_beside_a_large_one_on_a_session_that_joins_for_it() {
    let tables = "
        CREATE TABLE large (id int PRIMARY KEY, t text); INSERT INTO large VALUES (0, '');
        CREATE TABLE small (id int PRIMARY KEY)";
    let bed = Bed::new("beside", tables).await;
    let (large, small) = (
        table("large", &["id int4*", "t text"]),
        table("small", &["id int4*"]),
    );
    let tables = [bed.log.table(&large).await, bed.log.table(&small).await];
    let text = "x".repeat(1_000);
    let row = |id| [Value::Int(id), Value::Text(&text)];
    let part = |from| (from..from + 400).map(|id| insert(0, &large, &row(id)));
    let mut parts: Vec<Vec<_>> = (0..10).map(|one| part(1 + one * 400).collect()).collect();
    parts.push(vec![update(0, &large, &row(0))]);
    bed.log.run(&tables, parts).await;
    let behind = vec![insert(1, &small, &[Value::Int(1)])];
    bed.log.transaction(&tables, behind).await;

    let holder = connect(&bed.url).await;
    let hold = "BEGIN; SELECT FROM large WHERE id = 0 FOR UPDATE";
    holder.batch_execute(hold).await.unwrap();
    let mut config = bed.config();
    config.apply.workers = Workers::Auto { most: 3 };
    config.apply.memory_bytes = 4 << 20;
    let consumer = bed.consume_with(config);
    let waits = format!(
        "SELECT count(*) FROM pg_stat_activity
         WHERE application_name = 'walbraid {} 0 worker 1' AND backend_xid IS NOT NULL",
        bed.name
    );
    bed.until("the small one waits for its turn", async || {
        bed.value(&waits).await == "1"
    })
    .await;
    assert_eq!(bed.value("SELECT count(*) FROM large").await, "1");
    holder.batch_execute("COMMIT").await.unwrap();
    holder.close().await.unwrap();
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM small").await, "1");
    consumer.stop().await;
    bed.done().await;
}

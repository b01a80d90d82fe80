//! Units that are called back while their server process waits for a lock, and reads nothing.

use walbraid_schemas::{Body, Change, Lsn, Table, Value};
use walbraid_subscriber::config::Workers;

use crate::bed::{Bed, connect};
use crate::log::{insert, table, update};

/// Parts of 500 kB: more than the sockets between us hold.
const PARTS: usize = 28;

/// Enough to be applied before its end is there.
const LARGE_PARTS: usize = 50;

const PART_ROWS: usize = 50;

/// The rows of one part.
fn rows(number: u32, table: &Table, part: usize) -> Vec<Change> {
    let text = "x".repeat(10_000);
    let ids = part * PART_ROWS..(part + 1) * PART_ROWS;
    let row = |id| insert(number, table, &[Value::Int(id as i64), Value::Text(&text)]);
    ids.map(row).collect()
}

/// How many workers wait for a lock.
fn waiting(bed: &Bed) -> String {
    format!(
        "SELECT count(*) FROM pg_stat_activity
         WHERE application_name LIKE 'walbraid {} 0 worker %' AND wait_event_type = 'Lock'",
        bed.name
    )
}

/// What a row needs: one gate, the counter, the other gate.
const GATES: &str = "
CREATE TABLE gate (id int PRIMARY KEY, passed int DEFAULT 0);
INSERT INTO gate VALUES (0), (1), (2), (3);
CREATE TABLE one (id int PRIMARY KEY, first int, last int);
CREATE TABLE other (LIKE one INCLUDING ALL);
CREATE TABLE bulk (id int PRIMARY KEY, t text);
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE public.gate SET passed = passed + 1 WHERE id = new.first;
    UPDATE public.gate SET passed = passed + 1 WHERE id = 0;
    UPDATE public.gate SET passed = passed + 1 WHERE id = new.last;
    RETURN NULL;
END $$;
CREATE TRIGGER pass AFTER INSERT ON one FOR EACH ROW EXECUTE FUNCTION pass();
ALTER TABLE one ENABLE ALWAYS TRIGGER pass;
CREATE TRIGGER pass AFTER INSERT ON other FOR EACH ROW EXECUTE FUNCTION pass();
ALTER TABLE other ENABLE ALWAYS TRIGGER pass";

/// The second transaction has the counter, which the first needs, and waits for a gate. It has more
/// to say than its server process reads while it waits.
#[tokio::test(flavor = "multi_thread")]
async fn a_unit_is_called_back_although_its_server_process_does_not_read() {
    let bed = Bed::new("called", GATES).await;
    let gated = ["one", "other"].map(|name| table(name, &["id int4*", "first int4", "last int4"]));
    let bulk = table("bulk", &["id int4*", "t text"]);
    let mut tables = Vec::new();
    for table in gated.iter().chain([&bulk]) {
        tables.push(bed.log.table(table).await);
    }
    let passes = |number: u32, first, last| {
        let row = [Value::Int(1), Value::Int(first), Value::Int(last)];
        insert(number, &gated[number as usize], &row)
    };
    bed.log.transaction(&tables, vec![passes(0, 1, 3)]).await;
    let mut parts = vec![vec![passes(1, 3, 2)]];
    parts.extend((0..PARTS).map(|part| rows(2, &bulk, part)));
    bed.log.run(&tables, parts).await;

    let holders = [connect(&bed.url).await, connect(&bed.url).await];
    for (gate, holder) in [1, 2].into_iter().zip(&holders) {
        let hold = format!("BEGIN; SELECT FROM gate WHERE id = {gate} FOR UPDATE");
        holder.batch_execute(&hold).await.unwrap();
    }
    let mut config = bed.config();
    config.subscriber.lock_timeout_ms = 0;
    config.apply.workers = Workers::Fixed(2);
    config.apply.parallel_safe = vec!["public.one".to_owned(), "public.other".to_owned()];
    config.apply.group_transactions_max = 1;
    let consumer = bed.consume_with(config);
    bed.until("both wait", async || bed.value(&waiting(&bed)).await == "2")
        .await;
    let [one, other] = holders;
    one.batch_execute("COMMIT").await.unwrap();
    bed.until("the first is applied", async || {
        bed.value("SELECT count(*) FROM one").await == "1"
    })
    .await;
    other.batch_execute("COMMIT").await.unwrap();
    bed.drained().await;
    let expected = (PARTS * PART_ROWS).to_string();
    assert_eq!(bed.value("SELECT count(*) FROM bulk").await, expected);
    assert_eq!(bed.value("SELECT passed FROM gate WHERE id = 0").await, "2");
    for holder in [one, other] {
        holder.close().await.unwrap();
    }
    consumer.stop().await;
    bed.done().await;
}

/// Its producer has crashed, and another one writes it anew. More of it has come by then than the
/// server process reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_that_waits_for_a_lock_is_void_and_comes_again() {
    let tables = "CREATE TABLE bulk (id int PRIMARY KEY, t text); INSERT INTO bulk VALUES (-1, '')";
    let bed = Bed::new("void_waits", tables).await;
    let bulk = table("bulk", &["id int4*", "t text"]);
    let tables = [bed.log.table(&bulk).await];
    let holder = connect(&bed.url).await;
    let hold = "BEGIN; SELECT FROM bulk WHERE id = -1 FOR UPDATE";
    holder.batch_execute(hold).await.unwrap();

    let (previous, end) = bed.log.advance();
    let xid = bed.log.next_xid();
    let write = async |parts: std::ops::Range<usize>| {
        for number in parts {
            let changes = match number {
                0 => vec![update(0, &bulk, &[Value::Int(-1), Value::Text("x")])],
                _ => rows(0, &bulk, number),
            };
            let last = number == LARGE_PARTS;
            let part = bed.log.part(xid, end, number, last, &tables, changes);
            let end_lsn = if last { end } else { Lsn(0) };
            let envelope = bed.log.envelope(end_lsn, previous, Body::Part(part));
            bed.log.write(envelope).await;
        }
    };
    write(0..LARGE_PARTS).await;
    let mut config = bed.config();
    config.subscriber.lock_timeout_ms = 0;
    config.apply.workers = Workers::Fixed(1);
    let consumer = bed.consume_with(config);
    let waits = format!(
        "SELECT max(backend_xid::text) FROM pg_stat_activity
         WHERE application_name = 'walbraid {} 0 worker 0' AND wait_event_type = 'Lock'",
        bed.name
    );
    bed.until("it waits", async || bed.value(&waits).await != "NULL")
        .await;
    let first = bed.value(&waits).await;
    bed.until("the socket is full", async || {
        let lane = bed.lane().await;
        lane.reason
            .is_some_and(|reason| reason.message.contains("is being applied"))
    })
    .await;
    bed.log.set_end(previous);
    bed.log.claim().await;
    bed.log.set_end(end);
    write(0..LARGE_PARTS + 1).await;
    bed.until("it is called back, and waits anew", async || {
        !["NULL", &first].contains(&bed.value(&waits).await.as_str())
    })
    .await;
    holder.batch_execute("COMMIT").await.unwrap();
    holder.close().await.unwrap();
    bed.drained().await;
    let expected = (LARGE_PARTS * PART_ROWS + 1).to_string();
    assert_eq!(bed.value("SELECT count(*) FROM bulk").await, expected);
    consumer.stop().await;
    bed.done().await;
}

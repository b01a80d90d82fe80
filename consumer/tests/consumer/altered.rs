//! Tables of the subscriber that are altered while a consumer of one worker runs, in ways that make
//! no statement fail.

use walbraid_schemas::{Change, Table, TableRef, Value};

use crate::bed::{Bed, connect};
use crate::log::{Log, insert, table};

/// Writes rows, one by one, until one arrives as it should.
async fn until_a_row_is(bed: &Bed, shape: &Table, first: i64, values: &[Value<'_>], right: &str) {
    let tables = [bed.log.table(shape).await];
    let row = |id| -> Vec<Change> {
        let row = [&[Value::Int(id)], values].concat();
        vec![insert(0, shape, &row)]
    };
    let mut id = first;
    bed.until(right, async || {
        bed.log.transaction(&tables, row(id)).await;
        bed.drained().await;
        let found = format!("SELECT {right} FROM {} WHERE id = {id}", shape.name);
        id += 1;
        bed.value(&found).await == "true"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_became_wider_takes_whole_values() {
    let bed = Bed::new(
        "wider",
        "CREATE TABLE n (id int8 PRIMARY KEY, f float4, c char(5))",
    )
    .await;
    let n = table("n", &["id int8*", "f float8", "c text"]);
    let consumer = bed.consume();
    let values = [Value::Float8(0.1), Value::Text("a  ")];
    until_a_row_is(&bed, &n, 0, &values, "f = 0.1::float4").await;
    let wider = "ALTER TABLE n ALTER f TYPE float8, ALTER c TYPE text";
    bed.sql.batch_execute(wider).await.unwrap();
    until_a_row_is(&bed, &n, 1_000, &values, "f = 0.1::float8 AND c = 'a  '").await;
    consumer.stop().await;
    bed.done().await;
}

/// Behind a change that takes long there is more than the lane takes in: so many rows, which
/// `write` gets one by one.
async fn held_up(
    name: &str,
    rows: i64,
    write: impl AsyncFnOnce(&Log, &[TableRef], Vec<Vec<Change>>),
) {
    let tables = "
        CREATE TABLE slow (id int8 PRIMARY KEY);
        CREATE TABLE n (id int8 PRIMARY KEY, f float4, t text)";
    let bed = Bed::new(name, tables).await;
    let slow = table("slow", &["id int8*"]);
    let n = table("n", &["id int8*", "f float8", "t text"]);
    let tables = [bed.log.table(&slow).await, bed.log.table(&n).await];
    let text = "x".repeat(50_000);
    let mut pieces = vec![vec![insert(0, &slow, &[Value::Int(0)])]];
    pieces.extend((1..=rows).map(|id| {
        let row = [Value::Int(id), Value::Float8(0.1), Value::Text(&text)];
        vec![insert(1, &n, &row)]
    }));
    write(&bed.log, &tables, pieces).await;
    let holder = connect(&bed.url).await;
    let hold = "BEGIN; LOCK TABLE slow IN SHARE MODE";
    holder.batch_execute(hold).await.unwrap();
    let mut config = bed.config();
    config.apply.memory_bytes = 1 << 20;
    let consumer = bed.consume_with(config);
    let session = |name: &str, which: &str| {
        let lane = format!("walbraid {} 0 {name}", bed.name);
        format!("SELECT {which} FROM pg_stat_activity WHERE application_name = '{lane}'")
    };
    let waits = session("worker 0", "wait_event_type = 'Lock'");
    let is = async |query: &str| bed.value(query).await == "true";
    bed.until("the first one waits", async || is(&waits).await)
        .await;
    let wider = "ALTER TABLE n ALTER f TYPE float8";
    bed.sql.batch_execute(wider).await.unwrap();
    // Each poll reads the marks beside the catalog. The first may have begun before the change, and
    // the third follows the report of the second. Prepared transactions use the same session.
    for _ in 0..3 {
        let now = bed.value("SELECT clock_timestamp()").await;
        let is_look = format!("query_start > '{now}' AND query LIKE '%walbraid.out_of_sync%'");
        let looks = session("catalogue", &is_look);
        bed.until("the catalogue is looked at", async || is(&looks).await)
            .await;
    }
    holder.batch_execute("COMMIT").await.unwrap();
    holder.close().await.unwrap();
    bed.drained().await;
    let last = format!("SELECT f = 0.1::float8 FROM n WHERE id = {rows}");
    assert_eq!(bed.value(&last).await, "true");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_became_wider_while_the_lane_was_held_up_takes_whole_values() {
    held_up("held_up", 160, async |log, tables, pieces| {
        for changes in pieces {
            log.transaction(tables, changes).await;
        }
    })
    .await;
}

/// It is too large to be kept in memory, and for what the connection takes in advance.
#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_became_wider_while_a_prepared_transaction_was_read_takes_whole_values() {
    held_up("held_up_store", 600, async |log, tables, pieces| {
        let (xid, _) = log.prepare("g", tables, pieces).await;
        log.finish("g", xid, None).await;
    })
    .await;
}

/// It is about nothing that a statement for many rows could tell of: the trigger sees other rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_that_is_enabled_sees_each_row_by_itself() {
    let bed = Bed::new(
        "enabled",
        "CREATE TABLE n (id int8 PRIMARY KEY, v int);
         CREATE TABLE fired (id int8);
         CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN INSERT INTO public.fired SELECT max(id) FROM public.n; RETURN NULL; END';
         CREATE TRIGGER fire AFTER INSERT ON n FOR EACH ROW EXECUTE FUNCTION fire()",
    )
    .await;
    let n = table("n", &["id int8*", "v int4"]);
    let tables = [bed.log.table(&n).await];
    let rows = |round: i64| -> Vec<Change> {
        let ids = round * 100..(round + 1) * 100;
        ids.map(|id| insert(0, &n, &[Value::Int(id), Value::Int(1)]))
            .collect()
    };
    let consumer = bed.consume();
    bed.log.transaction(&tables, rows(0)).await;
    bed.drained().await;
    let enable = "ALTER TABLE n ENABLE ALWAYS TRIGGER fire";
    bed.sql.batch_execute(enable).await.unwrap();
    let mut round = 1;
    bed.until("each row finds itself the newest", async || {
        bed.log.transaction(&tables, rows(round)).await;
        bed.drained().await;
        let newest = format!(
            "SELECT count(DISTINCT id) FROM fired WHERE id >= {}",
            round * 100
        );
        round += 1;
        bed.value(&newest).await == "100"
    })
    .await;
    consumer.stop().await;
    bed.done().await;
}

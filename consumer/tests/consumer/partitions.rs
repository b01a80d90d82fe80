//! Tables of many partitions.

use walbraid_schemas::{Body, Lsn, Value};

use crate::bed::Bed;
use crate::log::{delete, insert, table, update};

/// As native replication does: a plan for all partitions would lock each of them, and of thousands
/// there are more than the server has room for.
#[tokio::test(flavor = "multi_thread")]
async fn of_many_partitions_only_that_of_the_row_is_locked() {
    let tables = "
        CREATE TABLE plain (id int PRIMARY KEY, note text,
                            plans text DEFAULT current_setting('plan_cache_mode'));
        CREATE TABLE many (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
        DO $$ BEGIN
            FOR i IN 0..79 LOOP
                EXECUTE format('CREATE TABLE many_%s PARTITION OF many
                                    FOR VALUES FROM (%s) TO (%s)', i, i * 10, i * 10 + 10);
            END LOOP;
        END $$";
    let bed = Bed::new("many", tables).await;
    let plain = table("plain", &["id int4*", "note text"]);
    let many = table("many", &["id int4*", "v int4"]);
    let (plain_ref, many_ref) = (bed.log.table(&plain).await, bed.log.table(&many).await);
    let mut config = bed.config();
    config.apply.memory_bytes = 1 << 20;
    let consumer = bed.consume_with(config);
    let locked = "BEGIN; LOCK TABLE many_79 IN ACCESS EXCLUSIVE MODE";
    bed.sql.batch_execute(locked).await.unwrap();
    let row = |id, v| [Value::Int(id), Value::Int(v)];
    // An INSERT needs no custom plan for that.
    let inserts = vec![
        insert(0, &many, &row(1, 1)),
        insert(1, &plain, &[Value::Int(-1), Value::Null]),
    ];
    bed.log.transaction(&[many_ref, plain_ref], inserts).await;
    bed.drained().await;
    assert_eq!(
        bed.value("SELECT plans FROM plain").await,
        "force_generic_plan"
    );

    let changes = vec![
        insert(0, &many, &row(2, 1)),
        update(0, &many, &row(1, 2)),
        delete(0, &many, &[Value::Int(2), Value::NotSent]),
    ];
    bed.log.transaction(&[many_ref], changes).await;
    bed.drained().await;

    // One that is applied while it arrives, and comes to the partitions with its last part.
    const PARTS: usize = 12;
    let note = "x".repeat(60_000);
    let (previous, end) = bed.log.advance();
    let xid = bed.log.next_xid();
    for number in 0..PARTS {
        let last = number + 1 == PARTS;
        let (tables, changes) = match last {
            true => ([many_ref], vec![update(0, &many, &row(1, 3))]),
            false => {
                let row = [Value::Int(number as i64), Value::Text(&note)];
                ([plain_ref], vec![insert(0, &plain, &row)])
            }
        };
        let body = bed.log.part(xid, end, number, last, &tables, changes);
        let end_lsn = if last { end } else { Lsn(0) };
        let envelope = bed.log.envelope(end_lsn, previous, Body::Part(body));
        bed.log.write(envelope).await;
    }
    bed.drained().await;
    bed.sql.batch_execute("COMMIT").await.unwrap();
    let rows = "SELECT string_agg(m::text, ' ') FROM many m";
    assert_eq!(bed.value(rows).await, "(1,3)");
    consumer.stop().await;
    bed.done().await;
}

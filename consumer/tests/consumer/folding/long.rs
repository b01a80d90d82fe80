//! Folds of tables that need statements of their own.

use prometheus_client::registry::Registry;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::{Change, Identity, OldKind, OldTuple, StopKind, Table, Value};
use walbraid_subscriber::config::{ConflictType, Resolution, Rules};
use walbraid_subscriber::metrics::Metrics;

use super::{COLUMNS, history, remove};
use crate::batches::{SINGLY, consume, differences, force_key_scan, singly};
use crate::bed::{Bed, Consumer, connect};
use crate::log::{delete, encode, insert, table, update};
use crate::values::Random;

async fn await_row_lock(bed: &Bed) {
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity
                 WHERE datname = current_database() AND wait_event = 'transactionid'";
    bed.until("it waits", async || bed.value(waits).await == "true")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_on_many_partitions_pass_a_locked_partition() {
    for (key, second) in [("id", "b int4"), ("id, b", "b int4*")] {
        let create = format!(
            "CREATE TABLE p (v int, id int, b int, PRIMARY KEY ({key})) PARTITION BY RANGE (id);
             DO $$ BEGIN FOR i IN 0..69 LOOP
                 EXECUTE format('CREATE TABLE p%s PARTITION OF p FOR VALUES FROM (%s) TO (%s)',
                                i, i * 20, i * 20 + 20);
             END LOOP; END $$;
             INSERT INTO p SELECT -1, g, -g FROM generate_series(0, 1399) g"
        );
        let bed = Bed::new("pruned", &create).await;
        let shape = table("p", &["v int4", "id int4*", second]);
        let changes = (0..1_400_i64).filter(|id| id / 20 != 30).map(|id| {
            let row = [id, id, -id].map(Value::Int);
            if id % 2 == 0 {
                update(0, &shape, &row)
            } else {
                delete(0, &shape, &row)
            }
        });
        let tables = [bed.log.table(&shape).await];
        let (consumer, metrics) = consume(&bed, bed.config());
        bed.sql.batch_execute("BEGIN; LOCK p30").await.unwrap();
        bed.log.transaction(&tables, changes.collect()).await;
        bed.drained().await;
        bed.sql.batch_execute("COMMIT").await.unwrap();
        let counts = "SELECT count(*) || ' ' || count(*) FILTER (WHERE v = id) FROM p";
        assert_eq!(bed.value(counts).await, "710 690");
        assert_eq!(metrics.batched_rows.get(), 1_380);
        // A much smaller unit is joined too.
        let few = (0..400_i64)
            .step_by(2)
            .map(|id| update(0, &shape, &[-1, id, -id].map(Value::Int)));
        bed.log.transaction(&tables, few.collect()).await;
        bed.drained().await;
        assert_eq!(bed.value(counts).await, "710 490");
        assert_eq!(metrics.batched_rows.get(), 1_580);
        consumer.stop().await;
        bed.done().await;
    }
}

/// Deletes the row `(0, NULL)`, and then inserts and deletes rows that are often equal.
fn draw_keyless_history(index: u32, shape: &Table) -> Vec<Change> {
    let mut random = Random::new(1);
    let values = [Value::Null, Value::Text("1.0"), Value::Text("1.00")];
    let mut rows = vec![encode(shape, &[Value::Int(0), Value::Null])];
    let changes = (0..1_600).map(|number| {
        let deletes = if number < 1_000 { 3 } else { 7 };
        if number == 0 || !rows.is_empty() && random.below(10) < deletes {
            let row = rows.swap_remove(random.below(rows.len() as u64) as usize);
            let old = OldTuple {
                kind: OldKind::Full,
                row,
            };
            return Change::Delete { table: index, old };
        }
        let row = [
            Value::Int(random.below(30) as i64),
            values[random.below(3) as usize],
        ];
        rows.push(encode(shape, &row));
        insert(index, shape, &row)
    });
    changes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keyless_rows_end_equal_folded_and_beside_a_local_writer() {
    for has_writer in [false, true] {
        let create = |name| {
            format!(
                "CREATE TABLE {name} (k int, v numeric); CREATE INDEX ON {name} (k);
                 INSERT INTO {name} VALUES (0, NULL);"
            )
        };
        let schema = [create("a"), create("b"), SINGLY.to_owned(), singly("b")].concat();
        let bed = Bed::new("multiset", &schema).await;
        let shapes = ["a", "b"].map(|name| Table {
            identity: Identity::Full,
            ..table(name, &["k int4*", "v numeric*"])
        });
        let tables = [
            bed.log.table(&shapes[0]).await,
            bed.log.table(&shapes[1]).await,
        ];
        let folded = draw_keyless_history(0, &shapes[0]);
        let twin = draw_keyless_history(1, &shapes[1]);
        let local = connect(&bed.url).await;
        if has_writer {
            let write = "BEGIN; UPDATE a SET v = 7; UPDATE b SET v = 7";
            local.batch_execute(write).await.unwrap();
        }
        for (one, other) in folded.chunks(1_000).zip(twin.chunks(1_000)) {
            bed.log.transaction(&tables, [one, other].concat()).await;
        }
        let (consumer, metrics) = consume(&bed, bed.config());
        if has_writer {
            await_row_lock(&bed).await;
            local.batch_execute("COMMIT").await.unwrap();
        }
        bed.drained().await;
        assert_eq!(differences(&bed, "a", "b").await, [""; 0]);
        assert_eq!(metrics.batched_rows.get() > 1_500, !has_writer);
        consumer.stop().await;
        let _ = local.close().await;
        bed.done().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_that_share_a_scan_end_equal_also_beside_a_local_writer() {
    for has_writer in [false, true] {
        // Each row is there twice, so that the shared scan ends before it has seen all of them.
        let create = |name| {
            format!(
                "CREATE TABLE {name} (k int, v numeric);
                 INSERT INTO {name} SELECT g / 6, (ARRAY[NULL, 1.0, 1.00])[g % 3 + 1]
                 FROM generate_series(0, 1199) g;"
            )
        };
        let schema = [create("a"), create("b"), SINGLY.to_owned(), singly("b")].concat();
        let bed = Bed::new("shared_scan", &schema).await;
        let mut tables = Vec::new();
        let mut changes = Vec::new();
        for (index, name) in [(0, "a"), (1, "b")] {
            let shape = Table {
                identity: Identity::Full,
                ..table(name, &["k int4*", "v numeric*"])
            };
            tables.push(bed.log.table(&shape).await);
            for value in [Value::Null, Value::Text("1.00"), Value::Null] {
                changes.extend((0..200).map(|number| {
                    let old = OldTuple {
                        kind: OldKind::Full,
                        row: encode(&shape, &[Value::Int(number), value]),
                    };
                    Change::Delete { table: index, old }
                }));
            }
        }
        let local = connect(&bed.url).await;
        if has_writer {
            let write = "BEGIN; UPDATE a SET v = 7 WHERE k = 5; UPDATE b SET v = 7 WHERE k = 5";
            local.batch_execute(write).await.unwrap();
        }
        bed.log.transaction(&tables, changes).await;
        let (consumer, metrics) = consume(&bed, bed.config());
        if has_writer {
            await_row_lock(&bed).await;
            local.batch_execute("COMMIT").await.unwrap();
        }
        bed.drained().await;
        assert_eq!(differences(&bed, "a", "b").await, [""; 0]);
        assert_eq!(metrics.batched_rows.get(), if has_writer { 0 } else { 600 });
        consumer.stop().await;
        let _ = local.close().await;
        bed.done().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_ends_batches_only_if_it_uses_their_tables() {
    let read = "(SELECT v FROM public.counter)";
    // What the function logs and returns, and the changes that are batched.
    for (logged, expected, batched) in [("$1", "$1", 600), (read, "$1", 0), ("$1", read, 0)] {
        let create = format!(
            "CREATE TABLE counter (id int PRIMARY KEY, v int); INSERT INTO counter VALUES (1, 0);
             CREATE TABLE seen (id int, v int);
             CREATE FUNCTION fits(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN
                 INSERT INTO public.seen VALUES ($1, {logged}); RETURN $1 = {expected}; END';
             CREATE TABLE checked (id int PRIMARY KEY CHECK (fits(id)))"
        );
        let bed = Bed::new("postponed", &create).await;
        let counter = table("counter", &["id int4*", "v int4"]);
        let checked = table("checked", &["id int4*"]);
        let tables = [bed.log.table(&counter).await, bed.log.table(&checked).await];
        let changes = (1..=600).map(Value::Int).flat_map(|id| {
            [
                update(0, &counter, &[Value::Int(1), id]),
                insert(1, &checked, &[id]),
            ]
        });
        bed.log.transaction(&tables, changes.collect()).await;
        let (consumer, metrics) = consume(&bed, bed.config());
        bed.drained().await;
        let seen = "SELECT count(*) FROM checked JOIN seen USING (id) WHERE v = id";
        assert_eq!(bed.value(seen).await, "600");
        assert_eq!(metrics.batched_rows.get(), batched);
        consumer.stop().await;
        bed.done().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_scans_end_equal_beside_a_local_writer() {
    let create = |name| format!("CREATE TABLE {name} ({COLUMNS});");
    let schema = [
        create("a"),
        create("b"),
        force_key_scan("a"),
        SINGLY.to_owned(),
        singly("b"),
    ];
    let bed = Bed::new("key_scans", &schema.concat()).await;
    let shapes = ["a", "b"].map(super::shape);
    let tables = [
        bed.log.table(&shapes[0]).await,
        bed.log.table(&shapes[1]).await,
    ];
    let scanned = history(5, (150, 1 << 30), 0, &shapes[0]);
    let twin = history(5, (150, 1 << 30), 1, &shapes[1]);
    let local = connect(&bed.url).await;
    let (consumer, metrics) = consume(&bed, bed.config());
    // The writer meets a fold in the second round, and single statements after that has failed.
    for (round, (one, other)) in scanned.into_iter().zip(twin).take(3).enumerate() {
        let write = "BEGIN; UPDATE a SET body = 'local'; UPDATE b SET body = 'local'";
        local.batch_execute(write).await.unwrap();
        bed.log.transaction(&tables, [one, other].concat()).await;
        if round > 0 {
            await_row_lock(&bed).await;
        }
        local.batch_execute("COMMIT").await.unwrap();
        bed.drained().await;
        assert_eq!(differences(&bed, "a", "b").await, [""; 0], "round {round}");
    }
    assert_eq!(
        metrics.missing_updates.get() + metrics.missing_deletes.get(),
        0
    );
    consumer.stop().await;
    let _ = local.close().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_scan_hides_no_existing_key_that_a_local_writer_updates() {
    let create = format!("CREATE TABLE a ({COLUMNS}); INSERT INTO a VALUES (1);");
    let bed = Bed::new("transient", &(create + &force_key_scan("a"))).await;
    let shape = super::shape("a");
    let changes = (0..500).flat_map(|id| {
        let row = [Value::Int(id), Value::Null, Value::Null, Value::Null];
        [insert(0, &shape, &row), remove(0, &shape, id)]
    });
    let local = connect(&bed.url).await;
    let write = "BEGIN; UPDATE a SET body = 'local'";
    local.batch_execute(write).await.unwrap();
    let tables = [bed.log.table(&shape).await];
    bed.log.transaction(&tables, changes.collect()).await;
    let consumer = bed.consume();
    await_row_lock(&bed).await;
    local.batch_execute("COMMIT").await.unwrap();
    let stop = consumer.stopped().await;
    assert_eq!(stop.kind, StopKind::RowRefused, "{stop}");
    let _ = local.close().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_sees_the_batched_rows_of_a_table_with_conflict_rules() {
    let create = "CREATE TABLE ruled (id int PRIMARY KEY); CREATE TABLE plain (id int PRIMARY KEY);
        CREATE FUNCTION tally() RETURNS int8 LANGUAGE plpgsql AS
            'BEGIN RETURN (SELECT count(*) FROM public.ruled); END';
        CREATE TABLE tallied (id int PRIMARY KEY, seen int8 DEFAULT tally())";
    let bed = Bed::new("ruled", create).await;
    let mut tables = Vec::new();
    let mut changes = Vec::new();
    for (index, name, rows) in [(0, "ruled", 500), (1, "plain", 500), (2, "tallied", 1)] {
        let shape = table(name, &["id int4*"]);
        tables.push(bed.log.table(&shape).await);
        changes.extend((0..rows).map(|id| insert(index, &shape, &[Value::Int(id)])));
    }
    bed.log.transaction(&tables, changes).await;
    let mut rules = Rules::default();
    rules.choose(ConflictType::UpdateMissing, Resolution::Skip);
    let mut config = bed.config();
    let options = std::sync::Arc::make_mut(&mut config.replication);
    let pattern = Pattern::of_tables("public.ruled").unwrap();
    options.conflicts.tables.push((pattern, rules));
    let metrics = Metrics::new(&bed.name, &mut Registry::default());
    let consumer = Consumer::start(config, metrics);
    bed.drained().await;
    assert_eq!(bed.value("SELECT seen FROM tallied").await, "500");
    consumer.stop().await;
    bed.done().await;
}

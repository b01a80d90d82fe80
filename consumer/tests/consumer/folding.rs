//! Folded apply against a twin table whose trigger forces one statement per change.

mod long;

use std::collections::BTreeMap;

use walbraid_schemas::{Change, StopKind, Table, Value};

use crate::batches::{SINGLY, consume, differences, force_key_scan, singly};
use crate::bed::Bed;
use crate::log::{delete, insert, table, update};
use crate::values::Random;

const COLUMNS: &str = "id int8 PRIMARY KEY, code int8 UNIQUE, tags varchar(4)[], body text";

fn shape(name: &str) -> Table {
    table(
        name,
        &["id int8*", "code int8", "tags _varchar", "body text"],
    )
}

fn remove(index: u32, shape: &Table, id: i64) -> Change {
    delete(
        index,
        shape,
        &[
            Value::Int(id),
            Value::NotSent,
            Value::NotSent,
            Value::NotSent,
        ],
    )
}

/// Five transactions that reuse `keys` keys and `codes` unique values.
fn history(seed: u64, (keys, codes): (u64, u64), index: u32, shape: &Table) -> Vec<Vec<Change>> {
    let mut random = Random::new(seed);
    let mut rows = BTreeMap::new();
    let mut change = || {
        let id = random.below(keys) as i64;
        let exists = rows.remove(&id).is_some();
        if exists && random.below(3) == 0 {
            return remove(index, shape, id);
        }
        let code = std::iter::repeat_with(|| random.below(codes) as i64)
            .find(|code| !rows.values().any(|used| used == code))
            .unwrap();
        rows.insert(id, code);
        let tags = random.pick(&[
            "{}",
            "{a,NULL}",
            r#"{"\\\"",","}"#,
            "{{a},{b}}",
            "[3:3]={c}",
        ]);
        let text = format!("\t{code}");
        let body = match random.below(4) {
            0 | 1 if exists => Value::Unchanged,
            2 => Value::Null,
            _ => Value::Text(&text),
        };
        let row = [Value::Int(id), Value::Int(code), Value::Text(tags), body];
        if exists {
            update(index, shape, &row)
        } else {
            insert(index, shape, &row)
        }
    };
    (0..5)
        .map(|_| (0..500).map(|_| change()).collect())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn random_histories_end_equal_folded_and_row_by_row() {
    const KEY_SCAN_SEED: u64 = 11;
    // Scarce codes make folded statements collide. A subscriber-only column prevents folding.
    let cases = [
        (3, (5, 1 << 30), "", true),
        (5, (150, 1 << 30), "", true),
        (KEY_SCAN_SEED, (150, 1 << 30), "", true),
        (7, (60, 70), "", false),
        (9, (60, 1 << 30), ", own serial", false),
    ];
    let bed = Bed::new("folding", SINGLY).await;
    let mut config = bed.config();
    config.apply.group_transactions_max = 1;
    let (consumer, metrics) = consume(&bed, config);
    for (seed, sizes, extra, folds_all) in cases {
        let (one, twin) = (format!("a{seed}"), format!("b{seed}"));
        let create = |name| format!("CREATE TABLE {name} ({COLUMNS}{extra});");
        bed.sql
            .batch_execute(&[create(&one), create(&twin), singly(&twin)].concat())
            .await
            .unwrap();
        if seed == KEY_SCAN_SEED {
            bed.sql.batch_execute(&force_key_scan(&one)).await.unwrap();
        }
        let shapes = [shape(&one), shape(&twin)];
        let tables = [
            bed.log.table(&shapes[0]).await,
            bed.log.table(&shapes[1]).await,
        ];
        let before = metrics.batched_rows.get();
        let twins = history(seed, sizes, 1, &shapes[1]);
        for (first, second) in history(seed, sizes, 0, &shapes[0]).into_iter().zip(twins) {
            bed.log.transaction(&tables, [first, second].concat()).await;
        }
        bed.drained().await;
        assert_eq!(differences(&bed, &one, &twin).await, [""; 0], "seed {seed}");
        assert_eq!(
            metrics.batched_rows.get() - before == 2_500,
            folds_all,
            "seed {seed}"
        );
    }
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folded_inserts_are_split_into_short_copies_unless_the_table_is_partitioned() {
    let create = format!(
        "CREATE TABLE plain ({COLUMNS});
         CREATE TABLE root (LIKE plain, PRIMARY KEY (id)) PARTITION BY RANGE (id);
         CREATE TABLE leaf PARTITION OF root DEFAULT"
    );
    let bed = Bed::new("short_copies", &create).await;
    let (consumer, _) = consume(&bed, bed.config());
    for (name, expected) in [("plain", "250 1000"), ("root", "1000 1000")] {
        let shape = shape(name);
        let row = |id| [Value::Int(id), Value::Null, Value::Null, Value::Null];
        let changes = (0..1_000).map(|id| insert(0, &shape, &row(id))).collect();
        let tables = [bed.log.table(&shape).await];
        bed.log.transaction(&tables, changes).await;
        bed.drained().await;
        // The rows of one statement have the same command ID.
        let sizes = format!(
            "SELECT max(count) || ' ' || sum(count)
             FROM (SELECT count(*) FROM {name} GROUP BY cmin::text) statements"
        );
        assert_eq!(bed.value(&sizes).await, expected, "{name}");
    }
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folding_hides_neither_an_existing_key_nor_a_value_that_is_too_long() {
    let shape = shape("a");
    let row = |id, tags| [Value::Int(id), Value::Null, Value::Text(tags), Value::Null];
    let transient = (0..500).flat_map(|_| [insert(0, &shape, &row(1, "{}")), remove(0, &shape, 1)]);
    let too_long = (0..1_000).map(|id| update(0, &shape, &row(id % 20, "{abcde}")));
    for changes in [transient.collect(), too_long.collect()] {
        let create =
            format!("CREATE TABLE a ({COLUMNS}); INSERT INTO a SELECT generate_series(0, 19)");
        let bed = Bed::new("unfolded", &create).await;
        bed.log
            .transaction(&[bed.log.table(&shape).await], changes)
            .await;
        let stop = consume(&bed, bed.config()).0.stopped().await;
        assert_eq!(stop.kind, StopKind::RowRefused, "{stop}");
        assert_eq!(
            bed.value("SELECT count(*) FROM a WHERE tags IS NULL").await,
            "20"
        );
        bed.done().await;
    }
}

/// Each transaction hands unique values on, misses a row, and updates a counter with wide rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_whose_batches_fail_does_not_stop_the_others_from_folding() {
    let create = |name| {
        format!("CREATE TABLE {name} ({COLUMNS}); INSERT INTO {name} VALUES (0, 0), (1, 1);")
    };
    let names = ["swapped", "sparse", "hot"];
    let secured = "ALTER TABLE hot ENABLE ROW LEVEL SECURITY";
    let bed = Bed::new("fallback", &(names.map(create).concat() + secured)).await;
    let shapes = names.map(shape);
    let mut tables = Vec::new();
    for shape in &shapes {
        tables.push(bed.log.table(shape).await);
    }
    let set = |table: u32, id, code, body| {
        let row = [Value::Int(id), Value::Int(code), Value::Null, body];
        update(table, &shapes[table as usize], &row)
    };
    let wide = "x".repeat(2_000);
    let mut config = bed.config();
    config.apply.group_transactions_max = 1;
    let (consumer, metrics) = consume(&bed, config);
    for round in 0..6 {
        let (first, second) = (round % 2, 1 - round % 2);
        let swap = [(0, 2), (1, first), (0, second)];
        let mut changes = Vec::from(swap.map(|(id, code)| set(0, id, code, Value::Null)));
        changes.push(set(1, 9, 9, Value::Null));
        changes.extend((0..300).map(|n| set(2, 0, 2 + n, Value::Text(&wide))));
        bed.log.transaction(&tables, changes).await;
    }
    bed.drained().await;
    // One transaction is rerun for each of the two tables.
    assert_eq!(metrics.batched_rows.get(), 4 * 300);
    assert_eq!(metrics.missing_updates.get(), 6);
    let codes = "SELECT string_agg(code::text, ' ' ORDER BY id) FROM swapped";
    assert_eq!(bed.value(codes).await, "0 1");
    assert_eq!(bed.value("SELECT max(code) FROM hot").await, "301");
    consumer.stop().await;
    bed.done().await;
}

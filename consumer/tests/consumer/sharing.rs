//! Statements for many rows: what keeps a table from having them, and how the server runs them.

use std::sync::Arc;

use walbraid_apply::change::batch::Form;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::sql::statement::Mask;
use walbraid_schemas::{Change, StopKind, Value};
use walbraid_subscriber::database::catalog;

use crate::bed::{Bed, connect};
use crate::log::{insert, table};

/// A COPY keeps rows back, and the check would not see them.
#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_looks_at_its_table_sees_the_rows_before() {
    let bed = Bed::new(
        "looks",
        "CREATE TABLE n (id int8 PRIMARY KEY);
         CREATE FUNCTION few(int8) RETURNS bool LANGUAGE plpgsql AS
             'BEGIN RETURN (SELECT count(*) < 10 FROM public.n); END';
         ALTER TABLE n ADD CHECK (few(id))",
    )
    .await;
    let n = table("n", &["id int8*"]);
    let tables = [bed.log.table(&n).await];
    let rows = |ids: std::ops::Range<i64>| -> Vec<Change> {
        ids.map(|id| insert(0, &n, &[Value::Int(id)])).collect()
    };
    bed.log.transaction(&tables, rows(0..5)).await;
    bed.log.transaction(&tables, rows(5..20)).await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::RowRefused, "{stop}");
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "5");
    bed.done().await;
}

/// The plan stays until the next ANALYZE, whatever the table has grown to by then.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_looked_up_by_the_index_in_a_table_that_was_small() {
    let bed = Bed::new(
        "plans",
        "CREATE TABLE n (id int8 PRIMARY KEY, v text UNIQUE);
         CREATE TABLE p (id int8 PRIMARY KEY, v text, UNIQUE (id, v)) PARTITION BY RANGE (id);
         CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (3);
         CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (3) TO (1000);
         CREATE TABLE d (id int8 PRIMARY KEY, v text UNIQUE);
         INSERT INTO n SELECT id, id FROM generate_series(1, 5) id;
         INSERT INTO p SELECT * FROM n;
         ANALYZE n, p",
    )
    .await;
    // As autovacuum leaves it where a large transaction was rolled back, and comes again.
    for step in [
        "BEGIN; INSERT INTO d SELECT id, id FROM generate_series(1, 10000) id; ROLLBACK",
        "VACUUM (ANALYZE, TRUNCATE off) d",
    ] {
        bed.sql.batch_execute(step).await.unwrap();
    }
    let reader = catalog::Session::new(connect(&bed.url).await).await;
    let reader = reader.unwrap();
    // As the workers' sessions are.
    bed.sql
        .batch_execute("SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off")
        .await
        .unwrap();
    let check = async |types: &str, sql: &str, values: &str| {
        let prepare = format!("PREPARE s ({types}) AS {sql}");
        bed.sql.batch_execute(&prepare).await.unwrap();
        let explain = format!("EXPLAIN (COSTS off) EXECUTE s ({values})");
        let plan = bed.sql.query(&explain, &[]).await.unwrap();
        let plan: Vec<String> = plan.iter().map(|row| row.get(0)).collect();
        let plan = plan.join("\n");
        let count = |what: &str| plan.matches(what).count();
        assert!(count("Scan using") > 0, "{plan}");
        assert_eq!(count("Scan using"), count("Index Cond: (id = "), "{plan}");
        assert_eq!(count("Hash") + count("Join Filter"), 0, "{plan}");
        bed.sql.batch_execute("DEALLOCATE s").await.unwrap();
    };
    for name in ["n", "p", "d"] {
        let shape = table(name, &["id int8*", "v text"]);
        let relation = catalog::read_with_keys(&reader, "public", name).await;
        let mapped = Mapped::new(Arc::new(shape), relation.unwrap().map(Arc::new)).unwrap();
        for form in [Form::Update, Form::Delete] {
            let statement = mapped.batch_statement(form, &Mask::default());
            let types = statement.parameter_types();
            let arrays = ["int8[]", "text[]"][..types.len()].join(", ");
            let values = ["'{1}'", "'{a}'"][..types.len()].join(", ");
            check(&arrays, statement.sql(), &values).await;
        }
    }
    bed.done().await;
}

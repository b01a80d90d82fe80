//! Folds of tables that need statements of their own.

use walbraid_schemas::Value;

use crate::batches::consume;
use crate::bed::Bed;
use crate::log::{delete, table, update};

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
        consumer.stop().await;
        bed.done().await;
    }
}

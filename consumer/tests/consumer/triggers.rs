//! Triggers of the subscriber that fire while changes are applied.

use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_schemas::{StopKind, Value};
use walbraid_subscriber::config::Workers;

use crate::bed::Bed;
use crate::log::{delete, insert, table, update};

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_a_trigger_keeps_is_not_missing() {
    let tables = "
        CREATE TABLE t (id int PRIMARY KEY, v int, gone bool DEFAULT false);
        CREATE FUNCTION hide() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            UPDATE public.t SET gone = true WHERE id = old.id;
            RETURN NULL;
        END $$;
        CREATE TRIGGER same BEFORE UPDATE ON t FOR EACH ROW
            EXECUTE FUNCTION suppress_redundant_updates_trigger();
        CREATE TRIGGER hide BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION hide();
        ALTER TABLE t ENABLE ALWAYS TRIGGER same, ENABLE REPLICA TRIGGER hide";
    for workers in [1, 4] {
        let bed = Bed::new("kept", tables).await;
        let t = table("t", &["id int4*", "v int4"]);
        let tables = [bed.log.table(&t).await];
        let mut config = bed.config();
        config.apply.workers = Workers::Fixed(workers);
        config.apply.on_missing = OnMissing::Error;
        config.apply.parallel_safe = vec!["public.t".to_owned()];
        let consumer = bed.consume_with(config);
        let row = |id, v| [Value::Int(id), Value::Int(v)];
        for id in 1..=5 {
            for change in [
                insert(0, &t, &row(id, 1)),
                update(0, &t, &row(id, 1)),
                update(0, &t, &row(id, 2)),
                delete(0, &t, &[Value::Int(id), Value::NotSent]),
            ] {
                bed.log.transaction(&tables, vec![change]).await;
            }
        }
        bed.drained().await;
        let rows = "SELECT count(*) || ' ' || sum(v) FROM t WHERE gone";
        assert_eq!(bed.value(rows).await, "5 10");
        consumer.stop().await;
        bed.done().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_not_there_is_missing_also_where_a_trigger_may_keep_rows() {
    let tables = "
        CREATE TABLE t (id int PRIMARY KEY, v int);
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER keep BEFORE UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION keep();
        ALTER TABLE t ENABLE ALWAYS TRIGGER keep";
    let t = table("t", &["id int4*", "v int4"]);
    for change in [
        update(0, &t, &[Value::Int(9), Value::Int(1)]),
        delete(0, &t, &[Value::Int(9), Value::NotSent]),
    ] {
        let bed = Bed::new("not_there", tables).await;
        let tables = [bed.log.table(&t).await];
        let mut config = bed.config();
        config.apply.on_missing = OnMissing::Error;
        let consumer = bed.consume_with(config);
        bed.log.transaction(&tables, vec![change]).await;
        let stop = consumer.stopped().await;
        assert_eq!(stop.kind, StopKind::Conflict, "{stop}");
        bed.done().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_trigger_sees_the_rows_as_its_transaction_left_them() {
    let tables = "
        CREATE TABLE t (id int PRIMARY KEY, v int);
        CREATE TABLE seen (v int);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            INSERT INTO public.seen SELECT v FROM public.t WHERE id = new.id;
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER see AFTER UPDATE ON t DEFERRABLE INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION see();
        ALTER TABLE t ENABLE ALWAYS TRIGGER see";
    let bed = Bed::new("late", tables).await;
    let t = table("t", &["id int4*", "v int4"]);
    let tables = [bed.log.table(&t).await];
    let row = |v| [Value::Int(1), Value::Int(v)];
    bed.log
        .transaction(&tables, vec![insert(0, &t, &row(0))])
        .await;
    // A backlog, which shares target transactions where it may.
    for v in 1..=50 {
        bed.log
            .transaction(&tables, vec![update(0, &t, &row(v))])
            .await;
    }
    let consumer = bed.consume();
    bed.drained().await;
    let seen = "SELECT count(DISTINCT v) || ' ' || max(v) FROM seen";
    assert_eq!(bed.value(seen).await, "50 50");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_triggers_of_the_partitions_fill_needs_no_default() {
    let tables = "
        CREATE TABLE p (id int, made text NOT NULL) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
        CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20);
        CREATE FUNCTION make() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            new.made := tg_table_name;
            RETURN new;
        END $$;
        CREATE TRIGGER make BEFORE INSERT ON low FOR EACH ROW EXECUTE FUNCTION make();
        CREATE TRIGGER make BEFORE INSERT ON high FOR EACH ROW EXECUTE FUNCTION make();
        ALTER TABLE low ENABLE ALWAYS TRIGGER make;
        ALTER TABLE high ENABLE ALWAYS TRIGGER make";
    let bed = Bed::new("filled", tables).await;
    let p = table("p", &["id int4*"]);
    let tables = [bed.log.table(&p).await];
    let consumer = bed.consume();
    let rows = [1, 11].map(|id| insert(0, &p, &[Value::Int(id)]));
    bed.log.transaction(&tables, rows.to_vec()).await;
    bed.drained().await;
    let rows = "SELECT string_agg(p::text, ' ' ORDER BY id) FROM p";
    assert_eq!(bed.value(rows).await, "(1,low) (11,high)");
    consumer.stop().await;
    bed.done().await;
}

//! Foreign keys of the subscriber that are checked and act while changes are applied: they do what
//! the publisher's did, of which the log tells too.

use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_schemas::{Change, Identity, OldKind, OldTuple, StopKind, Table, Value};
use walbraid_subscriber::config::Workers;

use crate::bed::Bed;
use crate::log::{delete, encode, insert, table, update};

const ENFORCED: &str = "
DO $$ DECLARE it record; BEGIN
    FOR it IN SELECT tgname, tgrelid::regclass AS t FROM pg_trigger WHERE tgisinternal LOOP
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', it.t, it.tgname);
    END LOOP;
END $$";

#[tokio::test(flavor = "multi_thread")]
async fn a_child_that_went_with_its_parent_is_not_missing() {
    let tables = "
        CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (id int PRIMARY KEY, p int REFERENCES parent ON DELETE CASCADE);
        CREATE TABLE grandchild (id int PRIMARY KEY, c int REFERENCES child ON DELETE CASCADE)";
    for workers in [1, 4] {
        let bed = Bed::new("cascade", &format!("{tables}; {ENFORCED}")).await;
        let parent = table("parent", &["id int4*"]);
        let child = table("child", &["id int4*", "p int4"]);
        let grandchild = table("grandchild", &["id int4*", "c int4"]);
        let tables = [
            bed.log.table(&parent).await,
            bed.log.table(&child).await,
            bed.log.table(&grandchild).await,
        ];
        let row = |id| [Value::Int(id), Value::Int(id)];
        for id in 1..=3 {
            let family = vec![
                insert(0, &parent, &[Value::Int(id)]),
                insert(1, &child, &row(id)),
                insert(2, &grandchild, &row(id)),
            ];
            bed.log.transaction(&tables, family).await;
        }
        let gone = |id| [Value::Int(id), Value::NotSent];
        // In the order in which the publisher's foreign keys delete.
        let family = |id| {
            vec![
                delete(0, &parent, &[Value::Int(id)]),
                delete(1, &child, &gone(id)),
                delete(2, &grandchild, &gone(id)),
            ]
        };
        bed.log.transaction(&tables, family(1)).await;
        bed.log.transaction(&tables, family(2)).await;
        let mut config = bed.config();
        config.apply.workers = Workers::Fixed(workers);
        config.apply.on_missing = OnMissing::Error;
        let consumer = bed.consume_with(config.clone());
        bed.drained().await;
        let left =
            "SELECT (SELECT count(*) FROM parent) || ' ' || (SELECT count(*) FROM grandchild)";
        assert_eq!(bed.value(left).await, "1 1");
        // Nothing has taken this one along: the parent went in another transaction.
        let late = vec![delete(1, &child, &gone(1))];
        bed.log.transaction(&tables, late).await;
        let stop = consumer.stopped().await;
        assert_eq!(stop.kind, StopKind::Conflict, "{stop}");
        bed.done().await;
    }
}

/// An UPDATE whose old row was logged.
fn changed(number: u32, table: &Table, old: &[Value<'_>], new: &[Value<'_>]) -> Change {
    let kind = match table.identity {
        Identity::Full => OldKind::Full,
        _ => OldKind::Key,
    };
    let row = encode(table, old);
    Change::Update {
        table: number,
        old: Some(OldTuple { kind, row }),
        new: encode(table, new),
    }
}

/// The publisher's child was given more than another parent: a trigger there notes the change.
#[tokio::test(flavor = "multi_thread")]
async fn what_else_changed_in_a_child_that_follows_its_parent_arrives() {
    let tables = "
        CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (p int REFERENCES parent ON UPDATE CASCADE, n int, note text,
                            PRIMARY KEY (p, n));
        CREATE TABLE loose (p int REFERENCES parent ON DELETE SET NULL, note text)";
    let bed = Bed::new("follows", &format!("{tables}; {ENFORCED}")).await;
    let parent = table("parent", &["id int4*"]);
    let child = table("child", &["p int4*", "n int4*", "note text"]);
    let mut loose = table("loose", &["p int4*", "note text*"]);
    loose.identity = Identity::Full;
    let tables = [
        bed.log.table(&parent).await,
        bed.log.table(&child).await,
        bed.log.table(&loose).await,
    ];
    let of = |p, n, note| [Value::Int(p), Value::Int(n), Value::Text(note)];
    let key = |p, n| [Value::Int(p), Value::Int(n), Value::NotSent];
    let changes = vec![
        insert(0, &parent, &[Value::Int(1)]),
        insert(0, &parent, &[Value::Int(2)]),
        insert(1, &child, &of(1, 1, "old")),
        insert(1, &child, &of(1, 2, "old")),
        insert(2, &loose, &[Value::Int(2), Value::Text("old")]),
    ];
    bed.log.transaction(&tables, changes).await;
    let changes = vec![
        changed(0, &parent, &[Value::Int(1)], &[Value::Int(5)]),
        changed(1, &child, &key(1, 1), &of(5, 1, "new")),
        changed(1, &child, &key(1, 2), &of(5, 2, "new")),
        // No more than the foreign key did.
        delete(0, &parent, &[Value::Int(2)]),
        changed(
            2,
            &loose,
            &[Value::Int(2), Value::Text("old")],
            &[Value::Null, Value::Text("old")],
        ),
    ];
    bed.log.transaction(&tables, changes).await;
    // One parent takes the place of another, and so do their children.
    let changes = vec![
        insert(0, &parent, &[Value::Int(21)]),
        insert(0, &parent, &[Value::Int(11)]),
        insert(1, &child, &of(21, 7, "first")),
        insert(1, &child, &of(11, 7, "second")),
        changed(0, &parent, &[Value::Int(21)], &[Value::Int(31)]),
        changed(0, &parent, &[Value::Int(11)], &[Value::Int(21)]),
        changed(1, &child, &key(21, 7), &of(31, 7, "first")),
        changed(1, &child, &key(11, 7), &of(21, 7, "second")),
    ];
    bed.log.transaction(&tables, changes).await;
    let mut config = bed.config();
    config.apply.on_missing = OnMissing::Error;
    let consumer = bed.consume_with(config);
    bed.drained().await;
    let rows = "SELECT string_agg(c::text, ' ' ORDER BY p, n) FROM child c";
    let expected = "(5,1,new) (5,2,new) (21,7,second) (31,7,first)";
    assert_eq!(bed.value(rows).await, expected);
    assert_eq!(bed.value("SELECT l::text FROM loose l").await, "(,old)");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_may_come_before_its_parent_where_the_check_is_deferred() {
    let tables = "
        CREATE TABLE node (id int PRIMARY KEY,
                           next int REFERENCES node DEFERRABLE INITIALLY DEFERRED)";
    let bed = Bed::new("deferred", &format!("{tables}; {ENFORCED}")).await;
    let node = table("node", &["id int4*", "next int4"]);
    let tables = [bed.log.table(&node).await];
    let points = |id, next| insert(0, &node, &[Value::Int(id), Value::Int(next)]);
    let consumer = bed.consume();
    for changes in [
        vec![points(1, 50), points(50, 50)],
        vec![points(2, 3), points(3, 2)],
    ] {
        bed.log.transaction(&tables, changes).await;
    }
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM node").await, "4");
    consumer.stop().await;
    bed.done().await;
}

/// The server refuses that for as long as the check is pending, which is to the commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_truncate_behind_rows_whose_check_is_deferred_stops_by_name_until_it_is_not() {
    let tables = "
        CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (id int PRIMARY KEY,
                            p int CONSTRAINT p REFERENCES parent DEFERRABLE INITIALLY DEFERRED)";
    let bed = Bed::new("pending", &format!("{tables}; {ENFORCED}")).await;
    let parent = table("parent", &["id int4*"]);
    let child = table("child", &["id int4*", "p int4"]);
    let tables = [bed.log.table(&parent).await, bed.log.table(&child).await];
    let row = |id| insert(1, &child, &[Value::Int(id), Value::Int(1)]);
    let truncate = Change::Truncate {
        tables: vec![1],
        cascade: false,
        restart_identity: false,
    };
    let first = vec![insert(0, &parent, &[Value::Int(1)])];
    bed.log.transaction(&tables, first).await;
    let changes = vec![row(1), truncate, row(2)];
    bed.log.transaction(&tables, changes).await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::SubscriberError, "{stop}");
    for part in ["\"child\"", "ALTER CONSTRAINT"] {
        assert!(stop.to_string().contains(part), "{part} is not in\n{stop}");
    }
    let immediate = "ALTER TABLE child ALTER CONSTRAINT p INITIALLY IMMEDIATE";
    bed.sql.batch_execute(immediate).await.unwrap();
    let consumer = bed.consume();
    bed.drained().await;
    assert_eq!(bed.value("SELECT max(id) FROM child").await, "2");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_beside_an_identity_column_leaves_the_children_alone() {
    let tables = "
        CREATE TABLE customer (code text PRIMARY KEY, no bigint GENERATED ALWAYS AS IDENTITY,
                               name text, own text DEFAULT 'mine');
        CREATE TABLE orders (id int PRIMARY KEY,
                             code text REFERENCES customer ON DELETE CASCADE)";
    let bed = Bed::new("beside", &format!("{tables}; {ENFORCED}")).await;
    let customer = table("customer", &["code text*", "no int8", "name text"]);
    let orders = table("orders", &["id int4*", "code text"]);
    let tables = [bed.log.table(&customer).await, bed.log.table(&orders).await];
    let row = |code, no, name| [Value::Text(code), Value::Int(no), Value::Text(name)];
    let changes = vec![
        insert(0, &customer, &row("a", 7, "Ann")),
        insert(0, &customer, &row("b", 8, "Bob")),
        insert(1, &orders, &[Value::Int(1), Value::Text("a")]),
        update(0, &customer, &row("a", 7, "Anna")),
        // A value that does differ takes the row with it.
        update(0, &customer, &row("b", 9, "Bob")),
    ];
    bed.log.transaction(&tables, changes).await;
    let mut config = bed.config();
    config.apply.on_missing = OnMissing::Error;
    let consumer = bed.consume_with(config);
    bed.drained().await;
    let rows = "SELECT string_agg(c::text, ' ' ORDER BY code) FROM customer c";
    assert_eq!(bed.value(rows).await, "(a,7,Anna,mine) (b,9,Bob,mine)");
    assert_eq!(bed.value("SELECT count(*) FROM orders").await, "1");
    consumer.stop().await;
    bed.done().await;
}

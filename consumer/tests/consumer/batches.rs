//! Many changes in one statement, against a twin table whose changes have one each: a trigger that
//! fires and does nothing is enough for that.

use prometheus_client::registry::Registry;
use tokio_postgres::SimpleQueryMessage;
use walbraid_schemas::{Carrier, Change, Column, StopKind, Table, Value, row};
use walbraid_subscriber::config::{ConsumerConfig, Workers};
use walbraid_subscriber::metrics::{LaneMetrics, Metrics};
use walbraid_wire::Sql;

use crate::bed::{Bed, Consumer, connect};
use crate::growing::{self, Growing};
use crate::log::{delete, insert, table, update};
use crate::scalars::SCALARS;
use crate::texts::TEXTS;
use crate::values::{Case, OBJECTS, Random};

/// What keeps a table from sharing statements.
pub(crate) const SINGLY: &str = "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS \
    'BEGIN RETURN NULL; END';";

pub(crate) fn singly(table: &str) -> String {
    format!(
        "CREATE TRIGGER nothing AFTER INSERT ON {table} FOR EACH STATEMENT \
             EXECUTE FUNCTION nothing(); \
         ALTER TABLE {table} ENABLE ALWAYS TRIGGER nothing;"
    )
}

/// Makes the statements of a table with the key `id` take the ordered key scan, whatever its
/// statistics. A plan does not show whether it uses the key or an unfit index of the same name.
pub(crate) fn force_key_scan(table: &str) -> String {
    format!(
        "CREATE INDEX ON {table} (id);
         CREATE SCHEMA beside_{table} CREATE TABLE t (x int)
             CREATE INDEX {table}_pkey ON t (x, x) CREATE INDEX {table}_id_idx ON t (x, x);"
    )
}

/// A consumer, and what it counts.
pub(crate) fn consume(bed: &Bed, config: ConsumerConfig) -> (Consumer, LaneMetrics) {
    let metrics = Metrics::new(&bed.name, &mut Registry::default());
    let consumer = bed.consume_counted(config, metrics.clone());
    (consumer, metrics.lane(0))
}

/// Rows that only one of two tables has.
pub(crate) async fn differences(bed: &Bed, one: &str, other: &str) -> Vec<String> {
    let rows = |table: &str| format!("SELECT {table}::text COLLATE \"C\" FROM {table}");
    let (one, other) = (rows(one), rows(other));
    let query = format!(
        "(({one}) EXCEPT ALL ({other})) UNION ALL (({other}) EXCEPT ALL ({one})) ORDER BY 1"
    );
    let rows = bed.sql.query(&query, &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

/// A session that writes values as a walsender does.
async fn writer(bed: &Bed) -> Sql {
    let sql = connect(&bed.url).await;
    let pinned = "SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET IntervalStyle = 'postgres';
                  SET extra_float_digits = 3; SET bytea_output = 'hex'; SET lc_monetary = 'C'";
    sql.batch_execute(pinned).await.unwrap();
    sql
}

/// The texts of those of a case's values that the subscriber's column takes.
async fn texts(sql: &Sql, case: &Case, random: &mut Random) -> Vec<String> {
    let mut literals: Vec<String> = case.values.iter().map(|&text| text.to_owned()).collect();
    if let Some(make) = case.random {
        literals.extend((0..20).map(|_| make(random)));
    }
    let mut texts = Vec::new();
    for literal in literals {
        let query = format!(
            "CREATE TEMP TABLE taken (v {}); \
             INSERT INTO taken SELECT ({literal}::{})::text::{}; \
             SELECT {literal}::{}; DROP TABLE taken",
            case.column, case.published, case.column, case.published
        );
        // What goes wrong takes its table with it.
        let Ok(messages) = sql.simple_query(&query).await else {
            continue;
        };
        texts.extend(messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        }));
    }
    texts
}

/// A published table `public.<name>` with an id and a value of that type.
fn typed(name: &str, case: &Case) -> Table {
    let columns = [("id", "pg_catalog.int4"), ("v", case.type_name)];
    let columns = columns.map(|(name, type_name)| Column {
        name: name.to_owned(),
        type_name: type_name.to_owned(),
        type_modifier: -1,
        key: name == "id",
        carrier: Carrier::of(type_name),
    });
    Table {
        columns: columns.to_vec(),
        ..table(name, &[])
    }
}

fn typed_row(table: &Table, id: usize, text: Option<&str>) -> bytes::Bytes {
    let mut out = Vec::new();
    let id = id.to_string();
    row::write_text(table.columns[0].carrier, id.as_bytes(), &mut out).unwrap();
    match text {
        Some(text) => row::write_text(table.columns[1].carrier, text.as_bytes(), &mut out).unwrap(),
        None => row::write_null(&mut out),
    }
    out.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_of_any_type_is_the_same_in_a_batch() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let bed = Bed::new("types", &format!("{OBJECTS}; {SINGLY}")).await;
    let sql = writer(&bed).await;
    let cases: Vec<&Case> = SCALARS.iter().chain(TEXTS).collect();
    let (mut tables, mut inserted, mut updated) = (Vec::new(), Vec::new(), Vec::new());
    let mut least = 0;
    for (number, case) in cases.iter().enumerate() {
        let texts = texts(&sql, case, &mut random).await;
        assert!(!texts.is_empty(), "{}", case.name);
        let (one, other) = (format!("a{number}"), format!("b{number}"));
        for name in [&one, &other] {
            let create = format!(
                "CREATE TABLE {name} (id int PRIMARY KEY, v {})",
                case.column
            );
            sql.batch_execute(&create).await.unwrap();
        }
        sql.batch_execute(&singly(&other)).await.unwrap();
        let shapes = [typed(&one, case), typed(&other, case)];
        let refs = [
            bed.log.table(&shapes[0]).await,
            bed.log.table(&shapes[1]).await,
        ];
        let own = 2 * number as u32;
        let text = |place: usize| match place % (texts.len() + 1) {
            0 => None,
            place => texts.get(place - 1).map(String::as_str),
        };
        let count = texts.len() + 20;
        let both = |make: &dyn Fn(u32, &Table) -> Vec<Change>| {
            [make(own, &shapes[0]), make(own + 1, &shapes[1])].concat()
        };
        let inserts = |table: u32, shape: &Table| -> Vec<Change> {
            let new = |id| typed_row(shape, id, text(id));
            (0..count)
                .map(|id| Change::Insert {
                    table,
                    new: new(id),
                })
                .collect()
        };
        let updates = |table: u32, shape: &Table| -> Vec<Change> {
            let new = |id| typed_row(shape, id, text(id + 1));
            let update = |id| Change::Update {
                table,
                old: None,
                new: new(id),
            };
            (0..count).map(update).collect()
        };
        inserted.push(both(&inserts));
        updated.push(both(&updates));
        tables.extend(refs);
        least += count as u64;
    }
    bed.log.run(&tables, inserted).await;
    bed.log.run(&tables, updated).await;
    // In one unit, the UPDATEs would fold into the INSERTs.
    let mut config = bed.config();
    config.apply.group_transactions_max = 1;
    let (consumer, metrics) = consume(&bed, config);
    bed.drained().await;
    let mut findings = Vec::new();
    for (number, case) in cases.iter().enumerate() {
        let found = differences(&bed, &format!("a{number}"), &format!("b{number}")).await;
        if !found.is_empty() {
            findings.push(format!("{}: {found:?}", case.name));
        }
    }
    assert!(findings.is_empty(), "seed {seed}\n{}", findings.join("\n"));
    // All INSERTs, and the UPDATEs of most types.
    let batched = metrics.batched_rows.get();
    assert!(
        batched > least && batched <= 2 * least,
        "{batched} of {least}"
    );
    consumer.stop().await;
    bed.done().await;
}

/// A world of random changes, applied to both tables at once.
struct World {
    random: Random,
    shapes: [Table; 2],
    ids: Vec<i64>,
    next: i64,
    missing: u64,
}

impl World {
    fn texts(&mut self) -> (String, String) {
        const PIECES: &[&str] = &[
            "", "a", "\\", "\n", "\t", "\r", "\"", "'", ",", "{", "}", "\\N", "\\.", "NULL", "ü",
            " ",
        ];
        let text: Vec<&str> = (0..self.random.below(4))
            .map(|_| self.random.pick(PIECES))
            .collect();
        let number = self.random.below(100_000);
        (text.concat(), format!("{}.{}", number / 100, number % 100))
    }

    /// An id that is there, or now and then one that is not.
    fn some_id(&mut self) -> i64 {
        if self.ids.is_empty() || self.random.below(200) == 0 {
            return -1 - self.random.below(5) as i64;
        }
        let place = self.random.below(self.ids.len() as u64) as usize;
        self.ids[place]
    }

    fn insert(&mut self) -> [Change; 2] {
        self.next += 1;
        let id = self.next;
        self.ids.push(id);
        let (text, number) = self.texts();
        let row = [Value::Int(id), Value::Text(&text), Value::Text(&number)];
        [0, 1].map(|table| insert(table, &self.shapes[table as usize], &row))
    }

    fn update(&mut self) -> [Change; 2] {
        let id = self.some_id();
        self.missing += u64::from(id < 0);
        let (text, number) = self.texts();
        let toasted = self.random.below(30) == 0;
        let text = match toasted {
            true => Value::Unchanged,
            false => Value::Text(&text),
        };
        let row = [Value::Int(id), text, Value::Text(&number)];
        [0, 1].map(|table| update(table, &self.shapes[table as usize], &row))
    }

    fn delete(&mut self) -> [Change; 2] {
        let id = self.some_id();
        self.missing += u64::from(id < 0);
        self.ids.retain(|one| *one != id);
        let key = [Value::Int(id), Value::NotSent, Value::NotSent];
        [0, 1].map(|table| delete(table, &self.shapes[table as usize], &key))
    }

    /// Runs of one kind each, the first table's before the second's.
    fn transaction(&mut self) -> Vec<Vec<Change>> {
        let mut parts = Vec::new();
        for _ in 0..1 + self.random.below(6) {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for _ in 0..1 + self.random.below(4) {
                let kind = self.random.below(3);
                for _ in 0..1 + self.random.below(60) {
                    let [one, other] = match kind {
                        0 => self.insert(),
                        1 => self.update(),
                        _ => self.delete(),
                    };
                    ours.push(one);
                    theirs.push(other);
                }
            }
            ours.extend(theirs);
            parts.push(ours);
        }
        parts
    }
}

/// Rows that are missing, keys that are there twice, columns that are not sent: a batch finds out,
/// and what comes of it is what a statement for each change makes, to the count.
#[tokio::test(flavor = "multi_thread")]
async fn random_changes_end_alike_in_batches_and_one_by_one() {
    let seed: u64 = rand::random();
    println!("seed {seed}");
    for (workers, memory_bytes, scans_key) in [
        (1, 64 << 20, false),
        (1, 256 << 10, false),
        (4, 1 << 20, false),
        (2, 64 << 20, true),
    ] {
        let create = |name| {
            format!(
                "CREATE TABLE {name} (id int8 PRIMARY KEY, own int DEFAULT 7, t text, n numeric);"
            )
        };
        let tables = [create("a"), create("b"), SINGLY.to_owned(), singly("b")].concat();
        let bed = Bed::new("random", &tables).await;
        if scans_key {
            bed.sql.batch_execute(&force_key_scan("a")).await.unwrap();
        }
        let shape = |name| table(name, &["id int8*", "t text", "n numeric"]);
        let mut world = World {
            random: Random::new(seed),
            shapes: [shape("a"), shape("b")],
            ids: Vec::new(),
            next: 0,
            missing: 0,
        };
        let [one, other] = &world.shapes;
        let tables = [bed.log.table(one).await, bed.log.table(other).await];
        for _ in 0..40 {
            let parts = world.transaction();
            bed.log.run(&tables, parts).await;
        }
        let mut config = bed.config();
        config.apply.workers = Workers::Fixed(workers);
        config.apply.memory_bytes = memory_bytes;
        let (consumer, metrics) = consume(&bed, config);
        bed.drained().await;
        let found = differences(&bed, "a", "b").await;
        assert!(
            found.is_empty(),
            "seed {seed}, {workers} workers: {found:?}"
        );
        assert_eq!(
            bed.value("SELECT count(*) FROM a").await,
            world.ids.len().to_string()
        );
        let missing = metrics.missing_updates.get() + metrics.missing_deletes.get();
        assert_eq!(missing, 2 * world.missing, "seed {seed}, {workers} workers");
        assert!(metrics.batched_rows.get() > 0);
        consumer.stop().await;
        bed.done().await;
    }
}

/// A sale changes a row of one table and adds two to another; 256 sales are one target transaction.
#[tokio::test(flavor = "multi_thread")]
async fn small_transactions_of_a_backlog_share_their_statements() {
    let bed = Bed::new(
        "sales",
        "CREATE TABLE stock (id int8 PRIMARY KEY, amount int8);
         CREATE TABLE sold (number int8, line int8 DEFAULT random(), PRIMARY KEY (number, line));
         INSERT INTO stock SELECT id, 0 FROM generate_series(0, 99) id",
    )
    .await;
    let stock = table("stock", &["id int8*", "amount int8"]);
    let sold = table("sold", &["number int8*", "line int8*"]);
    let tables = [bed.log.table(&stock).await, bed.log.table(&sold).await];
    for number in 0..512 {
        let line = |line| insert(1, &sold, &[Value::Int(number), Value::Int(line)]);
        // Every hundredth sale meets the row again, which must end with the last of them.
        let less = update(0, &stock, &[Value::Int(number % 100), Value::Int(number)]);
        let changes = vec![line(1), less, line(2)];
        bed.log.transaction(&tables, changes).await;
    }
    let mut config = bed.config();
    config.apply.workers = Workers::Fixed(1);
    let (consumer, metrics) = consume(&bed, config);
    bed.drained().await;
    let sums = "SELECT (SELECT count(*) FROM sold) || ' ' || sum(amount) || ' ' || min(amount)
                FROM stock";
    let last: i64 = (412..512).sum();
    assert_eq!(bed.value(sums).await, format!("1024 {last} 412"));
    assert!(metrics.units.get() < 100, "{} units", metrics.units.get());
    let shared = metrics.batched_rows.get();
    assert!(shared > 900, "{shared} rows shared a statement");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_updates_for_each_of_many_tables_share_statements() {
    let names = Vec::from_iter((0..30).map(|number| format!("t{number}")));
    let create = |name| {
        format!(
            "CREATE TABLE {name} (id int8 PRIMARY KEY, amount int8);
             INSERT INTO {name} SELECT id, 0 FROM generate_series(0, 2) id;"
        )
    };
    let bed = Bed::new("spread", &String::from_iter(names.iter().map(create))).await;
    let mut tables = Vec::new();
    let mut changes = Vec::new();
    for (place, name) in names.iter().enumerate() {
        let shape = table(name, &["id int8*", "amount int8"]);
        tables.push(bed.log.table(&shape).await);
        let place = place.try_into().unwrap();
        changes.extend((0..3).map(|id| update(place, &shape, &[Value::Int(id), Value::Int(1)])));
    }
    // From 1,000 changes on, the round trip of a busy host does not prevent joins.
    let first = table("t0", &["id int8*", "amount int8"]);
    changes.extend((3..913).map(|id| insert(0, &first, &[Value::Int(id), Value::Int(1)])));
    bed.log.transaction(&tables, changes).await;
    let (consumer, metrics) = consume(&bed, bed.config());
    bed.drained().await;
    consumer.stop().await;
    assert_eq!(bed.value("SELECT sum(amount) FROM t29").await, "3");
    assert_eq!(metrics.batched_rows.get(), 1_000);
    bed.done().await;
}

/// In a COPY, in an UPDATE and in a DELETE, whole or while it arrives: the stop is that of the row,
/// nothing of its transaction is there, and it goes on when mended.
#[tokio::test(flavor = "multi_thread")]
async fn what_goes_wrong_in_a_batch_is_found_row_by_row() {
    for memory_bytes in [64 << 20, 1 << 20] {
        let bed = Bed::new(
            "refused",
            "CREATE TABLE n (id int8 PRIMARY KEY, v int CONSTRAINT small CHECK (v < 1000), t text)",
        )
        .await;
        let n = table("n", &["id int8*", "v int4", "t text"]);
        let tables = [bed.log.table(&n).await];
        let text = "x".repeat(300);
        let row = |id, v| [Value::Int(id), Value::Int(v), Value::Text(&text)];
        let part = |part: i64| -> Vec<Change> {
            let refused = |id| if id == 2_345 { 1_000 } else { 1 };
            let rows = part * 500..(part + 1) * 500;
            rows.map(|id| insert(0, &n, &row(id, refused(id))))
                .collect()
        };
        let first = insert(0, &n, &row(-1, 1));
        bed.log.transaction(&tables, vec![first]).await;
        bed.log.run(&tables, (0..10).map(part).collect()).await;
        let xid = bed.log.xid();
        let updates = |part: i64| -> Vec<Change> {
            let rows = part * 500..(part + 1) * 500;
            rows.map(|id| update(0, &n, &row(id, 2))).collect()
        };
        bed.log.run(&tables, (0..10).map(updates).collect()).await;
        let mut config = bed.config();
        config.apply.memory_bytes = memory_bytes;
        let (consumer, metrics) = consume(&bed, config.clone());
        let stop = consumer.stopped().await;
        assert_eq!(stop.kind, StopKind::RowRefused, "{stop}");
        let message = stop.to_string();
        for part in ["\"small\"", "\"n\"", &xid.to_string()] {
            assert!(message.contains(part), "{part} is not in\n{message}");
        }
        assert_eq!(metrics.batched_rows.get(), 0);
        assert_eq!(bed.value("SELECT count(*) FROM n").await, "1");
        let mend = "ALTER TABLE n DROP CONSTRAINT small";
        bed.sql.batch_execute(mend).await.unwrap();
        let (consumer, metrics) = consume(&bed, config);
        bed.drained().await;
        let sum = "SELECT count(*) || ' ' || sum(v) FROM n";
        assert_eq!(bed.value(sum).await, "5001 10001");
        assert_eq!(metrics.batched_rows.get(), 10_000);
        consumer.stop().await;
        bed.done().await;
    }
}

/// Tables of which the catalogue says that a statement for many rows could mean something else; and
/// what comes of them.
#[tokio::test(flavor = "multi_thread")]
async fn triggers_generated_columns_and_partitions() {
    let bed = Bed::new(
        "kinds",
        "CREATE TABLE p (id int, v int, PRIMARY KEY (id)) PARTITION BY RANGE (id);
         CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (50);
         CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (50) TO (1000);
         CREATE TABLE g (id int PRIMARY KEY, v int, w int GENERATED ALWAYS AS (v + 1) STORED);
         CREATE TABLE i (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int);
         CREATE TABLE f (id int PRIMARY KEY, v int);
         CREATE TABLE fired (what text);
         CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN INSERT INTO public.fired VALUES (TG_LEVEL); RETURN NULL; END';
         CREATE TRIGGER one AFTER INSERT ON f FOR EACH STATEMENT EXECUTE FUNCTION fire();
         CREATE TRIGGER two AFTER INSERT ON f FOR EACH ROW EXECUTE FUNCTION fire();
         ALTER TABLE f ENABLE ALWAYS TRIGGER one;
         ALTER TABLE f ENABLE REPLICA TRIGGER two",
    )
    .await;
    let shapes = [
        table("p", &["id int4*", "v int4"]),
        table("g", &["id int4*", "v int4", "w int4"]),
        table("i", &["id int4*", "v int4"]),
        table("f", &["id int4*", "v int4"]),
    ];
    let mut tables = Vec::new();
    for shape in &shapes {
        tables.push(bed.log.table(shape).await);
    }
    let row = |number: usize, id, v| {
        let row = [Value::Int(id), Value::Int(v), Value::Int(v + 1)];
        row[..shapes[number].columns.len()].to_vec()
    };
    let mut changes: [Vec<Change>; 2] = Default::default();
    for (number, shape) in shapes.iter().enumerate() {
        let [inserts, updates] = &mut changes;
        let place = number as u32;
        inserts.extend((0..300).map(|id| insert(place, shape, &row(number, id, 1))));
        updates.extend((0..300).map(|id| update(place, shape, &row(number, id, 2))));
        updates.extend((0..60).map(|id| delete(place, shape, &row(number, id, 2))));
    }
    for changes in changes {
        bed.log.transaction(&tables, changes).await;
    }
    let (consumer, metrics) = consume(&bed, bed.config());
    bed.drained().await;
    for table in ["p", "g", "i", "f"] {
        let sum = format!("SELECT count(*) || ' ' || sum(v) FROM {table}");
        assert_eq!(bed.value(&sum).await, "240 480", "{table}");
    }
    assert_eq!(
        bed.value("SELECT min(w) || ' ' || max(w) FROM g").await,
        "3 3"
    );
    let fired = "SELECT string_agg(what || n, ' ' ORDER BY what) \
                 FROM (SELECT what, count(*) AS n FROM fired GROUP BY what) t";
    assert_eq!(bed.value(fired).await, "ROW300 STATEMENT300");
    // p and i: all of it; g: its DELETEs; f: nothing.
    assert_eq!(metrics.batched_rows.get(), 2 * 660 + 60);
    consumer.stop().await;
    bed.done().await;
}

/// Its producer crashed in the middle of it, and another one claims the lane and writes it anew; or
/// it does not grow for so long that it is given up, and then goes on.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_that_is_void_or_stops_growing_is_undone_as_a_whole() {
    for is_void in [true, false] {
        let bed = Bed::new("void", growing::TABLE).await;
        let large = Growing::new(&bed.log).await;
        large.write(0..6).await;
        let mut config = bed.config();
        config.apply.memory_bytes = 1 << 20;
        config.apply.run_idle_timeout_ms = if is_void { 60_000 } else { 1_000 };
        let (consumer, metrics) = consume(&bed, config);
        bed.until("rows are on their way", async || {
            bed.value("SELECT pg_relation_size('n') > 100000").await == "true"
        })
        .await;
        let first = if is_void {
            // Nothing of it is confirmed.
            bed.log.set_end(large.previous);
            bed.log.claim().await;
            bed.log.set_end(large.end);
            0
        } else {
            bed.until("they are given up", async || {
                let idle = "SELECT count(*) FROM pg_stat_activity
                     WHERE datname = current_database() AND backend_xid IS NOT NULL";
                bed.value(idle).await == "0"
            })
            .await;
            6
        };
        assert_eq!(bed.value("SELECT count(*) FROM n").await, "0");
        large.write(first..growing::PARTS).await;
        bed.drained().await;
        let rows = "SELECT count(*) || ' ' || count(DISTINCT xmin::text) FROM n";
        assert_eq!(bed.value(rows).await, "5000 1");
        assert_eq!(metrics.batched_rows.get(), 5_000);
        consumer.stop().await;
        bed.done().await;
    }
}

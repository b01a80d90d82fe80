//! The rows that the subscriber reads for a change, by its own counters.

mod long {
    use std::ops::Range;

    use walbraid_schemas::{Change, Identity, OldKind, OldTuple, Table, Value};
    use walbraid_subscriber::config::Workers;

    use crate::bed::{Bed, connect};
    use crate::log::{delete, encode, table, update};
    use crate::values::Random;

    const NO_VACUUM: &str = "WITH (autovacuum_enabled = off)";
    const UUID_PREFIX: &str = "00000000-0000-0000-0000-";

    /// A table's contents at its last VACUUM ANALYZE.
    #[derive(Clone, Copy, Debug)]
    enum TableHistory {
        NeverAnalyzed,
        Empty,
        OneRow,
        OneRowPerTenant,
    }

    #[derive(Debug)]
    struct DrawnTable {
        name: String,
        key: &'static str,
        id_type: &'static str,
        index: &'static str,
        has_unique_due: bool,
        is_partitioned: bool,
        history: TableHistory,
        rows: u64,
    }

    impl DrawnTable {
        /// A job queue, for which the planner prefers the wrong index.
        fn queue() -> Self {
            Self {
                name: "queue".to_owned(),
                key: "tenant, id",
                id_type: "int8",
                index: "(tenant, due)",
                has_unique_due: false,
                is_partitioned: false,
                history: TableHistory::OneRow,
                rows: 3_000,
            }
        }

        fn draw(number: usize, random: &mut Random) -> Self {
            let histories = [
                TableHistory::NeverAnalyzed,
                TableHistory::Empty,
                TableHistory::OneRow,
                TableHistory::OneRowPerTenant,
            ];
            let is_partitioned = random.below(3) == 0;
            Self {
                name: format!("t{number}"),
                key: random.pick(&["id", "tenant, id", "tenant, site, id"]),
                id_type: random.pick(&["int8", "uuid", "text"]),
                index: random.pick(&[
                    "(tenant)",
                    "(tenant, due)",
                    "(tenant, due, id)",
                    "(due, id)",
                    "USING hash (tenant)",
                    "USING brin (id)",
                ]),
                has_unique_due: !is_partitioned && random.below(3) == 0,
                is_partitioned,
                history: histories[random.below(4) as usize],
                rows: 3_000 + random.below(5_000),
            }
        }

        fn insert_sql(&self, tenant: &str, first: u64, last: u64) -> String {
            let id = match self.id_type {
                "int8" => "g".to_owned(),
                other => format!("('{UUID_PREFIX}' || lpad(g::text, 12, '0'))::{other}"),
            };
            let rows = format!("{id}, {tenant}, 1, g, 0 FROM generate_series({first}, {last}) g");
            format!("INSERT INTO {} SELECT {rows};", self.name)
        }

        /// Creates and fills the table without reading any of its rows.
        async fn create(&self, bed: &Bed) {
            let name = &self.name;
            let mut create = format!(
                "CREATE TABLE {name} (id {}, tenant int8, site int8, due int8, state int8,
                     PRIMARY KEY ({}))",
                self.id_type, self.key
            );
            if self.is_partitioned {
                create += " PARTITION BY HASH (id);";
                for part in 0..2 {
                    create += &format!(
                        "CREATE TABLE {name}_{part} PARTITION OF {name}
                         FOR VALUES WITH (MODULUS 2, REMAINDER {part}) {NO_VACUUM};"
                    );
                }
            } else {
                create += &format!(" {NO_VACUUM};");
            }
            if self.has_unique_due {
                create += &format!("ALTER TABLE {name} ADD UNIQUE (due);");
            }
            let mut steps = vec![create, format!("CREATE INDEX ON {name} {}", self.index)];
            let tenants = self.insert_sql("g", 10_000, 10_600);
            let vacuum = format!("VACUUM ANALYZE {name}");
            match self.history {
                TableHistory::NeverAnalyzed => {}
                TableHistory::Empty => steps.push(vacuum),
                TableHistory::OneRow => {
                    let dead = format!("BEGIN; {tenants} ROLLBACK");
                    steps.extend([dead, self.insert_sql("1", 20_000, 20_000), vacuum]);
                }
                TableHistory::OneRowPerTenant => steps.extend([tenants, vacuum]),
            }
            steps.push(self.insert_sql("1", 0, self.rows));
            for step in steps {
                bed.sql.batch_execute(&step).await.unwrap();
            }
        }

        fn shape(&self) -> Table {
            let id = format!("id {}", self.id_type);
            let mut shape = table(
                &self.name,
                &[&id, "tenant int8", "site int8", "due int8", "state int8"],
            );
            for column in &mut shape.columns {
                column.key = self.key.contains(column.name.as_str());
            }
            shape
        }

        /// UPDATEs to `state`, or DELETEs without one.
        fn changes(&self, ids: Range<i64>, state: Option<i64>) -> Vec<Change> {
            let shape = self.shape();
            let change = |id: i64| {
                let text = format!("{UUID_PREFIX}{id:012}");
                let mut row = [id, 1, 1, id, state.unwrap_or(0)].map(Value::Int);
                if self.id_type != "int8" {
                    row[0] = Value::Text(&text);
                }
                if state.is_some() {
                    return update(0, &shape, &row);
                }
                for (value, column) in row.iter_mut().zip(&shape.columns) {
                    if !column.key {
                        *value = Value::NotSent;
                    }
                }
                delete(0, &shape, &row)
            };
            ids.map(change).collect()
        }
    }

    /// A counter's sum over a table and its partitions. `view` may end with a filter.
    async fn sum_counter(bed: &Bed, name: &str, counter: &str, view: &str) -> u64 {
        let query = format!(
            "SELECT coalesce(sum({counter}) FILTER (WHERE split_part(relname, '_', 1) = '{name}'),
                 0) FROM {view}"
        );
        bed.value(&query).await.parse().unwrap()
    }

    /// The rows that were read, once the counters include the table's `deletes`.
    async fn count_reads(bed: &Bed, name: &str, deletes: u64) -> u64 {
        const TABLES: &str = "pg_stat_user_tables WHERE schemaname = 'public'";
        bed.until("the counters are flushed", async || {
            sum_counter(bed, name, "n_tup_del", TABLES).await >= deletes
        })
        .await;
        let reads = "seq_tup_read + coalesce(idx_tup_fetch, 0)";
        sum_counter(bed, name, reads, TABLES).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_rows_read_for_a_change_do_not_grow_with_the_table() {
        const CHANGES: u64 = 1_210;
        let seed: u64 = std::env::var("WALBRAID_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("seed {seed}");
        let mut random = Random::new(seed << 1);
        let mut drawn = vec![DrawnTable::queue()];
        drawn.extend((0..15).map(|number| DrawnTable::draw(number, &mut random)));
        let bed = Bed::new("reads", "").await;
        for (half, workers) in drawn.chunks(8).zip([1, 2]) {
            for one in half {
                one.create(&bed).await;
                // Single statements, joins and a fold.
                let mut each = Vec::from_iter((0..5).map(|id| one.changes(id..id + 1, Some(1))));
                each.extend((5..10).map(|id| one.changes(id..id + 1, None)));
                each.push(one.changes(100..200, Some(1)));
                let rounds = (1..=20).flat_map(|state| one.changes(200..250, Some(state)));
                each.push(rounds.collect());
                each.push(one.changes(300..400, None));
                let tables = [bed.log.table(&one.shape()).await];
                bed.log.transactions(&tables, each).await;
            }
            let mut config = bed.config();
            config.apply.group_transactions_max = 1;
            config.apply.workers = Workers::Fixed(workers);
            let consumer = bed.consume_with(config);
            bed.drained().await;
            consumer.stop().await;
            bed.is_left().await;
        }
        for one in &drawn {
            let name = &one.name;
            let reads = count_reads(&bed, name, 105).await;
            assert!(reads <= 5 * CHANGES, "{reads} rows of {one:?}");
            // The entries that an index itself rejects are not counted as rows.
            let further = "pg_stat_user_indexes WHERE indexrelname LIKE '%idx'";
            let scans = sum_counter(&bed, name, "idx_scan", further).await;
            assert_eq!(scans, 0, "{one:?}");
            let rows = format!("SELECT (count(*), sum(state)) FROM {name} WHERE due < 400");
            assert_eq!(bed.value(&rows).await, "(295,1105)", "{one:?}");
        }
        bed.done().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_misplanned_row_that_another_session_updates_is_found() {
        let bed = Bed::new("misplanned", "").await;
        let queue = DrawnTable::queue();
        queue.create(&bed).await;
        let tables = [bed.log.table(&queue.shape()).await];
        let other = connect(&bed.url).await;
        let waits = "SELECT count(*) > 0 FROM pg_stat_activity
                     WHERE datname = current_database() AND wait_event = 'transactionid'";
        for (ids, state) in [
            (0..1, Some(1)),
            (1..2, None),
            (100..200, Some(1)),
            (1_000..2_000, None),
        ] {
            // A new consumer does not remember a failed batch.
            let consumer = bed.consume();
            let write = format!("BEGIN; UPDATE queue SET state = 7 WHERE id = {}", ids.start);
            other.batch_execute(&write).await.unwrap();
            bed.log
                .transaction(&tables, queue.changes(ids, state))
                .await;
            bed.until("it waits", async || bed.value(waits).await == "true")
                .await;
            other.batch_execute("COMMIT").await.unwrap();
            bed.drained().await;
            consumer.stop().await;
        }
        let rows = "SELECT (count(*), sum(state)) FROM queue WHERE id < 2000";
        assert_eq!(bed.value(rows).await, "(999,101)");
        let _ = other.close().await;
        bed.done().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_search_for_a_row_without_a_key_ends_at_the_first_identical_one() {
        let create = "CREATE TABLE n (v numeric); INSERT INTO n VALUES (1.0), (1.00);
                      INSERT INTO n SELECT generate_series(2, 3000)";
        let bed = Bed::new("first", create).await;
        let mut shape = table("n", &["v numeric*"]);
        shape.identity = Identity::Full;
        let old = OldTuple {
            kind: OldKind::Full,
            row: encode(&shape, &[Value::Text("1.00")]),
        };
        let tables = [bed.log.table(&shape).await];
        let consumer = bed.consume();
        bed.log
            .transaction(&tables, vec![Change::Delete { table: 0, old }])
            .await;
        bed.drained().await;
        consumer.stop().await;
        let reads = count_reads(&bed, "n", 1).await;
        assert!(reads < 10, "{reads} rows");
        assert_eq!(bed.value("SELECT v FROM n WHERE v = 1").await, "1.0");
        bed.done().await;
    }
}

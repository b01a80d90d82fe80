//! The recipes of `docs/guides/sinks.md` on the real sinks, behind the events tutorial's export.
//!
//! PostgreSQL compares each sink's rows with the table, by value. It does so after every step,
//! because exporting the rows again would repair an earlier difference.
//!
//! The first run installs the sinks, which take about 1 GB.

mod page;
mod programs;

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::topic::Topic;
use walbraid_tests::trouble::SLOT_IN_USE;
use walbraid_tests::wait::{eventually, until};

use self::page::{EventFormat, find_options, read_blocks};
use self::programs::SinkProgram;
use super::reader::TutorialReader;
use crate::debezium::topics::EventTopics;

const DEADLINE: Duration = Duration::from_secs(240);
const PARTITIONS: i32 = 3;

/// The page's table, and a running export of it.
struct InvoiceExport {
    reader: TutorialReader,
    format: EventFormat,
    application: Session,
    _topics: EventTopics,
}

impl InvoiceExport {
    async fn start(sink: &str, format: EventFormat) -> Self {
        let mut reader = TutorialReader::open("events.md", None).await;
        let topics = EventTopics::new(&reader.bed, &reader.bed.name);
        let application = reader.open_application(&reader.bed.publisher_url).await;
        let [table, _] = read_blocks("The example");
        application.run("SET TIME ZONE 'UTC'").await;
        application.run(&table).await;
        application.run(include_str!("sinks/load.sql")).await;
        let options = find_options(sink, format);
        let options = format!("--goal export {options} --set export.partitions={PARTITIONS}");
        reader.adapt("--goal export", &options);
        reader.follow_until("walbraid wait").await;
        Self {
            reader,
            format,
            application,
            _topics: topics,
        }
    }

    fn name(&self) -> &str {
        &self.reader.bed.name
    }

    async fn catch_up(&self) {
        let wait = self.reader.type_command("walbraid wait --timeout 200");
        wait.await.expect(0);
    }

    /// Each round also changes rows in every partition, so a sink that has it has all before it.
    async fn change_rows(&self, round: u32) {
        let change = format!("SELECT change({round})");
        self.application.run(&change).await;
    }

    /// The transaction that starts first commits last, and overwrites a change of the other.
    async fn overlap_transactions(&self, round: u32) {
        let url = &self.reader.bed.publisher_url;
        let slow = self.reader.open_application(url).await;
        slow.run("BEGIN; SELECT fill(5000, 5000)").await;
        self.change_rows(round).await;
        let overwrite = format!("UPDATE invoices SET total = 0 WHERE id = {round}; COMMIT");
        slow.run(&overwrite).await;
    }

    /// Kills walbraid as soon as it has written some of a large transaction, and starts it again.
    async fn kill_while_writing(&mut self) {
        let topic = Topic {
            kafka: self.reader.bed.topic.kafka.clone(),
            name: format!("{}.public.invoices", self.name()),
        };
        let before = topic.written(PARTITIONS).await;
        let large = "SELECT fill(6001, 7000); DELETE FROM invoices WHERE id BETWEEN 6020 AND 7000";
        self.application.run(large).await;
        eventually("events are written", async || {
            topic.written(PARTITIONS).await > before
        })
        .await;
        self.reader.background.take().unwrap().kill().await;
        self.change_rows(2).await;
        self.reader.start("walbraid run");
        let process = self.reader.background.as_mut().unwrap();
        process.expect(&[SLOT_IN_USE]).expect_event("retry_started");
    }

    /// Some of the rows that only the table or only the sink has.
    async fn list_differences(&self, rows: &Value) -> Vec<String> {
        let query = format!(
            "WITH sink AS (
                 SELECT * FROM jsonb_populate_recordset(NULL::invoices, $rows${rows}$rows$))
             SELECT regexp_replace(one::text, '(\\w{{32}})\\w+', '\\1...') FROM (
                 SELECT 'table', t.* FROM (TABLE invoices EXCEPT ALL TABLE sink) t UNION ALL
                 SELECT 'sink', s.* FROM (TABLE sink EXCEPT ALL TABLE invoices) s) one (side)
             ORDER BY id, side LIMIT 20"
        );
        let found = self.application.rows(&query).await;
        found.into_iter().flatten().flatten().collect()
    }

    async fn await_equal(&self, sink: &impl SinkProgram, step: &str) {
        self.catch_up().await;
        let end = Instant::now() + DEADLINE;
        let differences = until(step, DEADLINE * 2, async || {
            let found = self.list_differences(&sink.read_rows(self).await).await;
            (found.is_empty() || Instant::now() > end).then_some(found)
        })
        .await;
        let (format, text) = (self.format, differences.join("\n"));
        assert!(text.is_empty(), "{format:?} differs after {step}:\n{text}");
    }
}

async fn follow_recipes<Sink: SinkProgram>() {
    let mut exports = [
        InvoiceExport::start(Sink::NAME, EventFormat::Avro).await,
        InvoiceExport::start(Sink::NAME, EventFormat::Json).await,
    ];
    let sink = Sink::launch(&exports[0].reader.bed.stack.addresses).await;
    let await_equal = async |exports: &[InvoiceExport], step: &str| {
        for export in exports {
            export.await_equal(&sink, step).await;
        }
    };

    for export in &mut exports {
        sink.subscribe(export).await;
        export.overlap_transactions(1).await;
        export.catch_up().await;
        export.kill_while_writing().await;
    }
    await_equal(&exports, "changes and a kill").await;

    let [_, migration] = read_blocks("The example");
    let (without_default, with_default) = migration.split_once('\n').unwrap();
    for export in &exports {
        sink.add_columns(export).await;
        export.application.run(without_default).await;
        // The events' schema gets this default, but the old rows do not.
        let update = "ALTER TABLE invoices ALTER coupon SET DEFAULT 'none';
                      UPDATE invoices SET coupon = 'c' || id WHERE id % 7 = 0";
        export.application.run(update).await;
    }
    await_equal(&exports, "a new column without a default").await;

    for export in &exports {
        export.application.run(with_default).await;
        export.change_rows(3).await;
        export.catch_up().await;
        let update = "UPDATE invoices SET priority = nullif(id % 3, 0) WHERE id % 8 = 0";
        export.application.run(update).await;
        export.change_rows(4).await;
    }
    await_equal(&exports, "a new column with a default").await;

    for export in &exports {
        let again = "walbraid export --again public.invoices";
        let (outcome, ()) = tokio::join!(export.reader.type_command(again), export.change_rows(5));
        outcome.expect(0);
        export.catch_up().await;
        export.change_rows(6).await;
    }
    await_equal(&exports, "export --again").await;

    for export in &mut exports {
        let process = export.reader.background.as_mut().unwrap();
        process.expect_in_log(event("export_incomplete").with("truncated"));
        export.application.run("TRUNCATE invoices").await;
        export.change_rows(7).await;
        export.catch_up().await;
        let again = "walbraid export --again public.invoices";
        export.reader.type_command(again).await.expect(0);
    }
    await_equal(&exports, "the repair of a TRUNCATE").await;

    for export in &mut exports {
        export.reader.finish().await;
    }
}

mod long {
    use super::follow_recipes;
    use super::programs::{ClickHouseSink, FlinkSink, JdbcSink};

    #[tokio::test]
    async fn the_jdbc_sink_equals_its_table() {
        follow_recipes::<JdbcSink>().await;
    }

    #[tokio::test]
    async fn clickhouse_equals_its_table() {
        follow_recipes::<ClickHouseSink>().await;
    }

    #[tokio::test]
    async fn flink_equals_its_table() {
        follow_recipes::<FlinkSink>().await;
    }
}

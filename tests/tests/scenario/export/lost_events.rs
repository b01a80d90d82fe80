//! A broker crashes, and topics lose their last records, as in a power failure.

mod long {
    use std::fs::File;

    use serde_json::json;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::trouble::ALL;
    use walbraid_tests::wait::eventually;

    use crate::export::outbox::{OUTBOX, with_outbox};
    use crate::export::{alone, read_marks, start_marking, topic, wait};

    const TABLES: [&str; 4] = ["busy", "idle", "intact", "refilled"];

    /// Writes one event for each table and for the outbox, and waits for their commit markers.
    async fn write_events(bed: &Bed, pipeline: &Pipeline, tables: &[&str]) {
        let publisher = bed.publisher().await;
        for table in tables {
            publisher
                .run(&format!("INSERT INTO {table} DEFAULT VALUES"))
                .await;
        }
        publisher
            .run("INSERT INTO outbox SELECT count(*), 'a', 'k', '0' FROM outbox")
            .await;
        wait(pipeline).await;
        publisher.run("CREATE TEMP TABLE unpublished ()").await;
        wait(pipeline).await;
    }

    /// Crashes the broker after `work`, and takes what that has written from the topics.
    async fn lose_records(kafka: &SecuredKafka, topics: &[String], work: impl Future<Output = ()>) {
        let mut logs = Vec::new();
        for topic in topics {
            let path = kafka.service.call(json!(["locate_log", topic])).await;
            let file = File::options()
                .write(true)
                .open(path.as_str().unwrap())
                .unwrap();
            logs.push((file.metadata().unwrap().len(), file));
        }
        work.await;
        kafka.service.call(json!(["kill_broker", 0])).await;
        for (length, file) in logs {
            file.set_len(length).unwrap();
        }
        kafka.service.call(json!(["start_broker", 0])).await;
    }

    async fn await_marks(pipeline: &Pipeline, tables: &str, reason: &str) {
        eventually(&format!("{tables} are marked"), async || {
            let marks = read_marks(pipeline).await;
            assert!(marks.values().all(|one| one.contains(reason)), "{marks:?}");
            marks.keys().eq(tables.split(' '))
        })
        .await;
    }

    #[tokio::test]
    async fn lost_events_and_a_lost_position_mark_exactly_their_tables() {
        let quick_return = [
            "broker.heartbeat.interval.ms=500",
            "broker.session.timeout.ms=4000",
        ];
        let kafka = SecuredKafka::with_properties(1, &quick_return).await;
        let mut bed = Bed::new().await.bare();
        bed.topic.kafka = kafka.service.address("plain").to_owned();
        let tables = TABLES.map(|name| format!("CREATE TABLE {name} (id serial PRIMARY KEY);"));
        bed.run_on_publisher(&(tables.concat() + OUTBOX)).await;
        let mut config = with_outbox(alone(&bed), &bed);
        let mut pipeline = bed
            .set_up(config.set("export", "transaction_metadata", true))
            .await;
        pipeline.spawn_producer().expect(&ALL);
        let exporter = start_marking(&pipeline, "export");
        wait(&pipeline).await;
        write_events(&bed, &pipeline, &TABLES).await;
        let intact = topic(&bed, "intact");
        intact
            .configure("unclean.leader.election.enable", "true")
            .await;

        let damaged = [
            "public.busy",
            "public.idle",
            "public.refilled",
            "outbox.a",
            "transaction",
        ];
        let damaged = damaged.map(|name| format!("{}.{name}", bed.name));
        lose_records(&kafka, &damaged, async {
            write_events(&bed, &pipeline, &TABLES).await;
            exporter.kill().await;
        })
        .await;
        intact.write_aborted_record().await;
        topic(&bed, "refilled").write_aborted_record().await;
        let mut exporter = start_marking(&pipeline, "export");
        exporter.expect(&ALL);
        write_events(&bed, &pipeline, &["busy", "intact", "refilled"]).await;
        let marked = "busy idle messages outbox refilled transactions";
        await_marks(&pipeline, marked, "has lost events").await;
        let report = pipeline.exit_with(4, &["check"]).await.stdout;
        report.assert_has(&[&format!("elections: {}", intact.name)]);
        pipeline.succeed(&["export", "--clear-mark", "*.*"]).await;
        wait(&pipeline).await;

        let state = format!("{}.export.{}", bed.topic.name, bed.name);
        lose_records(&kafka, &[state], write_events(&bed, &pipeline, &["busy"])).await;
        write_events(&bed, &pipeline, &TABLES).await;
        await_marks(&pipeline, "busy messages outbox transactions", "repeated").await;
        pipeline.terminate_with(exporter).await;
    }
}

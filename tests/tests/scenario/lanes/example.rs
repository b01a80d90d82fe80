//! The example reader in Python, judged by `test_decoding`.

mod long {
    use std::path::Path;

    use serde_json::Value;
    use tokio::process::{Child, Command};
    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::run_module;
    use walbraid_tests::trouble::CARRYING;
    use walbraid_tests::wait::{PATIENCE, until};
    use walbraid_tests::workspace::root;

    const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot(
        current_database() || '_judge', 'test_decoding', temporary => true)";

    /// The transaction and the key of each change, in commit order.
    const DECODED: &str = r"
        SELECT xid || ' ' || substring(data, 'id\[integer\]:(\d+)')
        FROM pg_logical_slot_get_changes(current_database() || '_judge', NULL, NULL)
        WHERE data LIKE 'table public.t:%'";

    fn start_reader(bed: &Bed, file: &Path) -> Child {
        Command::new("python3")
            .args(["-B", "-m", "stack.tools", "kafka"])
            .arg(root().join("examples/read_transactions.py"))
            .args([&bed.topic.kafka, &bed.topic.name])
            .arg(file)
            .env("PYTHONPATH", root().join("tests"))
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    }

    /// Waits until the file has this many changes, and lists them like [`DECODED`].
    async fn await_changes(reader: &mut Child, file: &Path, count: usize) -> Vec<String> {
        until("the example has read the changes", PATIENCE, async || {
            assert_eq!(reader.try_wait().unwrap(), None);
            let mut found = Vec::new();
            for line in std::fs::read_to_string(file).ok()?.lines() {
                let transaction: Value = line.parse().ok()?;
                for change in transaction["changes"].as_array()? {
                    let row = change.get("new").unwrap_or(&change["old"]);
                    found.push(format!("{} {}", transaction["xid"], row["id"]));
                }
            }
            (found.len() >= count).then_some(found)
        })
        .await
    }

    /// Each tenth transaction has a row that is larger than a record.
    async fn write_rows(bed: &Bed, ids: std::ops::Range<u32>) {
        let publisher = bed.publisher().await;
        for id in ids {
            let size = if id % 10 == 0 { 40_000 } else { 1 };
            let script = format!(
                "INSERT INTO t VALUES ({id}, repeat('x', {size}));
                 UPDATE t SET id = id WHERE id = {id} / 2; DELETE FROM t WHERE id = {id} / 5"
            );
            publisher.run(&script).await;
        }
    }

    #[tokio::test]
    async fn each_transaction_is_read_once_and_in_order_across_lanes_and_kills() {
        run_module("stack.tools", &["kafka", "-c", "import fastavro"]).await;
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v text)").await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 4)
            .set("producer", "record_bytes_max", 16_384)
            .text("lanes", "key", "id");
        let mut pipeline = bed.set_up(&config).await;
        let judge = bed.publisher().await;
        judge.run(CREATE_SLOT).await;
        pipeline.start_producer();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("transactions");
        let mut reader = start_reader(&bed, &file);
        for round in 0..3 {
            let disturb = async {
                await_changes(&mut reader, &file, 600 * round + 50).await;
                pipeline.restart_producer().await;
                pipeline.producer().expect(&[CARRYING]);
                reader.kill().await.unwrap();
                reader = start_reader(&bed, &file);
            };
            let first = 500 * u32::try_from(round).unwrap();
            tokio::join!(write_rows(&bed, first..first + 500), disturb);
        }
        let expected = Vec::from_iter(judge.rows(DECODED).await.concat().into_iter().flatten());
        assert_eq!(
            await_changes(&mut reader, &file, expected.len()).await,
            expected
        );
        let lanes = bed.topic.list_end_offsets(4).await;
        assert!(lanes.iter().all(|records| *records > 300), "{lanes:?}");
    }
}

//! `bulk row`: one row of 200 MB, inserted, and then updated under REPLICA IDENTITY FULL, where the
//! publisher sends the old row beside the new one. What producer and consumer hold at most.

use std::time::Duration;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, peak_resident_bytes, run as command};

const CEILING_BYTES: u64 = 600_000_000;
const LONGEST: Duration = Duration::from_secs(900);

/// 6,250,000 times 32 characters, which do not compress.
const VALUE: &str =
    "(SELECT string_agg(md5(i::text || random()), '') FROM generate_series(1, 6250000) i)";

/// True when the row arrived and every peak is under the ceiling.
pub(crate) async fn run(bed: &Bed) -> bool {
    bed.both("CREATE TABLE large (id int PRIMARY KEY, turn int, v text)")
        .await;
    bed.both("ALTER TABLE large REPLICA IDENTITY FULL, ALTER v SET STORAGE EXTERNAL")
        .await;
    let config = bed.write(&bed.config(), "row");
    command(&config, &["setup"]).await.expect(0);
    let consuming = Process::start(&config, &["consume"]);
    let producing = Process::start(&config, &["produce"]);
    let (publisher, subscriber) = bed.sessions().await;
    let mut worst = 0;
    for (turn, what, work) in [
        (
            1,
            "inserted",
            format!("INSERT INTO large VALUES (1, 1, {VALUE})"),
        ),
        (
            2,
            "updated",
            "UPDATE large SET turn = 2, v = reverse(v)".to_owned(),
        ),
    ] {
        publisher.run(&work).await;
        let arrived = format!("SELECT count(*) = 1 FROM large WHERE turn = {turn}");
        subscriber.await_true_within(&arrived, LONGEST).await;
        let peak = |process: &Process| peak_resident_bytes(process.pid()).unwrap();
        let (producer, consumer) = (peak(&producing), peak(&consuming));
        println!(
            "row {what}: producer {} MB, consumer {} MB at most",
            producer / 1_000_000,
            consumer / 1_000_000
        );
        worst = worst.max(producer).max(consumer);
    }
    let sum = "SELECT length(v) || ' ' || hashtextextended(v, 0) FROM large";
    assert_eq!(publisher.value(sum).await, subscriber.value(sum).await);
    producing.terminate().await;
    consuming.terminate().await;
    command(&config, &["teardown", "--yes"]).await.expect(0);
    println!(
        "bulk row: memory {} MB (ceiling {} MB)",
        worst / 1_000_000,
        CEILING_BYTES / 1_000_000
    );
    worst <= CEILING_BYTES
}

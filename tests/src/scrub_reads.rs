//! Counts the pages that the scrub reads in a pass, for each kind of key.

use crate::bed::Bed;
use crate::wait::{PATIENCE, until};

/// The most pages that a pass may read for each page of the table.
pub const READS_MAX: f64 = 3.0;
const PASSES: u32 = 3;

/// A kind of key.
pub struct KeyShape {
    pub name: &'static str,
    /// The key's columns, as a select list over the row's number `n`.
    values: &'static str,
    identity: &'static str,
}

pub const KEY_SHAPES: [KeyShape; 5] = [
    KeyShape {
        name: "serial",
        values: "n AS id",
        identity: "ADD PRIMARY KEY (id)",
    },
    KeyShape {
        name: "uuid",
        values: "md5(n::text)::uuid AS id",
        identity: "ADD PRIMARY KEY (id)",
    },
    KeyShape {
        name: "composite in order",
        values: "'tenant' || lpad((n / 200000)::text, 3, '0') AS a, lpad(n::text, 9, '0') AS b",
        identity: "ADD PRIMARY KEY (a, b)",
    },
    KeyShape {
        name: "composite",
        values: "'tenant' || n % 7 AS a, '/' || md5(n::text) AS b",
        identity: "ADD PRIMARY KEY (a, b)",
    },
    KeyShape {
        name: "keyless",
        values: "n",
        identity: "REPLICA IDENTITY FULL",
    },
];

/// The pages of a table and its index that one pass visits on the busier server, for each page of
/// the table. Cached pages count too.
pub async fn measure_reads(shape: &KeyShape, rows: u32) -> f64 {
    let bed = Bed::new().await.bare();
    let KeyShape {
        values, identity, ..
    } = shape;
    bed.both(&format!(
        "CREATE TABLE t WITH (autovacuum_enabled = off) AS
             SELECT {values}, lpad(n::text, 150) AS note FROM generate_series(1, {rows}) n;
         ALTER TABLE t {identity}"
    ))
    .await;
    bed.both("VACUUM ANALYZE t").await;
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 90);
    let mut pipeline = bed.set_up(&config).await;
    let before = count_reads(&bed).await;
    pipeline.start_producer();
    pipeline.start_consumer();
    let subscriber = bed.subscriber().await;
    let passed = format!("SELECT count(*) > 0 FROM walbraid.scrubs WHERE pass > {PASSES}");
    until("the passes have ended", 10 * PATIENCE, async || {
        subscriber.holds(&passed).await.then_some(())
    })
    .await;
    pipeline.terminate().await;
    let compared = "SELECT compared_at IS NOT NULL AND omitted_tables = '{}' FROM walbraid.scrubs";
    assert!(subscriber.holds(compared).await, "{}", shape.name);
    let passes = subscriber.value("SELECT pass - 1 + pass_share FROM walbraid.scrubs");
    let passes: f64 = passes.await.parse().unwrap();
    let after = count_reads(&bed).await;
    (after[0] - before[0]).max(after[1] - before[1]) / passes
}

/// For each server, the visits so far for each page of the table.
async fn count_reads(bed: &Bed) -> Vec<f64> {
    // A session reports its statistics when it ends.
    let is_alone = "SELECT count(*) = 1 FROM pg_stat_activity
                    WHERE datname = current_database() AND backend_type = 'client backend'
                        AND (application_name LIKE 'walbraid%' OR pid = pg_backend_pid())";
    let select = "
        SELECT (heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0))
            * 8192.0 / pg_relation_size(relid)
        FROM pg_statio_user_tables WHERE relname = 't'";
    let mut reads = Vec::new();
    for server in [bed.publisher().await, bed.subscriber().await] {
        server.await_true(is_alone).await;
        reads.push(server.value(select).await.parse().unwrap());
    }
    reads
}

//! The outbox's workload and settings. Its topics are named like those of tables, for the readers.

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;
use walbraid_tests::connect::ConnectorConfig;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::wait::moment;

use super::{LATENCY_TIME, Load, judge_latency, sample_delays, set_up, wait};

/// The table of Debezium's manual.
pub(super) const TABLE: &str = "
CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
    type varchar(255) NOT NULL DEFAULT 'changed', payload jsonb)";

pub(super) fn configure(config: &mut Config, prefix: &str) {
    config
        .text("export", "outbox_tables", "public.outbox")
        .text(
            "export",
            "outbox_topic",
            &format!("{prefix}.public.{{route}}"),
        );
}

pub(super) fn add_router(connector: ConnectorConfig, prefix: &str) -> ConnectorConfig {
    let topic = format!("{prefix}.public.${{routedByValue}}");
    connector
        .with("transforms", "outbox")
        .with(
            "transforms.outbox.type",
            "io.debezium.transforms.outbox.EventRouter",
        )
        .with("transforms.outbox.route.topic.replacement", &topic)
}

/// Each transaction inserts two events for each of two topics.
pub(super) async fn write_events(publisher: &Session, first: u64, last: u64) {
    publisher.run("SET synchronous_commit = off").await;
    let write = format!(
        "DO $$ BEGIN FOR n IN {first}..{last} LOOP
             INSERT INTO outbox (aggregatetype, aggregateid, payload)
             SELECT route, n % 1000,
                    jsonb_build_object('order', n, 'item', md5(n::text), 'count', 2)
             FROM unnest(ARRAY['sold', 'stock', 'sold', 'stock']) route;
             COMMIT;
         END LOOP; END $$"
    );
    publisher.run(&write).await;
    publisher.run("RESET synchronous_commit; CHECKPOINT").await;
}

pub(super) async fn measure_latency() -> bool {
    let bed = Bed::new().await;
    let publisher = bed.publisher().await;
    publisher.run(TABLE).await;
    let config = set_up(&bed, "never", Load::Outbox).await;
    let process = Process::start(&config, &["run"]);
    let insert = |id| format!("INSERT INTO outbox VALUES (DEFAULT, 't', '{id}', DEFAULT, '{{}}')");
    publisher.run(&insert(0)).await;
    wait(&config).await;
    let delays = sample_delays(&bed, insert, moment(LATENCY_TIME)).await;
    process.terminate().await;
    judge_latency("outbox", &delays)
}

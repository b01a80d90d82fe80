//! The export's throughput against another walbraid binary, in alternating rounds on one backlog.

use std::path::PathBuf;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, run as command};

use super::{
    EVENTS_PER_TABLE, Load, count_events, open_reader, outbox, set_up, time_backlog, wait,
};
use crate::small;
use crate::summary::{Samples, Verdict};

pub(super) async fn compare_binaries(
    other: PathBuf,
    load: Load,
    rounds: u32,
    transactions: u64,
) -> bool {
    // The other binary would need its own DDL capture.
    let bed = Bed::new().await.without(&["ddl.mode"]);
    let publisher = bed.publisher().await;
    let peer = format!("{}_baseline", bed.name);
    let mut config = bed.config();
    if load == Load::Outbox {
        publisher.run(outbox::TABLE).await;
        outbox::configure(&mut config, &peer);
    } else {
        small::prepare(&bed).await;
    }
    config
        .remove_section("subscriber")
        .text("publisher", "slot", &peer)
        .text("kafka", "topic", &format!("walbraid.{peer}"))
        .text("export", "topic_prefix", &peer)
        .text("export", "snapshot", "never");
    let configs = [
        set_up(&bed, "never", load).await,
        bed.write(&config, "baseline"),
    ];
    command(&configs[1], &["setup"]).await.expect(0);
    let start = |side: usize| match side {
        0 => Process::start(&configs[0], &["run"]),
        _ => Process::start_binary(&other, &configs[1], &["run"]),
    };
    // This warm-up also creates the topics.
    let mut written = transactions / 2;
    load.write(&publisher, 1, written).await;
    for (side, config) in configs.iter().enumerate() {
        let process = start(side);
        wait(config).await;
        process.terminate().await;
    }
    let prefixes = [&bed.name, &peer];
    let readers = prefixes.map(|prefix| open_reader(&bed, prefix, "sold"));
    let mut rates: [Samples; 2] = Default::default();
    for round in 0..rounds as usize {
        load.write(&publisher, written + 1, written + transactions)
            .await;
        written += transactions;
        for side in [round % 2, (round + 1) % 2] {
            let before = readers[side].find_stable_offset();
            let process = start(side);
            rates[side].push(time_backlog(&readers[side], before, transactions).await);
            wait(&configs[side]).await;
            process.terminate().await;
        }
    }
    for prefix in prefixes {
        let events = count_events(open_reader(&bed, prefix, "sold")).await;
        assert_eq!(events, written * EVENTS_PER_TABLE);
    }
    println!("events/s: walbraid {}, baseline {}", rates[0], rates[1]);
    let verdict = Verdict {
        name: "export against the baseline",
        ratio: rates[0].over(&rates[1]).median(),
        floor: 0.9,
        target: 1.0,
    };
    println!("{verdict}");
    verdict.passed()
}

//! The network delivers Kafka requests after their clients have given up.

use std::cell::Cell;
use std::time::Duration;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::Process;
use walbraid_tests::proxy::{ClientFate, KafkaRequest, Proxy, RequestFilter};
use walbraid_tests::trouble::ALL;
use walbraid_tests::wait::{PATIENCE, eventually, moment};

use super::outbox::{OUTBOX, read_outbox, with_outbox};
use super::{TABLE, alone, events, read_marks, wait};

const PRODUCE: i16 = 0;
const JOIN_GROUP: i16 = 11;
const SYNC_GROUP: i16 = 14;
const INIT_PRODUCER_ID: i16 = 22;
const ADD_PARTITIONS: i16 = 24;
const END_TRANSACTION: i16 = 26;

fn name_request(client: &str, api_key: i16) -> KafkaRequest {
    KafkaRequest {
        api_key,
        client: format!("walbraid-{client}"),
    }
}

fn start_behind(proxy: &Proxy, pipeline: &Pipeline, command: &str) -> Process {
    let brokers = format!("--set=kafka.bootstrap.servers={}", proxy.address());
    let mut process = Process::start(&pipeline.config, &[command, &brokers]);
    process.expect(&ALL);
    process
}

/// Commits a row and an outbox event at a time until `faults` ends. Returns their number.
async fn write_during(bed: &Bed, faults: impl Future<Output = ()>) -> u64 {
    let is_over = Cell::new(false);
    let writing = async {
        let publisher = bed.publisher().await;
        let mut count = 0;
        while !is_over.get() {
            let sql = format!(
                "INSERT INTO t VALUES ({count}, 'a');
                 INSERT INTO outbox VALUES ({count}, 'a', 'k', '{count}')"
            );
            publisher.run(&sql).await;
            count += 1;
            moment(Duration::from_millis(40)).await;
        }
        count
    };
    let failing = async {
        let ended = tokio::time::timeout(4 * PATIENCE, faults).await;
        ended.expect("a request was never sent or given up");
        is_over.set(true);
    };
    tokio::join!(writing, failing).0
}

async fn assert_exported_once(bed: &Bed, pipeline: &Pipeline, count: u64) {
    pipeline.catch_up().await;
    // This commit waits for the markers of the one before.
    bed.run_on_publisher("CREATE TEMP TABLE unpublished ()")
        .await;
    pipeline.catch_up().await;
    let exported = events(bed, "t").await;
    let ids = exported
        .iter()
        .map(|one| one.split(' ').nth(1).unwrap().parse::<u64>().unwrap());
    assert_eq!(Vec::from_iter(ids), Vec::from_iter(0..count));
    assert_eq!(read_outbox(bed).await["a k"], Vec::from_iter(0..count));
    assert_eq!(read_marks(pipeline).await, [].into());
}

#[tokio::test]
async fn a_late_commit_does_not_end_the_next_transaction() {
    let bed = Bed::new().await;
    bed.run_on_publisher(&format!("{TABLE}; {OUTBOX}")).await;
    let mut config = with_outbox(alone(&bed), &bed);
    let mut pipeline = bed
        .set_up(config.set("export", "commit_interval_ms", 2_000))
        .await;
    pipeline.start_producer();
    let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
    let exporter = start_behind(&proxy, &pipeline, "export");
    wait(&pipeline).await;
    let faults = async {
        let commit = RequestFilter::Kafka(name_request("export", END_TRANSACTION));
        let held = proxy.hold_request(commit, ClientFate::Reset).await.unwrap();
        moment(Duration::from_millis(1_200)).await;
        held.deliver().await;
        moment(Duration::from_millis(500)).await;
    };
    let count = write_during(&bed, faults).await;
    assert_exported_once(&bed, &pipeline, count).await;
    pipeline.terminate_with(exporter).await;
}

mod long {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use futures_util::future::join_all;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::json;
    use walbraid_tests::process::signal_process;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::soak;
    use walbraid_tests::stack::{Server, Stack};
    use walbraid_tests::wait::until;

    use super::*;
    use crate::export::{has_slot, with_subscriber};

    const CLIENTS: [&str; 5] = ["check", "consumer", "export", "producer", "snapshot"];
    const API_KEYS: std::ops::Range<i16> = 0..100;

    /// Delays the next request of one kind.
    async fn delay_request(proxy: &Proxy, request: &KafkaRequest, random: &mut StdRng) {
        // A client waits minutes for the response to a rebalance.
        let may_time_out = ![JOIN_GROUP, SYNC_GROUP].contains(&request.api_key);
        let fate = if may_time_out && random.random_bool(0.05) {
            ClientFate::Timeout
        } else {
            ClientFate::Reset
        };
        let held = proxy
            .hold_request(RequestFilter::Kafka(request.clone()), fate)
            .await
            .unwrap();
        moment(Duration::from_millis(random.random_range(50..2_000))).await;
        held.deliver().await;
        eprintln!("delivered after a {fate:?}: {request:?}");
    }

    /// Delays the first request of every kind that is sent during `history`.
    async fn delay_first_requests(proxy: &Proxy, seed: u64, history: impl Future<Output = ()>) {
        let mut seeds = StdRng::seed_from_u64(seed);
        let delayed = &RefCell::new(BTreeSet::new());
        let kinds = API_KEYS.flat_map(|key| CLIENTS.map(|client| name_request(client, key)));
        let firsts = join_all(kinds.map(|request| {
            let mut random = StdRng::from_rng(&mut seeds);
            async move {
                delay_request(proxy, &request, &mut random).await;
                delayed.borrow_mut().insert(request);
            }
        }));
        let history = async {
            // The traps are set meanwhile.
            moment(Duration::from_millis(50)).await;
            history.await;
            eventually("every kind of request was late", async || {
                proxy.list_requests() == *delayed.borrow()
            })
            .await;
        };
        tokio::select! {
            biased;
            _ = firsts => unreachable!("walbraid sends only some kinds"),
            () = history => {}
        }
    }

    /// Delays further writes while one broker restarts.
    async fn disturb_writes(kafka: &SecuredKafka, proxy: &Proxy, seed: u64) {
        let mut seeds = StdRng::seed_from_u64(!seed);
        let writes = [
            ("producer", PRODUCE),
            ("export", PRODUCE),
            ("export", ADD_PARTITIONS),
            ("export", END_TRANSACTION),
        ];
        let writes = join_all(writes.map(|(client, key)| {
            let mut random = StdRng::from_rng(&mut seeds);
            async move {
                for _ in 0..3 {
                    moment(Duration::from_millis(random.random_range(0..3_000))).await;
                    delay_request(proxy, &name_request(client, key), &mut random).await;
                }
            }
        }));
        let restart = async {
            for command in ["stop_broker", "start_broker"] {
                kafka.service.call(json!([command, seed % 3])).await;
            }
        };
        tokio::join!(writes, restart);
    }

    async fn play(kafka: &SecuredKafka, seed: u64) {
        eprintln!("seed {seed}");
        let mut bed = Bed::new().await.bare();
        bed.topic.kafka = kafka.service.address("plain").to_owned();
        bed.both(&format!("{TABLE}; {OUTBOX}")).await;
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        config
            .set("kafka", "partitions", 1 + seed % 2)
            .set("kafka", "socket.timeout.ms", 5_000)
            .text("lanes", "key", "id")
            .text("snapshot", "mode", "initial")
            .set("export", "commit_interval_ms", 300)
            .remove_section("registry");
        let pipeline = bed.set_up(&config).await;
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        let mut processes = Vec::new();
        let history = async {
            let commands = ["produce", "consume", "export"];
            processes.extend(commands.map(|command| start_behind(&proxy, &pipeline, command)));
            pipeline.catch_up().await;
            disturb_writes(kafka, &proxy, seed).await;
        };
        let faults = Box::pin(delay_first_requests(&proxy, seed, history));
        let count = write_during(&bed, faults).await;
        assert_exported_once(&bed, &pipeline, count).await;
        bed.assert_equal().await;
        join_all(processes.into_iter().map(Process::terminate)).await;
    }

    #[tokio::test]
    async fn every_kind_of_late_request_leaves_each_event_once_on_three_brokers() {
        let kafka = SecuredKafka::start(3).await;
        for seed in soak::seeds(20) {
            Box::pin(play(&kafka, seed)).await;
        }
    }

    #[tokio::test]
    async fn exporters_outlast_a_broker_that_freezes_for_longer_than_their_sessions() {
        let bed = Bed::on(Stack::exclusive().await).await.bare();
        bed.run_on_publisher(&format!("{TABLE}; {OUTBOX}")).await;
        let pipeline = bed.set_up(&with_outbox(alone(&bed), &bed)).await;
        let processes = ["produce", "export", "export"].map(|command| {
            let mut process = Process::start(&pipeline.config, &[command]);
            process.expect(&ALL);
            process
        });
        wait(&pipeline).await;
        let freeze = async {
            let broker = bed.stack.pid(Server::Kafka);
            signal_process(broker, "STOP");
            moment(Duration::from_secs(15)).await;
            signal_process(broker, "CONT");
        };
        let count = write_during(&bed, freeze).await;
        assert_exported_once(&bed, &pipeline, count).await;
        join_all(processes.map(Process::terminate)).await;
    }

    /// Repeats a command that fails, as its user would. Returns its last output.
    async fn run_with_late_requests(bed: &Bed, pipeline: &Pipeline, command: &[&str]) -> String {
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        let brokers = format!("--set=kafka.bootstrap.servers={}", proxy.address());
        let arguments = [command, &[&brokers]].concat();
        let mut output = String::new();
        let attempts = until("the command succeeds", 2 * PATIENCE, async || {
            let outcome = pipeline.run(&arguments).await;
            eprintln!("{command:?}: {} {}", outcome.code, outcome.stderr);
            output = outcome.stdout;
            (outcome.code == 0).then_some(())
        });
        Box::pin(delay_first_requests(&proxy, 1, attempts)).await;
        output
    }

    #[tokio::test]
    async fn the_late_requests_of_commands_take_effect_once() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')"))
            .await;
        let mut config = alone(&bed);
        let pipeline = bed.not_set_up(config.set("kafka", "socket.timeout.ms", 5_000));
        run_with_late_requests(&bed, &pipeline, &["setup"]).await;
        let process = Process::start(&pipeline.config, &["run"]);
        wait(&pipeline).await;
        run_with_late_requests(&bed, &pipeline, &["export", "--again", "public.t"]).await;
        wait(&pipeline).await;
        run_with_late_requests(&bed, &pipeline, &["check"]).await;
        assert_eq!(events(&bed, "t").await, ["r 1 a", "r 1 a"]);
        process.terminate().await;
        publisher.until_free(&bed.name).await;
        let report = run_with_late_requests(&bed, &pipeline, &["teardown"]).await;
        assert!(!has_slot(&bed).await);
        // Setup cannot know that a late request of an earlier attempt has created the topic.
        let is_kept = report.contains("setup did not create it");
        assert_eq!(bed.topic.exists().await, is_kept, "{report}");
    }

    #[tokio::test]
    async fn wait_ignores_the_previous_exporters_error_during_a_slow_start() {
        let bed = Bed::new().await;
        bed.run_on_publisher(TABLE).await;
        let mut config = alone(&bed);
        let mut pipeline = bed.set_up(config.text("export", "snapshot", "never")).await;
        pipeline.start_producer();
        let (start, exit) = ("--set=export.start_lsn=0/1", "--set=export.on_error=exit");
        pipeline.fail(2, &["export", start, exit]).await;
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        let opening = RequestFilter::Kafka(name_request("export", INIT_PRODUCER_ID));
        let _traps =
            [opening.clone(), opening].map(|one| proxy.hold_request(one, ClientFate::Timeout));
        let exporter = start_behind(&proxy, &pipeline, "export");
        wait(&pipeline).await;
        pipeline.terminate_with(exporter).await;
    }
}

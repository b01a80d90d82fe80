//! Several partitions and several members of the consumer group, in both orders.

mod long;
mod tenants;

use self::tenants::{DEPENDENCY, IS_PREFIX, TOTAL, Tenants};
use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::watch::Watch;

#[tokio::test]
async fn a_rebalance_moves_lanes_between_members_under_load() {
    let stream = Tenants::start(4).await;
    let first = stream.member(&[DEPENDENCY]);
    let load = stream.load();
    stream.until_applied_by(&[&first]).await;
    let second = stream.member(&[DEPENDENCY]);
    stream.until_applied_by(&[&first, &second]).await;
    first.terminate().await;
    stream.until_applied_by(&[&second]).await;
    load.stop().await;
    stream.finish([second]).await;
}

#[tokio::test]
async fn total_order_merges_all_lanes_and_a_second_member_says_why_it_is_idle() {
    let stream = Tenants::start(4).await;
    let unstarted = stream.pipeline.run(&["status"]).await.stdout;
    assert!(unstarted.contains("4 lanes: "), "{unstarted}");
    let prefix = Watch::start(&stream.bed.subscriber_url, IS_PREFIX).await;
    let load = stream.load();
    let members = [stream.member(&[]), stream.member(&[TOTAL])];
    let standby = event("consumer_standby").with("with lanes.order = \"total\",");
    let idle = tenants::one_logs(&members, standby).await;
    assert!(idle.count_in_log("partition 0 applies all lanes") > 0);
    load.stop().await;
    stream.pipeline.catch_up().await;
    let lanes = stream.status().await;
    assert_eq!(lanes.len(), 4);
    for lane in &lanes {
        assert_eq!(lane["state"], "running", "{lane}");
        assert_eq!(lane["consumer"], lanes[0]["consumer"]);
    }
    let status = stream.pipeline.succeed(&["status"]).await.stdout;
    assert!(status.contains("4 lanes in total order"), "{status}");
    prefix.finish().await;
    stream.finish(members).await;
}

/// A frozen member holds the next join back, as a broker's initial rebalance delay does.
#[tokio::test]
async fn a_restarted_consumer_applies_while_it_joins_and_gives_way_to_the_chosen_member() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    let config = pipeline.config.clone();
    let start = |name: &str| {
        let id = format!("--set=kafka.group.instance.id={name}");
        let timeout = "--set=kafka.session.timeout.ms=200000";
        Process::start(&config, &["consume", &id, timeout])
    };
    let standby = start("a");
    standby.await_event("consumer_standby").await;
    standby.pause();
    pipeline.terminate_consumer().await;

    let restarted = start("b");
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up_equal(&bed).await;

    standby.resume();
    restarted.await_event("consumer_standby").await;
    bed.run_on_publisher("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up_equal(&bed).await;
    assert_eq!(restarted.count_in_log(event("lane_taken")), 1);
    assert_eq!(standby.count_in_log(event("lane_taken")), 1);
    restarted.terminate().await;
    standby.terminate().await;
    pipeline.terminate().await;
}

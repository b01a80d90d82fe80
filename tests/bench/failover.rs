//! `failover`: the time from a promotion to the first applied row, with a host list, a frozen
//! primary and the settings from `init`.

use std::time::Duration;

use walbraid_tests::stack::Server;
use walbraid_tests::standby::StandbyBed;

const CEILING_S: f64 = 30.0;
/// A slower failover is a failure without a figure.
const LIMIT: Duration = Duration::from_secs(300);

pub(crate) async fn run(rounds: u32) -> bool {
    let (mut publisher, mut subscriber) = (0.0_f64, 0.0_f64);
    for round in 1..=rounds {
        let first = measure(Server::Publisher).await;
        let second = measure(Server::Subscriber).await;
        println!("round {round}: publisher {first:.1} s, subscriber {second:.1} s");
        (publisher, subscriber) = (publisher.max(first), subscriber.max(second));
    }
    println!(
        "failover of the publisher {publisher:.1} s, of the subscriber {subscriber:.1} s \
         (slowest of {rounds}; ceiling {CEILING_S} s)"
    );
    publisher.max(subscriber) <= CEILING_S
}

async fn measure(side: Server) -> f64 {
    let standby = StandbyBed::new(side).await;
    let process = standby.start_stream().await;
    let time = standby.fail_over(LIMIT).await;
    process.terminate().await;
    time.as_secs_f64()
}

//! A stream on the production site, through everything that a year there brings.
//!
//! The stream is made as the tutorial says. Afterwards the test acts only as the cluster's operator
//! and as the application; of walbraid's commands it runs only those that look.

mod monitor;
mod shop;
mod stream;

mod long {
    use std::time::{Duration, Instant};

    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::site::PatroniSite;
    use walbraid_tests::soak;
    use walbraid_tests::wait::moment;
    use walbraid_tests::witness::Witness;

    use super::monitor::ProbeMonitor;
    use super::shop::{self, ShopLoad};
    use super::stream::{LANES, SiteStream, TOPIC};

    /// The longest time between the start of a copy and the event that interrupts it.
    const EVENT_DELAY_MAX_MS: u64 = 2_000;

    #[derive(Clone, Copy, Debug)]
    enum SiteEvent {
        /// An action of `PatroniSite::change_primary`, and its side.
        NewPrimary(&'static str, &'static str),
        /// The publisher's standby is down until a probe row is overdue.
        LostStandby,
        /// A lane's leader is ended with this action, and started again.
        BrokerRestart(&'static str),
    }

    const EVENTS: [SiteEvent; 7] = [
        SiteEvent::NewPrimary("switchover", "publisher"),
        SiteEvent::NewPrimary("switchover", "subscriber"),
        SiteEvent::NewPrimary("failover", "publisher"),
        SiteEvent::NewPrimary("failover", "subscriber"),
        SiteEvent::LostStandby,
        SiteEvent::BrokerRestart("stop"),
        SiteEvent::BrokerRestart("kill"),
    ];

    #[tokio::test]
    async fn a_stream_survives_its_site_and_is_never_healthy_while_a_row_is_overdue() {
        let seed = std::env::var("WALBRAID_SEED");
        let seed = seed.map_or_else(|_| rand::random(), |seed| seed.parse::<u64>().unwrap());
        eprintln!("WALBRAID_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut events = EVENTS.repeat(soak::count(1, 3));
        events.shuffle(&mut random);

        let site = PatroniSite::start().await;
        shop::install(&site, events.len()).await;
        let stream = SiteStream::set_up(&site).await;
        let mut process = stream.start();
        stream.catch_up().await;

        let (publisher, subscriber) = (shop::owner_url(&site, "publisher"), &stream.subscriber_url);
        let witness = Witness::start(&publisher, subscriber).await;
        let load = ShopLoad::start(&site, events.len(), &mut random);
        let monitor = ProbeMonitor::new(&stream);
        tokio::select! {
            () = play(&stream, &monitor, &events, &mut random) => {}
            () = monitor.watch() => unreachable!("the monitor never ends"),
            code = process.end_within(Duration::from_secs(86_400)) => panic!("run exits: {code}"),
        }
        drop(witness);
        load.stop().await;

        stream.await_quiet_publisher().await;
        stream.catch_up().await;
        monitor.assert_no_probe_is_lost().await;
        stream.assert_subscriber_agrees().await;
        stream.assert_export_agrees().await;
        stream.await_health().await;
        process.terminate().await;
    }

    async fn play(
        stream: &SiteStream<'_>,
        monitor: &ProbeMonitor<'_>,
        events: &[SiteEvent],
        random: &mut StdRng,
    ) {
        let (site, began) = (stream.site, Instant::now());
        for (number, event) in events.iter().enumerate() {
            let delay = Duration::from_millis(random.random_range(0..EVENT_DELAY_MAX_MS));
            let start_copy = async || {
                shop::publish_archive(site, number).await;
                moment(delay).await;
                eprintln!("after {:.0?}: {event:?}", began.elapsed());
            };
            match *event {
                SiteEvent::NewPrimary(action, side) => {
                    site.find_standby(side).await;
                    if side == "publisher" {
                        stream.await_protection().await;
                    }
                    start_copy().await;
                    let former = site.change_primary(action, side).await;
                    site.act("start", &former).await;
                }
                SiteEvent::LostStandby => {
                    let standby = site.find_standby("publisher").await.name;
                    start_copy().await;
                    site.act("kill", &standby).await;
                    monitor.await_alarm(&standby).await;
                    site.act("start", &standby).await;
                }
                SiteEvent::BrokerRestart(action) => {
                    let broker = site.find_leader(TOPIC, random.random_range(0..LANES)).await;
                    start_copy().await;
                    site.act(action, &broker).await;
                    // Two brokers are enough.
                    monitor.await_new_probe().await;
                    site.act("start", &broker).await;
                }
            }
            monitor.await_new_probe().await;
            stream.await_health().await;
        }
        stream.await_protection().await;
        eprintln!("after {:.0?}: all events are over", began.elapsed());
    }
}

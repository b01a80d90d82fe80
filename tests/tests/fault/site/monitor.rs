//! Measures by probe rows whether commits arrive, and holds walbraid's monitoring to the result.
//!
//! Whenever a probe is overdue, `status --strict` must fail and an alert's condition must hold.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::timeout;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{moment, until};

use super::shop::{self, RECOVERY};
use super::stream::SiteStream;

const PROBE_PAUSE_MS: u64 = 500;
const QUERY_TIMEOUT_MS: u64 = 10_000;
/// The limit of `status` and of the alerts is 60 s. The rest is for their polls and scrapes.
const OVERDUE_MS: u64 = 80_000;
/// When a stall ends, its signals may clear this long before the oldest probe is visible.
const LAST_STEP_MS: u64 = 20_000;

const PRODUCER_ALERT: &str = "WalbraidProducerBehind";
/// The alerts that mean that rows wait now. Others, such as those for retries, outlast their cause.
const STALL_ALERTS: [&str; 7] = [
    PRODUCER_ALERT,
    "WalbraidConsumerBehind",
    "WalbraidBehind",
    "WalbraidKafkaStalled",
    "WalbraidNotPublishing",
    "WalbraidNotApplying",
    "WalbraidProcessAway",
];

/// A row whose commit the publisher has acknowledged.
#[derive(Clone, Copy)]
struct ProbeRow {
    id: u64,
    committed: Instant,
}

/// The monitoring's answers while a probe was overdue.
#[derive(Debug)]
struct StallReport {
    status_code: i32,
    status: String,
    alerts: BTreeSet<String>,
}

#[derive(Default)]
struct ProbeHistory {
    probes: Vec<ProbeRow>,
    /// How many of them have arrived.
    arrived: usize,
    last_report: Option<StallReport>,
}

pub(super) struct ProbeMonitor<'a> {
    stream: &'a SiteStream<'a>,
    history: RefCell<ProbeHistory>,
}

impl<'a> ProbeMonitor<'a> {
    pub(super) fn new(stream: &'a SiteStream<'a>) -> Self {
        let history = RefCell::default();
        Self { stream, history }
    }

    /// Writes probes and looks for them, for as long as it is polled.
    pub(super) async fn watch(&self) {
        let publisher = shop::owner_url(self.stream.site, "publisher");
        for id in 1..u64::MAX {
            let insert = format!("INSERT INTO probes VALUES ({id}) RETURNING id");
            if query_number(&publisher, &insert).await.is_some() {
                let committed = Instant::now();
                let probe = ProbeRow { id, committed };
                self.history.borrow_mut().probes.push(probe);
            }
            moment(Duration::from_millis(PROBE_PAUSE_MS)).await;
            if let Some(probe) = self.find_oldest_missing().await
                && probe.committed.elapsed() > Duration::from_millis(OVERDUE_MS)
            {
                self.assert_noticed(probe).await;
            }
        }
    }

    /// Waits until a probe that is committed after this call has arrived.
    pub(super) async fn await_new_probe(&self) {
        // The next one may have committed already.
        let earlier = self.history.borrow().probes.len() + 1;
        until("a new probe arrives", RECOVERY, async || {
            (self.history.borrow().arrived > earlier).then_some(())
        })
        .await;
    }

    /// Waits until a probe is overdue, and the monitoring blames the producer and this standby.
    pub(super) async fn await_alarm(&self, standby: &str) {
        self.history.borrow_mut().last_report = None;
        let names_cause = |report: &StallReport| {
            let has_alert = report.alerts.contains(PRODUCER_ALERT);
            report.status_code == 4 && report.status.contains(standby) && has_alert
        };
        until("status and an alert name the stall", RECOVERY, async || {
            let report = self.history.borrow_mut().last_report.take();
            report.filter(names_cause)
        })
        .await;
    }

    /// Fails the test if a failover has lost an acknowledged commit.
    pub(super) async fn assert_no_probe_is_lost(&self) {
        let probes = self.history.borrow().probes.clone();
        let ids = Vec::from_iter(probes.iter().map(|probe| probe.id));
        let lost = format!("SELECT unnest(ARRAY{ids:?}) EXCEPT SELECT id FROM probes");
        let subscriber = shop::connect(&self.stream.subscriber_url).await;
        let lost = subscriber.rows(&lost).await;
        assert!(lost.is_empty(), "lost probes: {lost:?}");
    }

    /// A subscriber that does not answer shows no new probe.
    async fn find_oldest_missing(&self) -> Option<ProbeRow> {
        let newest = query_number(&self.stream.subscriber_url, "SELECT max(id) FROM probes").await;
        let mut history = self.history.borrow_mut();
        if let Some(newest) = newest {
            history.arrived = history.probes.partition_point(|probe| probe.id <= newest);
        }
        history.probes.get(history.arrived).copied()
    }

    async fn assert_noticed(&self, probe: ProbeRow) {
        let alerts = self.stream.site.list_alerts().await;
        let status = self.stream.run(&["status", "--strict"]).await;
        let report = StallReport {
            status_code: status.code,
            status: status.stdout + &status.stderr,
            alerts,
        };
        eprintln!("probe {} is overdue: {report:?}", probe.id);
        let has_alert = STALL_ALERTS.iter().any(|one| report.alerts.contains(*one));
        if report.status_code != 0 && has_alert {
            self.history.borrow_mut().last_report = Some(report);
            return;
        }
        let what = format!("the overdue probe arrives, as the monitoring implies: {report:?}");
        until(&what, Duration::from_millis(LAST_STEP_MS), async || {
            let missing = self.find_oldest_missing().await;
            missing.is_none_or(|one| one.id > probe.id).then_some(())
        })
        .await;
    }
}

/// The result of a statement on the current primary, if there is one and it answers.
async fn query_number(url: &str, sql: &str) -> Option<u64> {
    let query = async {
        let session = Session::try_open(url).await.ok()?;
        let rows = session.try_rows(sql).await.ok()?;
        rows[0][0].as_ref()?.parse::<u64>().ok()
    };
    let limit = Duration::from_millis(QUERY_TIMEOUT_MS);
    timeout(limit, query).await.ok()?
}

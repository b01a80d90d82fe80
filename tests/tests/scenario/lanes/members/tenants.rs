//! A stream routed by tenant, a load on it, and the invariants that readers can rely on.
//!
//! Transaction `n` adds a numbered entry for each of its tenants, and may move money between them.

use std::time::Duration;

use serde_json::Value;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::LogPattern;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::trouble::LANE;
use walbraid_tests::wait::{PATIENCE, eventually, moment, until};
use walbraid_tests::watch::Watch;

pub(super) const TOTAL: &str = "lanes.order=total";
pub(super) const DEPENDENCY: &str = "lanes.order=dependency";

const SCHEMA: &str = "
    CREATE TABLE account (tenant int PRIMARY KEY, balance int NOT NULL, version int NOT NULL);
    CREATE TABLE entry (tenant int REFERENCES account, version int, n bigint NOT NULL,
                        PRIMARY KEY (tenant, version));
    CREATE TABLE note (tenant int, id int, body text, PRIMARY KEY (tenant, id));
    CREATE SEQUENCE n;
    CREATE PROCEDURE book(t int, amount int, n bigint) LANGUAGE sql AS $$
        INSERT INTO account AS a VALUES (t, amount, 1) ON CONFLICT (tenant)
            DO UPDATE SET balance = a.balance + amount, version = a.version + 1;
        INSERT INTO entry SELECT t, version, n FROM account WHERE tenant = t $$;
    CREATE PROCEDURE move(a int, b int) LANGUAGE sql AS $$
        CALL book(a, -7, nextval('n')); CALL book(b, 7, currval('n')) $$";

/// No transaction is partial, no entry is an orphan, and no tenant has a gap or a duplicate.
const IS_CONSISTENT: &str = "
    SELECT coalesce(sum(balance), 0) = 0
           AND count(*) = count(*) FILTER (WHERE version = entries AND version = newest)
    FROM account
    FULL JOIN (SELECT tenant, count(*) AS entries, max(version) AS newest FROM entry GROUP BY 1) e
        USING (tenant)";

/// The subscriber has a prefix of the publisher's commit order.
pub(super) const IS_PREFIX: &str = "SELECT count(*) = 2 * coalesce(max(n), 0) FROM entry";

/// A stream with a running producer, and a reader that checks the subscriber's consistency.
pub(super) struct Tenants {
    pub(super) pipeline: Pipeline,
    pub(super) publisher: Session,
    pub(super) subscriber: Session,
    consistent: Watch,
    pub(super) bed: Bed,
}

/// A running load.
pub(super) struct Load(oneshot::Sender<()>, JoinHandle<()>);

impl Load {
    pub(super) async fn stop(self) {
        self.0.send(()).unwrap();
        self.1.await.unwrap();
    }
}

impl Tenants {
    pub(super) async fn start(partitions: u32) -> Self {
        let bed = Bed::bare_with(SCHEMA).await;
        let publisher = bed.publisher().await;
        let has_two_phase = "SELECT current_setting('server_version_num')::int >= 150000";
        let mut config = bed.config();
        config
            .set(
                "publisher",
                "two_phase",
                publisher.holds(has_two_phase).await,
            )
            .set("kafka", "partitions", partitions)
            .text("consumer", "workers", "auto")
            .text("lanes", "key", "tenant");
        let pipeline = bed.produce_with(&config).await;
        Self {
            pipeline,
            publisher,
            subscriber: bed.subscriber().await,
            consistent: Watch::start(&bed.subscriber_url, IS_CONSISTENT).await,
            bed,
        }
    }

    /// Starts a consumer with these settings.
    pub(super) fn member(&self, settings: &[&str]) -> Process {
        let mut arguments = vec!["consume"];
        arguments.extend(settings.iter().flat_map(|setting| ["--set", *setting]));
        let mut member = Process::start(&self.pipeline.config, &arguments);
        member.expect(&[LANE]);
        member
    }

    /// Writes to 64 tenants. Some transactions cross tenants, and some are prepared first.
    /// The load pauses while the subscriber is far behind, so that a slow machine catches up.
    pub(super) fn load(&self) -> Load {
        let (url, gid) = (self.bed.publisher_url.clone(), self.bed.name.clone());
        let subscriber_url = self.bed.subscriber_url.clone();
        let (stop, mut stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            let session = Session::open(&url).await;
            let subscriber = Session::open(&subscriber_url).await;
            let mut n = 0_u64;
            while stopped.try_recv().is_err() {
                let is_behind = format!("SELECT count(*) / 2 + 100 < {n} FROM entry");
                if n.is_multiple_of(20) && subscriber.holds(&is_behind).await {
                    moment(Duration::from_millis(50)).await;
                    continue;
                }
                n += 1;
                let a = n * 37 % 64;
                let b = if n.is_multiple_of(5) {
                    (n + 1) * 37 % 64
                } else {
                    a
                };
                let call = format!("CALL move({a}, {b})");
                if n.is_multiple_of(17) {
                    let gid = format!("'{gid} {}'", n % 7);
                    session
                        .run(&format!("BEGIN; {call}; PREPARE TRANSACTION {gid}"))
                        .await;
                    session.run(&format!("COMMIT PREPARED {gid}")).await;
                } else {
                    session.run(&call).await;
                }
                moment(Duration::from_millis(5)).await;
            }
        });
        Load(stop, task)
    }

    /// Waits until a query on the subscriber returns true.
    pub(super) async fn until(&self, sql: &str) {
        eventually(sql, async || self.subscriber.holds(sql).await).await;
    }

    /// Waits until all lanes run, and exactly these members apply them.
    pub(super) async fn until_applied_by(&self, members: &[&Process]) {
        let pids = Vec::from_iter(members.iter().map(|member| member.pid()));
        self.until(&format!(
            "SELECT coalesce(bool_and(state = 'running') AND array_agg(pid) @> ARRAY{pids:?}
                             AND array_agg(pid) <@ ARRAY{pids:?}, false)
             FROM walbraid.lanes, CAST(substring(member FROM '\\d+$') AS int) AS pid"
        ))
        .await;
    }

    /// The lanes in `status --json`.
    pub(super) async fn status(&self) -> Vec<Value> {
        let status = self.pipeline.succeed(&["status", "--json"]).await.json();
        status["lanes"].as_array().unwrap().clone()
    }

    /// Checks that both sides end equal, and that the subscriber was always consistent.
    pub(super) async fn finish(
        mut self,
        members: impl IntoIterator<Item = Process>,
    ) -> (Pipeline, Bed) {
        self.pipeline.catch_up_equal(&self.bed).await;
        self.consistent.finish().await;
        for member in members {
            member.terminate().await;
        }
        self.pipeline.terminate().await;
        (self.pipeline, self.bed)
    }
}

/// Waits until one of the members has logged a matching line.
pub(super) async fn one_logs(members: &[Process], pattern: LogPattern) -> &Process {
    until(&format!("{pattern:?}"), PATIENCE, async || {
        members
            .iter()
            .find(|one| one.count_in_log(pattern.clone()) > 0)
    })
    .await
}

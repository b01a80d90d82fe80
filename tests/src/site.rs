//! The production site of `bin/stack up --site`, for one test: a Patroni pair on each side, three
//! brokers, a registry, HAProxy, and Prometheus with the shipped alerts.

use std::collections::BTreeSet;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::{Value, json};

use crate::service::Service;
use crate::wait::{PATIENCE, until};

const BROKERS: usize = 3;
const SHOWN_LOG_LINES: usize = 40;

/// A running site. Dropping it stops all its servers. A side is `publisher` or `subscriber`.
pub struct PatroniSite {
    service: Service,
}

/// A PostgreSQL server with its Patroni.
pub struct SiteNode {
    /// Its name, which is also that of its physical slot.
    pub name: String,
    /// Its superuser's URL.
    pub url: String,
}

impl PatroniSite {
    /// Starts all servers, and installs them on first use.
    pub async fn start() -> Self {
        let service = Service::start("site", &[]).await;
        Self { service }
    }

    /// The address of a side's primary, `haproxy`, `kafka` or `registry`. Prometheus scrapes the
    /// address `metrics`.
    pub fn address(&self, name: &str) -> &str {
        self.service.address(name)
    }

    /// Runs `start`, `stop` or `kill` on a node or a broker.
    pub async fn act(&self, action: &str, server: &str) {
        self.service.call(json!(["act", action, server])).await;
    }

    /// Runs a `switchover` or a `failover`, and returns the name of the former primary. After a
    /// failover, that node is down.
    pub async fn change_primary(&self, action: &str, side: &str) -> String {
        let command = json!(["change_primary", action, side]);
        serde_json::from_value(self.service.call(command).await).unwrap()
    }

    /// Waits until the side has a synchronous standby.
    pub async fn find_standby(&self, side: &str) -> SiteNode {
        let found = self.service.call(json!(["find_standby", side])).await;
        let (name, url) = serde_json::from_value(found).unwrap();
        SiteNode { name, url }
    }

    /// Waits until the cluster can spare a broker, and names the leader of a partition.
    pub async fn find_leader(&self, topic: &str, partition: i32) -> String {
        let leader = until("all replicas are in sync", 3 * PATIENCE, async || {
            let (kafka, topic) = (self.address("kafka").to_owned(), topic.to_owned());
            let find = move || find_leader_if_in_sync(&kafka, &topic, partition);
            tokio::task::spawn_blocking(find).await.unwrap()
        });
        format!("kafka_{}", leader.await)
    }

    /// The alerts whose condition holds. They fire if it lasts.
    pub async fn list_alerts(&self) -> BTreeSet<String> {
        let url = format!("{}/api/v1/alerts", self.address("prometheus"));
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let response = client.get(url).send().await.unwrap();
        let response: Value = response.json().await.unwrap();
        let alerts = response["data"]["alerts"].as_array().unwrap().iter();
        alerts
            .map(|alert| alert["labels"]["alertname"].as_str().unwrap().to_owned())
            .collect()
    }
}

impl Drop for PatroniSite {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in ["publisher_a", "publisher_b", "subscriber_a", "subscriber_b"] {
            let path = self.service.path(&format!("{node}.log"));
            let log = std::fs::read_to_string(path).unwrap_or_default();
            let lines = Vec::from_iter(log.lines().filter(|line| !line.contains("no action")));
            let end = &lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..];
            eprintln!("--- {node} wrote last:\n{}", end.join("\n"));
        }
    }
}

fn find_leader_if_in_sync(kafka: &str, topic: &str, partition: i32) -> Option<i32> {
    let mut config = ClientConfig::new();
    let client: BaseConsumer = config.set("bootstrap.servers", kafka).create().unwrap();
    let metadata = client.fetch_metadata(None, PATIENCE).ok()?;
    let topics = metadata.topics();
    let mut partitions = topics.iter().flat_map(|one| one.partitions());
    if !partitions.all(|one| one.isr().len() == BROKERS) {
        return None;
    }
    let topic = topics.iter().find(|one| one.name() == topic)?;
    let found = topic.partitions().iter().find(|one| one.id() == partition);
    found.map(|one| one.leader())
}

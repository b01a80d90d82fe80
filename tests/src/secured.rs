//! A test's own Kafka cluster with TLS, SASL and ACLs.
//!
//! `admin` is a superuser and `alice` has no privileges. A user's password is `<user>-secret`.

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;

use crate::config::Config;
use crate::service::Service;
use crate::wait::PATIENCE;

const WITHOUT_TLS: &str = "listener.security.protocol.map=\
    PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT";

/// The cluster. Dropping it stops the brokers.
pub struct SecuredKafka {
    /// Its control process. The address `plain` needs no login.
    pub service: Service,
    has_tls: bool,
}

impl SecuredKafka {
    /// Starts the brokers.
    pub async fn start(brokers: usize) -> Self {
        Self::launch(brokers, 0, brokers, &[]).await
    }

    /// Starts the brokers with further `properties`.
    pub async fn with_properties(brokers: usize, properties: &[&str]) -> Self {
        Self::launch(brokers, 0, brokers, properties).await
    }

    /// Starts one broker that demands a new login every four seconds. On a busy machine, a client
    /// can miss that deadline and be disconnected.
    pub async fn with_short_sessions() -> Self {
        Self::launch(1, 4_000, 1, &[]).await
    }

    /// Starts one broker that, as by Kafka's default, wants three replicas of its transaction log.
    pub async fn without_transaction_log() -> Self {
        Self::launch(1, 0, 3, &[]).await
    }

    /// Starts one broker with the topic policy of `stack/ProviderPolicy.java` and with further
    /// `properties`, such as `delete.topic.enable=false`. It enforces retention every second.
    /// It has no TLS, because the handshakes are slow.
    pub async fn with_policy(properties: &[&str]) -> Self {
        let mut all = vec![
            WITHOUT_TLS,
            "create.topic.policy.class.name=ProviderPolicy",
            "log.retention.check.interval.ms=1000",
            "log.initial.task.delay.ms=1000",
        ];
        all.extend_from_slice(properties);
        Self::launch(1, 0, 1, &all).await
    }

    async fn launch(
        brokers: usize,
        session_ms: usize,
        log_replicas: usize,
        properties: &[&str],
    ) -> Self {
        let arguments = [brokers, session_ms, log_replicas].map(|number| number.to_string());
        let mut arguments = Vec::from(arguments.each_ref().map(String::as_str));
        arguments.extend_from_slice(properties);
        Self {
            service: Service::start("secured_kafka", &arguments).await,
            has_tls: !properties.contains(&WITHOUT_TLS),
        }
    }

    /// Points `config` at the cluster, without credentials.
    pub fn connect<'a>(&self, config: &'a mut Config, mechanism: &str) -> &'a mut Config {
        let protocol = if self.has_tls {
            "sasl_ssl"
        } else {
            "sasl_plaintext"
        };
        config
            .text(
                "kafka",
                "bootstrap.servers",
                self.service.address("secured"),
            )
            .text("kafka", "security.protocol", protocol)
            .text("kafka", "ssl.ca.location", &self.service.path("tls/ca.crt"))
            .text("kafka", "sasl.mechanisms", mechanism)
    }

    /// Points `config` at the cluster as `user`. The password is in a file named after the user.
    pub fn configure(&self, config: &mut Config, user: &str) {
        let file = self.service.write(user, &format!("{user}-secret"));
        self.connect(config, "SCRAM-SHA-512")
            .text("kafka", "sasl.username", user)
            .text("kafka", "sasl.password_file", &file);
    }

    /// Grants an operation such as `READ` on a `topic`, `group` or `transactional_id`. A name that
    /// ends in a period is a prefix.
    pub async fn allow(&self, user: &str, resource: &str, name: &str, operation: &str) {
        self.service
            .call(json!(["allow", user, resource, name, operation]))
            .await;
    }

    /// Grants `operations` on the topics with `prefix`, and the use of the groups and
    /// transactional ids with it. A group may have `walbraid.` before the prefix.
    pub async fn allow_prefix(&self, user: &str, prefix: &str, operations: &[&str]) {
        let command = json!(["allow_prefix", user, prefix, operations]);
        self.service.call(command).await;
    }

    /// Creates a topic with settings such as `cleanup.policy=compact`, unless it exists.
    pub async fn create_topic(&self, name: &str, partitions: u32, settings: &[&str]) {
        let command = json!(["create_topic", name, partitions, settings]);
        self.service.call(command).await;
    }

    /// Sets a user's `producer_byte_rate` or `consumer_byte_rate`.
    pub async fn set_quota(&self, user: &str, key: &str, bytes_per_second: u32) {
        let command = json!(["set_quota", user, key, bytes_per_second]);
        self.service.call(command).await;
    }

    /// Applies the output of `init --print-kafka`, whose ACLs must be for `user`.
    pub async fn apply_commands(&self, user: &str, script: &str) {
        let command = json!(["apply_commands", user, script]);
        self.service.call(command).await;
    }

    /// Suspends the leader of the topic's first partition. Its connections stay open.
    pub async fn freeze_leader(&self, topic: &str) {
        let client: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", self.service.address("plain"))
            .create()
            .unwrap();
        let metadata = client.fetch_metadata(Some(topic), PATIENCE).unwrap();
        let leader = metadata.topics()[0].partitions()[0].leader();
        drop(client);
        self.service.call(json!(["freeze", leader])).await;
    }
}

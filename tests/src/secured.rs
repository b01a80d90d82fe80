//! A test's own Kafka cluster with TLS, SASL and ACLs.
//!
//! `admin` is a superuser and `alice` has no privileges. A user's password is `<user>-secret`.

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;

use crate::config::Config;
use crate::service::Service;
use crate::wait::PATIENCE;

/// The cluster. Dropping it stops the brokers.
pub struct SecuredKafka {
    /// Its control process. The address `plain` needs no login.
    pub service: Service,
}

impl SecuredKafka {
    /// Starts the brokers.
    pub async fn start(brokers: usize) -> Self {
        Self::launch(brokers, 0, brokers).await
    }

    /// Starts one broker that demands a new login every four seconds. On a busy machine, a client
    /// can miss that deadline and be disconnected.
    pub async fn with_short_sessions() -> Self {
        Self::launch(1, 4_000, 1).await
    }

    /// Starts one broker that, as by Kafka's default, wants three replicas of its transaction log.
    pub async fn without_transaction_log() -> Self {
        Self::launch(1, 0, 3).await
    }

    async fn launch(brokers: usize, session_ms: usize, log_replicas: usize) -> Self {
        let arguments = [brokers, session_ms, log_replicas].map(|number| number.to_string());
        let arguments = arguments.each_ref().map(String::as_str);
        Self {
            service: Service::start("secured_kafka", &arguments).await,
        }
    }

    /// Points `config` at the cluster, without credentials.
    pub fn connect<'a>(&self, config: &'a mut Config, mechanism: &str) -> &'a mut Config {
        config
            .text(
                "kafka",
                "bootstrap.servers",
                self.service.address("secured"),
            )
            .text("kafka", "security.protocol", "sasl_ssl")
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

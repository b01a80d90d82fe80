//! Creates and deletes the export's topics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use walbraid_kafka::client::{self, Client, LastError};
use walbraid_kafka::error::{classify, classify_call};
use walbraid_kafka::{Error, topic};
use walbraid_schemas::{Stop, StopKind};

use crate::config::ExportConfig;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(30);
const PROPAGATION_POLL: Duration = Duration::from_millis(5);

/// The state topic gets a record and a transaction marker with every commit. Compaction removes
/// both only from closed segments, and the markers only after `delete.retention.ms`.
const STATE_SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "8388608"),
    ("delete.retention.ms", "600000"),
];

/// The privileges of an export.
pub(crate) const PRIVILEGES_HINT: &str = "An export needs READ on the stream's topics and WRITE on \
    its control topic, and CREATE, READ and WRITE on its table topics and its state topic. Under \
    the name of the latter, it needs READ on the group and WRITE on the transactional id.";

/// A client for the export's topics.
pub(crate) struct TopicAdmin(Client<AdminClient<LastError>>);

impl TopicAdmin {
    pub(crate) fn new(config: &ExportConfig) -> Result<Self, Error> {
        let client =
            client::create::<_, AdminClient<_>>(&config.configure_writing(), LastError::default());
        Ok(Self(
            client.map_err(|error| classify_call(&error, None))?.into(),
        ))
    }

    /// Whether the topic exists.
    pub(crate) async fn exists(&self, name: &str) -> Result<bool, Error> {
        let (admin, topic) = (Arc::clone(&self.0), name.to_owned());
        let request = move || {
            let metadata = admin
                .inner()
                .fetch_metadata(Some(&topic), REQUEST_TIMEOUT)?;
            let found = metadata.topics().iter().find(|one| one.name() == topic);
            match found.map(|one| one.error().map(Code::from)) {
                Some(None) => Ok(true),
                None | Some(Some(Code::UnknownTopicOrPartition | Code::UnknownTopic)) => Ok(false),
                Some(Some(code)) => Err(KafkaError::MetadataFetch(code)),
            }
        };
        let response = tokio::task::spawn_blocking(request).await;
        let response = response.unwrap_or(Err(KafkaError::Canceled));
        response.map_err(|error| with_privileges(classify_call(&error, Some(name))))
    }

    /// The ids of those topics that exist, by name.
    pub(crate) async fn find_ids(
        &self,
        names: Vec<String>,
    ) -> Result<HashMap<String, String>, Error> {
        topic::find_ids(&self.0, names)
            .await
            .map_err(with_privileges)
    }

    /// Creates the state topic, and returns false if it exists.
    pub(crate) async fn create_state_topic(&self, config: &ExportConfig) -> Result<bool, Error> {
        let shape = (1, config.replication_factor);
        self.create(&config.state_topic(), shape, &STATE_SETTINGS)
            .await
    }

    /// Creates a topic for events, and returns false if it exists.
    pub(crate) async fn create_event_topic(
        &self,
        config: &ExportConfig,
        name: &str,
    ) -> Result<bool, Error> {
        let limit = config.message_bytes_max.to_string();
        let settings = [("max.message.bytes", &*limit)];
        self.create(
            name,
            (config.partitions, config.replication_factor),
            &settings,
        )
        .await
    }

    async fn create(
        &self,
        name: &str,
        shape: (i32, i32),
        settings: &[(&'static str, &str)],
    ) -> Result<bool, Error> {
        if self.exists(name).await? {
            return Ok(false);
        }
        let created = topic::create(&self.0, name, shape, settings).await;
        let is_new = created.map_err(|refusal| {
            let mut error = with_privileges(classify(refusal.code, &refusal.reason, Some(name)));
            if error.stop.kind == StopKind::Usage {
                error.stop = error.stop.hint(
                    "Change \"export.message_bytes_max\", \"export.partitions\" or \
                     \"kafka.replication_factor\", or create the topic yourself.",
                );
            }
            error
        })?;
        self.await_existence(name, true).await?;
        Ok(is_new)
    }

    /// Deletes a topic, and returns false if it does not exist.
    pub(crate) async fn delete(&self, name: &str) -> Result<bool, Error> {
        if !self.exists(name).await? {
            return Ok(false);
        }
        let failed = |error| with_privileges(classify_call(&error, Some(name)));
        let options = AdminOptions::new().operation_timeout(Some(REQUEST_TIMEOUT));
        let results = self.0.delete_topics(&[name], &options).await;
        if let Some(Err((_, code))) = results.map_err(failed)?.pop() {
            return Err(failed(KafkaError::AdminOp(code)));
        }
        self.await_existence(name, false).await?;
        Ok(true)
    }

    /// Later requests report a broker that still disagrees at the deadline.
    async fn await_existence(&self, name: &str, exists: bool) -> Result<(), Error> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        while self.exists(name).await.ok() != Some(exists) && Instant::now() < deadline {
            tokio::time::sleep(PROPAGATION_POLL).await;
        }
        Ok(())
    }
}

/// Gives a refusal by the ACLs the export's own hint.
pub(crate) fn with_privileges(mut error: Error) -> Error {
    if error.stop.kind == StopKind::KafkaAuthorization {
        error.stop = Stop::hint(error.stop, PRIVILEGES_HINT);
    }
    error
}

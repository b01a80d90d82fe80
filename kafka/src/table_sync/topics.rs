//! Names, creates and deletes the side topics of a stream.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{ClientConfig, Offset};
use walbraid_schemas::StopKind;
use walbraid_schemas::table_sync::settings::SnapshotSettings;

use super::clients::{Client, REQUEST_TIMEOUT, classify, partition_list};
use super::writer::Writer;
use crate::client::{self, LastError, Probe};
use crate::error::Error;
use crate::topic::{self, SIDE_MESSAGE_BYTES_MAX, TopicRefusal, TopicResponse, TopicSpec};
use walbraid_schemas::error::ErrorCode;

const PROPAGATION_POLL: Duration = Duration::from_millis(25);

/// Properties that are tuned for the main topic, by prefix.
const IGNORED_PROPERTIES: [&str; 12] = [
    "group.",
    "fetch.",
    "queued.",
    "queue.",
    "max.partition.",
    "max.in.flight",
    "linger.",
    "delivery.",
    "enable.gapless.",
    "enable.partition.eof",
    "receive.message.",
    "statistics.",
];

pub(super) type SideTopicAdmin = Client<AdminClient<LastError>>;

/// The control topic and the snapshot topic that belong to a main topic.
#[derive(Clone)]
pub struct SideTopics {
    main: String,
    control: String,
    snapshot: String,
    config: ClientConfig,
}

impl std::fmt::Debug for SideTopics {
    /// Leaves out the properties, which can hold secrets.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "SideTopics({})", self.main)
    }
}

impl SideTopics {
    /// The side topics of `topic`, reached with the user's librdkafka `properties`.
    pub fn new(topic: &str, properties: &BTreeMap<String, String>) -> Self {
        let mut properties = properties.clone();
        properties.retain(|name, _| !IGNORED_PROPERTIES.iter().any(|one| name.starts_with(one)));
        let mut config = ClientConfig::new();
        client::configure(&mut config, "walbraid-snapshot", &properties);
        Self {
            main: topic.to_owned(),
            control: format!("{topic}.control"),
            snapshot: format!("{topic}.snapshot"),
            config,
        }
    }

    /// The name of the control topic.
    pub fn control(&self) -> &str {
        &self.control
    }

    /// The name of the snapshot topic.
    pub fn snapshot(&self) -> &str {
        &self.snapshot
    }

    pub(super) fn config(&self) -> ClientConfig {
        self.config.clone()
    }

    pub(super) fn reader_config(&self) -> ClientConfig {
        let mut config = self.config();
        client::configure_reading(&mut config, &format!("walbraid-snapshot-{}", self.main));
        config
            .set("isolation.level", "read_uncommitted")
            .set("message.max.bytes", SIDE_MESSAGE_BYTES_MAX)
            .set("queued.max.messages.kbytes", "8192")
            .set("fetch.max.bytes", "8388608")
            .set("fetch.queue.backoff.ms", "10")
            .set("fetch.error.backoff.ms", "100");
        config
    }

    /// Whether both topics exist and are visible under the ACLs.
    pub async fn exist(&self) -> Result<bool, Error> {
        visible(self.watch()?.check().await)
    }

    /// A client for repeated checks.
    pub fn watch(&self) -> Result<TopicWatch, Error> {
        Ok(TopicWatch {
            probe: Client::new(&self.config)?,
            topics: self.clone(),
        })
    }

    /// Creates the missing topics with the main topic's replication factor, and returns whether
    /// there were any.
    pub async fn create(&self, settings: &SnapshotSettings) -> Result<bool, Error> {
        let admin = SideTopicAdmin::new(&self.config)?;
        let (mut has_created, mut missing) = (false, Vec::new());
        for (name, mut spec) in [
            (&self.snapshot, TopicSpec::for_snapshot(settings, -1)),
            (&self.control, TopicSpec::for_control(settings, -1)),
        ] {
            if visible(admin.replicas(name).await)? {
                continue;
            }
            let replicas = admin.replicas(&self.main).await.unwrap_or_default();
            spec.replicas = replicas.into_iter().min().map_or(-1, |count| count as i32);
            let created = spec.create(&admin, name).await;
            has_created |= created.map_err(|refusal| {
                with_reason(classify(&KafkaError::AdminOp(refusal.code), name), &refusal)
            })?;
            missing.push(name);
        }
        for name in missing {
            until_propagated(&admin, name, true).await?;
        }
        Ok(has_created)
    }

    /// Deletes the topics that exist and are visible, and returns whether there were any.
    pub async fn delete(&self) -> Result<bool, Error> {
        let admin = SideTopicAdmin::new(&self.config)?;
        let mut has_deleted = false;
        for name in [self.control(), self.snapshot()] {
            if !visible(admin.replicas(name).await)? {
                continue;
            }
            let deleted = delete_if_present(&admin, name).await;
            has_deleted |= deleted.map_err(|error| classify(&error, name))?;
            until_propagated(&admin, name, false).await?;
        }
        Ok(has_deleted)
    }

    /// Deletes the snapshot topic's records before `offsets`, which are indexed by partition.
    pub async fn delete_chunks(&self, offsets: &[i64]) -> Result<(), Error> {
        let offsets: Vec<_> = offsets.iter().copied().map(Offset::Offset).collect();
        delete_records(
            &SideTopicAdmin::new(&self.config)?,
            &self.snapshot,
            &offsets,
        )
        .await
    }

    /// Whether the ACLs let [`Self::empty_main_topic`] succeed. To find out, it deletes the records
    /// before the first one.
    pub async fn may_empty_main_topic(&self) -> Result<bool, Error> {
        let held = Writer::for_control(self)?.offsets_of(&self.main).await?;
        if held.iter().all(|range| range.is_empty()) {
            return Ok(true);
        }
        let starts = Vec::from_iter(held.iter().map(|range| Offset::Offset(range.start)));
        let admin = SideTopicAdmin::new(&self.config)?;
        match delete_records(&admin, &self.main, &starts).await {
            Err(error) if error.stop.kind == StopKind::KafkaAuthorization => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// Deletes all records of the main topic, for a new incarnation. Its settings remain.
    pub async fn empty_main_topic(&self) -> Result<(), Error> {
        let held = Writer::for_control(self)?.offsets_of(&self.main).await?;
        if held.iter().all(|range| range.is_empty()) {
            return Ok(());
        }
        let (admin, ends) = (
            SideTopicAdmin::new(&self.config)?,
            vec![Offset::End; held.len()],
        );
        delete_records(&admin, &self.main, &ends)
            .await
            .map_err(|mut error| {
                if !error.is_temporary {
                    let hint = "Grant the Kafka user DELETE on the topic, or have it recreated.";
                    error.stop.hint = Some(hint.to_owned());
                }
                error
            })
    }
}

/// Adds the broker's reason to the error for a side topic that was not created.
pub(super) fn with_reason(mut error: Error, refusal: &TopicRefusal) -> Error {
    error.stop.detail = Some(format!("Kafka reported: {}", refusal.reason));
    let hint = match error.stop.kind {
        StopKind::Usage => {
            "Ask the Kafka administrator to create the topic. Its settings are in \
             \"walbraid help formats topics\". For the topics of table copies, you can also lower \
             \"snapshot.retention_ms\" or \"snapshot.partitions\"."
        }
        StopKind::KafkaAuthorization => {
            "Grant the Kafka user CREATE on the topic, or ask the Kafka administrator for the \
             topics and ACLs that \"walbraid init --print-kafka\" lists."
        }
        _ => return error,
    };
    error.stop.hint = Some(hint.to_owned());
    error
}

async fn delete_records(
    admin: &SideTopicAdmin,
    topic: &str,
    before: &[Offset],
) -> Result<(), Error> {
    let failed = |error| classify(&error, topic);
    let list = partition_list(topic, before).map_err(failed)?;
    let options = AdminOptions::new().operation_timeout(Some(REQUEST_TIMEOUT));
    let results = admin
        .delete_records(&list, &options)
        .await
        .map_err(failed)?;
    results
        .elements()
        .iter()
        .try_for_each(|one| one.error())
        .map_err(failed)
}

/// Checks for the side topics over one connection.
pub struct TopicWatch {
    probe: Client<Probe>,
    topics: SideTopics,
}

impl TopicWatch {
    /// Succeeds if both topics exist.
    pub async fn check(&self) -> Result<(), Error> {
        // Events accumulate in a client that is never polled.
        while self.probe.poll(Duration::ZERO).is_some() {}
        self.probe.replicas(&self.topics.control).await?;
        self.probe.replicas(&self.topics.snapshot).await.map(drop)
    }
}

/// Returns false if the topic does not exist.
pub(super) async fn delete_if_present(admin: &SideTopicAdmin, name: &str) -> KafkaResult<bool> {
    match topic::delete(admin, name, REQUEST_TIMEOUT).await? {
        TopicResponse::Done(()) => Ok(true),
        TopicResponse::Missing(_) => Ok(false),
        TopicResponse::Refused(code) => Err(KafkaError::AdminOp(code)),
    }
}

/// `Usage` is an invalid name: the main topic's name can be too long for a suffix.
pub(super) fn visible<T>(response: Result<T, Error>) -> Result<bool, Error> {
    use StopKind::{TopicMissing, Usage};
    match response {
        Ok(_) => Ok(true),
        Err(error) if error.stop.code == Some(ErrorCode::Forbidden) => Ok(false),
        Err(error) => match error.stop.kind {
            TopicMissing | Usage => Ok(false),
            _ => Err(error),
        },
    }
}

/// Repeats failed requests too, and returns the error of the last one.
pub(super) async fn until_propagated(
    admin: &SideTopicAdmin,
    name: &str,
    exists: bool,
) -> Result<(), Error> {
    let response = topic::await_propagation(
        PROPAGATION_POLL,
        move || async move { visible(admin.replicas(name).await) },
        |response| matches!(response, Ok(found) if *found == exists),
    );
    response.await.map(drop)
}

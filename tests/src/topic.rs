//! What a test asks Kafka itself: a topic's records and settings, a group's offsets.

use std::time::{Duration, Instant};

use crate::wait::{PATIENCE, until};
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier,
    TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};
use rdkafka::message::{Headers, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

const REQUEST: Duration = Duration::from_secs(10);

/// The uncompressed size of a record's key, value and headers.
pub fn count_bytes(record: &OwnedMessage) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers().into_iter().flat_map(Headers::iter);
    let headers: usize = headers.map(|one| one.key.len() + length(one.value)).sum();
    length(record.key()) + length(record.payload()) + headers
}

/// One topic on one Kafka.
#[derive(Clone, Debug)]
pub struct Topic {
    /// `bootstrap.servers`.
    pub kafka: String,
    /// Its name.
    pub name: String,
}

impl Topic {
    fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.kafka);
        // A new client waits for half of this before its first request.
        config.set("reconnect.backoff.ms", "20");
        config
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.client().create().unwrap()
    }

    /// Makes it.
    pub async fn create(&self, partitions: i32) {
        self.create_with(partitions, Vec::new()).await;
    }

    /// Creates a topic that Kafka compacts as soon as it can.
    pub async fn create_compacted(&self, partitions: i32) {
        let settings = vec![
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        self.create_with(partitions, settings).await;
    }

    async fn create_with(&self, partitions: i32, settings: Vec<(&str, &str)>) {
        let mut topic = NewTopic::new(&self.name, partitions, TopicReplication::Fixed(1));
        topic.config = settings;
        let made = self
            .admin()
            .create_topics([&topic], &AdminOptions::new())
            .await
            .unwrap();
        made.into_iter().for_each(|each| drop(each.unwrap()));
    }

    /// Gives it more partitions, `partitions` in all.
    pub async fn grow(&self, partitions: usize) {
        let more = NewPartitions::new(&self.name, partitions);
        let done = self
            .admin()
            .create_partitions([&more], &AdminOptions::new())
            .await
            .unwrap();
        done.into_iter().for_each(|each| drop(each.unwrap()));
    }

    /// Removes it, if it is there.
    pub async fn delete(&self) {
        let (admin, options) = (self.admin(), AdminOptions::new());
        if admin.delete_topics(&[&self.name], &options).await.is_err() {
            return;
        }
        // The broker lists the topic for a moment after the controller has deleted it.
        until("the topic is gone", PATIENCE, async || {
            (!self.exists().await).then_some(())
        })
        .await;
    }

    /// Deletes it together with its side topics, and the topics exported under its stream's name.
    /// The broker's work grows with every partition that is left behind.
    pub async fn delete_with_side_topics(&self) {
        let export_prefix = self.name.trim_start_matches("walbraid.");
        let admin = self.admin();
        let Ok(metadata) = admin.inner().fetch_metadata(None, REQUEST) else {
            return;
        };
        let is_own = |name: &&str| {
            [self.name.as_str(), export_prefix].iter().any(|prefix| {
                let rest = name.strip_prefix(*prefix);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            })
        };
        let names = metadata.topics().iter().map(|topic| topic.name());
        let names = Vec::from_iter(names.filter(is_own));
        if !names.is_empty() {
            drop(admin.delete_topics(&names, &AdminOptions::new()).await);
        }
    }

    /// Changes one of its settings.
    pub async fn configure(&self, key: &str, value: &str) {
        let (admin, options) = (self.admin(), AdminOptions::new());
        let resource = ResourceSpecifier::Topic(&self.name);
        let change = AlterConfig::new(resource).set(key, value);
        let done = admin.alter_configs([&change], &options).await.unwrap();
        done.into_iter().for_each(|each| drop(each.unwrap()));
        // The broker reports the former value for a moment after the controller has changed it.
        until("the broker has the setting", PATIENCE, async || {
            let mut found = admin.describe_configs([&resource], &options).await.unwrap();
            let settings = found.remove(0).unwrap();
            (settings.get(key)?.value.as_deref() == Some(value)).then_some(())
        })
        .await;
    }

    /// Whether it is there.
    pub async fn exists(&self) -> bool {
        let topic = self.clone();
        tokio::task::spawn_blocking(move || {
            let consumer: BaseConsumer = topic.client().create().unwrap();
            let metadata = consumer.fetch_metadata(None, REQUEST).unwrap();
            metadata
                .topics()
                .iter()
                .any(|each| each.name() == topic.name)
        })
        .await
        .unwrap()
    }

    /// The number of records that were ever written to its first `partitions` partitions.
    pub async fn written(&self, partitions: i32) -> i64 {
        self.list_end_offsets(partitions).await.iter().sum()
    }

    /// The offset behind the last record, committed or not, of its first `partitions` partitions.
    pub async fn list_end_offsets(&self, partitions: i32) -> Vec<i64> {
        let topic = self.clone();
        let list = move || {
            let mut client = topic.client();
            client.set("isolation.level", "read_uncommitted");
            let consumer: BaseConsumer = client.create().unwrap();
            let end = |partition| topic.end(&consumer, partition);
            (0..partitions).map(end).collect()
        };
        tokio::task::spawn_blocking(list).await.unwrap()
    }

    /// The records of its first partitions, each from its offset in `offsets` on.
    pub async fn list_records_from(&self, offsets: &[i64]) -> Vec<OwnedMessage> {
        let (topic, offsets) = (self.clone(), offsets.to_vec());
        let list = move || {
            let partitions = (0..).zip(offsets);
            Vec::from_iter(partitions.flat_map(|(partition, first)| topic.read(partition, first)))
        };
        tokio::task::spawn_blocking(list).await.unwrap()
    }

    /// Every record of its first partition, from the beginning to the end at the time of the call.
    pub async fn records(&self) -> Vec<OwnedMessage> {
        let topic = self.clone();
        tokio::task::spawn_blocking(move || topic.read(0, 0))
            .await
            .unwrap()
    }

    /// The records of a partition from the offset `first` on, or with 0 from its beginning.
    fn read(&self, partition: i32, first: i64) -> Vec<OwnedMessage> {
        let mut config = self.client();
        // The group is a word the client insists on; nothing is committed.
        config
            .set("group.id", format!("{}-read", self.name))
            .set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create().unwrap();
        let end = self.end(&consumer, partition);
        let start = match first {
            0 => Offset::Beginning,
            _ => Offset::Offset(first),
        };
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.name, partition, start)
            .unwrap();
        consumer.assign(&list).unwrap();
        let mut records = Vec::new();
        while records
            .last()
            .map_or(end > first, |last: &OwnedMessage| last.offset() + 1 < end)
        {
            let polled = consumer
                .poll(REQUEST)
                .expect("the log is not read to its end");
            match polled {
                Ok(record) => records.push(record.detach()),
                // On a busy machine; the client connects again by itself.
                Err(error) => match error.rdkafka_error_code() {
                    Some(AllBrokersDown | BrokerTransportFailure) => {}
                    _ => panic!("{error}"),
                },
            }
        }
        records
    }

    /// The offset behind the last record. A broker that has just come back may not lead yet.
    fn end(&self, consumer: &BaseConsumer, partition: i32) -> i64 {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match consumer.fetch_watermarks(&self.name, partition, REQUEST) {
                Ok((_, end)) => return end,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            // Nothing is assigned: this only lets the client work.
            drop(consumer.poll(Duration::from_millis(50)));
        }
    }

    /// Waits until at least `records` are there, and gives the offset behind the last one.
    pub async fn end_after(&self, records: usize) -> i64 {
        until("the log grows", PATIENCE, async || {
            let all = self.records().await;
            all.last()
                .filter(|_| all.len() >= records)
                .map(|last| last.offset() + 1)
        })
        .await
    }

    /// Leaves what a killed exporter does.
    pub async fn write_aborted_record(&self) {
        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", &self.kafka)
            .set("transactional.id", &self.name)
            .create()
            .unwrap();
        producer.init_transactions(PATIENCE).unwrap();
        producer.begin_transaction().unwrap();
        let record = FutureRecord::to(&self.name).key("k").payload("0");
        producer.send(record, PATIENCE).await.unwrap();
        producer.abort_transaction(PATIENCE).unwrap();
    }

    /// Deletes every record before `offset`, as retention does.
    pub async fn delete_before(&self, offset: i64) {
        self.delete_records(0, Offset::Offset(offset)).await;
    }

    /// Like [`Self::delete_before`], with an offset for each of its first partitions.
    pub async fn delete_before_each(&self, offsets: &[i64]) {
        for (partition, offset) in (0..).zip(offsets) {
            self.delete_records(partition, Offset::Offset(*offset))
                .await;
        }
    }

    /// Removes all records of a partition.
    pub async fn empty(&self, partition: i32) {
        self.delete_records(partition, Offset::End).await;
    }

    async fn delete_records(&self, partition: i32, before: Offset) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.name, partition, before)
            .unwrap();
        self.admin()
            .delete_records(&list, &AdminOptions::new())
            .await
            .unwrap();
    }

    /// Becomes a static member of a group, in the place of another of that name, and is given the
    /// first partition. What it does then is nothing.
    pub async fn join(&self, group: &str, instance: &str) -> BaseConsumer {
        let mut config = self.client();
        config
            .set("group.id", group)
            .set("group.instance.id", instance)
            .set("partition.assignment.strategy", "cooperative-sticky")
            .set("enable.auto.commit", "false");
        let topic = self.name.clone();
        tokio::task::spawn_blocking(move || {
            let member: BaseConsumer = config.create().unwrap();
            member.subscribe(&[&topic]).unwrap();
            let deadline = Instant::now() + PATIENCE;
            while member.assignment().unwrap().count() == 0 {
                assert!(
                    Instant::now() < deadline,
                    "the group does not take a member"
                );
                drop(member.poll(Duration::from_millis(50)));
            }
            member
        })
        .await
        .unwrap()
    }

    /// Deletes a group once it is empty, as Kafka does when its offsets expire.
    pub async fn delete_group(&self, group: &str) {
        let admin = self.admin();
        until("the group is deleted", PATIENCE, async || {
            let deleted = admin.delete_groups(&[group], &AdminOptions::new()).await;
            deleted.ok()?.pop()?.ok()
        })
        .await;
    }

    /// How many members a group has, those that stand by included.
    pub async fn members(&self, group: &str) -> usize {
        let (topic, group) = (self.clone(), group.to_owned());
        tokio::task::spawn_blocking(move || {
            let consumer: BaseConsumer = topic.client().create().unwrap();
            let list = consumer.fetch_group_list(Some(&group), REQUEST).unwrap();
            list.groups().iter().map(|each| each.members().len()).sum()
        })
        .await
        .unwrap()
    }

    /// The offset that a group has committed on the first partition.
    pub async fn committed(&self, group: &str) -> Option<i64> {
        let (topic, group) = (self.clone(), group.to_owned());
        tokio::task::spawn_blocking(move || {
            let consumer: BaseConsumer = topic.client().set("group.id", group).create().unwrap();
            let mut list = TopicPartitionList::new();
            list.add_partition(&topic.name, 0);
            let committed = consumer.committed_offsets(list, REQUEST).unwrap();
            committed
                .elements()
                .first()
                .and_then(|each| each.offset().to_raw())
                .filter(|at| *at >= 0)
        })
        .await
        .unwrap()
    }
}

//! A stream with several lanes, and a reader that checks their chains and their common order.

use std::time::Duration;

use bytes::Bytes;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use walbraid_producer::log::topic;
use walbraid_schemas::avro::frame;
use walbraid_schemas::chain::{Position, Reader, Start, Verdict};
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::{Body, Envelope, Lsn, Part, envelope};
use walbraid_tests::bed::Bed;
use walbraid_tests::wait::{PATIENCE, until};

use crate::place::{self, Place, Running, wal};

pub(super) struct Stream {
    pub(super) place: Place,
}

/// The last part of an accepted link. A version 1 record has the default `info`.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) end_lsn: Lsn,
    pub(super) part: Part,
    pub(super) info: LaneInfo,
}

impl Stream {
    pub(super) async fn new(lanes: i32, tables: &str) -> Self {
        Self::with_two_phase(lanes, tables, false).await
    }

    pub(super) async fn with_two_phase(lanes: i32, tables: &str, two_phase: bool) -> Self {
        let bed = Bed::new().await;
        bed.publisher().await.run(tables).await;
        let mut config = place::config(&bed);
        config.kafka.partitions = lanes;
        config.publisher.two_phase = two_phase;
        config.limits.record_bytes_max = Some(16_384);
        config.routing.key = "tenant".into();
        let start = place::set_up(&config).await;
        let place = Place { bed, config, start };
        Self { place }
    }

    /// Starts a producer and waits until it writes the configured number of lanes.
    pub(super) async fn run(&self) -> Running {
        let producer = Running::start(self.place.config.clone());
        self.until_grown(&producer).await;
        producer
    }

    pub(super) async fn until_grown(&self, producer: &Running) {
        let lanes = u64::from(self.place.config.kafka.partitions.unsigned_abs());
        until("all lanes are claimed", PATIENCE, async || {
            (producer.metric("lanes") >= lanes).then_some(())
        })
        .await;
    }

    /// Every record, by partition.
    pub(super) async fn records(&self) -> Vec<Vec<OwnedMessage>> {
        let (mut client, name) = (self.client(), self.place.bed.topic.name.clone());
        client
            .set("group.id", &name)
            .set("enable.auto.commit", "false");
        client
            .set("enable.partition.eof", "true")
            .set("fetch.wait.max.ms", "10");
        let lanes = self.place.config.kafka.partitions;
        let read = move || {
            let consumer: BaseConsumer = client.create().unwrap();
            let mut list = TopicPartitionList::new();
            list.add_partition_range(&name, 0, lanes - 1);
            list.set_all_offsets(Offset::Beginning).unwrap();
            consumer.assign(&list).unwrap();
            let mut records = vec![Vec::new(); lanes as usize];
            let mut open: Vec<_> = (0..lanes).collect();
            while !open.is_empty() {
                match consumer.poll(PATIENCE).expect("the topic is read") {
                    Ok(record) => records[record.partition() as usize].push(record.detach()),
                    Err(KafkaError::PartitionEOF(lane)) => open.retain(|other| *other != lane),
                    Err(_) => {}
                }
            }
            records
        };
        tokio::task::spawn_blocking(read).await.unwrap()
    }

    /// Replaces the topic's records. Headers are dropped, as some mirrors do.
    pub(super) async fn rewrite(&self, records: &[Vec<OwnedMessage>]) {
        let kafka = &self.place.config.kafka;
        topic::drop(kafka).await.unwrap();
        topic::create(kafka, &self.place.config.limits)
            .await
            .unwrap();
        self.append(&records.concat()).await;
    }

    pub(super) async fn append(&self, records: &[OwnedMessage]) {
        let producer: FutureProducer = self.client().set("linger.ms", "0").create().unwrap();
        for record in records {
            let copy = FutureRecord::to(record.topic()).partition(record.partition());
            let copy = copy
                .key(record.key().unwrap())
                .payload(record.payload().unwrap());
            producer.send(copy, Duration::ZERO).await.unwrap();
        }
    }

    fn client(&self) -> ClientConfig {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", &self.place.bed.topic.kafka);
        client
    }

    /// Waits until the slot has caught up, and returns the links of all lanes in commit order.
    pub(super) async fn links(&self) -> Vec<Link> {
        let lsn = wal(&self.place.publisher().await).await;
        self.place.confirms(lsn).await;
        let (mut starts, mut links) = (vec![self.place.start], Vec::new());
        for (lane, records) in self.records().await.iter().enumerate() {
            let mut reader = Reader::new(starts[lane], Start::LogStart);
            for record in records {
                assert!(record.payload().unwrap().len() <= 16_384);
                let (envelope, info) = decode(record);
                let verdict = reader.offer(record.offset(), &envelope).verdict;
                assert!(
                    !matches!(verdict, Verdict::Stop(_) | Verdict::SeekBack),
                    "{verdict:?}"
                );
                assert_eq!(info.lane as usize, lane);
                if matches!(verdict, Verdict::Link(_) | Verdict::Quiet(_)) {
                    let added = Position::start(envelope.incarnation, info.layout.since_lsn);
                    starts.resize(starts.len().max(info.layout.lanes as usize), added);
                }
                if let (Verdict::Link(_), Body::Part(part)) = (verdict, envelope.body) {
                    let end_lsn = envelope.end_lsn;
                    links.push(Link {
                        end_lsn,
                        part,
                        info,
                    });
                }
            }
            assert!(
                reader.quiet_until() >= lsn,
                "lane {lane} is behind the slot"
            );
        }
        links.sort_by_key(|link| link.end_lsn);
        for pair in links
            .windows(2)
            .filter(|pair| pair[1].info.layout.lanes > 0)
        {
            let between = pair[0].end_lsn..=pair[1].part.commit_lsn;
            assert!(between.contains(&pair[1].info.wal_previous_lsn), "{pair:?}");
        }
        links
    }

    /// Checks that the lanes hold exactly these transactions.
    pub(super) async fn holds(&self, xids: &[u32]) -> Vec<Link> {
        let links = self.links().await;
        let found: Vec<_> = links.iter().map(|link| link.part.xid).collect();
        assert_eq!(found, xids);
        links
    }
}

pub(super) fn decode(record: &OwnedMessage) -> (Envelope, LaneInfo) {
    let (_, datum) = frame::split(record.payload().unwrap()).unwrap();
    let (envelope, info) = envelope::decode_with_lanes(&Bytes::copy_from_slice(datum)).unwrap();
    (envelope, info.unwrap_or_default())
}

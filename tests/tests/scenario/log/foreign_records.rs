//! Another program's records, whatever their keys, values and headers, make no reader panic.

use rdkafka::message::{Header, Headers, OwnedHeaders, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, bindings};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::PATIENCE;

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY)";
const SKIPPING: &str = "foreign records";

type NullableBytes<'a> = Option<&'a [u8]>;

const HEADERS: [(&[u8], NullableBytes); 6] = [
    (b"caf\xe9", Some(b"1")),
    (b"\xff", None),
    (b"", Some(b"")),
    (b"a\0\xff", Some(b"\xff")),
    (b"null", None),
    (b"walbraid.inventory", None),
];
const KEYS: [NullableBytes; 4] = [None, Some(b""), Some(b"other"), Some(b"\xff/\xfe")];
const VALUES: [NullableBytes; 4] = [None, Some(b""), Some(b"hello"), Some(&[0xff; 500])];

/// All of [`HEADERS`]. rdkafka's `insert` takes only names that are UTF-8.
#[allow(unsafe_code)]
fn build_foreign_headers() -> OwnedHeaders {
    let headers = OwnedHeaders::new();
    for (name, value) in HEADERS {
        // SAFETY: a `BorrowedHeaders` has the address of the native list, which nothing else uses.
        // The call copies both slices, and the lengths are theirs.
        unsafe {
            bindings::rd_kafka_header_add(
                std::ptr::from_ref(headers.as_borrowed()).cast_mut().cast(),
                name.as_ptr().cast(),
                name.len().cast_signed(),
                value.map_or(std::ptr::null(), <[u8]>::as_ptr).cast(),
                value.map_or(0, <[u8]>::len).cast_signed(),
            );
        }
    }
    assert_eq!(headers.count(), HEADERS.len());
    headers
}

/// Another program that writes to the topics of a bed.
struct ForeignWriter(FutureProducer);

impl ForeignWriter {
    fn new(bed: &Bed) -> Self {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &bed.topic.kafka)
            .set("linger.ms", "0");
        Self(config.create().unwrap())
    }

    async fn write(
        &self,
        (topic, partition): (&str, i32),
        (key, value): (NullableBytes<'_>, NullableBytes<'_>),
        headers: OwnedHeaders,
    ) {
        let mut record = FutureRecord::<[u8], [u8]>::to(topic).partition(partition);
        (record.key, record.payload, record.headers) = (key, value, Some(headers));
        self.0.send(record, PATIENCE).await.unwrap();
    }

    /// Writes each of [`VALUES`] under each key.
    async fn write_all(&self, place: (&str, i32), keys: &[NullableBytes<'_>]) {
        for key in keys {
            for value in VALUES {
                let headers = build_foreign_headers();
                self.write(place, (*key, value), headers).await;
            }
        }
    }

    /// Repeats a record with further headers before its own, as a mirror or an interceptor may.
    async fn repeat(&self, record: &OwnedMessage) {
        let own = record.headers().into_iter().flat_map(Headers::iter);
        let insert = |all: OwnedHeaders, one: Header<&[u8]>| all.insert(one);
        let headers = own.fold(build_foreign_headers(), insert);
        let place = (record.topic(), record.partition());
        self.write(place, (record.key(), record.payload()), headers)
            .await;
    }
}

fn configure(bed: &Bed, lanes: i32) -> Config {
    let mut config = bed.config();
    config
        .set("kafka", "partitions", lanes)
        .text("snapshot", "mode", "initial")
        .text("export", "topic_prefix", &bed.name)
        .text("export", "format", "json");
    config
}

fn find_topic(bed: &Bed, name: String) -> Topic {
    Topic {
        kafka: bed.topic.kafka.clone(),
        name,
    }
}

fn start_processes(pipeline: &Pipeline) -> [Process; 3] {
    let start = |command| Process::start(&pipeline.config, &[command]);
    let mut processes = ["produce", "consume", "export"].map(start);
    processes[1].expect_in_log(SKIPPING);
    processes
}

async fn stop_processes(bed: &Bed, processes: [Process; 3]) {
    for process in processes {
        process.terminate().await;
    }
    bed.publisher().await.until_free(&bed.name).await;
}

async fn replicate_row(bed: &Bed, pipeline: &Pipeline) {
    bed.run_on_publisher("INSERT INTO t DEFAULT VALUES").await;
    pipeline.catch_up_equal(bed).await;
}

/// Runs a command that must succeed, also in its background threads. Returns its output.
async fn run_command(pipeline: &Pipeline, arguments: &[&str]) -> String {
    let outcome = pipeline.succeed(arguments).await;
    assert!(!outcome.stderr.contains("panicked"), "{}", outcome.stderr);
    outcome.stdout
}

async fn count_events(bed: &Bed) -> usize {
    let reader = CommittedReader::open(&find_topic(bed, format!("{}.public.t", bed.name)));
    let count = |count: &mut usize, _| {
        *count += 1;
        true
    };
    reader.read(0, count).await
}

async fn check_every_reader(lanes: i32) {
    let bed = Bed::bare_with(TABLE).await;
    let pipeline = bed.set_up(&configure(&bed, lanes)).await;
    let processes = start_processes(&pipeline);
    pipeline.catch_up().await;
    replicate_row(&bed, &pipeline).await;

    let (writer, main) = (ForeignWriter::new(&bed), &bed.topic.name);
    let side_topics = [
        "control",
        "snapshot",
        "subscribers",
        &format!("export.{}", bed.name),
    ]
    .map(|suffix| find_topic(&bed, format!("{main}.{suffix}")));
    let [control, _, subscribers, state] = &side_topics;
    if !subscribers.exists().await {
        subscribers.create(1).await;
    }
    let stream_key = bed.topic.records().await[0].key().unwrap().to_vec();
    let control_key = control.records().await[0].key().unwrap().to_vec();
    let write_everywhere = async || {
        let records = bed.topic.records().await;
        let newest = records.iter().rfind(|one| one.key() == Some(&stream_key));
        writer.repeat(newest.unwrap()).await;
        for lane in 0..lanes {
            writer.write_all((main, lane), &KEYS).await;
        }
        for topic in &side_topics {
            // Kafka refuses a null key in a compacted topic.
            let is_compacted = [&subscribers.name, &state.name].contains(&&topic.name);
            let keys = &KEYS[usize::from(is_compacted)..];
            writer.write_all((&topic.name, 0), keys).await;
            let stream_keys = [Some(&*stream_key), Some(&*control_key)];
            writer.write_all((&topic.name, 0), &stream_keys).await;
        }
    };
    write_everywhere().await;
    replicate_row(&bed, &pipeline).await;
    stop_processes(&bed, processes).await;

    // Now the foreign records are the last ones of each topic.
    write_everywhere().await;
    for command in ["status", "check", "setup"] {
        run_command(&pipeline, &[command]).await;
    }
    let printed = run_command(&pipeline, &["tail", "--json", "--lsn", "0/1"]).await;
    assert_eq!(printed.lines().count(), 2, "{printed}");
    let processes = start_processes(&pipeline);
    replicate_row(&bed, &pipeline).await;
    assert_eq!(count_events(&bed).await, 3);

    // The copy's chunks follow foreign records in the snapshot topic.
    bed.run_on_subscriber("DELETE FROM t").await;
    run_command(&pipeline, &["resync", "public.t", "--yes"]).await;
    replicate_row(&bed, &pipeline).await;
    stop_processes(&bed, processes).await;
    write_everywhere().await;
    run_command(&pipeline, &["teardown", "--yes"]).await;
    assert!(!bed.topic.exists().await);
}

#[tokio::test]
async fn an_undecodable_record_with_the_streams_key_is_an_error_and_no_panic() {
    let bed = Bed::bare_with(TABLE).await;
    let mut pipeline = bed.pipeline().await;
    replicate_row(&bed, &pipeline).await;
    let records = bed.topic.records().await;
    let (writer, place) = (ForeignWriter::new(&bed), (&*bed.topic.name, 0));
    writer.write_all(place, &KEYS).await;
    let printed = run_command(&pipeline, &["tail", "--json"]).await;
    assert_eq!(printed.lines().count(), 1, "{printed}");

    writer.write_all(place, &[records[0].key()]).await;
    let consumer = pipeline.consumer().expect_in_log(SKIPPING);
    for message in [consumer.stops(33).await, pipeline.fail(33, &["tail"]).await] {
        assert!(message.contains("cannot be decoded"), "{message}");
    }
    // The producer needs only its own records.
    pipeline.restart_producer().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t DEFAULT VALUES").await;
    bed.until_confirmed(&publisher.value("SELECT pg_current_wal_flush_lsn()").await)
        .await;
    pipeline.terminate_producer().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn every_reader_of_one_lane_skips_foreign_records() {
        check_every_reader(1).await;
    }

    #[tokio::test]
    async fn every_reader_of_several_lanes_skips_foreign_records() {
        check_every_reader(3).await;
    }
}

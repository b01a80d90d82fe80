//! A place of its own for one test: a database on each side, a topic, a slot, a stream.
//!
//! Names are random, so that tests run side by side on one stack. Whatever happens, the place is
//! cleared away when the test is over.

use std::path::PathBuf;

use rand::random;
use serde_json::Value;
use tempfile::TempDir;

use crate::config::Config;
use crate::log::event;
use crate::oracle;
use crate::process::{Outcome, Process, run};
use crate::session::{Session, with_database, with_port};
use crate::stack::Stack;
use crate::topic::Topic;
use crate::trouble::{SLOT_IN_USE, TOLERANCE, Tolerance};
use crate::wait::{PATIENCE, until};
use crate::witness::Witness;

/// The publication of every bed.
pub const PUBLICATION: &str = "everything";

/// The exit code for a table of the subscriber that does not fit.
const SUBSCRIBER_SHAPE: i32 = 26;

/// One test's place.
pub struct Bed {
    /// The servers it is on.
    pub stack: Stack,
    /// The name of its databases, stream and slot.
    pub name: String,
    /// Its database on the publisher.
    pub publisher_url: String,
    /// Its database on the subscriber.
    pub subscriber_url: String,
    /// Its topic.
    pub topic: Topic,
    /// Has the features that the test turns off, and no other key.
    features: Config,
    is_watched: bool,
    folder: TempDir,
}

impl Bed {
    /// A place on the shared stack.
    pub async fn new() -> Self {
        Self::on(Stack::shared().await).await
    }

    /// A place on `stack`, with a publication of all tables.
    pub async fn on(stack: Stack) -> Self {
        let bed = Self::on_publisher(stack).await;
        create_database(&bed.stack.addresses.subscriber_url, &bed.name).await;
        bed
    }

    /// The same without a database on the subscriber, which need not run.
    pub(crate) async fn on_publisher(stack: Stack) -> Self {
        let name = format!("test_{:012x}", random::<u64>() & 0xffff_ffff_ffff);
        let addresses = &stack.addresses;
        create_database(&addresses.publisher_url, &name).await;
        let publisher_url = with_database(&addresses.publisher_url, &name);
        let subscriber_url = with_database(&addresses.subscriber_url, &name);
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
        Session::open(&publisher_url).await.run(&publish).await;
        let topic = Topic {
            kafka: addresses.kafka.clone(),
            name: format!("walbraid.{name}"),
        };
        let folder = TempDir::new().unwrap();
        Self {
            stack,
            name,
            publisher_url,
            subscriber_url,
            topic,
            features: Config::default(),
            is_watched: false,
            folder,
        }
    }

    /// Another place on the same servers, with the same features turned off.
    pub async fn open_beside(&self) -> Self {
        let mut bed = Self::on(self.stack.between(&self.stack, &self.stack)).await;
        bed.features = self.features.clone();
        bed
    }

    /// Another stream from the same publisher database, into a copy of the subscriber's database.
    /// No session may be connected to the latter. The slot is dropped with `self`.
    pub async fn with_copied_subscriber(&self) -> Self {
        let name = format!("{}_{:08x}", self.name, random::<u32>());
        let server = &self.stack.addresses.subscriber_url;
        let create = format!(
            "CREATE DATABASE {name} TEMPLATE {} STRATEGY FILE_COPY",
            self.name
        );
        Session::open(server).await.run(&create).await;
        Self {
            stack: self.stack.between(&self.stack, &self.stack),
            publisher_url: self.publisher_url.clone(),
            subscriber_url: with_database(server, &name),
            topic: Topic {
                kafka: self.topic.kafka.clone(),
                name: format!("walbraid.{name}"),
            },
            name,
            features: self.features.clone(),
            is_watched: false,
            folder: TempDir::new().unwrap(),
        }
    }

    /// Turns off the features of these keys, such as `ddl.mode`, in each [`Self::config`].
    pub fn without(mut self, keys: &[&str]) -> Self {
        self.features = self.features.clone().without(keys);
        self
    }

    /// Turns off all features of [`BARE_STREAM`](crate::config::BARE_STREAM). For a test that
    /// changes the subscriber, migrates both servers or waits for an exit.
    pub fn bare(mut self) -> Self {
        self.features = self.features.clone().bare();
        self
    }

    /// The same, except for the features of the export.
    pub fn bare_stream(mut self) -> Self {
        self.features = self.features.clone().bare_stream();
        self
    }

    /// Makes this a fault test (`trouble`) whose pipelines have a witness (`witness`).
    pub fn watched(mut self) -> Self {
        TOLERANCE.set(Tolerance::OneKafkaTimeout);
        self.is_watched = true;
        self
    }

    /// Makes this a fault test without a witness, for this reason.
    pub fn unwatched(self, _why: &str) -> Self {
        TOLERANCE.set(Tolerance::OneKafkaTimeout);
        self
    }

    /// A new session on the publisher.
    pub async fn publisher(&self) -> Session {
        Session::open(&self.publisher_url).await
    }

    /// A new session on the subscriber.
    pub async fn subscriber(&self) -> Session {
        Session::open(&self.subscriber_url).await
    }

    /// Runs the same statements on both sides.
    pub async fn both(&self, sql: &str) {
        self.publisher().await.run(sql).await;
        self.subscriber().await.run(sql).await;
    }

    /// The smallest configuration for this place, with the number of workers that the run of the
    /// tests was told.
    pub fn config(&self) -> Config {
        let mut config = self.features.for_stream(&self.name);
        config
            .text("publisher", "url", &self.publisher_url)
            .text("publisher", "publication", PUBLICATION)
            .text("publisher", "slot", &self.name)
            .text("kafka", "bootstrap.servers", &self.topic.kafka)
            .text("kafka", "topic", &self.topic.name)
            .text("registry", "url", &self.stack.addresses.registry_url)
            .text("subscriber", "url", &self.subscriber_url)
            // Many tests share one disk: a Kafka that is slow is no trouble of theirs.
            .set("producer", "stall_warning_ms", 30_000)
            // A slot is made once the server's open transactions are over, other tests' too.
            .set("publisher", "slot_lock_timeout_ms", 100_000);
        // A false alarm is a warning, which fails a fault test.
        if TOLERANCE.get() == Tolerance::OneKafkaTimeout {
            config.set("consumer", "scrub_percent", 20);
        }
        if let Ok(workers) = std::env::var("WALBRAID_CONSUMER_WORKERS") {
            match workers.parse::<u32>() {
                Ok(number) => config.set("consumer", "workers", number),
                Err(_) => config.text("consumer", "workers", &workers),
            };
        }
        config
    }

    /// The option that makes a command look for the publisher where none listens.
    pub fn lose_publisher(&self) -> String {
        format!("--set=publisher.url={}", with_port(&self.publisher_url, 1))
    }

    /// Writes a configuration file under a name of its own.
    pub fn write(&self, config: &Config, name: &str) -> PathBuf {
        let path = self.folder.path().join(format!("{name}.toml"));
        config.write(&path);
        path
    }

    /// Waits until the slot is confirmed up to an LSN.
    pub async fn until_confirmed(&self, lsn: &str) {
        let publisher = self.publisher().await;
        let confirmed = format!(
            "SELECT confirmed_flush_lsn >= '{lsn}' FROM pg_replication_slots
             WHERE slot_name = '{}'",
            self.name
        );
        until("the slot is confirmed", PATIENCE, async || {
            publisher.holds(&confirmed).await.then_some(())
        })
        .await;
    }

    /// Fails the test unless both sides agree.
    pub async fn assert_equal(&self) {
        let found = oracle::differences(
            &self.publisher().await,
            &self.subscriber().await,
            PUBLICATION,
        )
        .await;
        assert!(found.is_empty(), "the sides differ:\n{}", found.join("\n"));
    }

    /// Sets up the pipeline with the smallest configuration and starts both processes.
    pub async fn pipeline(&self) -> Pipeline {
        self.pipeline_with(&self.config()).await
    }

    /// Sets up the pipeline and starts both processes. Unless the test sets `snapshot.mode` or
    /// turns it off, returns after the first copy, so that the test's changes come by the stream.
    pub async fn pipeline_with(&self, config: &Config) -> Pipeline {
        let mut pipeline = self.run_setup(config).await;
        if config.has_default_copy() {
            pipeline.start_and_copy(config).await;
            self.watch(&mut pipeline).await;
        } else {
            self.watch(&mut pipeline).await;
            pipeline.start_producer();
            pipeline.start_consumer();
        }
        pipeline
    }

    /// The same, but leaves no process running.
    pub async fn set_up(&self, config: &Config) -> Pipeline {
        let mut pipeline = self.run_setup(config).await;
        if config.has_default_copy() {
            pipeline.start_and_copy(config).await;
            pipeline.terminate().await;
            let slot = config.read_text("publisher", "slot");
            self.publisher().await.until_free(slot).await;
        }
        self.watch(&mut pipeline).await;
        pipeline
    }

    /// Sets up the pipeline, and leaves the first copy to the processes that the test starts.
    pub async fn run_setup(&self, config: &Config) -> Pipeline {
        if self.is_watched {
            Witness::prepare(&self.publisher().await, &self.subscriber().await).await;
        }
        let pipeline = self.not_set_up(config);
        let mut setup = pipeline.run(&["setup"]).await;
        // A test may begin with a table that does not fit, as if it had changed after the setup.
        if setup.code == SUBSCRIBER_SHAPE {
            setup = pipeline
                .run(&["setup", "--set=consumer.exclude_tables=*.*"])
                .await;
        }
        if setup.expect(0).stdout.contains("as unverified") {
            let subscriber = Session::open(config.read_text("subscriber", "url")).await;
            pipeline
                .accept_unverified(&subscriber, config.stream())
                .await;
        }
        pipeline
    }

    /// A pipeline whose stream is not set up.
    pub fn not_set_up(&self, config: &Config) -> Pipeline {
        Pipeline {
            config: self.write(config, "walbraid"),
            producer: None,
            consumer: None,
            witness: None,
        }
    }

    async fn watch(&self, pipeline: &mut Pipeline) {
        if self.is_watched {
            let witness = Witness::start(&self.publisher_url, &self.subscriber_url);
            pipeline.witness = Some(witness.await);
        }
    }
}

impl Drop for Bed {
    fn drop(&mut self) {
        let cleaning = clear(
            self.name.clone(),
            self.stack.addresses.publisher_url.clone(),
            self.stack.addresses.subscriber_url.clone(),
            self.topic.clone(),
        );
        // A runtime of its own: the test's is busy with this very drop.
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.unwrap().block_on(cleaning);
        };
        drop(std::thread::spawn(work).join());
    }
}

async fn create_database(server_url: &str, name: &str) {
    let create = format!("CREATE DATABASE {name} TEMPLATE template0");
    Session::open(server_url).await.run(&create).await;
}

/// Takes away what a test may have left; what cannot be reached is left.
async fn clear(name: String, publisher_url: String, subscriber_url: String, topic: Topic) {
    topic.delete_with_side_topics().await;
    for url in [with_database(&publisher_url, &name), publisher_url.clone()] {
        roll_back_prepared(&url, &name).await;
    }
    // A reverse or two-way stream has its slot on the subscriber, and its origins on the publisher.
    let statements = [
        format!(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = '{name}'"
        ),
        format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
             WHERE database = '{name}'"
        ),
        format!(
            "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin o, pg_database d
             WHERE d.datname = '{name}' AND o.roname LIKE format('walbraid\\_%s\\_%%', d.oid)"
        ),
        format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"),
    ];
    for url in [publisher_url, subscriber_url] {
        let Ok(server) = Session::try_open(&url).await else {
            continue;
        };
        for sql in &statements {
            drop(server.batch_execute(sql).await);
        }
    }
}

/// Prepared transactions of a test that failed would keep others from making slots.
async fn roll_back_prepared(url: &str, name: &str) {
    let Ok(session) = Session::try_open(url).await else {
        return;
    };
    let sql = format!(
        "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts
         WHERE database = current_database() AND (gid LIKE '{name} %' OR database = '{name}')"
    );
    for row in session.try_rows(&sql).await.unwrap_or_default() {
        for sql in row.into_iter().flatten() {
            drop(session.batch_execute(&sql).await);
        }
    }
}

/// Producer and consumer of a bed.
pub struct Pipeline {
    /// Its configuration file.
    pub config: PathBuf,
    /// The producer, where it runs.
    pub producer: Option<Process>,
    /// The consumer, where it runs.
    pub consumer: Option<Process>,
    witness: Option<Witness>,
}

impl Pipeline {
    /// Runs a command with the pipeline's configuration.
    pub async fn run(&self, arguments: &[&str]) -> Outcome {
        run(&self.config, arguments).await
    }

    /// Runs `mark-synced` for the tables whose rows were on the servers before the setup. It
    /// compares no rows, so the scrub will tolerate no difference.
    pub async fn accept_unverified(&self, subscriber: &Session, stream: &str) {
        let select = format!(
            "SELECT table_schema || '.' || table_name FROM walbraid.out_of_sync
             WHERE stream = '{stream}' AND cause = 'unverified'"
        );
        let tables = subscriber.rows(&select).await;
        let mut command = vec!["mark-synced", "--set=consumer.scrub_percent=0"];
        command.extend(tables.iter().flatten().flatten().map(String::as_str));
        self.run(&command).await.expect(0);
    }

    /// Starts both processes, and waits for the first copy. `wait` would also wait for an export.
    async fn start_and_copy(&mut self, config: &Config) {
        self.start_producer();
        self.start_consumer();
        let subscriber = Session::open(config.read_text("subscriber", "url")).await;
        let is_copied = format!(
            "SELECT count(*) = 0 FROM walbraid.table_sync WHERE stream = '{}' AND state <> 'ready'",
            config.stream()
        );
        until("the first copy is done", 3 * PATIENCE, async || {
            assert!(self.producer().is_running() && self.consumer().is_running());
            subscriber.holds(&is_copied).await.then_some(())
        })
        .await;
    }

    /// The first lane, as `status --json` shows it.
    pub async fn lane(&self) -> Value {
        let status = self.run(&["status", "--json"]).await.expect(0);
        let status: Value = serde_json::from_str(&status.stdout).unwrap();
        status["lanes"][0].clone()
    }

    /// Waits until `status` shows the lane in `state`, and gives the reason.
    pub async fn reason_of(&self, state: &str) -> String {
        until(&format!("the lane is {state}"), PATIENCE, async || {
            let lane = self.lane().await;
            let reason = lane["reason"].as_str().unwrap_or_default().to_owned();
            (lane["state"] == state).then_some(reason)
        })
        .await
    }

    /// Waits until the subscriber has all that the publisher has committed so far.
    pub async fn catch_up(&self) {
        let written = self.witness.as_ref().map(Witness::written);
        self.run(&["wait", "--timeout", "100"]).await.expect(0);
        if let (Some(witness), Some(written)) = (&self.witness, written) {
            witness.assert_arrived(written).await;
        }
    }

    /// The producer.
    pub fn producer(&mut self) -> &mut Process {
        self.producer.as_mut().expect("the producer runs")
    }

    /// The consumer.
    pub fn consumer(&mut self) -> &mut Process {
        self.consumer.as_mut().expect("the consumer runs")
    }

    /// Lets the scrub find the rows that the test damages next. It must have found none so far.
    pub fn expect_damage(&mut self) {
        let found = event("table_out_of_sync").with("the scrub found");
        assert_eq!(self.consumer().count_in_log(found.clone()), 0);
        self.consumer().expect_in_log(found);
    }

    /// Kills the producer and starts another, which may find the slot in use: the server process of
    /// the one before needs a moment to notice.
    pub async fn restart_producer(&mut self) {
        self.producer
            .take()
            .expect("the producer runs")
            .kill()
            .await;
        self.start_producer();
        self.producer().expect(&[SLOT_IN_USE]);
    }

    /// Kills the consumer and starts another.
    pub async fn restart_consumer(&mut self) {
        self.consumer
            .take()
            .expect("the consumer runs")
            .kill()
            .await;
        self.start_consumer();
    }

    /// Starts a producer.
    pub fn start_producer(&mut self) {
        self.producer = Some(Process::start(&self.config, &["produce"]));
    }

    /// Starts a consumer.
    pub fn start_consumer(&mut self) {
        self.consumer = Some(Process::start(&self.config, &["consume"]));
    }

    /// Waits until the processes have exited with 0, as they do after a cutover.
    pub async fn await_end(&mut self) {
        self.witness = None;
        for mut process in [self.producer.take(), self.consumer.take()]
            .into_iter()
            .flatten()
        {
            assert_eq!(process.expect_in_log("").end().await, 0);
        }
    }

    /// Stops what runs, cleanly; what the witness saw was a prefix each time.
    pub async fn terminate(&mut self) {
        self.witness = None;
        for process in [self.producer.take(), self.consumer.take()]
            .into_iter()
            .flatten()
        {
            process.terminate().await;
        }
    }
}

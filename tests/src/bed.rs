//! A place of its own for one test: a database on each side, a topic, a slot, a stream.
//!
//! Names are random, so that tests run side by side on one stack. Whatever happens, the place is
//! cleared away when the test is over.

mod pipeline;

use std::path::PathBuf;

use rand::random;
use tempfile::TempDir;

pub use self::pipeline::Pipeline;
use crate::config::Config;
use crate::oracle;
use crate::session::{Session, with_database, with_port};
use crate::stack::Stack;
use crate::topic::Topic;
use crate::trouble::{TOLERANCE, Tolerance};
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

    /// The same, after these statements have run on both sides.
    pub async fn with_tables(sql: &str) -> Self {
        let bed = Self::new().await;
        bed.both(sql).await;
        bed
    }

    /// The same, made [`bare`](Self::bare).
    pub async fn bare_with(sql: &str) -> Self {
        Self::with_tables(sql).await.bare()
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

    /// A new session on the publisher, and one on the subscriber.
    pub async fn sessions(&self) -> (Session, Session) {
        (self.publisher().await, self.subscriber().await)
    }

    /// Runs statements on the publisher, in a session that ends with them.
    pub async fn run_on_publisher(&self, sql: &str) {
        self.publisher().await.run(sql).await;
    }

    /// Runs statements on the subscriber, in a session that ends with them.
    pub async fn run_on_subscriber(&self, sql: &str) {
        self.subscriber().await.run(sql).await;
    }

    /// Runs the same statements on both sides.
    pub async fn both(&self, sql: &str) {
        self.run_on_publisher(sql).await;
        self.run_on_subscriber(sql).await;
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
        publisher.await_true(&confirmed).await;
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
            pipeline.start();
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

    /// The same, but then starts the producer.
    pub async fn produce_with(&self, config: &Config) -> Pipeline {
        let mut pipeline = self.set_up(config).await;
        pipeline.start_producer();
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

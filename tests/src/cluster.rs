//! A small publisher of one test, with its clones and standbys.
//!
//! `tests/stack/cluster.py` handles the files and processes. Each server has its port from the
//! start, so a configuration can name a clone that does not exist yet.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::bed::Bed;
use crate::service::Service;
use crate::session::{Session, with_database};
use crate::stack::Stack;

/// A way to make a physical copy of a running server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloneMethod {
    /// A streaming standby is promoted. It gets a new timeline.
    PromotedStandby,
    /// The result of `pg_basebackup` is started as it is. It keeps the timeline, and has no slots.
    BaseBackup,
    /// The files are copied while all processes are frozen. It keeps the timeline and the slots.
    DiskSnapshot,
}

impl CloneMethod {
    /// Every method.
    pub const ALL: [Self; 3] = [Self::PromotedStandby, Self::BaseBackup, Self::DiskSnapshot];
}

/// The settings that protect a standby's snapshots and slots from the primary's vacuum.
#[derive(Clone, Copy, Debug)]
pub struct StandbyOptions {
    /// It streams through a physical slot that has its name.
    pub has_slot: bool,
    /// `hot_standby_feedback` is on.
    pub has_feedback: bool,
}

impl StandbyOptions {
    /// A physical slot and feedback.
    pub const PROTECTED: Self = Self {
        has_slot: true,
        has_feedback: true,
    };

    /// PostgreSQL's defaults: neither of them.
    pub const PLAIN: Self = Self {
        has_slot: false,
        has_feedback: false,
    };
}

/// A bed whose publisher belongs to the test. Kafka and the registry are shared.
pub struct ClusterBed {
    /// It is dropped first, because the bed's cleanup could wait for a synchronous standby.
    service: Service,
    /// The service answers one command at a time.
    turn: Mutex<()>,
    /// Its publisher is the server `publisher`.
    pub bed: Bed,
}

impl ClusterBed {
    /// The bed's subscriber is the server `clone`, which does not exist yet.
    pub async fn for_clone(major: u32) -> Self {
        let (service, mut stack) = start_publisher(major, Stack::common().await).await;
        stack.addresses.subscriber_url = service.address("clone").to_owned();
        Self {
            service,
            turn: Mutex::default(),
            bed: Bed::on_publisher(stack).await,
        }
    }

    /// The bed's subscriber is the one of the shared stack.
    pub async fn with_subscriber(major: u32) -> Self {
        let (service, stack) = start_publisher(major, Stack::shared().await).await;
        Self {
            service,
            turn: Mutex::default(),
            bed: Bed::on(stack).await,
        }
    }

    /// See [`Bed::bare`].
    pub fn bare(mut self) -> Self {
        self.bed = self.bed.bare();
        self
    }

    /// One of `publisher`, `clone`, `standby`, `second` and `third`.
    pub fn server(&self, name: &'static str) -> ClusterServer<'_> {
        ClusterServer {
            cluster: self,
            name,
        }
    }

    /// Clones the publisher as the server `clone`.
    pub async fn make_clone(&self, method: CloneMethod) -> ClusterServer<'_> {
        let clone = self.server("clone");
        clone.clone_from("publisher", method).await;
        clone
    }

    /// Starts a standby of the publisher as the server `standby`.
    pub async fn start_standby(&self, options: StandbyOptions) -> ClusterServer<'_> {
        let standby = self.server("standby");
        standby.follow("publisher", options).await;
        standby
    }

    async fn call(&self, command: Value) -> Value {
        let _turn = self.turn.lock().await;
        self.service.call(command).await
    }

    async fn open_session(&self, name: &str) -> Session {
        Session::open(self.service.address(name)).await
    }
}

async fn start_publisher(major: u32, mut stack: Stack) -> (Service, Stack) {
    let service = Service::start("cluster", &[&major.to_string()]).await;
    stack.addresses.publisher_url = service.address("publisher").to_owned();
    (service, stack)
}

/// One server of a [`ClusterBed`].
#[derive(Clone, Copy)]
pub struct ClusterServer<'a> {
    cluster: &'a ClusterBed,
    name: &'static str,
}

impl ClusterServer<'_> {
    /// The superuser's URL of the bed's database.
    pub fn url(&self) -> String {
        let ClusterBed { service, bed, .. } = self.cluster;
        with_database(service.address(self.name), &bed.name)
    }

    /// The same for another role. Members of `auth_trust` need no password.
    pub fn url_as(&self, role: &str) -> String {
        self.url().replace("//postgres@", &format!("//{role}@"))
    }

    /// Its port on this machine.
    pub fn port(&self) -> u16 {
        let url = self.url();
        url.rsplit([':', '/']).nth(1).unwrap().parse().unwrap()
    }

    /// Its data directory, also after an upgrade.
    pub fn data_directory(&self) -> PathBuf {
        Path::new(self.cluster.service.address("home")).join(self.name)
    }

    /// Everything that the servers of this name have logged.
    pub fn read_log(&self) -> String {
        let path = self.cluster.service.path(&format!("{}.log", self.name));
        std::fs::read_to_string(path).unwrap()
    }

    /// A superuser's session in the bed's database.
    pub async fn session(&self) -> Session {
        Session::open(&self.url()).await
    }

    /// Replaces this server with a writable copy of `source`.
    pub async fn clone_from(&self, source: &str, method: CloneMethod) {
        let command = match method {
            CloneMethod::BaseBackup => "restore_base_backup",
            CloneMethod::DiskSnapshot => "restore_disk_snapshot",
            CloneMethod::PromotedStandby => {
                self.follow(source, StandbyOptions::PLAIN).await;
                self.await_replay(source).await;
                return self.promote().await;
            }
        };
        self.cluster.call(json!([command, self.name, source])).await;
    }

    /// Replaces this server with a standby of `source`, and waits until it streams.
    pub async fn follow(&self, source: &str, options: StandbyOptions) {
        let (cluster, name) = (self.cluster, self.name);
        if options.has_slot {
            let create = format!(
                "SELECT pg_create_physical_replication_slot('{name}', true)
                 WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{name}')"
            );
            cluster.open_session(source).await.run(&create).await;
        }
        let (has_slot, has_feedback) = (options.has_slot, options.has_feedback);
        let command = json!(["follow", name, source, has_slot, has_feedback]);
        cluster.call(command).await;
        let streams = "SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')";
        self.await_true(streams).await;
    }

    /// Waits until this standby has replayed all that `source` has flushed now.
    pub async fn await_replay(&self, source: &str) {
        let flushed = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                       ELSE pg_current_wal_flush_lsn() END";
        let lsn = self.cluster.open_session(source).await.value(flushed).await;
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{lsn}'");
        self.await_true(&replayed).await;
    }

    /// Makes this standby writable. Its physical slot stays on its former primary.
    pub async fn promote(&self) {
        let session = self.cluster.open_session(self.name).await;
        assert!(session.holds("SELECT pg_promote()").await);
    }

    /// Starts it, unless it runs.
    pub async fn start(&self) {
        self.cluster.call(json!(["start", self.name])).await;
    }

    /// Stops it cleanly.
    pub async fn stop(&self) {
        self.cluster.call(json!(["stop", self.name])).await;
    }

    /// Stops it cleanly, and starts it.
    pub async fn restart(&self) {
        self.stop().await;
        self.start().await;
    }

    /// Kills all its processes at once.
    pub async fn kill(&self) {
        self.cluster.call(json!(["kill", self.name])).await;
    }

    /// Kills it, and starts it.
    pub async fn crash(&self) {
        self.kill().await;
        self.start().await;
    }

    /// Restarts it with other settings.
    pub async fn configure(&self, settings: &[(&str, &str)]) {
        let session = self.cluster.open_session(self.name).await;
        for (name, value) in settings {
            let set = format!("ALTER SYSTEM SET {name} = '{value}'");
            session.run(&set).await;
        }
        self.restart().await;
    }

    /// Stops it, runs `pg_upgrade --link`, and starts it as version `major`.
    pub async fn upgrade(&self, major: u32) {
        let command = json!(["upgrade", self.name, major]);
        self.cluster.call(command).await;
    }

    /// Runs a shell script as the owner of the files, and returns its output. The script gets
    /// `OLD_BIN`, `OLD_DATA`, `NEW_BIN` and `NEW_DATA`, which does not exist yet.
    pub async fn run_upgrade_script(&self, major: u32, script: &str) -> String {
        let command = json!(["run_upgrade_script", self.name, major, script]);
        let output = self.cluster.call(command).await;
        output.as_str().unwrap().to_owned()
    }

    /// Starts the stopped server on `NEW_DATA`, with its former configuration.
    pub async fn adopt_upgrade(&self, major: u32) {
        let command = json!(["adopt_upgrade", self.name, major]);
        self.cluster.call(command).await;
    }

    async fn await_true(&self, query: &str) {
        let session = self.cluster.open_session(self.name).await;
        session.await_true(query).await;
    }
}

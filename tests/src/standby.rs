//! A stream with a primary and a plain standby on one side, and a failover between them.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;

use crate::bed::Bed;
use crate::process::{Process, run};
use crate::service::Service;
use crate::session::{Session, with_database};
use crate::stack::{Server, Stack};
use crate::wait::{PATIENCE, until};

/// A bed with the table `t (id)`, whose publisher or subscriber has a standby.
pub struct StandbyBed {
    /// It is dropped first, because the bed's cleanup would wait for a frozen primary.
    pair: Service,
    /// Its URL of that side leads to the first primary.
    pub bed: Bed,
    /// The bed's database on the standby.
    pub standby_url: String,
    side: Server,
    folder: TempDir,
}

impl StandbyBed {
    /// `side` is the publisher or the subscriber.
    pub async fn new(side: Server) -> Self {
        let pair = Service::start("standby", &[]).await;
        let primary = Session::open(pair.address("primary")).await;
        for statement in [
            "SELECT pg_create_physical_replication_slot('standby', true)",
            "ALTER SYSTEM SET synchronized_standby_slots = 'standby'",
            "SELECT pg_reload_conf()",
        ] {
            primary.run(statement).await;
        }
        let mut stack = Stack::shared().await;
        let url = match side {
            Server::Publisher => &mut stack.addresses.publisher_url,
            _ => &mut stack.addresses.subscriber_url,
        };
        pair.address("primary").clone_into(url);
        let bed = Bed::on(stack).await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        Self {
            standby_url: with_database(pair.address("standby"), &bed.name),
            pair,
            bed: bed.unwatched("a witness would wait for the frozen primary"),
            side,
            folder: TempDir::new().unwrap(),
        }
    }

    /// The file that [`Self::start_stream`] has `init` write.
    pub fn config_path(&self) -> PathBuf {
        self.folder.path().join("walbraid.toml")
    }

    /// Starts `walbraid run` with the roles and settings from `init`, a failover slot, and both
    /// hosts in the URL. Returns when the standby could take over.
    pub async fn start_stream(&self) -> Process {
        let (bed, file) = (&self.bed, self.config_path());
        let name = &bed.name;
        bed.both(&format!("CREATE USER {name} IN ROLE auth_trust"))
            .await;
        let [primary, standby] = ["primary", "standby"].map(|one| {
            let url = self.pair.address(one);
            url.split(['@', '/']).nth(3).unwrap()
        });
        let describe = |url: &str| {
            url.replace("//postgres@", &format!("//{name}@"))
                .replace(primary, &format!("{primary},{standby}"))
        };
        let init = format!(
            "init --stream {name} --publisher {} --subscriber {} --kafka {} --registry {}",
            describe(&bed.publisher_url),
            describe(&bed.subscriber_url),
            bed.topic.kafka,
            bed.stack.addresses.registry_url
        );
        let scripts = run(&file, &Vec::from_iter(init.split(' '))).await;
        let scripts = scripts.expect(0).stdout;
        let (first, second) = scripts.split_at(scripts.find("-- On the subscriber").unwrap());
        bed.publisher().await.run(first).await;
        bed.subscriber().await.run(second).await;
        let failover = format!(
            "--set=publisher.failover={}",
            self.side == Server::Publisher
        );
        run(&file, &["setup", &failover]).await.expect(0);
        let mut process = Process::start(&file, &["run", &failover]);
        process.expect_in_log("");
        bed.publisher().await.run("INSERT INTO t VALUES (1)").await;
        run(&file, &["wait"]).await.expect(0);
        self.await_standby().await;
        process
    }

    /// Waits until the standby has all that is written so far, and the stream's failover slot.
    pub async fn await_standby(&self) {
        let primary = Session::open(self.pair.address("primary")).await;
        let standby = Session::open(self.pair.address("standby")).await;
        let count = "SELECT count(*) FROM pg_replication_slots WHERE failover AND NOT temporary";
        let slots = primary.value(count).await;
        until("the standby can take over", PATIENCE, async || {
            // A new copy of a slot is kept only if the original has passed the latest xid. An idle
            // producer confirms too rarely for that, so this requests a heartbeat without an xid.
            primary.run("SELECT pg_log_standby_snapshot()").await;
            let request = "SELECT pg_logical_emit_message(false, 'walbraid.heartbeat', '', true)";
            let lsn = primary.value(request).await;
            let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{lsn}'");
            standby.await_true(&replayed).await;
            standby.run("SELECT pg_sync_replication_slots()").await;
            (standby.value(count).await == slots).then_some(())
        })
        .await;
    }

    /// Freezes the primary, promotes the standby, and inserts a row. Returns the time from the
    /// start of the promotion until the subscriber has that row.
    pub async fn fail_over(&self, limit: Duration) -> Duration {
        let standby = Session::open(&self.standby_url).await;
        let other = match self.side {
            Server::Publisher => self.bed.subscriber().await,
            _ => self.bed.publisher().await,
        };
        let (publisher, subscriber) = match self.side {
            Server::Publisher => (&standby, &other),
            _ => (&other, &standby),
        };
        self.pair.call(json!(["freeze_primary"])).await;
        let promoted = Instant::now();
        assert!(standby.holds("SELECT pg_promote()").await);
        publisher.run("INSERT INTO t VALUES (2)").await;
        until("the row is applied", limit, async || {
            let has_both = subscriber.holds("SELECT count(*) = 2 FROM t").await;
            has_both.then_some(())
        })
        .await;
        promoted.elapsed()
    }
}

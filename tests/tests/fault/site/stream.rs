//! The shop's stream: its files from `init`, the operator's checks, and the final comparison.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;
use walbraid_tests::clients::{Client, run_module};
use walbraid_tests::oracle;
use walbraid_tests::process::{Outcome, Process, run};
use walbraid_tests::session::Session;
use walbraid_tests::site::PatroniSite;
use walbraid_tests::wait::until;
use walbraid_tests::workspace::root;

use super::shop::{self, COPY_BYTES_PER_SECOND, NAME, OWNER, RECOVERY};

pub(super) const LANES: i32 = 4;
pub(super) const TOPIC: &str = "walbraid.shop";
const PUBLICATION: &str = "walbraid_shop";

/// The runbook's periodic job. A former primary cannot synchronize a slot that it still has.
const DROP_STALE_SLOT: &str = "
    SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE failover AND NOT synced AND NOT active
        AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')";

const PUBLISHED_TABLES: &str = "
    SELECT schemaname || '.' || tablename FROM pg_tables WHERE schemaname IN ('public', 'witness')";

pub(super) struct SiteStream<'a> {
    pub(super) site: &'a PatroniSite,
    pub(super) publisher_url: String,
    pub(super) subscriber_url: String,
    programs: Client,
    config: PathBuf,
    _folder: TempDir,
}

impl<'a> SiteStream<'a> {
    /// Runs `init`, its two scripts, and `setup`.
    pub(super) async fn set_up(site: &'a PatroniSite) -> Self {
        let folder = TempDir::new().unwrap();
        let config = folder.path().join("walbraid.toml");
        let role_url = |side| {
            let url = shop::admin_url(site, side).replacen("postgres@", "walbraid@", 1);
            url.split_once('?').unwrap().0.to_owned()
        };
        let init = format!(
            "init --goal replica,export --stream {NAME} --owner {OWNER} --schema public
             --schema witness --publisher {} --subscriber {} --kafka {} --registry {}
             --set kafka.partitions={LANES} --set lanes.key=id --set metrics.listen={}
             --set snapshot.max_bytes_per_second={COPY_BYTES_PER_SECOND}",
            role_url("publisher"),
            role_url("subscriber"),
            site.address("kafka"),
            site.address("registry"),
            site.address("metrics"),
        );
        let init = Vec::from_iter(init.split_whitespace());
        run(&config, &init).await.expect(0);
        let programs = Client::find_version("psql", 18).await;
        for side in ["publisher", "subscriber"] {
            let url = shop::admin_url(site, side);
            let script = config.with_extension(format!("{side}.sql"));
            let variables = [("URL", url.as_str()), ("SQL", script.to_str().unwrap())];
            let psql = programs.shell(r#"psql "$URL" -f "$SQL""#, &variables);
            psql.await.expect(0);
        }
        let setup = ["setup", "--create-schema=all"];
        run(&config, &setup).await.expect(0);
        Self {
            site,
            publisher_url: shop::admin_url(site, "publisher"),
            subscriber_url: shop::admin_url(site, "subscriber"),
            programs,
            config,
            _folder: folder,
        }
    }

    /// Starts producer, consumer and export. They may warn, but not report an error.
    pub(super) fn start(&self) -> Process {
        let mut process = Process::start(&self.config, &["run"]);
        process.expect_in_log(" WARN ");
        process
    }

    pub(super) async fn run(&self, arguments: &[&str]) -> Outcome {
        run(&self.config, arguments).await
    }

    pub(super) async fn catch_up(&self) {
        let seconds = RECOVERY.as_secs().to_string();
        self.run(&["wait", "--timeout", &seconds]).await.expect(0);
    }

    pub(super) async fn await_health(&self) {
        let mut shown = String::new();
        until("status --strict passes", RECOVERY, async || {
            let status = self.run(&["status", "--strict"]).await;
            let mut lines = status.stdout.lines().chain(status.stderr.lines());
            show_once(&mut shown, lines.next().unwrap_or_default());
            (status.code == 0).then_some(())
        })
        .await;
    }

    /// Does what the runbook asks between two changes of the publisher's primary.
    pub(super) async fn await_protection(&self) {
        let standby = self.site.find_standby("publisher").await;
        let mut shown = String::new();
        until(
            "the stream would survive a failover",
            RECOVERY,
            async || {
                let session = Session::try_open(&standby.url).await.ok()?;
                session.run(DROP_STALE_SLOT).await;
                let status = self.run(&["status", "--json"]).await;
                let status = status.stdout.parse::<Value>().ok()?;
                show_once(&mut shown, &status["failover"].to_string());
                (status["failover"]["state"] == "protected").then_some(())
            },
        )
        .await;
    }

    /// Waits until the application's last transaction has ended.
    pub(super) async fn await_quiet_publisher(&self) {
        let publisher = shop::connect(&self.publisher_url).await;
        let is_quiet =
            format!("SELECT count(*) = 0 FROM pg_stat_activity WHERE usename = '{OWNER}'");
        publisher.await_true_within(&is_quiet, RECOVERY).await;
    }

    /// Compares the rows, the sequence and the dumps of the schema.
    pub(super) async fn assert_subscriber_agrees(&self) {
        let publisher = shop::connect(&self.publisher_url).await;
        let subscriber = shop::connect(&self.subscriber_url).await;
        for table in list_published_tables(&publisher).await {
            let checksum = format!("SELECT count(*), sum(hashtext(t::text)) FROM {table} t");
            if publisher.rows(&checksum).await != subscriber.rows(&checksum).await {
                let found = oracle::differences(&publisher, &subscriber, PUBLICATION).await;
                panic!("the checksums of {table} differ: {found:#?}");
            }
        }
        let is_ahead = "SELECT last_value >= (SELECT max(id) FROM orders) FROM orders_id_seq";
        assert!(subscriber.holds(is_ahead).await, "the sequence is behind");
        let is_absent = "SELECT to_regclass('private.sessions') IS NULL";
        assert!(subscriber.holds(is_absent).await, "a private table arrived");

        // Only the publisher grants to walbraid's role.
        let options = "--schema-only --no-privileges --no-publications -n public -n witness";
        let expected = self.programs.dump(&self.publisher_url, options).await;
        let found = self.programs.dump(&self.subscriber_url, options).await;
        // Only the publisher has whole rows for the export.
        let expected = expected.lines();
        let expected = expected.filter(|line| !line.ends_with("REPLICA IDENTITY FULL;"));
        assert_eq!(Vec::from_iter(found.lines()), Vec::from_iter(expected));
    }

    /// Compares the publisher's rows with those that Confluent's client reads from the export.
    pub(super) async fn assert_export_agrees(&self) {
        let script = root().join("tests/tests/fault/site/read_export.py");
        let arguments = [
            "kafka",
            script.to_str().unwrap(),
            self.site.address("kafka"),
            self.site.address("registry"),
            &format!("{NAME}."),
        ];
        let output = run_module("stack.tools", &arguments).await;
        let mut exported: BTreeMap<String, Vec<Value>> = serde_json::from_str(&output).unwrap();
        let publisher = shop::connect(&self.publisher_url).await;
        for table in list_published_tables(&publisher).await {
            // The cast ignores the fields of dropped columns, and takes missing ones for NULL.
            let rows = Value::from(exported.remove(&table).unwrap_or_default());
            let compare = format!(
                "WITH exported AS (SELECT * FROM json_populate_recordset(NULL::{table}, '{rows}'))
                 (SELECT 'missing', t::text FROM (TABLE {table} EXCEPT ALL TABLE exported) t)
                 UNION ALL
                 (SELECT 'extra', t::text FROM (TABLE exported EXCEPT ALL TABLE {table}) t) LIMIT 9"
            );
            let differences = publisher.rows(&compare).await;
            assert!(differences.is_empty(), "{table}: {differences:?}");
        }
        let others = Vec::from_iter(exported.into_keys());
        assert!(others.is_empty(), "unpublished, but exported: {others:?}");
    }
}

async fn list_published_tables(publisher: &Session) -> Vec<String> {
    let rows = publisher.rows(PUBLISHED_TABLES).await;
    rows.into_iter().flatten().flatten().collect()
}

/// Prints a polled state when it changes, to explain a deadline that is missed.
fn show_once(shown: &mut String, state: &str) {
    if shown != state {
        eprintln!("{state}");
        state.clone_into(shown);
    }
}

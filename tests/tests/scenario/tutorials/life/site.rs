//! The steps of a site's life, and the checks after each of them.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use walbraid_tests::bed::Bed;
use walbraid_tests::clients::Client;
use walbraid_tests::cluster::StandbyOptions;
use walbraid_tests::pooler::{PgBouncer, add_switch_commands, write_script};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::eventually;

use super::LifePlan;
use super::operator::{SiteOperator, find_command, list_commands};
use super::shop::{self, EXPORT_OPTIONS, SalesClient};
use super::topics::ExportedTopics;
use crate::ddl::commands::{as_role, assert_has};
use crate::tutorials::reader::{CREATE_ADMIN, TutorialReader, WITH_EXPORT};

const OLD_MAJOR: u32 = 15;
const NEW_MAJOR: u32 = 18;
/// A consumer's exit code after a reversal without a switch.
const KILL_DELAY_MAX_MS: u32 = 1500;

const GUIDE: &str = "guides/other-readers.md";
const MIGRATION: &str = "start/migration.md";
const UPGRADE: &str = "start/major-upgrade.md";

const FIRST_FILE: &str = "walbraid.toml";
const REVERSE_FILE: &str = "walbraid.reverse.toml";
const EVENTS_FILE: &str = "events/walbraid.toml";
const MOVED_FILE: &str = "events/walbraid.moved.toml";
const REPLICA_FILE: &str = "replica/walbraid.toml";

const ALL_PROCESSES: [&str; 3] = ["produce", "consume", "export"];
const REPLICA_READER: &str = "reader:walbraid_shop_replica";

pub(super) struct LivingSite {
    client: Option<SalesClient>,
    operator: SiteOperator,
    pooler: Option<PgBouncer>,
    /// Its subscriber is the replica's server.
    replica: Bed,
    plan: LifePlan,
    random: StdRng,
    /// The database that has the application.
    live_url: String,
    /// The file and the subscriber's URL of each stream that has one.
    subscribers: Vec<(&'static str, String)>,
    export_file: Option<String>,
    /// Whether the application's writes reach the replica's publisher.
    is_replica_fed: bool,
    release: u32,
    acknowledged_sales: u64,
    first_exported_sale: Option<u64>,
}

impl LivingSite {
    pub(super) async fn open(plan: LifePlan) -> Self {
        let open_reader = async {
            if plan.is_clone {
                let programs = Client::find_version("pg_upgrade", NEW_MAJOR).await;
                assert_eq!(programs.major, NEW_MAJOR);
                TutorialReader::open_for_clone("major-upgrade.md", OLD_MAJOR).await
            } else {
                TutorialReader::open_between("migration.md", OLD_MAJOR, NEW_MAJOR).await
            }
        };
        let reader = Box::pin(open_reader).await;
        let replica = Bed::on(Stack::own(OLD_MAJOR, OLD_MAJOR).await).await;
        replica.run_on_subscriber(CREATE_ADMIN).await;
        let live_url = reader.bed.publisher_url.clone();
        let application = reader.open_application(&live_url).await;
        application.run(shop::SCHEMA).await;
        let pooler = if plan.is_switch {
            Some(PgBouncer::start(&live_url, "app").await)
        } else {
            None
        };
        let mut site = Self {
            client: None,
            operator: SiteOperator::new(reader),
            pooler,
            replica,
            plan,
            random: StdRng::seed_from_u64(plan.seed),
            live_url,
            subscribers: Vec::new(),
            export_file: None,
            is_replica_fed: true,
            release: 0,
            acknowledged_sales: 0,
            first_exported_sale: None,
        };
        site.operator.begin_step(&format!("{plan:?}"));
        site.start_client().await;
        site
    }

    async fn start_client(&mut self) {
        let direct = as_role(&self.live_url, "app");
        let url = self.pooler.as_ref().map_or(&direct, |pooler| &pooler.url);
        self.client = Some(SalesClient::start(url).await);
    }

    async fn stop_client(&mut self) {
        let sales = self.client.take().unwrap().stop().await;
        self.acknowledged_sales += sales;
    }

    /// Follows the tutorial `name` up to `setup`, with a folder, stream and role of that name.
    async fn set_up_reader(&self, name: &str, options: &str) {
        std::fs::create_dir(self.operator.reader.locate(name)).unwrap();
        let page = format!("start/{name}.md");
        let init = find_command(&page, "walbraid init")
            .replace("--stream shop", &format!("--stream shop_{name} {options}"))
            .replace("walbraid@", &format!("walbraid_{name}@"));
        let mut commands = vec![init];
        commands.extend(list_commands(&page, " -f "));
        commands.push(find_command(&page, "walbraid setup"));
        let replica = self.replica.subscriber_url.rsplit_once('@').unwrap().1;
        for command in commands {
            let command = format!("cd {name}; {command}").replace("db2.example/shop", replica);
            self.operator.run_command(&command).await;
        }
    }

    pub(super) async fn add_export(&mut self) {
        self.operator.begin_step("add the export");
        self.set_up_reader("events", EXPORT_OPTIONS).await;
        self.start_lone_export(EVENTS_FILE);
    }

    fn start_lone_export(&mut self, file: &str) {
        self.operator.start_processes(file, &["produce", "export"]);
        self.export_file = Some(file.to_owned());
    }

    pub(super) async fn add_replica(&mut self) {
        self.operator.begin_step("add the replica");
        self.set_up_reader("replica", "").await;
        self.operator
            .start_processes(REPLICA_FILE, &["produce", "consume"]);
        self.subscribers
            .push((REPLICA_FILE, self.replica.subscriber_url.clone()));
    }

    pub(super) async fn start_migration(&mut self) {
        self.operator.begin_step("start the migration");
        let page = if self.plan.is_clone {
            UPGRADE
        } else {
            MIGRATION
        };
        let mut init = find_command(page, "walbraid init");
        if self.plan.has_own_export {
            let goals = format!("{WITH_EXPORT} --whole-rows {EXPORT_OPTIONS}");
            init = init.replace("--goal migration", &goals);
        }
        self.operator.run_command(&init).await;
        if self.plan.is_clone {
            self.upgrade_clone().await;
        } else {
            let commands = ["publisher.sql", "subscriber.sql", "walbraid setup"];
            self.operator.follow_page(page, &commands).await;
            self.operator.start_processes(FIRST_FILE, &["produce"]);
        }
        self.start_subscriber(FIRST_FILE, self.operator.reader.bed.subscriber_url.clone());
    }

    /// Starts the consumer of the migration or of its way back, and its own export.
    fn start_subscriber(&mut self, file: &'static str, url: String) {
        self.operator.start_processes(file, &["consume"]);
        // It is checked first, because it may feed the replica.
        self.subscribers.insert(0, (file, url));
        if self.plan.has_own_export {
            self.operator.start_processes(file, &["export"]);
            self.export_file = Some(file.to_owned());
        }
    }

    async fn upgrade_clone(&mut self) {
        let operator = &mut self.operator;
        operator
            .follow_page(UPGRADE, &["publisher.sql", "--for-clone"])
            .await;
        operator.start_processes(FIRST_FILE, &["produce"]);
        let clone = operator.reader.bed.cluster().server("clone");
        clone.follow("publisher", StandbyOptions::PLAIN).await;
        let commands = ["pg_promote", "subscriber.sql", "--from-clone"];
        operator.follow_page(UPGRADE, &commands).await;
        clone.stop().await;
        let script = list_commands(UPGRADE, "$NEW_BIN").join("\n");
        clone.run_upgrade_script(NEW_MAJOR, &script).await;
        clone.adopt_upgrade(NEW_MAJOR).await;
    }

    pub(super) async fn kill_processes(&mut self) {
        self.operator.kill_processes(&mut self.random).await;
    }

    /// The guide's `cutover` command with `words`, changed as its text says for this plan.
    fn adapt_cutover(&self, words: &str) -> String {
        let mut command = find_command(GUIDE, words);
        if !self.plan.has_way_back {
            command = command.replace(" --reverse", "");
        }
        if self.plan.has_own_export {
            command = command
                .replace(
                    &format!("--reverse --move-export {EVENTS_FILE}"),
                    "--reverse",
                )
                .replace(EVENTS_FILE, FIRST_FILE)
                .replace(MOVED_FILE, REVERSE_FILE);
        }
        if self.plan.is_switch {
            command += " --switch";
        }
        command
    }

    pub(super) async fn rehearse(&mut self) {
        self.operator.begin_step("rehearse");
        let operator = &self.operator;
        if let Some(pooler) = &self.pooler {
            let script = operator.reader.locate("pooler");
            let text = format!(
                "#!/bin/sh\n'{}/pooler' \"$@\" && touch \"$0.$1\"\n",
                pooler.directory().display()
            );
            write_script(&script, &text);
            add_switch_commands(&operator.reader.locate(FIRST_FILE), &script, "50s");
        }
        if !self.plan.has_own_export {
            operator.follow_page(GUIDE, &["publisher.sql"]).await;
        }
        let command = self.adapt_cutover("cutover --check");
        let refused = operator.try_command(&command).await.expect(8);
        let obstacle = operator.reader.localize(REPLICA_READER);
        assert_has(
            &format!("{}{}", refused.stdout, refused.stderr),
            &[obstacle.as_str()],
        );
    }

    /// Kills the switch soon after the pooler's `action`, unless it has ended by then.
    async fn kill_switch(&mut self, command: &str, action: &str) {
        let delay_ms = self.random.random_range(0..KILL_DELAY_MAX_MS);
        self.operator
            .begin_step(&format!("kill the switch {delay_ms} ms after {action}"));
        let script = format!(
            "rm -f pooler.{action}; exec {command} &
             while [[ ! -e pooler.{action} && $SECONDS -lt 120 ]] && kill -0 $!; do sleep 0.02; done
             sleep {delay_ms}e-3; kill -KILL $! || true; wait $! || [[ $? == 137 ]]"
        );
        self.operator.run_command(&script).await;
        self.operator.begin_step("repeat the switch");
    }

    /// Moves the application and the export to the subscriber of `file`.
    async fn cut_over(&mut self, file: &str, command: &str, is_reversed: bool) {
        if !self.plan.is_switch {
            self.stop_client().await;
        } else if self.plan.kills_switch {
            if self.random.random_bool(0.5) {
                self.kill_switch(command, "pause").await;
            }
            self.kill_switch(command, "point").await;
        }
        self.operator.run_command(command).await;
        let target = self.subscribers.remove(0).1;
        let former_url = std::mem::replace(&mut self.live_url, target);
        if !self.plan.is_switch {
            self.start_client().await;
        }
        // The successors start first, so a former exporter that lingers would repeat their rows.
        let former_export = self.export_file.take().unwrap();
        if is_reversed {
            self.operator.start_processes(REVERSE_FILE, &["produce"]);
            self.start_subscriber(REVERSE_FILE, former_url);
        }
        if self.export_file.is_none() {
            self.start_lone_export(&former_export.replace(".toml", ".moved.toml"));
        }
        if self.plan.has_own_export {
            self.operator.await_exits(file, &["export"], 0).await;
        } else {
            self.operator
                .await_exits(&former_export, &ALL_PROCESSES, 0)
                .await;
        }
        self.operator.await_exits(file, &ALL_PROCESSES, 0).await;
    }

    pub(super) async fn move_application(&mut self) {
        self.operator.begin_step("cut over");
        let command = self.adapt_cutover("cutover --reverse");
        let command = format!("{command} --accept {REPLICA_READER}");
        self.cut_over(FIRST_FILE, &command, self.plan.has_way_back)
            .await;
        self.is_replica_fed = self.plan.has_way_back;
    }

    pub(super) async fn go_back(&mut self) {
        self.operator.begin_step("go back");
        let command = self.adapt_cutover("reverse.toml cutover");
        self.cut_over(REVERSE_FILE, &command, false).await;
    }

    async fn tear_down(&mut self, file: &str) -> String {
        self.operator.stop_processes(file).await;
        self.subscribers.retain(|one| one.0 != file);
        let command = find_command(MIGRATION, "teardown").replace(REVERSE_FILE, file);
        self.operator.run_command(&command).await.stdout
    }

    pub(super) async fn clean_up(&mut self) {
        self.operator.begin_step("clean up");
        let plan = self.plan;
        let file = if plan.has_way_back {
            REVERSE_FILE
        } else {
            FIRST_FILE
        };
        // Going back has removed the reverse stream already.
        if plan.has_way_back && !plan.goes_back {
            let undo = "walbraid init --print-sql subscriber --undo |
                psql postgres://admin@db2.example/shop";
            let refused = self.operator.try_command(undo).await;
            assert_has(&refused.stderr, &["still exists"]);
        }
        let report = self.tear_down(file).await;
        self.is_replica_fed = plan.goes_back;
        if plan.has_way_back && !plan.goes_back {
            assert_has(&report, &["_replica", "without a source"]);
        }
        if self.export_file.as_deref() == Some(file) {
            self.start_lone_export(file);
        }
        for undo in list_commands(MIGRATION, "walbraid.undo.") {
            self.operator.run_command(&undo).await;
        }
    }

    async fn await_health(&self, file: &str) {
        let wait = find_command(GUIDE, " wait").replace(MOVED_FILE, file);
        self.operator
            .run_command(&format!("{wait} --timeout 60"))
            .await;
        let status = find_command(GUIDE, "status").replace(MOVED_FILE, file);
        eventually(&format!("{file} is healthy"), async || {
            self.operator.try_command(&status).await.code == 0
        })
        .await;
    }

    /// Migrates, and writes a probe row. Exactly the streams that it can reach are healthy.
    pub(super) async fn probe(&mut self) {
        self.release += 1;
        let release = self.release;
        self.operator
            .begin_step(&format!("migration and probe {release}"));
        let application = self.operator.reader.open_application(&self.live_url).await;
        if let Some(file) = &self.export_file
            && self.first_exported_sale.is_none()
        {
            self.await_health(file).await;
            self.first_exported_sale = Some(shop::count_sales(&application).await + 1);
        }
        shop::migrate(&application, release).await;
        application
            .run(&format!("INSERT INTO probes VALUES ({release})"))
            .await;
        for (file, url) in &self.subscribers {
            if *file == REPLICA_FILE && !self.is_replica_fed {
                let command = format!("walbraid --config {file} status --strict");
                let status = self.operator.try_command(&command).await;
                assert_has(&status.stdout, &["not healthy"]);
                assert_ne!(status.code, 0);
                continue;
            }
            self.await_health(file).await;
            let subscriber = Session::open(url).await;
            // After a cutover, the replica gets this view and its function through the way back.
            let has_probe =
                format!("SELECT EXISTS (SELECT FROM shown_{release} WHERE id = {release})");
            assert!(subscriber.holds(&has_probe).await, "{file} lacks the probe");
        }
        if let Some(file) = &self.export_file {
            self.await_health(file).await;
            // Kafka makes a transaction readable in one partition after another.
            eventually("the export has the probe", async || {
                let topics = ExportedTopics::read(&self.operator.reader.bed, "public.probes").await;
                let probes = topics.fold_rows("probes");
                probes.iter().any(|row| row["id"] == release)
            })
            .await;
        }
        self.operator.assert_running();
        self.client.as_ref().unwrap().assert_running();
    }

    pub(super) async fn compare(&mut self) {
        self.operator
            .begin_step("compare the topics and the replica with the tables");
        self.stop_client().await;
        let server = Session::open(&self.live_url).await;
        assert_eq!(shop::count_sales(&server).await, self.acknowledged_sales);
        self.await_health(self.export_file.as_ref().unwrap()).await;
        let topics = ExportedTopics::read(&self.operator.reader.bed, "").await;
        topics.assert_sales(self.first_exported_sale.unwrap(), self.acknowledged_sales);
        topics.assert_tables(&server).await;
        if self.is_replica_fed {
            self.await_health(REPLICA_FILE).await;
            let replica = self.replica.subscriber().await;
            assert!(replica.holds("SELECT pass > 2 FROM walbraid.scrubs").await);
            for table in shop::list_tables(&server).await {
                let select = format!("SELECT * FROM {table} ORDER BY id");
                assert_eq!(
                    replica.rows(&select).await,
                    server.rows(&select).await,
                    "{table}"
                );
            }
        }
    }
}

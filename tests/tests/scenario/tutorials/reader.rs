//! A user who types the commands of a tutorial, on servers of the test's own.

use std::collections::VecDeque;
use std::ops::Deref;
use std::path::PathBuf;

use tempfile::TempDir;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::cluster::ClusterBed;
use walbraid_tests::managed::{MANAGED_VERSION, Provider};
use walbraid_tests::process::{Outcome, Process};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::stock::StockBed;
use walbraid_tests::workspace::{root, walbraid};

use crate::ddl::commands::as_role;

/// Without a terminal, psql takes a new password from standard input.
const TYPE: &str = r#"unset "${!WALBRAID_@}"; cd "$DIRECTORY"; PATH=$BINARIES:$PATH
    setsid --wait bash -e -o pipefail -c "$COMMAND" <<<$'secret\nsecret'"#;

pub(super) const CREATE_ADMIN: &str = "CREATE USER admin SUPERUSER PASSWORD 'secret'";

/// The definitions, owners and privileges of the application's objects, and its rows.
const CONTENT: &str = "
SELECT concat_ws(' ', oid::regclass, relkind, relowner::regrole, relreplident, relrowsecurity,
    pg_get_indexdef(oid), pg_get_viewdef(oid),
    (SELECT array_agg(item) FROM unnest(coalesce(relacl, acldefault(
        CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::\"char\", relowner))) item
     WHERE item::text NOT LIKE 'walbraid=%'),
    ARRAY(SELECT attname || ' ' || atttypid::regtype FROM pg_attribute
          WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = c.oid ORDER BY 1),
    CASE relkind WHEN 'r' THEN query_to_xml(
        format('SELECT t::text FROM %s t ORDER BY 1', oid::regclass), true, false, '') END)
FROM pg_class c WHERE relnamespace = 'public'::regnamespace
UNION ALL SELECT extname || ' ' || extowner::regrole FROM pg_extension ORDER BY 1";

/// Replaces a migration's goal to add an export, whose Avro needs the registry.
pub(super) const WITH_EXPORT: &str =
    "--goal migration,export --registry http://registry.example:8081";

/// The servers on which a tutorial runs.
pub(super) enum TutorialBed {
    Separate(Box<Bed>),
    /// The subscriber does not exist until the test clones the publisher.
    Cloned(Box<ClusterBed>),
    Stock(Box<StockBed>),
}

impl TutorialBed {
    pub(super) fn cluster(&self) -> &ClusterBed {
        match self {
            Self::Separate(_) | Self::Stock(_) => panic!("this tutorial has no clone"),
            Self::Cloned(cluster) => cluster,
        }
    }

    pub(super) fn stock(&self) -> &StockBed {
        match self {
            Self::Separate(_) | Self::Cloned(_) => panic!("this tutorial has no stock servers"),
            Self::Stock(stock) => stock,
        }
    }
}

impl Deref for TutorialBed {
    type Target = Bed;

    fn deref(&self) -> &Bed {
        match self {
            Self::Separate(bed) => bed,
            Self::Cloned(cluster) => &cluster.bed,
            Self::Stock(stock) => &stock.bed,
        }
    }
}

pub(super) struct TutorialReader {
    /// The command that was started with `&`.
    pub(super) background: Option<Process>,
    pub(super) bed: TutorialBed,
    pub(super) programs: Client,
    commands: VecDeque<String>,
    directory: TempDir,
    _libraries: Vec<TempDir>,
}

impl TutorialReader {
    /// The publisher has the application, and the subscriber an empty database.
    pub(super) async fn open(page: &str, provider: Option<Provider>) -> Self {
        let programs = Client::find("pg_dump").await;
        let major = provider.map_or(programs.major, |_| MANAGED_VERSION);
        let bed = Bed::on(Stack::own(major, major).await).await;
        let mut libraries = Vec::new();
        for url in [&bed.publisher_url, &bed.subscriber_url] {
            match provider {
                Some(provider) => libraries.push(provider.imitate(url).await),
                None => Session::open(url).await.run(CREATE_ADMIN).await,
            }
        }
        let bed = TutorialBed::Separate(Box::new(bed));
        Self::install_application(page, bed, programs, libraries).await
    }

    /// Like [`Self::open`], on plain servers of these versions.
    pub(super) async fn open_between(page: &str, publisher: u32, subscriber: u32) -> Self {
        let programs = Client::find("pg_dump").await;
        let bed = Bed::on(Stack::own(publisher, subscriber).await).await;
        bed.both(CREATE_ADMIN).await;
        let bed = TutorialBed::Separate(Box::new(bed));
        Self::install_application(page, bed, programs, Vec::new()).await
    }

    /// The publisher has this version and the application. There is no subscriber yet.
    pub(super) async fn open_for_clone(page: &str, major: u32) -> Self {
        let programs = Client::find("pg_dump").await;
        let bed = TutorialBed::Cloned(Box::new(ClusterBed::for_clone(major).await));
        bed.run_on_publisher(CREATE_ADMIN).await;
        Self::install_application(page, bed, programs, Vec::new()).await
    }

    /// Like [`Self::open`], on these servers and with their own client programs.
    pub(super) async fn open_on_stock(page: &str, stock: StockBed) -> Self {
        let programs = stock.find_client("pg_dump");
        let bed = TutorialBed::Stock(Box::new(stock));
        bed.both(CREATE_ADMIN).await;
        Self::install_application(page, bed, programs, Vec::new()).await
    }

    async fn install_application(
        page: &str,
        bed: TutorialBed,
        programs: Client,
        libraries: Vec<TempDir>,
    ) -> Self {
        let drop = format!("DROP PUBLICATION {PUBLICATION}");
        bed.run_on_publisher(&drop).await;
        let admin = Session::open(&as_role(&bed.publisher_url, "admin")).await;
        admin.run("CREATE USER app PASSWORD 'secret'").await;
        let own = format!("ALTER DATABASE {} OWNER TO app", bed.name);
        bed.run_on_publisher(&own).await;
        let text = std::fs::read_to_string(root().join("docs/start").join(page)).unwrap();
        let blocks = text.split("```sh\n").skip(1);
        let blocks = blocks.map(|rest| rest.split_once("```").unwrap().0.replace("\\\n", ""));
        let reader = Self {
            background: None,
            commands: String::from_iter(blocks)
                .lines()
                .map(str::to_owned)
                .collect(),
            bed,
            programs,
            directory: TempDir::new().unwrap(),
            _libraries: libraries,
        };
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run(include_str!("application.sql")).await;
        reader
    }

    pub(super) async fn open_application(&self, url: &str) -> Session {
        Session::open(&as_role(url, "app")).await
    }

    pub(super) fn locate(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Changes the page's next command, as its text may suggest.
    pub(super) fn adapt(&mut self, from: &str, to: &str) {
        assert!(self.commands[0].contains(from), "{}", self.commands[0]);
        self.commands[0] = self.commands[0].replace(from, to);
    }

    /// Removes the page's next commands that contain `words`, and returns them as a script.
    pub(super) fn take_commands(&mut self, words: &str) -> String {
        let count = self
            .commands
            .iter()
            .take_while(|one| one.contains(words))
            .count();
        assert!(count > 0, "{}", self.commands[0]);
        Vec::from_iter(self.commands.drain(..count)).join("\n")
    }

    /// Replaces the manual's names of servers and of the database with the test's.
    pub(super) fn localize(&self, text: &str) -> String {
        let host = |url: &str| url.split(['@', '/']).nth(3).unwrap().to_owned();
        text.replace("admin@", "admin:secret@")
            .replace("shop", &self.bed.name)
            .replace("db1.example", &host(&self.bed.publisher_url))
            .replace("db2.example", &host(&self.bed.subscriber_url))
            .replace("kafka.example:9092", &self.bed.topic.kafka)
            .replace(
                "http://registry.example:8081",
                &self.bed.stack.addresses.registry_url,
            )
    }

    /// Runs a command line with the names of the tutorials.
    pub(super) async fn type_command(&self, command: &str) -> Outcome {
        let command = self.localize(command);
        let variables = [
            ("COMMAND", command.as_str()),
            ("DIRECTORY", self.directory.path().to_str().unwrap()),
            ("BINARIES", walbraid().parent().unwrap().to_str().unwrap()),
        ];
        let outcome = self.programs.shell(TYPE, &variables).await;
        eprintln!("$ {command}\n{}{}", outcome.stdout, outcome.stderr);
        outcome
    }

    /// Runs the page's commands up to the one that contains `last`. Each must succeed.
    pub(super) async fn follow_until(&mut self, last: &str) -> Outcome {
        loop {
            let line = self.commands.pop_front().unwrap();
            let command = line.split("  # ").next().unwrap().trim_end();
            if let Some(command) = command.strip_suffix(" &") {
                self.start(command);
            } else if command == "kill $! && wait $!" {
                self.background.take().unwrap().terminate().await;
            } else {
                // The fence ends the consumer's sessions.
                if let Some(process) = self.background.as_mut().filter(|_| is_cutover(command)) {
                    process.expect_event("retry_started");
                }
                let outcome = self.type_command(command).await.expect(0);
                if command.contains(last) {
                    return outcome;
                }
            }
        }
    }

    /// Runs the page's commands up to the next cutover that is no rehearsal.
    pub(super) async fn follow_cutover(&mut self) -> Outcome {
        let cutover = self.commands.iter().find(|one| is_cutover(one));
        let cutover = cutover.unwrap().clone();
        // The rehearsal's command can contain that of the cutover.
        if self
            .commands
            .iter()
            .take_while(|one| **one != cutover)
            .any(|one| one.contains("--check"))
        {
            self.follow_until("--check").await;
        }
        self.follow_until(&cutover).await
    }

    /// Runs the page's next command, which ends with `&`.
    pub(super) fn follow_into_background(&mut self) {
        let line = self.commands.pop_front().unwrap();
        self.start(line.split_once(" &").unwrap().0);
    }

    /// Starts `walbraid [--config FILE] COMMAND`.
    pub(super) fn start(&mut self, command: &str) {
        let (file, command) = match Vec::from_iter(command.split(' '))[..] {
            ["walbraid", "--config", file, command] => (file, command),
            ["walbraid", command] => ("walbraid.toml", command),
            _ => panic!("cannot start {command}"),
        };
        assert!(self.background.is_none());
        let arguments = [command, "--set=producer.stall_warning_ms=30000"];
        self.background = Some(Process::start(&self.locate(file), &arguments));
    }

    /// Runs the remaining commands.
    pub(super) async fn finish(&mut self) {
        let last = self.commands.back().unwrap().clone();
        self.follow_until(last.split("  # ").next().unwrap().trim_end())
            .await;
        assert!(self.commands.is_empty() && self.background.is_none());
    }

    /// Compares the servers without walbraid.
    pub(super) async fn assert_equal(&self) {
        let publisher = self.bed.publisher().await.rows(CONTENT).await;
        assert!(publisher.len() > 3);
        assert_eq!(publisher, self.bed.subscriber().await.rows(CONTENT).await);
    }
}

fn is_cutover(command: &str) -> bool {
    command.contains(" cutover") && !command.contains("--check")
}

//! A stream with the configuration and the roles from `init`, and the application that writes.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::{Child, Command};
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::process::{peak_resident_bytes, signal_process};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Server;
use walbraid_tests::workspace::walbraid;

use crate::machine::{self, Reading, Usage};

pub(crate) struct ScaleDeployment {
    /// Declared before `bed`, so that they end before their databases are dropped.
    processes: Vec<(&'static str, Child)>,
    /// A session on the publisher, as the owner of the tables.
    pub(crate) application: Session,
    pub(crate) bed: Bed,
    folder: TempDir,
    /// Has `psql` and `pg_dump`.
    search_path: String,
}

impl ScaleDeployment {
    /// Creates the application's schema on the publisher.
    pub(crate) async fn create(schema: &[String]) -> Self {
        Self::create_on(Bed::new().await, schema).await
    }

    pub(crate) async fn create_on(bed: Bed, schema: &[String]) -> Self {
        let (name, owner) = (&bed.name, format!("{}_app", bed.name));
        bed.both(&format!(
            "CREATE ROLE {owner} LOGIN PASSWORD 'secret'; ALTER DATABASE {name} OWNER TO {owner}"
        ))
        .await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!("DROP PUBLICATION {PUBLICATION}"))
            .await;
        let application = Session::open(&build_owner_url(&bed)).await;
        for transaction in schema {
            application.run(transaction).await;
        }
        // Otherwise autovacuum's work on the catalogs would count towards `setup`.
        publisher.run("VACUUM ANALYZE").await;
        Self {
            processes: Vec::new(),
            application,
            bed,
            folder: TempDir::new().unwrap(),
            search_path: Client::find_version("pg_dump", 18).await.search_path(),
        }
    }

    /// The URL with which the application logs in to the publisher.
    pub(crate) fn build_application_url(&self) -> String {
        build_owner_url(&self.bed)
    }

    /// Runs `init` and its scripts, which install the capture.
    pub(crate) async fn initialize(&self, options: &[&str]) {
        self.initialize_for("migration", options).await;
    }

    pub(crate) async fn initialize_for(&self, goal: &str, options: &[&str]) {
        let (bed, name) = (&self.bed, &self.bed.name);
        let init: &[&str] = &[
            "init",
            &format!("--goal={goal}"),
            &format!("--stream={name}"),
            &format!("--owner={name}_app"),
            &format!("--publisher={}", with_login(&bed.publisher_url, name)),
            &format!("--subscriber={}", with_login(&bed.subscriber_url, name)),
            &format!("--kafka={}", bed.topic.kafka),
            &format!("--registry={}", bed.stack.addresses.registry_url),
            &format!("--set=publisher.slot={name}"),
        ];
        self.run_command(&[init, options].concat()).await;
        for (url, script) in [
            (&bed.publisher_url, "walbraid.publisher.sql"),
            (&bed.subscriber_url, "walbraid.subscriber.sql"),
        ] {
            self.run_client("psql", &["-qX", "-v", "ON_ERROR_STOP=1", url, "-f", script])
                .await;
        }
    }

    /// Runs one of PostgreSQL's programs in the deployment's folder.
    pub(crate) async fn run_client(&self, program: &str, arguments: &[&str]) {
        run_to_success(self.prepare(Command::new(program)).args(arguments)).await;
    }

    fn prepare(&self, mut command: Command) -> Command {
        command
            .env_clear()
            .env("PATH", &self.search_path)
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Runs a command of walbraid, which must succeed, without a time limit.
    pub(crate) async fn run_command(&self, arguments: &[&str]) {
        self.read_output(arguments).await;
    }

    /// Like [`Self::run_command`], and returns its standard output.
    pub(crate) async fn read_output(&self, arguments: &[&str]) -> String {
        run_to_success(self.prepare(Command::new(walbraid())).args(arguments)).await
    }

    pub(crate) fn locate(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    pub(crate) async fn catch_up(&self) {
        self.run_command(&["wait", "--timeout", "1800"]).await;
    }

    /// Commits the application's transactions, and waits until the subscriber has them.
    pub(super) async fn replicate(&self, transactions: &[String]) {
        for transaction in transactions {
            self.application.run(transaction).await;
        }
        self.catch_up().await;
    }

    pub(crate) fn start_processes(&mut self, options: &[&str]) {
        for (name, verb) in [("producer", "produce"), ("consumer", "consume")] {
            self.start_process(name, &[&[verb], options].concat());
        }
    }

    pub(crate) fn start_process(&mut self, name: &'static str, arguments: &[&str]) {
        let log = File::create(self.locate(&format!("{name}.log"))).unwrap();
        let mut command = self.prepare(Command::new(walbraid()));
        let child = command.args(arguments).stderr(log).spawn();
        self.processes.push((name, child.unwrap()));
    }

    /// The name and process id of each running process.
    pub(crate) fn list_pids(&self) -> impl Iterator<Item = (&'static str, u32)> {
        let processes = self.processes.iter();
        processes.map(|(name, child)| (*name, child.id().unwrap()))
    }

    /// Sends a signal to one process, and waits until it has ended.
    pub(crate) async fn end_process(&mut self, name: &str, signal: &str) {
        let index = self.processes.iter().position(|one| one.0 == name);
        let (_, mut child) = self.processes.remove(index.unwrap());
        signal_process(child.id().unwrap(), signal);
        child.wait().await.unwrap();
    }

    pub(crate) fn assert_running(&mut self) {
        for (name, child) in &mut self.processes {
            assert!(child.try_wait().unwrap().is_none(), "the {name} exited");
        }
    }

    /// Waits until the processes have exited by themselves, without an error.
    pub(crate) async fn await_processes(&mut self) {
        for (name, child) in &mut self.processes {
            assert!(child.wait().await.unwrap().success(), "the {name} failed");
        }
        self.processes.clear();
    }

    /// Returns the peak memory of each process, in megabytes.
    pub(crate) async fn stop_processes(&mut self) -> Vec<(&'static str, f64)> {
        let mut peaks = Vec::new();
        for (name, child) in &mut self.processes {
            let pid = child.id().unwrap();
            peaks.push((*name, peak_resident_bytes(pid).unwrap() as f64 / 1e6));
            signal_process(pid, "TERM");
            assert!(child.wait().await.unwrap().success(), "the {name} failed");
        }
        self.processes.clear();
        peaks
    }

    /// The CPU time during `work`. The benchmark's children are the processes of walbraid.
    pub(super) async fn measure(&self, work: impl Future<Output = ()>) -> Usage {
        let roots = [
            ("publisher", self.bed.stack.pid(Server::Publisher)),
            ("subscriber", self.bed.stack.pid(Server::Subscriber)),
            ("walbraid", std::process::id()),
        ];
        let before = Reading::take();
        work.await;
        machine::between(&before, &Reading::take(), &roots)
    }
}

impl Drop for ScaleDeployment {
    /// Prints the last lines that each process has logged, if the benchmark fails.
    fn drop(&mut self) {
        for (name, _) in self.processes.iter().filter(|_| std::thread::panicking()) {
            let log = std::fs::read_to_string(self.folder.path().join(format!("{name}.log")));
            let log = log.unwrap_or_default();
            let older = log.lines().count().saturating_sub(30);
            let lines = Vec::from_iter(log.lines().skip(older));
            eprintln!("--- the {name} wrote:\n{}", lines.join("\n"));
        }
    }
}

fn build_owner_url(bed: &Bed) -> String {
    with_login(&bed.publisher_url, &format!("{}_app:secret", bed.name))
}

/// `url` with another role, and optionally its password.
fn with_login(url: &str, login: &str) -> String {
    format!("postgres://{login}@{}", url.rsplit_once('@').unwrap().1)
}

async fn run_to_success(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    assert!(
        output.status.success(),
        "{command:?} failed:\n{}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

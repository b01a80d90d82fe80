//! The servers a test runs on.
//!
//! - `shared`: the Kafka and the registry of the whole run, with PostgreSQL servers that the test
//!   leases (`pool`). Nobody may stop these servers. The variables of `bin/stack env` name the
//!   stack; without them `bin/stack up` brings up the repository's own, which stays up. Without a
//!   pool, the tests share its PostgreSQL servers too.
//! - `exclusive`: a stack whose servers may be killed, held by one test at a time.
//! - `own`: chosen versions of PostgreSQL around the shared Kafka, gone when the test is over.
//!
//! With `WALBRAID_STACK=containers` the shared stack is made of containers (`containers`).
//! That needs the feature of the same name.

#[cfg(feature = "containers")]
mod containers;
mod pool;
mod replacement;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use self::pool::{Lease, lease_databases};
use crate::session::Session;
use crate::wait::until;
use crate::workspace::root;

/// How long a test waits for its turn on an exclusive stack.
const TURN: Duration = Duration::from_secs(3_600);

/// One server of a stack, by the name `bin/stack` gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    /// The PostgreSQL that is read.
    Publisher,
    /// The PostgreSQL that is written.
    Subscriber,
    /// The broker.
    Kafka,
    /// The Schema Registry.
    Registry,
}

impl Server {
    const DATABASES: [Self; 2] = [Self::Publisher, Self::Subscriber];
    const ALL: [Self; 4] = [
        Self::Publisher,
        Self::Subscriber,
        Self::Kafka,
        Self::Registry,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Publisher => "publisher",
            Self::Subscriber => "subscriber",
            Self::Kafka => "kafka",
            Self::Registry => "registry",
        }
    }
}

/// Where the servers are.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// Superuser URL of the publisher.
    pub publisher_url: String,
    /// Superuser URL of the subscriber.
    pub subscriber_url: String,
    /// `bootstrap.servers`.
    pub kafka: String,
    /// Base URL of the registry's Confluent API.
    pub registry_url: String,
}

/// Keeps what a stack stands on for as long as the stack is used.
#[allow(dead_code, reason = "held for their drop")]
enum Keeper {
    /// Somebody else's, or left running.
    Nobody,
    /// Held by a lock until the test is over.
    Lock(Lease),
    /// Ended with this value.
    Directory(TempDir),
    /// Ended with the last user.
    #[cfg(feature = "containers")]
    Containers(std::sync::Arc<containers::Containers>),
}

/// A stack in use.
pub struct Stack {
    /// Where its servers are.
    pub addresses: Addresses,
    directory: Option<PathBuf>,
    keeper: Keeper,
    /// Whether the publisher has settings of one test.
    configured: AtomicBool,
}

impl Stack {
    /// The servers for a test that stops none. All calls of one test return the same servers.
    pub async fn shared() -> Self {
        let mut stack = Self::common().await;
        if matches!(stack.keeper, Keeper::Nobody) {
            stack.addresses = shared_servers().0;
        }
        stack
    }

    /// The stack that all tests of this run have in common.
    pub(crate) async fn common() -> Self {
        if std::env::var("WALBRAID_STACK").is_ok_and(|kind| kind == "containers") {
            #[cfg(feature = "containers")]
            return Self::on_containers().await;
            #[cfg(not(feature = "containers"))]
            panic!("this build cannot start containers: use `bin/test containers`");
        }
        let (addresses, directory) = blocking(common_servers).await;
        Self {
            addresses,
            directory,
            keeper: Keeper::Nobody,
            configured: AtomicBool::new(false),
        }
    }

    #[cfg(feature = "containers")]
    async fn on_containers() -> Self {
        let containers = containers::Containers::shared().await;
        Self {
            addresses: containers.addresses().clone(),
            directory: None,
            keeper: Keeper::Containers(containers),
            configured: AtomicBool::new(false),
        }
    }

    /// A stack whose servers may be stopped and killed; all of them run. There are only two,
    /// because each has its own Kafka and registry.
    pub async fn exclusive() -> Self {
        let named = std::env::var_os("WALBRAID_TEST_FAULT_DIR").map(PathBuf::from);
        let first = named.unwrap_or_else(|| root().join(".stack-fault"));
        let directories = [first.clone(), first.with_extension("second")];
        let lease = until("an exclusive stack is free", TURN, async || {
            directories.iter().cloned().find_map(Lease::try_take)
        })
        .await;
        let (directory, path) = (lease.directory.clone(), lease.directory.clone());
        let addresses = blocking(move || up(&path, &Server::ALL, &[])).await;
        Self {
            addresses,
            directory: Some(directory),
            keeper: Keeper::Lock(lease),
            configured: AtomicBool::new(false),
        }
    }

    /// PostgreSQL servers of its own, of these major versions, with what else the tests share.
    pub async fn own(publisher: u32, subscriber: u32) -> Self {
        let shared = Self::common().await.addresses.clone();
        let directory = server_directory();
        let path = directory.path().to_owned();
        let own = blocking(move || {
            let (publisher, subscriber) = (publisher.to_string(), subscriber.to_string());
            let options = [
                "--publisher-version",
                &publisher,
                "--subscriber-version",
                &subscriber,
            ];
            up(&path, &Server::DATABASES, &options)
        })
        .await;
        let addresses = Addresses {
            kafka: shared.kafka,
            registry_url: shared.registry_url,
            ..own
        };
        let path = directory.path().to_owned();
        Self {
            addresses,
            directory: Some(path),
            keeper: Keeper::Directory(directory),
            configured: AtomicBool::new(false),
        }
    }

    /// The shared stack with an empty Schema Registry of its own.
    pub async fn with_empty_registry() -> Self {
        let shared = Self::shared().await.addresses.clone();
        let directory = server_directory();
        let path = directory.path().to_owned();
        let own = blocking(move || up(&path, &[Server::Registry], &[])).await;
        Self {
            addresses: Addresses {
                registry_url: own.registry_url,
                ..shared
            },
            directory: Some(directory.path().to_owned()),
            keeper: Keeper::Directory(directory),
            configured: AtomicBool::new(false),
        }
    }

    /// This one with the publisher and the subscriber of others, which must be there for as long.
    pub fn between(&self, publisher: &Self, subscriber: &Self) -> Self {
        let addresses = Addresses {
            publisher_url: publisher.addresses.publisher_url.clone(),
            subscriber_url: subscriber.addresses.subscriber_url.clone(),
            ..self.addresses.clone()
        };
        Self {
            addresses,
            directory: None,
            keeper: Keeper::Nobody,
            configured: AtomicBool::new(false),
        }
    }

    /// Starts a server that does not run, and waits until it is ready.
    pub async fn start(&self, server: Server) {
        self.control("start", server).await;
    }

    /// Stops a server cleanly.
    pub async fn stop(&self, server: Server) {
        self.control("stop", server).await;
    }

    /// Kills a server with all its processes at once.
    pub async fn kill(&self, server: Server) {
        self.control("kill", server).await;
    }

    /// Restarts the publisher with other settings, which end with this value.
    pub async fn configure_publisher(&self, settings: &[(&str, &str)]) {
        self.configured.store(true, Ordering::Relaxed);
        let publisher = Session::open(&self.addresses.publisher_url).await;
        for (name, value) in settings {
            let set = format!("ALTER SYSTEM SET {name} = '{value}'");
            publisher.run(&set).await;
        }
        drop(publisher);
        self.stop(Server::Publisher).await;
        self.start(Server::Publisher).await;
    }

    async fn control(&self, action: &'static str, server: Server) {
        assert!(
            !matches!(self.keeper, Keeper::Nobody),
            "the servers of the shared stack are not to be touched"
        );
        let directory = self.directory.clone().expect("a stack made by bin/stack");
        blocking(move || drop(run(&directory, action, &[server.name()]))).await;
    }

    /// The process id of a server of a stack made by `bin/stack`.
    pub fn pid(&self, server: Server) -> u32 {
        let is_shared = matches!(self.keeper, Keeper::Nobody);
        let directory = if is_shared && Server::DATABASES.contains(&server) {
            shared_servers().1
        } else {
            self.directory.clone()
        };
        let directory = directory.expect("a stack made by bin/stack");
        find_running(&directory, server).expect("the server runs")
    }

    /// Files of TLS, where the stack has a directory.
    pub fn tls_directory(&self) -> PathBuf {
        self.directory
            .as_ref()
            .expect("a stack made by bin/stack")
            .join("tls")
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        match (&self.keeper, &self.directory) {
            (Keeper::Directory(directory), _) => drop(run(directory.path(), "down", &[])),
            // Whoever is next starts it, with the settings of the stack.
            (Keeper::Lock(_), Some(directory)) if *self.configured.get_mut() => {
                let settings = directory.join("home/publisher/postgresql.auto.conf");
                drop(run(directory, "stop", &[Server::Publisher.name()]));
                std::fs::write(settings, "").unwrap();
            }
            _ => {}
        }
    }
}

/// A directory for the servers of one test. `bin/test` provides a parent that is in memory.
pub(crate) fn server_directory() -> TempDir {
    let parent = std::env::var_os("WALBRAID_TEST_SERVERS_DIR");
    TempDir::new_in(parent.map_or_else(std::env::temp_dir, PathBuf::from)).unwrap()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

/// The addresses of `Stack::shared` and the directory of its PostgreSQL servers, for tests that
/// have no bed. Containers are not considered. Call it on the test's own thread.
pub fn shared_servers() -> (Addresses, Option<PathBuf>) {
    let (common, directory) = common_servers();
    let Some((leased, directory)) = lease_databases() else {
        return (common, directory);
    };
    let addresses = Addresses {
        kafka: common.kafka,
        registry_url: common.registry_url,
        ..leased
    };
    (addresses, Some(directory))
}

fn common_servers() -> (Addresses, Option<PathBuf>) {
    static COMMON: OnceLock<(Addresses, Option<PathBuf>)> = OnceLock::new();
    let find = || {
        let variables: HashMap<_, _> = std::env::vars().collect();
        if let Some(addresses) = read_addresses(&variables) {
            let directory = variables.get("WALBRAID_STACK_DIR").map(PathBuf::from);
            return (addresses, directory);
        }
        let directory = root().join(".stack");
        (up(&directory, &Server::ALL, &[]), Some(directory))
    };
    COMMON.get_or_init(find).clone()
}

/// Starts those of `servers` that do not run. If all run, no script is started.
fn up(directory: &Path, servers: &[Server], options: &[&str]) -> Addresses {
    let exports = directory.join("env");
    let is_running = |server: &Server| find_running(directory, *server).is_some();
    if !exports.exists() || !servers.iter().all(is_running) {
        let mut options = [options, &["--only"]].concat();
        options.extend(servers.iter().map(|server| server.name()));
        run(directory, "up", &options);
    }
    let variables = std::fs::read_to_string(exports)
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("export ")?.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.trim_matches('\'').to_owned()))
        .collect();
    read_addresses(&variables).expect("bin/stack names every server")
}

/// The process id of a running server. Its command line contains its data folder,
/// unlike that of a zombie or of a later process with the same id.
fn find_running(directory: &Path, server: Server) -> Option<u32> {
    let text = std::fs::read_to_string(directory.join(format!("{}.pid", server.name()))).ok()?;
    let pid = text.trim().parse().ok()?;
    let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let data = directory.join("home").canonicalize().ok()?;
    command.contains(data.to_str()?).then_some(pid)
}

fn run(directory: &Path, action: &str, options: &[&str]) -> String {
    // The script needs only the standard library, and starts sooner without `site`.
    let output = Command::new("python3")
        .arg("-S")
        .arg(root().join("bin/stack"))
        .arg(action)
        .arg("--dir")
        .arg(directory)
        .args(options)
        .output()
        .expect("bin/stack cannot be run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "bin/stack {action} failed: {errors}"
    );
    String::from_utf8(output.stdout).unwrap()
}

fn read_addresses(variables: &HashMap<String, String>) -> Option<Addresses> {
    Some(Addresses {
        publisher_url: variables.get("WALBRAID_PUBLISHER_URL")?.clone(),
        subscriber_url: variables.get("WALBRAID_SUBSCRIBER_URL")?.clone(),
        kafka: variables.get("WALBRAID_KAFKA")?.clone(),
        registry_url: variables.get("WALBRAID_REGISTRY_URL")?.clone(),
    })
}

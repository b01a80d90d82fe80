//! The application at the site. It writes and migrates through HAProxy, and reconnects.
//!
//! The schemas `public` and `witness` are published, and `private` is not. Its archives are moved
//! to `public` one by one, which makes walbraid copy them while they are written.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use walbraid_tests::session::{Session, with_database};
use walbraid_tests::site::PatroniSite;
use walbraid_tests::wait::{PATIENCE, moment, until};
use walbraid_tests::witness::Witness;

/// The name of the databases and of the stream.
pub(super) const NAME: &str = "shop";
pub(super) const OWNER: &str = "app";
/// A copy of an archive takes about five seconds at this rate.
pub(super) const COPY_BYTES_PER_SECOND: u32 = 100_000;
/// The deadline for a recovery on a busy machine.
pub(super) const RECOVERY: Duration = PATIENCE.saturating_mul(4);

const ACCOUNTS: u32 = 50;
const ARCHIVE_ROWS: u32 = 500;
const ORDER_PAUSE_MS: u64 = 50;
const MIGRATION_PAUSE_MS: u64 = 5_000;
const RECONNECT_PAUSE_MS: u64 = 250;

const TABLES: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE orders (
        id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        account int NOT NULL REFERENCES accounts, amount int NOT NULL);
    CREATE TABLE probes (id bigint PRIMARY KEY);
    CREATE SCHEMA private;
    CREATE TABLE private.sessions (account int);
    ALTER ROLE CURRENT_USER SET search_path = public, private";

/// The superuser's URL of the database at an address of the site.
pub(super) fn admin_url(site: &PatroniSite, address: &str) -> String {
    with_database(site.address(address), NAME)
}

pub(super) fn owner_url(site: &PatroniSite, address: &str) -> String {
    admin_url(site, address).replacen("postgres@", &format!("{OWNER}:{OWNER}@"), 1)
}

/// Opens a session on a primary that may just have been promoted.
pub(super) async fn connect(url: &str) -> Session {
    until("a primary accepts a session", RECOVERY, async || {
        Session::try_open(url).await.ok()
    })
    .await
}

/// Creates the application's database on the publisher, and an empty one on the subscriber.
pub(super) async fn install(site: &PatroniSite, archives: usize) {
    let publisher = connect(site.address("publisher")).await;
    let create_role = format!("CREATE ROLE {OWNER} LOGIN PASSWORD '{OWNER}'");
    publisher.run(&create_role).await;
    let create = format!("CREATE DATABASE {NAME}");
    publisher.run(&format!("{create} OWNER {OWNER}")).await;
    connect(site.address("subscriber")).await.run(&create).await;

    let owner = connect(&owner_url(site, "publisher")).await;
    owner.run(TABLES).await;
    let fill = format!("INSERT INTO accounts SELECT generate_series(1, {ACCOUNTS}), 0");
    owner.run(&fill).await;
    for number in 0..archives {
        let create = format!(
            "CREATE TABLE private.archive_{number} (id int PRIMARY KEY, visits int, body text);
             INSERT INTO private.archive_{number}
             SELECT n, 0, repeat(md5(n::text), 30) FROM generate_series(1, {ARCHIVE_ROWS}) n"
        );
        owner.run(&create).await;
    }
    // The subscriber gets these tables from `setup`.
    Witness::prepare(&owner, &owner).await;
}

/// Moves an archive into the publication, and waits until its copy is requested.
pub(super) async fn publish_archive(site: &PatroniSite, number: usize) {
    let owner = connect(&owner_url(site, "publisher")).await;
    let publish = format!("ALTER TABLE private.archive_{number} SET SCHEMA public");
    owner.run(&publish).await;
    let subscriber = connect(&admin_url(site, "subscriber")).await;
    let exists = format!("SELECT to_regclass('archive_{number}') IS NOT NULL");
    subscriber.await_true_within(&exists, RECOVERY).await;
}

/// One session that takes orders, and one that migrates.
pub(super) struct ShopLoad {
    is_stopping: Arc<AtomicBool>,
    sessions: [JoinHandle<u32>; 2],
}

impl ShopLoad {
    pub(super) fn start(site: &PatroniSite, archives: usize, random: &mut StdRng) -> Self {
        let (url, is_stopping) = (owner_url(site, "haproxy"), Arc::<AtomicBool>::default());
        let mut choices = StdRng::seed_from_u64(random.random());
        let order = move |number| compose_order(number, archives, &mut choices);
        let first = random.random_range(0..MIGRATIONS.len());
        let migration = move |number: u32| {
            let template = MIGRATIONS[(first + number as usize) % MIGRATIONS.len()];
            template.replace('#', &number.to_string())
        };
        let orders = repeat(url.clone(), Arc::clone(&is_stopping), ORDER_PAUSE_MS, order);
        let migrations = repeat(url, Arc::clone(&is_stopping), MIGRATION_PAUSE_MS, migration);
        Self {
            is_stopping,
            sessions: [tokio::spawn(orders), tokio::spawn(migrations)],
        }
    }

    /// Fails the test if a session got an error that no change of primary explains.
    pub(super) async fn stop(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        for session in self.sessions {
            let commits = session.await.expect("the application has failed");
            assert!(commits as usize >= MIGRATIONS.len(), "{commits} commits");
        }
    }
}

/// `#` stands for a new number. None needs an earlier one, which a failover may have interrupted.
const MIGRATIONS: [&str; 6] = [
    "ALTER TABLE orders ADD note_# text; UPDATE orders SET note_# = 'new' WHERE id % 200 = 0",
    "ALTER TABLE accounts ADD limit_# int DEFAULT #",
    "CREATE TABLE extra_# (id int PRIMARY KEY); INSERT INTO extra_# VALUES (#)",
    "CREATE INDEX orders_# ON orders (amount)",
    "ALTER TABLE sessions ADD seen_# int",
    "ALTER TABLE orders ADD old_# int; UPDATE orders SET old_# = 1 WHERE id % 200 = 1;
     ALTER TABLE orders DROP old_#",
];

fn compose_order(number: u32, archives: usize, random: &mut StdRng) -> String {
    let account = random.random_range(1..=ACCOUNTS);
    let amount = random.random_range(1..100);
    let archive = random.random_range(0..archives);
    let visited = random.random_range(1..=ARCHIVE_ROWS);
    let cancelled = random.random_range(0..=4 * number);
    format!(
        "INSERT INTO orders (account, amount) VALUES ({account}, {amount});
         UPDATE accounts SET balance = balance + {amount} WHERE id = {account};
         UPDATE archive_{archive} SET visits = visits + 1 WHERE id = {visited};
         INSERT INTO sessions (account) VALUES ({account});
         DELETE FROM orders WHERE id = {cancelled}"
    )
}

/// Runs numbered transactions until it is stopped, and returns how many have committed.
async fn repeat(
    url: String,
    is_stopping: Arc<AtomicBool>,
    pause_ms: u64,
    mut compose: impl FnMut(u32) -> String,
) -> u32 {
    let (mut number, mut commits) = (0, 0);
    let mut kept: Option<Session> = None;
    while !is_stopping.load(Ordering::Relaxed) {
        if kept.is_none() {
            kept = Session::try_open(&url).await.ok();
        }
        let Some(session) = &kept else {
            moment(Duration::from_millis(RECONNECT_PAUSE_MS)).await;
            continue;
        };
        number += 1;
        let sql = compose(number);
        let result = session.batch_execute(&sql).await;
        if let Err(error) = result {
            assert!(error.code().is_none_or(is_lost_primary), "{sql}: {error:?}");
            kept = None;
        } else {
            commits += 1;
        }
        moment(Duration::from_millis(pause_ms)).await;
    }
    commits
}

fn is_lost_primary(code: &SqlState) -> bool {
    [
        SqlState::ADMIN_SHUTDOWN,
        SqlState::CRASH_SHUTDOWN,
        SqlState::READ_ONLY_SQL_TRANSACTION,
    ]
    .contains(code)
}

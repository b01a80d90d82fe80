//! An application that must not notice what else happens in its database.
//!
//! One session runs short transactions over two tables with a key and two without, and never
//! retries. A second one holds the same tables for more than a second at a time, as a batch job
//! does, so a statement that waits patiently for its lock makes the first session queue behind it.
//!
//! The test fails if a session gets an error, which includes waiting a second for a lock, or if a
//! transaction finds other rows or sequence values than the earlier ones left. The server measures
//! the waits, and each transaction is one message, so a slow test process causes no failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::session::Session;
use crate::wait::{PATIENCE, moment, until};

const LOCK_TIMEOUT_MS: u32 = 1_000;
const BATCH_JOB_PAUSE_MS: u64 = 700;

const TABLES: &str = "
    CREATE TABLE ledger_accounts (id int PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE ledger_entries (
        id serial PRIMARY KEY, account int NOT NULL REFERENCES ledger_accounts);
    CREATE TABLE ledger_audit (number bigint);
    CREATE TABLE ledger_totals (entries bigint);
    CREATE INDEX ON ledger_audit (number);
    CREATE INDEX ON ledger_totals (entries);
    INSERT INTO ledger_accounts VALUES (1, 0);
    INSERT INTO ledger_audit VALUES (0);
    INSERT INTO ledger_totals VALUES (0)";

/// Takes the tables against the order of their names and OIDs, in which a script would lock them.
/// The result is the new entry's id, and then four counts of the transactions so far.
const TRANSACTION: &str = "
    UPDATE ledger_totals SET entries = entries + 1;
    DO $$ BEGIN PERFORM pg_sleep(0.04); END $$;
    WITH old AS (DELETE FROM ledger_audit RETURNING number)
    INSERT INTO ledger_audit SELECT number + 1 FROM old;
    INSERT INTO ledger_entries (account) VALUES (1);
    UPDATE ledger_accounts SET balance = balance + 1;
    SELECT lastval(), (SELECT count(*) FROM ledger_entries), (SELECT balance FROM ledger_accounts),
        (SELECT number FROM ledger_audit), (SELECT entries FROM ledger_totals)";

/// It has no transaction id, so it does not delay the creation of a slot.
const BATCH_JOB: &str =
    "LOCK ledger_totals, ledger_audit, ledger_entries, ledger_accounts IN ROW EXCLUSIVE MODE";

const DEFINITIONS: &str = "
    SELECT concat_ws(' ', relname, relowner::regrole, relreplident,
        coalesce(relacl,
            acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::\"char\", relowner)),
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY 1),
        ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal ORDER BY 1))
    FROM pg_class c
    WHERE relnamespace = current_schema()::regnamespace AND relname LIKE 'ledger%' ORDER BY 1";

/// The state that the sessions share with the test.
#[derive(Default)]
struct Progress {
    is_stopping: AtomicBool,
    commits: AtomicU64,
    last_id: AtomicU64,
    batch_jobs: AtomicU64,
}

/// An application whose tables are named `ledger_*`.
pub struct Application {
    schema: String,
    /// Its database now.
    url: String,
    /// Its first database, and the definitions of its objects there.
    home: (String, Vec<Vec<Option<String>>>),
    progress: Arc<Progress>,
    sessions: Vec<JoinHandle<()>>,
}

impl Application {
    /// Creates the tables in an existing schema, as the role in `url`.
    pub async fn install(url: &str, schema: &str) -> Self {
        let session = connect(url, schema).await;
        session.run(TABLES).await;
        Self {
            schema: schema.to_owned(),
            url: url.to_owned(),
            home: (url.to_owned(), session.rows(DEFINITIONS).await),
            progress: Arc::default(),
            sessions: Vec::new(),
        }
    }

    /// Installs it, and starts it there.
    pub async fn launch(url: &str, schema: &str) -> Self {
        let mut application = Self::install(url, schema).await;
        application.start(url).await;
        application
    }

    /// Starts the sessions. In another database than the last, the sequence may skip values once.
    pub async fn start(&mut self, url: &str) {
        self.start_with(url, "").await;
    }

    /// Like [`Self::start`], and each transaction of both sessions also runs `statements`. They
    /// must return no rows, and must not make one session wait for the other.
    pub async fn start_with(&mut self, url: &str, statements: &str) {
        assert!(self.sessions.is_empty(), "the application is running");
        let has_moved = std::mem::replace(&mut self.url, url.to_owned()) != url;
        self.progress.is_stopping.store(false, Ordering::Relaxed);
        let transactions = run_transactions(
            connect(url, &self.schema).await,
            format!("BEGIN; {TRANSACTION}; {statements}; COMMIT"),
            Arc::clone(&self.progress),
            has_moved,
        );
        let batch_jobs = run_batch_jobs(
            connect(url, &self.schema).await,
            format!("BEGIN; {BATCH_JOB}; {statements}; SELECT pg_sleep(1.5); COMMIT"),
            Arc::clone(&self.progress),
        );
        self.sessions = vec![tokio::spawn(transactions), tokio::spawn(batch_jobs)];
        self.await_commit().await;
    }

    /// Stops after a transaction that began later than this call, and so has seen all that the test
    /// did. Fails the test if the application was disturbed.
    pub async fn stop(&mut self) {
        for _ in 0..2 {
            self.await_commit().await;
        }
        self.progress.is_stopping.store(true, Ordering::Relaxed);
        for session in self.sessions.drain(..) {
            let schema = &self.schema;
            let ended = session.await;
            ended.unwrap_or_else(|error| panic!("the application in {schema} failed: {error}"));
        }
    }

    /// Waits until a batch job has just started, so that the test's next step meets it.
    pub async fn await_batch_job(&self) {
        let count = || self.progress.batch_jobs.load(Ordering::Relaxed);
        self.await_increase("a batch job starts", count).await;
    }

    /// Fails the test unless the owners, privileges, columns, triggers and replica identities in
    /// its first database are as they were installed.
    pub async fn assert_definitions_unchanged(&self) {
        let (url, installed) = &self.home;
        let session = connect(url, &self.schema).await;
        assert_eq!(&session.rows(DEFINITIONS).await, installed);
    }

    async fn await_commit(&self) {
        let count = || self.progress.commits.load(Ordering::Relaxed);
        self.await_increase("the application commits", count).await;
    }

    /// Also returns if a session has failed, which [`Self::stop`] reports.
    async fn await_increase(&self, what: &str, count: impl Fn() -> u64) {
        let before = count();
        until(what, PATIENCE, async || {
            let has_failed = self.sessions.iter().any(JoinHandle::is_finished);
            (has_failed || count() > before).then_some(())
        })
        .await;
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.sessions.iter().for_each(JoinHandle::abort);
        assert!(
            self.sessions.is_empty() || std::thread::panicking(),
            "the test must stop the application, to learn of its errors"
        );
    }
}

async fn connect(url: &str, schema: &str) -> Session {
    let session = Session::open(url).await;
    let settings = format!("SET search_path = {schema}; SET lock_timeout = {LOCK_TIMEOUT_MS}");
    session.run(&settings).await;
    session
}

async fn run_transactions(session: Session, sql: String, progress: Arc<Progress>, has_moved: bool) {
    let mut may_skip = has_moved;
    while !progress.is_stopping.load(Ordering::Relaxed) {
        let row = session.rows(&sql).await.remove(0);
        let parse = |value: Option<String>| value.expect("a row is gone").parse::<u64>().unwrap();
        let values = Vec::from_iter(row.into_iter().map(parse));
        let (id, last_id) = (values[0], progress.last_id.load(Ordering::Relaxed));
        assert!(
            id == last_id + 1 || may_skip && id > last_id,
            "the sequence went from {last_id} to {id}"
        );
        let commits = progress.commits.load(Ordering::Relaxed) + 1;
        assert_eq!(values[1..], [commits; 4], "rows have changed");
        progress.last_id.store(id, Ordering::Relaxed);
        progress.commits.store(commits, Ordering::Relaxed);
        may_skip = false;
    }
}

async fn run_batch_jobs(session: Session, sql: String, progress: Arc<Progress>) {
    while !progress.is_stopping.load(Ordering::Relaxed) {
        progress.batch_jobs.fetch_add(1, Ordering::Relaxed);
        session.run(&sql).await;
        if !progress.is_stopping.load(Ordering::Relaxed) {
            moment(Duration::from_millis(BATCH_JOB_PAUSE_MS)).await;
        }
    }
}

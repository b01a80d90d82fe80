//! Clients that write numbered receipts, record each acknowledgement, and never retry.
//!
//! A receipt also has the port of the server that took it, and the time. The final server's rows
//! therefore show whether a write was lost or repeated, and whether two servers took turns.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::session::Session;
use crate::wait::{PATIENCE, until};

/// This client's receipts can pass through a temporary table.
const TEMPORARY_CLIENT: usize = 0;
/// One in so many of those tables comes from CREATE TABLE AS.
const CREATE_AS_WRITES: u64 = 2;
/// This client logs in again for every `LOGIN_WRITES` receipts.
const LOGIN_CLIENT: usize = 1;
const LOGIN_WRITES: u64 = 5;

/// The statement that creates the table with this number. Rows without a client are not judged.
pub fn create_receipts(table: u32) -> String {
    format!(
        "CREATE TABLE receipts_{table} (
             id bigserial PRIMARY KEY, client int, number bigint, port int, taken timestamptz);"
    )
}

/// The size and the pace of the load.
#[derive(Clone, Copy)]
pub struct ReceiptLoad {
    /// The number of clients.
    pub clients: usize,
    /// The number of tables, which each client fills in turn.
    pub tables: u32,
    /// The time between two writes of one client.
    pub interval: Duration,
    /// Whether one client creates a temporary table in each transaction.
    pub has_temporary_tables: bool,
}

#[derive(Default)]
struct ClientRecord {
    acknowledged: AtomicU64,
    longest_wait_us: AtomicU64,
    error: Mutex<Option<String>>,
}

/// The running clients.
pub struct ReceiptClients {
    load: ReceiptLoad,
    records: Vec<Arc<ClientRecord>>,
    is_stopping: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl ReceiptClients {
    /// Starts the clients, divided among `urls`, and waits until each has written.
    pub async fn start(urls: &[&str], load: ReceiptLoad) -> Self {
        let mut clients = Self {
            load,
            records: Vec::from_iter((0..load.clients).map(|_| Arc::default())),
            is_stopping: Arc::default(),
            tasks: JoinSet::new(),
        };
        for (client, record) in clients.records.iter().enumerate() {
            let url = urls[client % urls.len()].to_owned();
            let (record, is_stopping) = (Arc::clone(record), Arc::clone(&clients.is_stopping));
            clients.tasks.spawn(async move {
                let outcome = write_receipts(&url, client, load, &record, &is_stopping).await;
                let error = outcome.err().map(|error| format!("{error:?}"));
                *record.error.lock().unwrap() = error;
            });
        }
        clients.await_progress().await;
        clients
    }

    /// The number of each client's acknowledged writes. Fails the test if one has had an error.
    pub fn count_acknowledged(&self) -> Vec<u64> {
        let counts = self.records.iter().enumerate().map(|(client, record)| {
            let error = record.error.lock().unwrap().clone();
            assert_eq!(error, None, "client {client} got an error");
            record.acknowledged.load(Ordering::SeqCst)
        });
        counts.collect()
    }

    /// Waits until each client has completed a write that it began after this call.
    pub async fn await_progress(&self) {
        let before = self.count_acknowledged();
        until("every client writes", PATIENCE, async || {
            let now = self.count_acknowledged();
            let mut pairs = now.iter().zip(&before);
            pairs.all(|(now, before)| *now > before + 1).then_some(())
        })
        .await;
    }

    /// The longest time that a completed write has taken since the last call, with its login.
    pub fn take_longest_wait(&self) -> Duration {
        let records = self.records.iter();
        let waits = records.map(|record| record.longest_wait_us.swap(0, Ordering::SeqCst));
        Duration::from_micros(waits.max().unwrap())
    }

    /// Stops the clients, after one more write of each.
    pub async fn stop(&mut self) {
        self.await_progress().await;
        self.is_stopping.store(true, Ordering::SeqCst);
        while let Some(outcome) = self.tasks.join_next().await {
            outcome.unwrap();
        }
    }

    /// Fails the test unless `server` has each acknowledged write once, each client's keys ascend,
    /// and the writes have moved to another server exactly `switches` times. Call it after `stop`.
    pub async fn assert_received(&self, server: &Session, switches: u32) {
        let select =
            |table| format!("SELECT {table} AS t, * FROM receipts_{table} WHERE client >= 0");
        let receipts = Vec::from_iter((0..self.load.tables).map(select)).join(" UNION ALL ");
        let query = format!(
            "SELECT concat_ws(' ', count(*), count(DISTINCT number), max(number)),
                 count(*) FILTER (WHERE id <= previous_id),
                 sum(count(*) FILTER (WHERE port <> previous_port)) OVER ()
             FROM (SELECT *, lag(id) OVER (PARTITION BY t, client ORDER BY number) AS previous_id,
                       lag(port) OVER (ORDER BY taken) AS previous_port
                   FROM ({receipts}) receipts) ordered
             GROUP BY client ORDER BY client"
        );
        let expected = self.count_acknowledged().into_iter().map(|count| {
            let counts = format!("{count} {count} {count}");
            [counts, "0".to_owned(), switches.to_string()].map(Some)
        });
        assert_eq!(
            server.rows(&query).await,
            Vec::from_iter(expected),
            "for each client: rows, numbers and last number; descending keys; changes of server"
        );
    }
}

async fn write_receipts(
    url: &str,
    client: usize,
    load: ReceiptLoad,
    record: &ClientRecord,
    is_stopping: &AtomicBool,
) -> Result<(), tokio_postgres::Error> {
    let mut session = Session::try_open(url).await?;
    let mut ticks = tokio::time::interval(load.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let first_table = u64::from(load.tables) * client as u64 / load.clients as u64;
    let mut number = 0_u64;
    while !is_stopping.load(Ordering::SeqCst) {
        ticks.tick().await;
        number += 1;
        let table = (first_table + number) % u64::from(load.tables);
        let insert = format!(
            "INSERT INTO receipts_{table} (client, number, port, taken)
             SELECT {client}, number, inet_server_port(), clock_timestamp()"
        );
        let select = format!("SELECT {number} AS number");
        let create = "BEGIN; CREATE TEMPORARY TABLE draft";
        let sql = if client != TEMPORARY_CLIENT || !load.has_temporary_tables {
            format!("{insert} FROM ({select}) draft")
        } else if number.is_multiple_of(CREATE_AS_WRITES) {
            format!("{create} ON COMMIT DROP AS {select}; {insert} FROM draft; COMMIT")
        } else {
            format!(
                "{create} (number bigint) ON COMMIT DROP; INSERT INTO draft {select};
                 {insert} FROM draft; COMMIT"
            )
        };
        let began = Instant::now();
        if client == LOGIN_CLIENT && number.is_multiple_of(LOGIN_WRITES) {
            session = Session::try_open(url).await?;
        }
        session.batch_execute(&sql).await?;
        let wait_us = u64::try_from(began.elapsed().as_micros()).unwrap();
        record.longest_wait_us.fetch_max(wait_us, Ordering::SeqCst);
        record.acknowledged.store(number, Ordering::SeqCst);
    }
    Ok(())
}

//! Reads a row's old values from the subscriber if the publisher did not send them.
//!
//! Each read is one statement with a new snapshot, which sees every reported COMMIT. The session
//! formats values as they are in the topic (the same text settings), sees every row or fails
//! (`row_security = off`), and finds each row by an index, as the workers do.
//!
//! The session is opened at the first read, and runs one read at a time. It holds no lane lock and
//! writes nothing. If a read fails, the engine continues without it, and the next read reconnects.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_postgres::Statement;
use tokio_postgres::types::ToSql;
use walbraid_apply::dependency::footprint::old_row;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::old_values::query;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::protocol::old_row::{OldRow, ReadId};
use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::database::session::TEXT_SETTINGS;
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_wire::{ConnectOptions, Sql};

/// The session is reopened when it has this many prepared statements.
const STATEMENTS_MAX: usize = 1_000;

const SETTINGS: &[(&str, &str)] = &[
    ("TimeZone", "UTC"),
    ("search_path", "pg_catalog"),
    ("row_security", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "on"),
    ("default_transaction_deferrable", "off"),
    ("statement_timeout", "10000"),
    ("lock_timeout", "1000"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("jit", "off"),
];

struct OldValuesRequest {
    read: ReadId,
    table: Arc<Mapped>,
    keys: Vec<Vec<String>>,
}

#[derive(Clone)]
struct OldValuesConfig {
    options: ConnectOptions,
    name: String,
    answer_limit: Option<Duration>,
    events: mpsc::UnboundedSender<Event>,
    metrics: LaneMetrics,
}

/// The handle of the task that reads old values on its own subscriber session.
pub(crate) struct OldValues {
    config: OldValuesConfig,
    /// `None` before the first read, and after [`Self::end`].
    task: Option<OldValuesTask>,
    has_ended: bool,
}

type OldValuesTask = (mpsc::UnboundedSender<OldValuesRequest>, JoinHandle<()>);

impl OldValues {
    pub(crate) fn new(
        options: ConnectOptions,
        name: String,
        answer_limit: Option<Duration>,
        (events, metrics): (mpsc::UnboundedSender<Event>, LaneMetrics),
    ) -> Self {
        let config = OldValuesConfig {
            options,
            name,
            answer_limit,
            events,
            metrics,
        };
        Self {
            config,
            task: None,
            has_ended: false,
        }
    }

    /// Queues a read, which is answered by an event. The engine has one read per table at a time.
    pub(crate) fn read(&mut self, read: ReadId, table: Arc<Mapped>, keys: Vec<Vec<String>>) {
        if self.has_ended {
            return;
        }
        let (sender, _) = self.task.get_or_insert_with(|| {
            let (sender, inbox) = mpsc::unbounded_channel();
            (sender, tokio::spawn(serve(self.config.clone(), inbox)))
        });
        let _ = sender.send(OldValuesRequest { read, table, keys });
    }

    pub(crate) async fn end(&mut self) {
        self.has_ended = true;
        if let Some((sender, task)) = self.task.take() {
            drop(sender);
            task.abort();
            let _ = task.await;
        }
    }
}

/// The session, and by mapping ID each prepared statement with its number of value columns.
struct OldValuesSession {
    sql: Sql,
    statements: HashMap<u64, (Statement, usize)>,
}

async fn serve(config: OldValuesConfig, mut inbox: mpsc::UnboundedReceiver<OldValuesRequest>) {
    let mut session = None;
    let mut is_readable = true;
    while let Some(request) = inbox.recv().await {
        let began = Instant::now();
        let reading = read_rows(&config, &mut session, &request);
        let rows = match in_time(config.answer_limit, reading).await {
            Ok(rows) => Some(rows),
            Err(failure) => {
                session = None;
                let table = request.table.relation().sql();
                log_state(&mut is_readable, Some((failure, &table)));
                None
            }
        };
        let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let metrics = &config.metrics;
        metrics.old_values_reads.inc();
        metrics.old_values_time.inc_by(took_us);
        match &rows {
            Some(_) => {
                let row_count = request.keys.first().map_or(0, Vec::len);
                metrics.old_values_rows.inc_by(row_count as u64);
                log_state(&mut is_readable, None);
            }
            None => {
                metrics.old_values_failed.inc();
            }
        }
        let read = request.read;
        let _ = config.events.send(Event::OldValues {
            read,
            rows,
            took_us,
        });
    }
}

/// Logs when reads begin to fail, and when they succeed again. The server's message may contain a
/// row value, so it is logged only at debug level.
fn log_state(is_readable: &mut bool, failure: Option<(Failure, &str)>) {
    match failure {
        Some((failure, table)) if *is_readable => {
            let stop = failure.into_stop();
            let reason = stop.kind.name();
            tracing::info!(
                event = "old_values_unreadable",
                table,
                reason,
                "old values cannot be read; tables that need them are applied serially"
            );
            tracing::debug!("old values cannot be read: {}", stop.message);
            *is_readable = false;
        }
        None if !*is_readable => {
            tracing::info!(
                event = "old_values_readable",
                "old values can be read again"
            );
            *is_readable = true;
        }
        _ => {}
    }
}

async fn read_rows(
    config: &OldValuesConfig,
    session: &mut Option<OldValuesSession>,
    request: &OldValuesRequest,
) -> Result<Vec<OldRow>, Failure> {
    let OldValuesRequest { table, keys, .. } = request;
    session.take_if(|session| session.statements.len() >= STATEMENTS_MAX);
    let session = match session {
        Some(session) => session,
        None => session.insert(open(config).await?),
    };
    let (statement, columns) = session.statement(table).await?;
    let parameters: Vec<&(dyn ToSql + Sync)> = keys.iter().map(|keys| keys as _).collect();
    let found = session.sql.query(&statement, &parameters).await?;
    let mut rows = Vec::with_capacity(found.len());
    for row in &found {
        let number: i64 = row.try_get(0)?;
        let texts: Vec<Option<&str>> = (1..=columns)
            .map(|column| row.try_get(column))
            .collect::<Result<_, _>>()?;
        rows.push(OldRow {
            place: usize::try_from(number - 1).unwrap_or(usize::MAX),
            hashes: old_row(table, &texts),
        });
    }
    Ok(rows)
}

async fn open(config: &OldValuesConfig) -> Result<OldValuesSession, Failure> {
    let mut settings = [TEXT_SETTINGS, SETTINGS].concat();
    settings.push(("application_name", &config.name));
    Ok(OldValuesSession {
        sql: side_session::open_with(&config.options, &settings).await?,
        statements: HashMap::new(),
    })
}

impl OldValuesSession {
    async fn statement(&mut self, table: &Mapped) -> Result<(Statement, usize), Failure> {
        if let Some(known) = self.statements.get(&table.id()) {
            return Ok(known.clone());
        }
        let query = query::query(table);
        let prepared = (self.sql.prepare(&query.sql).await?, query.columns);
        self.statements.insert(table.id(), prepared.clone());
        Ok(prepared)
    }
}

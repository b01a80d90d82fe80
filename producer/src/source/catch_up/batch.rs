//! One call of `pg_logical_slot_peek_binary_changes`.
//!
//! A task reads its rows, so that the time limit also holds while the producer waits for Kafka.
//! A complete batch passes its session on to the next one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use walbraid_schemas::Lsn;
use walbraid_schemas::sql::quote;
use walbraid_wire::replication::{ReplicationOptions, XLogData};
use walbraid_wire::{Connection, Error, Startup};

use super::file_limit;
use super::plan::BatchGaps;
use super::reservation::{CatchUpError, SlotReservation, finish_within};
use super::rows::{peek_messages, take_message};
use crate::config::ProducerConfig;
use crate::source::connect::{self, ServerInstance};
use crate::source::decoding_memory::write_block_size;
use crate::source::facts::PINNED_SETTINGS;

/// The longest time for which a batch holds its snapshot and its temporary file.
const TIME_LIMIT: Duration = Duration::from_secs(180);
const CHUNK_BYTES: usize = 256 << 10;
/// A longer row is passed on alone, without a copy.
const LARGE_ROW_BYTES: usize = 4 << 20;

/// Small blocks stay in the processor's cache.
const BLOCK_MB: u32 = 4;

/// The WAL range and the pgoutput options of one batch.
pub(crate) struct BatchRequest {
    /// `start_lsn` is the slot's position.
    pub options: ReplicationOptions,
    pub end_lsn: Lsn,
    /// The batch asks for blocks although the stream does not.
    pub(crate) adds_streaming: bool,
}

/// Why a batch has no more messages.
pub(crate) enum BatchOutcome {
    Complete(Box<BatchSession>),
    /// A block has a logical message, which does not say whether its savepoint was rolled back.
    NeedsWholeTransactions,
    /// The batch failed before its first message.
    Refused(CatchUpError),
}

/// A session for batches, with their limits set.
pub(crate) struct BatchSession {
    connection: Connection,
    is_streaming: bool,
    /// How long its last batch took until the first row.
    pub(crate) decoding_time: Duration,
}

impl BatchSession {
    pub(crate) async fn open(
        config: &ProducerConfig,
        server: ServerInstance,
        is_streaming: bool,
    ) -> Result<Self, CatchUpError> {
        let startup = Startup {
            parameters: PINNED_SETTINGS,
            receive_buffer_bytes: Some(config.limits.receive_buffer_bytes),
            ..Startup::default()
        };
        let options = connect::locate_slot(&config.publisher);
        let mut connection = Connection::connect(&options, &startup).await?;
        server.expect_behind(&mut connection).await?;
        let limits = write_limits(connection.server_version().major);
        let rows = connection.simple_query(&limits).await?;
        if rows.last().and_then(|row| row.value(0)) != Some("t") {
            return Err(CatchUpError::Obstacle(file_limit::UNLIMITED));
        }
        Ok(Self {
            connection,
            is_streaming,
            decoding_time: Duration::ZERO,
        })
    }
}

/// A batch that is being read. Dropping it ends its session.
pub(crate) struct SqlBatch {
    pub pid: i32,
    pub end_lsn: Lsn,
    pub messages: u64,
    pub gaps: BatchGaps,
    pub outcome: Option<BatchOutcome>,
    adds_streaming: bool,
    is_in_block: bool,
    rows: Bytes,
    chunks: mpsc::Receiver<Bytes>,
    task: JoinSet<Result<BatchSession, CatchUpError>>,
}

impl SqlBatch {
    pub(crate) fn start(
        session: BatchSession,
        reservation: Arc<SlotReservation>,
        request: BatchRequest,
    ) -> Self {
        let (output, chunks) = mpsc::channel(1);
        let mut batch = Self {
            pid: session.connection.backend_pid(),
            end_lsn: request.end_lsn,
            messages: 0,
            gaps: BatchGaps::new(request.options.start_lsn),
            outcome: None,
            adds_streaming: request.adds_streaming,
            is_in_block: false,
            rows: Bytes::new(),
            chunks,
            task: JoinSet::new(),
        };
        let reading = read_chunks(session, reservation, request, output);
        batch.task.spawn(finish_within(TIME_LIMIT, reading));
        batch
    }

    /// The next message, if it has been read already.
    pub(crate) fn try_next(&mut self) -> Result<Option<XLogData>, Error> {
        let Some(message) = take_message(&mut self.rows)? else {
            return Ok(None);
        };
        match message.data.first() {
            Some(b'S') => self.is_in_block = true,
            Some(b'E') => self.is_in_block = false,
            Some(b'M' | b'O') if self.is_in_block && self.adds_streaming => {
                self.outcome = Some(BatchOutcome::NeedsWholeTransactions);
                self.rows = Bytes::new();
                return Ok(None);
            }
            _ => {}
        }
        self.messages += 1;
        self.gaps.note_message(message.start, message.data.len());
        Ok(Some(message))
    }

    pub(crate) fn peek_messages(&self) -> impl Iterator<Item = &[u8]> {
        peek_messages(&self.rows)
    }

    /// Waits for more messages, or for the outcome. Cancel-safe.
    pub(crate) async fn fill(&mut self) -> Result<(), CatchUpError> {
        self.rows = Bytes::new();
        if let Some(rows) = self.chunks.recv().await {
            self.rows = rows;
            return Ok(());
        }
        self.outcome = Some(match self.task.join_next().await {
            Some(Ok(Ok(session))) => BatchOutcome::Complete(Box::new(session)),
            Some(Ok(Err(error))) if self.messages == 0 => BatchOutcome::Refused(error),
            Some(Ok(Err(error))) => return Err(error),
            _ => return Err(CatchUpError::Obstacle("the reading task ended")),
        });
        Ok(())
    }
}

/// The server enforces the limits too, in case the producer is frozen or cut off. The last row says
/// whether the temporary file is limited.
fn write_limits(major: u32) -> String {
    let limit_ms = TIME_LIMIT.as_millis();
    let mut sql = format!(
        "set statement_timeout = {limit_ms}; set tcp_user_timeout = {limit_ms};
         set client_connection_check_interval = 100;"
    );
    if major >= 17 {
        sql += &format!("set transaction_timeout = {limit_ms};");
    }
    sql + &file_limit::write_limit(major)
}

async fn read_chunks(
    mut session: BatchSession,
    reservation: Arc<SlotReservation>,
    request: BatchRequest,
    output: mpsc::Sender<Bytes>,
) -> Result<BatchSession, CatchUpError> {
    let BatchRequest {
        options, end_lsn, ..
    } = request;
    let mut arguments = format!("{}, '{end_lsn}', null", quote::literal(&options.slot));
    for (name, value) in options.list_plugin_options() {
        arguments += &format!(", '{name}', {}", quote::literal(&value));
    }
    let statement = format!(
        "copy (select lsn, data from pg_logical_slot_peek_binary_changes({arguments})) \
         to stdout (format binary)"
    );
    if session.is_streaming {
        let block_size = write_block_size(&options.slot, BLOCK_MB, false);
        session.connection.simple_query(&block_size).await?;
    }
    let started = Instant::now();
    let (mut copy, mut is_checked) = (session.connection.copy_out(&statement).await?, false);
    while let Ok(permit) = output.reserve().await {
        if is_checked && let Some(row) = copy.read_large_row(LARGE_ROW_BYTES).await? {
            permit.send(row);
            // This fills the channel until the row is written, so only one such row is in memory.
            let _ = output.send(Bytes::new()).await;
            continue;
        }
        let mut rows = Vec::with_capacity(CHUNK_BYTES);
        if copy.read(&mut rows, CHUNK_BYTES).await? == 0 {
            break;
        }
        // The function has ended before its first row is sent.
        if !std::mem::replace(&mut is_checked, true) {
            session.decoding_time = started.elapsed();
            // From PostgreSQL 18 on, pgoutput skips a missing publication with only a warning.
            if copy.has_warned() {
                return Err(CatchUpError::Obstacle("the publisher sent a warning"));
            }
            reservation.check_batch(options.start_lsn).await?;
        }
        permit.send(rows.into());
    }
    Ok(session)
}

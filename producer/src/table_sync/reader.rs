//! One publisher session that passes block ranges to Kafka, without parsing the rows.
//!
//! After a rewrite, TRUNCATE or DETACH, an older snapshot reads no rows and gets no error. So each
//! range locks its table and then compares it with the snapshot's catalog. A savepoint releases the
//! lock afterwards, and confines an error to that table.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use tokio::sync::mpsc;
use walbraid_kafka::table_sync::{Receipt, VALUE_BYTES_MAX, Writer};
use walbraid_schemas::table_sync::{ChunkHeader, Id, binary};
use walbraid_wire::{Connection, TextRow};

use super::CopierContext;
use super::copy_error::{CopyError, CopyErrorClass};
use super::plan::TableReadPlan;
use super::round::CopyJob;
use super::statement::{self, BlockRange};

const SAVEPOINT: &str = "savepoint unlocked";
const UNLOCK: &str = "rollback to unlocked";
/// Any other scan would read the whole table once per range.
const RANGE_SCAN: &str = "set local enable_tidscan = on; set local enable_seqscan = off;";

/// A table that is being copied.
pub(super) struct CopyAttempt {
    pub job: CopyJob,
    pub copy: Id,
    pub plan: TableReadPlan,
    pub(crate) is_binary: bool,
    next_chunk: AtomicU64,
    has_failed: AtomicBool,
}

impl CopyAttempt {
    pub(super) fn new(job: CopyJob, plan: TableReadPlan) -> Self {
        Self {
            is_binary: plan.masker.is_none()
                && binary::is_possible(&plan.definition, &plan.enum_types, &job.binary_types),
            job,
            copy: Id(rand::random()),
            plan,
            next_chunk: 0.into(),
            has_failed: false.into(),
        }
    }

    fn check_wanted(&self) -> Result<(), CopyError> {
        match self.has_failed.load(Relaxed) || self.job.cancel.is_cancelled() {
            true => Err(CopyError::temporary("the copy was abandoned")),
            false => Ok(()),
        }
    }
}

/// What a reader reports about an attempt, in order.
pub(super) enum ReaderOutput {
    Chunk {
        header: ChunkHeader,
        bytes: usize,
        receipts: Vec<Receipt>,
    },
    RangeEnd(Result<(), CopyError>),
}

/// The work that the readers of a round share.
pub(super) struct RoundWork {
    pub attempts: Vec<CopyAttempt>,
    /// Each range with the index of its attempt.
    pub(crate) ranges: Vec<(usize, BlockRange)>,
    next_range: AtomicUsize,
    sent_bytes: AtomicUsize,
    writer: Writer,
    partitions: usize,
}

impl RoundWork {
    /// Small tables go first, so that they do not wait for a large one.
    pub(super) fn new(mut attempts: Vec<CopyAttempt>, writer: Writer, partitions: usize) -> Self {
        attempts.sort_by_key(|attempt| attempt.plan.estimated_bytes);
        let mut ranges = Vec::new();
        for (index, attempt) in attempts.iter().enumerate() {
            ranges.extend(
                statement::ranges(&attempt.plan)
                    .into_iter()
                    .map(|one| (index, one)),
            );
        }
        Self {
            attempts,
            ranges,
            next_range: 0.into(),
            sent_bytes: 0.into(),
            writer,
            partitions,
        }
    }

    async fn send(
        &self,
        context: &CopierContext,
        attempt: &CopyAttempt,
        rows: u64,
        data: &[u8],
    ) -> Result<ReaderOutput, CopyError> {
        context.throttle.admit(data.len()).await;
        let number = attempt.next_chunk.fetch_add(1, Relaxed);
        let header = ChunkHeader::new(attempt.job.request, attempt.copy, number, rows, data);
        // Small chunks stay in one partition until they fill a batch.
        let batch = self.sent_bytes.fetch_add(data.len(), Relaxed) / VALUE_BYTES_MAX;
        let partition = (batch % self.partitions) as i32;
        let mut receipts = Vec::new();
        for (key, value) in header.pieces(data, context.value_bytes_max) {
            receipts.push(self.writer.send(partition, &key.encode(), value).await?);
        }
        Ok(ReaderOutput::Chunk {
            header,
            bytes: data.len(),
            receipts,
        })
    }
}

pub(super) struct CopyReader<'a> {
    pub context: &'a CopierContext,
    pub work: &'a RoundWork,
    pub session: Connection,
    pub output: mpsc::Sender<(usize, ReaderOutput)>,
    pub buffer: Vec<u8>,
}

impl CopyReader<'_> {
    /// Reads ranges until none is left. An error means that the session is lost.
    pub(super) async fn run(mut self) -> Result<(), CopyError> {
        let work = self.work;
        self.session.simple_query(SAVEPOINT).await?;
        while let Some(&(index, blocks)) = work.ranges.get(work.next_range.fetch_add(1, Relaxed)) {
            let result = match self.read_range(index, blocks).await {
                Err(error) if error.class == CopyErrorClass::InvalidText => {
                    Err(self.find_invalid_columns(index, blocks).await)
                }
                result => result,
            };
            let has_failed = result.is_err();
            // The receiver outlives the readers.
            let _ = self
                .output
                .send((index, ReaderOutput::RangeEnd(result)))
                .await;
            if has_failed {
                work.attempts[index].has_failed.store(true, Relaxed);
                self.session.simple_query(UNLOCK).await?;
            }
        }
        Ok(self.session.close().await?)
    }

    /// The server does not say which column it could not convert, so each is read by itself.
    async fn find_invalid_columns(&mut self, index: usize, blocks: BlockRange) -> CopyError {
        let (plan, mut invalid) = (&self.work.attempts[index].plan, Vec::new());
        let scan = if blocks.is_whole() { "" } else { RANGE_SCAN };
        for column in &plan.definition.columns {
            let convert = statement::convert_column(plan, blocks, &column.name);
            let query = format!("{UNLOCK}; {scan} {convert}");
            match (self.session.simple_query(&query).await).map_err(CopyError::from) {
                Ok(_) => {}
                Err(error) if error.class == CopyErrorClass::InvalidText => invalid.push(column),
                Err(error) => return error,
            }
        }
        CopyError::invalid_values(&invalid)
    }

    async fn read_range(&mut self, index: usize, blocks: BlockRange) -> Result<(), CopyError> {
        let (context, work) = (self.context, self.work);
        let attempt = &work.attempts[index];
        attempt.check_wanted()?;
        let (lock, check) = (
            statement::lock(&attempt.plan),
            statement::is_unchanged(&attempt.plan),
        );
        let scan = if blocks.is_whole() { "" } else { RANGE_SCAN };
        let begin = format!("{UNLOCK}; {lock}; {scan} {check}");
        expect_unchanged(&self.session.simple_query(&begin).await?)?;

        let format = if attempt.is_binary {
            " (format binary)"
        } else {
            ""
        };
        let statement = statement::copy(&attempt.plan, blocks) + format;
        let mut copy = self.session.copy_out(&statement).await?;
        let mut result = Ok(());
        while let mut rows @ 1.. = copy
            .read(&mut self.buffer, context.throttle.chunk_bytes())
            .await?
        {
            // After a failure the rest is discarded, which keeps the session and its snapshot.
            result = result.and_then(|()| attempt.check_wanted());
            let mut data = &self.buffer[..];
            if attempt.is_binary {
                // No row can begin like the header, and the trailer is counted as a row.
                data = data.strip_prefix(binary::HEADER).unwrap_or(data);
                if copy.is_done() {
                    (data, rows) = (data.strip_suffix(binary::TRAILER).unwrap_or(data), rows - 1);
                }
            }
            if result.is_ok() && rows > 0 {
                let masked = attempt.plan.masker.as_ref().map(|one| one.mask_lines(data));
                let data = masked.as_deref().unwrap_or(data);
                match work.send(context, attempt, rows, data).await {
                    Ok(chunk) => drop(self.output.send((index, chunk)).await),
                    Err(error) => result = Err(error),
                }
            }
            // Streaming shares the runtime's threads.
            tokio::task::yield_now().await;
        }
        self.buffer.shrink_to(2 * VALUE_BYTES_MAX);
        if attempt.plan.is_partitioned || !attempt.plan.held_types.is_empty() {
            // The lock blocks neither ATTACH PARTITION nor ALTER TYPE.
            expect_unchanged(&self.session.simple_query(&check).await?)?;
        }
        result
    }
}

fn expect_unchanged(rows: &[TextRow]) -> Result<(), CopyError> {
    match rows.last().and_then(|row| row.value(0)) {
        Some("t") => Ok(()),
        _ => Err(CopyError::altered()),
    }
}

//! Starts a session: reads the state, and continues from it or starts a new export.

mod relocation;

use std::time::{Duration, Instant};

use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_reader::log::transactions::{
    ReadPosition, Start, TransactionReader, refuse_expired_topic,
};
use walbraid_schemas::error::SET_UP_OR_RESYNC;
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::clock::read_clock_us;
use crate::config::ExportConfig;
use crate::context::SessionContext;
use crate::links::BUSY_POLL;
use crate::listing::{follow_inventory, follow_requests, reset_state};
use crate::producer::TransactionalProducer;
use crate::session::ExportSession;
use crate::state::{ExportProgress, ExportState};
use crate::state_topic::StateReader;
use crate::table_sync::CopyExporter;
use crate::writer::ExportWriter;

/// How long a new export waits for the producer's inventory before it reports that.
const INVENTORY_WAIT: Duration = Duration::from_secs(60);

/// Opens a session on a producer that has fenced the earlier exporters.
pub(crate) async fn open_session<'a>(
    context: &'a SessionContext,
    producer: &'a TransactionalProducer,
) -> Result<ExportSession<'a>, Failure> {
    let (config, metrics) = (&context.config, &context.metrics);
    let (mut state_reader, mut state) = (StateReader::open(config)?, ExportState::default());
    state_reader.take_ownership(&mut state, producer).await?;
    context.end_if_sealed(&state)?;
    if state.awaits_handover {
        return Err(describe_unfinished_cutover());
    }
    if state.stop.as_ref().is_some_and(|stop| !stop.is_retrying) {
        state.clear_stop();
    }
    follow_requests(&mut state);
    let resumed = resume_reader(config, &mut state).await?;
    let is_new = resumed.is_none();
    let move_mark = Box::pin(relocation::detect_move(config, &state)).await?;
    let mut reader = match resumed {
        Some(reader) => reader,
        None => open_reader(config, Start::End).await?,
    };
    // The previous exporter may have read past an inventory without storing it.
    let mut copies = CopyExporter::open(config, reader.incarnation()).await?;
    copies.request_inventory().await?;
    let mut inventory = state.inventory().cloned().unwrap_or_default();
    if is_new {
        let position = choose_start(config, &reader).await?;
        let mut progress = ExportProgress::start(position.to_json(), position.end_lsn());
        let position = match config.has_outbox_or_messages() {
            true => start_outbox(config, &state, &mut progress, position).await?,
            false => position,
        };
        inventory = await_inventory(context, &mut reader).await?;
        reader = TransactionReader::resume(&config.kafka, &position, true).await?;
        state.progress = Some(progress);
    }
    reader.set_inventory(&inventory);
    follow_inventory(&mut state, config, inventory);
    if let Some(reason) = move_mark {
        relocation::mark_moved_export(&mut state, config, reason);
    }
    let (prefix, lsn) = (&config.events.topic_prefix, reader.position().end_lsn());
    tracing::info!(
        event = "export_started",
        "exporting to topics \"{prefix}.*\" after {lsn}"
    );
    let writer = ExportWriter::new(config, metrics, producer, state).await?;
    Ok(ExportSession::new(
        context,
        (state_reader, reader),
        writer,
        copies,
    ))
}

/// A reader at the stored position. There is none for a new export, or after a new stream has been
/// set up in the topic.
async fn resume_reader(
    config: &ExportConfig,
    state: &mut ExportState,
) -> Result<Option<TransactionReader>, Failure> {
    let Some(progress) = &mut state.progress else {
        return Ok(None);
    };
    if progress.is_unread() {
        let reader = open_successor(config, progress.start_lsn, true).await?;
        let reader = reader.ok_or_else(describe_unfinished_cutover)?;
        progress.position = reader.position().to_json();
        return Ok(Some(reader));
    }
    let position = ReadPosition::from_json(&progress.position).map_err(Failure::Definite)?;
    match TransactionReader::resume(&config.kafka, &position, true).await {
        Err(Failure::Definite(stop))
            if stop.kind == StopKind::Incarnation && config.exports_existing_rows =>
        {
            tracing::info!(
                event = "stream_recreated",
                "the stream has been recreated, so the export starts again"
            );
            reset_state(state);
            Ok(None)
        }
        resumed => resumed.map(Some),
    }
}

/// A reader for an export that was handed over at `start`, unless the topic is still empty.
pub(crate) async fn open_successor(
    config: &ExportConfig,
    start: Lsn,
    follows: bool,
) -> Result<Option<TransactionReader>, Failure> {
    Box::pin(TransactionReader::open(
        &config.kafka,
        Start::After(start),
        follows,
    ))
    .await
}

fn describe_unfinished_cutover() -> Failure {
    let message = "the cutover has not finished moving the export";
    let stop = Stop::new(StopKind::PipelineStopped, message).hint(
        "If the cutover was interrupted, repeat it. To start a new export instead, stop this one \
         and run \"walbraid teardown --export-only\".",
    );
    let cause = Cause::Kafka;
    Failure::Transient(Transient { cause, stop })
}

async fn open_reader(config: &ExportConfig, start: Start) -> Result<TransactionReader, Failure> {
    let reader = TransactionReader::open(&config.kafka, start, true).await?;
    if reader.is_none() {
        refuse_expired_topic(&config.kafka).await?;
    }
    reader.ok_or_else(|| {
        let message = format!(
            "topic \"{}\" has no records of walbraid",
            config.kafka.topic
        );
        Failure::Definite(Stop::new(StopKind::NotSetUp, message).hint(SET_UP_OR_RESYNC))
    })
}

/// With existing rows, the export starts where `at_end` is: the copies include everything earlier.
async fn choose_start(
    config: &ExportConfig,
    at_end: &TransactionReader,
) -> Result<ReadPosition, Failure> {
    if config.exports_existing_rows {
        return Ok(at_end.position());
    }
    let start = config
        .start_lsn
        .map_or(Start::Lsn(Lsn::INVALID), Start::After);
    match open_reader(config, start).await {
        Err(Failure::Definite(stop)) if stop.kind == StopKind::LogTruncated => {
            let lsn = config.start_lsn.unwrap_or_default();
            let message = format!("the topic does not reach back to \"export.start_lsn\", {lsn}");
            Err(Failure::Definite(Stop::new(StopKind::Usage, message).hint(
                "Let the previous system pass a transaction that is in the topic, and use its \
                 position. Otherwise set export.snapshot = \"initial\".",
            )))
        }
        opened => opened.map(|reader| reader.position()),
    }
}

/// Outbox records and messages continue where they were before a reset, or else start with the
/// topic. Returns the reader's position, which for the other tables alone would be `position`.
async fn start_outbox(
    config: &ExportConfig,
    state: &ExportState,
    progress: &mut ExportProgress,
    mut position: ReadPosition,
) -> Result<ReadPosition, Failure> {
    let earlier = state.before_reset.as_ref().filter(|earlier| {
        ReadPosition::from_json(&earlier.position)
            .is_ok_and(|own| own.incarnation() == position.incarnation())
    });
    if config.exports_existing_rows {
        position = open_reader(config, Start::Lsn(Lsn::INVALID))
            .await?
            .position();
        (progress.position, progress.exported_lsn) = (position.to_json(), position.end_lsn());
    }
    let exported_lsn = earlier.map(|one| one.exported_lsn.max(one.outbox_lsn.unwrap_or_default()));
    progress.started_at_ms = Some(read_clock_us() / 1000);
    progress.outbox_lsn = exported_lsn.max(Some(position.end_lsn()));
    Ok(position)
}

/// The first inventory that was taken after the reader's start. Changes are read and discarded.
async fn await_inventory(
    context: &SessionContext,
    reader: &mut TransactionReader,
) -> Result<Inventory, Failure> {
    let (start_lsn, since) = (reader.position().end_lsn(), Instant::now());
    while since.elapsed() < INVENTORY_WAIT {
        if context.shutdown.is_cancelled() {
            return Err(Failure::Shutdown);
        }
        match reader.poll_piece().await? {
            Some(_) => tokio::task::consume_budget().await,
            None => tokio::time::sleep(5 * BUSY_POLL).await,
        }
        let newest = reader.take_inventories().pop();
        if let Some(inventory) = newest.filter(|one| one.taken.1 >= start_lsn.0) {
            return Ok(inventory);
        }
    }
    let stop = Stop::new(
        StopKind::PipelineStopped,
        "the producer has not listed the tables",
    )
    .hint("Start the producer, with this version of walbraid and the [export] section.");
    let cause = Cause::Kafka;
    Err(Failure::Transient(Transient { cause, stop }))
}

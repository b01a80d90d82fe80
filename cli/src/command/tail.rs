//! `walbraid tail`: prints the topic's transactions with their table and column names.

mod change;
mod ddl;
mod printer;

use std::io::{self, ErrorKind, Write};

use walbraid_admin::config::Config;
use walbraid_admin::operator::signals::Interrupts;
use walbraid_admin::servers::publisher::partitions::find_descendants;
use walbraid_admin::text::printable_lines;
use walbraid_reader::log::transactions::survey::TopicSurvey;
use walbraid_reader::log::transactions::{Start, TransactionReader};
use walbraid_schemas::{Stop, StopKind};

use self::printer::Printer;
use crate::args::Tail;

/// How far back `--follow` starts in each lane.
const RECENT_RECORDS: u32 = 100;

pub(crate) async fn run(config: &Config, options: &Tail) -> Result<(), Stop> {
    if !options.follow {
        return print(config, options).await;
    }
    let mut interrupts = Interrupts::listen()?;
    tokio::select! {
        printed = print(config, options) => printed,
        () = interrupts.next() => Ok(()),
    }
}

async fn print(config: &Config, options: &Tail) -> Result<(), Stop> {
    let options = &add_partitions(config, options.clone()).await;
    let start = find_start(config, options).await?;
    let tail = TransactionReader::open(&config.consumer.kafka, start, options.follow).await?;
    let mut tail = tail.ok_or_else(|| {
        let message = format!(
            "topic \"{}\" has no records of walbraid",
            config.consumer.kafka.topic
        );
        Stop::new(StopKind::NotSetUp, message)
            .detail("The stream is not set up, or all of its records have expired.")
            .hint("Check \"kafka.topic\", or run walbraid setup.")
    })?;
    let (mut printer, mut since_us) = (Printer::new(options), options.since);
    while options.limit.is_none_or(|limit| printer.printed < limit)
        && let Some(piece) = tail.next_piece().await?
        && !options
            .until
            .is_some_and(|until| until.excludes(&piece.part))
    {
        // Commit times are not quite monotonic. From the first match on, nothing is left out.
        since_us.take_if(|since_us| piece.part.commit_time_us >= *since_us);
        if since_us.is_some() {
            continue;
        }
        if !write(&printer.push(&piece)?)? {
            return Ok(());
        }
        tokio::task::consume_budget().await;
    }
    if printer.printed == 0 {
        tracing::info!(
            event = "no_matching_transaction",
            "the topic has no matching transaction"
        );
    }
    write(printer.abandon()).map(drop)
}

/// The topic names a partition's changes by the partition, and does not know its parent.
async fn add_partitions(config: &Config, mut options: Tail) -> Tail {
    if !options.tables.is_empty() {
        match Box::pin(find_descendants(config, &options.tables)).await {
            Some(found) => options.tables.extend(found),
            None => tracing::info!(
                event = "partitions_unknown",
                "no database answers, so --table selects a partition only by its own name"
            ),
        }
    }
    options
}

async fn find_start(config: &Config, options: &Tail) -> Result<Start, Stop> {
    if let Some(since_us) = options.since
        && let Some(survey) = TopicSurvey::of_newest(&config.consumer.kafka).await?
    {
        return Ok(Start::Lsn(survey.find_lsn_before(since_us).await?));
    }
    Ok(match options.lsn {
        None if options.follow => Start::Recent(RECENT_RECORDS),
        lsn => Start::Lsn(lsn.unwrap_or_default()),
    })
}

/// Returns false if the reader has closed the pipe.
fn write(text: &str) -> Result<bool, Stop> {
    match io::stdout().write_all(printable_lines(text).as_bytes()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Stop::new(
            StopKind::DiskFull,
            format!("cannot write the output: {error}"),
        )),
    }
}

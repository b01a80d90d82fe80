//! A lane under our claim: envelopes out, confirmed LSN back.
//!
//! Owns the writing client of one claim, what is pending there, where the chain stands, and when a
//! heartbeat is due. Does not read the publisher (`pipeline`).
//!
//! Bounds: while the records pending take more than the budget, [`ClaimedLane::has_room`] is false
//! and the pipeline stops reading the publisher; a transaction's parts wait for room one by one.
//!
//! Confirmed is only what [`Progress`] allows. At a jump of offsets the lane is read between the
//! record expected and the one found: a claim there is another producer's, which makes everything
//! we wrote behind it void, and ends this claim. Offsets that go back are those of another log.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Header;
use tokio_util::sync::CancellationToken;
use walbraid_decode::LinkPart;
use walbraid_schemas::inventory::{self, Inventory};
use walbraid_schemas::{
    Body, Change, Envelope, Heartbeat, Lsn, Stop, StopKind, Table, TableRef, headers,
};

use crate::error::{self, Failure};
use crate::hints::BEGIN_ANEW;
use crate::log::properties::RECORD_OVERHEAD_BYTES;
use crate::log::publish::{Record, Report, Unsent, Writer};
use crate::log::reader::LaneReader;
use crate::log::record::{self, Terms};
use crate::log::request::Question;
use crate::metrics::latency::Latency;
use crate::metrics::{Cause, Metrics, State};
use crate::writer::confirm::Confirmer;
use crate::writer::heartbeat::{self, Heartbeats};
use crate::writer::progress::{Progress, Step};
use crate::writer::schema_copies::SchemaCopies;

/// What a lane begins with, once the claim's place in the log is known.
pub(crate) struct LaneStart {
    pub terms: Terms,
    /// Where the claim record is.
    pub claim_offset: i64,
    /// The number by which records name the claim.
    pub claim_number: i64,
    /// What the slot says is confirmed.
    pub confirmed: Lsn,
    /// End LSN of the link before the slot's place in the log.
    pub previous_end_lsn: Lsn,
    pub writer: Writer,
    pub record_bytes_max: usize,
    pub reader: Arc<LaneReader>,
    pub confirmer: Confirmer,
    pub metrics: Metrics,
    pub shutdown: CancellationToken,
}

/// A lane that we claimed.
pub(crate) struct ClaimedLane {
    terms: Terms,
    key: String,
    writer: Writer,
    reader: Arc<LaneReader>,
    confirmer: Confirmer,
    metrics: Metrics,
    shutdown: CancellationToken,
    claim_number: i64,
    seq: i64,
    previous_end_lsn: Lsn,
    progress: Progress,
    latency: Latency,
    heartbeats: Heartbeats,
    started: Instant,
    stall: Stall,
    copies: SchemaCopies,
    buffer: Vec<u8>,
    /// Held of the message that parts are made of.
    beside_bytes: usize,
}

/// What a large message leaves of the budget at least: one part of so many.
const LEAST_SHARE: usize = 8;

/// Whether Kafka acknowledges what it was given.
#[derive(Debug)]
struct Stall {
    waiting_since: Option<Instant>,
    warned: bool,
    trouble: Option<String>,
    /// Asked while nothing is acknowledged: is the topic still there?
    question: Question,
}

/// What was acknowledged is not in the log any more, whoever has it still to read.
fn gone_back(topic: &str, expected: i64, found: i64) -> Stop {
    let message = format!("offsets of topic \"{topic}\" go back from {expected} to {found}");
    Stop::new(StopKind::LogTruncated, message)
        .detail("The topic was recreated, or Kafka lost records that it had acknowledged.")
        .hint(BEGIN_ANEW)
}

impl ClaimedLane {
    pub(crate) fn new(start: LaneStart) -> ClaimedLane {
        let LaneStart {
            terms,
            claim_offset,
            claim_number,
            confirmed,
            previous_end_lsn,
            writer,
            reader,
            confirmer,
            metrics,
            shutdown,
            record_bytes_max,
        } = start;
        let heartbeats = Heartbeats::new(
            terms.heartbeat_interval_ms,
            heartbeat::idle_interval_ms(
                terms.heartbeat_idle_interval_ms,
                terms.heartbeat_interval_ms,
                terms.retention_ms,
            ),
            confirmed,
            0,
        );
        ClaimedLane {
            key: headers::key(&terms.stream, terms.life.incarnation),
            terms,
            writer,
            reader,
            confirmer,
            metrics,
            shutdown,
            claim_number,
            seq: 0,
            previous_end_lsn,
            progress: Progress::new(claim_offset, confirmed),
            latency: Latency::default(),
            heartbeats,
            started: Instant::now(),
            stall: Stall {
                waiting_since: None,
                warned: false,
                trouble: None,
                question: Question::default(),
            },
            copies: SchemaCopies::new(record_bytes_max, Instant::now()),
            buffer: Vec::new(),
            beside_bytes: 0,
        }
    }

    /// Whether the budget allows another record. A large message that is being written takes most
    /// of it.
    pub(crate) fn has_room(&self) -> bool {
        let memory_bytes = self.terms.memory_bytes;
        let least = memory_bytes / LEAST_SHARE;
        self.progress.pending_bytes() < memory_bytes.saturating_sub(self.beside_bytes).max(least)
    }

    /// Tells how many bytes are held for the message that the next parts are made of.
    pub(crate) fn leave_room_for(&mut self, message_bytes: usize) {
        self.beside_bytes = message_bytes;
    }

    /// Whether everything written is acknowledged.
    pub(crate) fn is_settled(&self) -> bool {
        self.progress.pending() == 0
    }

    /// Notes a registered table, whose schema is copied into the topic when it is used.
    pub(crate) fn add_schema(&mut self, reference: TableRef, table: &Table) {
        self.copies.add(reference, table.to_avro_with_defaults());
    }

    /// Writes a part of a link, waiting for room.
    pub(crate) async fn part(&mut self, link_part: LinkPart) -> Result<(), Failure> {
        while !self.has_room() {
            self.wait_for_reports().await?;
        }
        let LinkPart { end_lsn, part } = link_part;
        let (last, rows) = (part.last, row_count(&part.changes));
        let commit_time_us = part.commit_time_us;
        self.copies.schedule(&part.tables, Instant::now());
        let envelope = self.envelope(end_lsn, Body::Part(part));
        self.send(&envelope, last.then_some(end_lsn)).await?;
        self.metrics.rows.inc_by(rows);
        if last {
            self.previous_end_lsn = end_lsn;
            self.latency.wrote(end_lsn, commit_time_us, Instant::now());
            self.heartbeats.link(end_lsn, self.now_ms());
            self.metrics.transactions.inc();
            self.metrics.set_published(end_lsn);
            while self.copies.has_queued() {
                self.heartbeat_in_place().await?;
            }
        }
        Ok(())
    }

    /// The publisher says that nothing ends up to `wal_end`, at a moment when nothing was open.
    pub(crate) fn quiet(&mut self, wal_end: Lsn) {
        self.heartbeats.quiet(wal_end);
    }

    /// When the next heartbeat is due, if nothing is pending then.
    pub(crate) fn heartbeat_due(&self) -> Instant {
        self.started + Duration::from_millis(self.heartbeats.due_at_ms())
    }

    /// Writes an inventory, in the headers of heartbeats that cover no new WAL.
    pub(crate) async fn inventory(
        &mut self,
        inventory: &Inventory,
        record_bytes_max: usize,
    ) -> Result<(), Failure> {
        let incarnation = self.terms.life.incarnation;
        for chunk in inventory::chunks(inventory, incarnation, record_bytes_max / 2) {
            while !self.has_room() {
                self.wait_for_reports().await?;
            }
            let envelope = self.envelope(self.heartbeats.covered(), Body::Heartbeat(Heartbeat {}));
            self.send_with(&envelope, None, Some(chunk)).await?;
        }
        Ok(())
    }

    /// Writes a heartbeat.
    pub(crate) async fn heartbeat(&mut self) -> Result<(), Failure> {
        self.copies.schedule(&[], Instant::now());
        let end_lsn = self.heartbeats.quiet_until();
        let envelope = self.envelope(end_lsn, Body::Heartbeat(Heartbeat {}));
        self.send(&envelope, Some(end_lsn)).await?;
        self.heartbeats.beat(end_lsn, self.now_ms());
        self.metrics.heartbeats.inc();
        Ok(())
    }

    /// The next report; none when it is time to warn of a stall. Loses nothing when dropped.
    pub(crate) async fn next_report(&mut self) -> Option<Report> {
        let warning = self.until_stall_warning();
        let waits = self.stall.waiting_since.is_some();
        tokio::select! {
            report = self.writer.report() => Some(report),
            () = self.stall.question.is_gone(&self.reader), if waits => {
                Some(Report::Failed(RDKafkaErrorCode::UnknownTopicOrPartition))
            }
            () = tokio::time::sleep(warning) => None,
        }
    }

    /// Takes a report and all that came with it, and confirms what they allow.
    pub(crate) async fn report(&mut self, report: Option<Report>) -> Result<(), Failure> {
        self.take_all(report).await?;
        self.settle().await
    }

    /// Takes the reports that are there, and waits for none.
    pub(crate) async fn reports_so_far(&mut self) -> Result<(), Failure> {
        match self.writer.try_report() {
            Some(report) => self.report(Some(report)).await,
            None => Ok(()),
        }
    }

    /// The LSN up to which everything is acknowledged.
    pub(crate) fn confirmed(&self) -> Lsn {
        self.progress.confirmed()
    }

    /// Waits until all that was written is confirmed. From here on a shutdown ends no wait: how
    /// long this one may take is the caller's to say.
    pub(crate) async fn wind_down(&mut self) -> Result<(), Failure> {
        self.shutdown = CancellationToken::new();
        // A jump whose reading was cut off has no report to come.
        self.settle().await?;
        while !self.is_settled() {
            self.wait_for_reports().await?;
        }
        Ok(())
    }

    async fn wait_for_reports(&mut self) -> Result<(), Failure> {
        self.wait_unsettled().await?;
        self.settle().await
    }

    /// Waits for reports and takes them, but confirms nothing yet.
    async fn wait_unsettled(&mut self) -> Result<(), Failure> {
        let shutdown = self.shutdown.clone();
        let report = tokio::select! {
            () = shutdown.cancelled() => return Err(Failure::Shutdown),
            report = self.next_report() => report,
        };
        self.take_all(report).await
    }

    async fn take_all(&mut self, report: Option<Report>) -> Result<(), Failure> {
        if report.is_none() {
            self.warn_of_stall();
        }
        let mut next = report;
        while let Some(report) = next {
            self.take(report).await?;
            next = self.writer.try_report();
        }
        Ok(())
    }

    async fn take(&mut self, report: Report) -> Result<(), Failure> {
        match report {
            Report::Acknowledged { sequence, offset } => {
                if !self.progress.acknowledged(sequence, offset) {
                    let message =
                        format!("delivery report for record {sequence}, which is not pending");
                    return Err(Failure::Definite(Stop::new(StopKind::Internal, message)));
                }
                self.acknowledged();
                Ok(())
            }
            Report::Failed(code) => Err(error::kafka(code, &code.to_string(), &self.terms.topic)),
            Report::Fatal { code, reason } => {
                let (code, reason) = self.writer.behind_fatal(code, reason).await;
                Err(error::kafka(code, &reason, &self.terms.topic))
            }
            Report::Trouble { code, reason } => {
                record::bearable(code, &reason, &self.terms.topic)?;
                if code != RDKafkaErrorCode::AllBrokersDown || self.stall.trouble.is_none() {
                    self.stall.trouble = Some(reason);
                }
                Ok(())
            }
        }
    }

    /// Confirms what the reports allow, reading the lane where offsets jump.
    async fn settle(&mut self) -> Result<(), Failure> {
        let mut step = self.progress.step();
        loop {
            match step {
                Step::Wait => break,
                Step::Confirm(lsn) => {
                    self.confirmer.acknowledged(lsn);
                    self.tell_latency(lsn);
                    step = self.progress.step();
                }
                Step::Jump { expected, found } => {
                    self.read_jump(expected, found).await?;
                    step = self.progress.step_over(found);
                }
                Step::Back { expected, found } => {
                    return Err(gone_back(&self.terms.topic, expected, found).into());
                }
                Step::Unplaced => {
                    self.heartbeat_in_place().await?;
                    break;
                }
            }
        }
        if self.is_settled() {
            self.stall.waiting_since = None;
        }
        self.metrics
            .pending_records
            .set(self.progress.pending() as u64);
        self.metrics
            .pending_bytes
            .set(self.progress.pending_bytes() as u64);
        Ok(())
    }

    fn tell_latency(&mut self, confirmed: Lsn) {
        let (now, clock) = (Instant::now(), SystemTime::now());
        let since_epoch = clock.duration_since(SystemTime::UNIX_EPOCH);
        let now_us = since_epoch.unwrap_or_default().as_micros() as i64;
        while let Some(took) = self.latency.next(confirmed, now, now_us) {
            self.metrics.took(&took);
        }
    }

    /// Looks for a foreign claim among the records that lie between ours. Kafka may say nothing for
    /// long: a shutdown ends the reading, and what is not read is not confirmed.
    async fn read_jump(&self, expected: i64, found: i64) -> Result<(), Failure> {
        tracing::debug!("offsets jump from {expected} to {found}: reading the lane there");
        let (incarnation, own) = (self.terms.life.incarnation, self.claim_number);
        let reading = self.reader.fold(
            expected..found,
            None,
            move |foreign: &mut Option<String>, record| match record.envelope.body {
                _ if record.envelope.incarnation != incarnation => {}
                Body::Claim(claim) => *foreign = Some(claim.writer),
                // In a mirror, a claim before ours can have a higher number.
                _ if record.envelope.claim_offset > own => {
                    foreign.get_or_insert_with(|| "unknown".to_owned());
                }
                _ => {}
            },
        );
        let foreign = tokio::select! {
            () = self.shutdown.cancelled() => return Err(Failure::Shutdown),
            foreign = reading => foreign?,
        };
        let Some(writer) = foreign else {
            return Ok(());
        };
        let message = format!("lane {} was claimed by another producer", self.terms.topic);
        let stop = Stop::new(StopKind::SlotInUse, message)
            .detail(format!("The other producer is {writer}."));
        Err(Failure::Transient {
            cause: Cause::Claim,
            stop,
        })
    }

    /// A heartbeat that says nothing new, to learn at which offset the records before it lie.
    async fn heartbeat_in_place(&mut self) -> Result<(), Failure> {
        let end_lsn = self.progress_covers();
        let envelope = self.envelope(end_lsn, Body::Heartbeat(Heartbeat {}));
        self.send(&envelope, None).await
    }

    fn progress_covers(&self) -> Lsn {
        self.previous_end_lsn.max(self.progress.confirmed())
    }

    fn envelope(&mut self, end_lsn: Lsn, body: Body) -> Envelope {
        self.seq += 1;
        Envelope {
            incarnation: self.terms.life.incarnation,
            timeline: self.terms.life.timeline,
            claim_offset: self.claim_number,
            options_hash: self.terms.life.options_hash,
            seq: self.seq,
            end_lsn,
            previous_end_lsn: self.previous_end_lsn,
            body,
        }
    }

    async fn send(&mut self, envelope: &Envelope, covers: Option<Lsn>) -> Result<(), Failure> {
        self.send_with(envelope, covers, None).await
    }

    /// Sends a record, with a `chunk` of an inventory if there is one.
    async fn send_with(
        &mut self,
        envelope: &Envelope,
        covers: Option<Lsn>,
        chunk: Option<Vec<u8>>,
    ) -> Result<(), Failure> {
        record::fill(&mut self.buffer, self.terms.envelope_schema_id, envelope)?;
        let extra = match chunk {
            Some(chunk) => vec![(inventory::HEADER.to_owned(), chunk)],
            None => self.copies.take(self.buffer.len()),
        };
        let extra_bytes: usize = extra.iter().map(|(_, value)| value.len()).sum();
        loop {
            let sequence = self.progress.next_sequence();
            let headers = record::headers_of(envelope);
            let headers = extra.iter().fold(headers, |all, (key, value)| {
                all.insert(Header {
                    key,
                    value: Some(value),
                })
            });
            let record = Record {
                key: self.key.as_bytes(),
                headers,
                payload: &self.buffer,
            };
            match self.writer.send(sequence, record) {
                Ok(()) => break,
                // Settling may write a record of its own, into the buffer that holds this one. The
                // report on this one settles all.
                Err(Unsent::Full) => self.wait_unsettled().await?,
                Err(unsent) => return Err(record::unsent(unsent, &self.terms.topic)),
            }
        }
        self.progress.sent(
            covers,
            self.buffer.len() + extra_bytes + RECORD_OVERHEAD_BYTES,
        );
        if self.stall.waiting_since.is_none() {
            self.stall.waiting_since = Some(Instant::now());
            self.stall.question.put_off();
        }
        self.metrics.records.inc();
        self.metrics.bytes.inc_by(self.buffer.len() as u64);
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn acknowledged(&mut self) {
        self.stall.waiting_since = Some(Instant::now());
        self.stall.question.put_off();
        self.stall.trouble = None;
        if std::mem::take(&mut self.stall.warned) {
            tracing::info!("Kafka acknowledges records again");
            self.metrics.set_state(State::Streaming);
        }
    }

    fn until_stall_warning(&self) -> Duration {
        const FAR: Duration = Duration::from_secs(3_600);
        match self.stall.waiting_since {
            Some(since) if !self.stall.warned && !self.is_settled() => {
                self.terms.stall_warning.saturating_sub(since.elapsed())
            }
            _ => FAR,
        }
    }

    fn warn_of_stall(&mut self) {
        if self.until_stall_warning() > Duration::ZERO {
            return;
        }
        self.stall.warned = true;
        self.metrics.set_state(State::Stalled);
        let trouble = self
            .stall
            .trouble
            .as_deref()
            // Of a broker that refuses a record for want of copies in sync the client says nothing.
            .unwrap_or("no error was reported, perhaps too few replicas are in sync");
        tracing::warn!(
            "Kafka does not acknowledge records ({trouble}); {} are pending, trying until it does",
            self.progress.pending()
        );
    }

    /// Ends the writing client.
    pub(crate) async fn close(self) {
        self.writer.close().await;
    }
}

fn row_count(changes: &[Change]) -> u64 {
    changes
        .iter()
        .filter(|change| !matches!(change, Change::Message { .. }))
        .count() as u64
}

#[cfg(test)]
mod tests;

//! The lanes under our claim: envelopes out, confirmed LSN back.
//!
//! Owns the writing client of one claim, what is pending there, where the chain stands, and when a
//! heartbeat is due. Does not read the publisher (`pipeline`).
//!
//! Bounds: while the records pending take more than the budget, [`ClaimedLanes::has_room`] is false
//! and the pipeline stops reading the publisher; a transaction's parts wait for room one by one.
//!
//! Confirmed is only what [`DeliveryProgress`] allows in every lane.
//! At a jump of offsets the lane is read between the
//! record expected and the one found: a claim there is another producer's, which makes everything
//! we wrote behind it void, and ends this claim. Offsets that go back are those of another log.

mod beats;
mod copies;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Header;
use tokio_util::sync::CancellationToken;
use walbraid_decode::LinkPart;
use walbraid_schemas::envelope::headers;
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::{Body, Change, Envelope, Lsn, Stop, StopKind};

use crate::error::{self, ProducerFailure};
use crate::log::claim_copy::ClaimCopySchedule;
use crate::log::properties::RECORD_OVERHEAD_BYTES;
use crate::log::publish::{ClientReport, KafkaWriter, OutgoingRecord};
use crate::log::reader::LaneReader;
use crate::log::record::{self, AddressedRecord, OpenedLane, WriterConfig};
use crate::log::request::KafkaQuestion;
use crate::metrics::lanes::LaneCounters;
use crate::metrics::latency::LatencyTracker;
use crate::metrics::{ProducerMetrics, ProducerState, RetryCause};
use crate::writer::confirm::Confirmer;
use crate::writer::heartbeat::{self, HeartbeatSchedule};
use crate::writer::progress::{DeliveryProgress, DeliveryStep, gone_back};
use crate::writer::schema_copies::{RepeatLimits, SchemaCopies};
use crate::writer::slow_link::SlowLinkDetector;

/// What a lane begins with, once the claim's place in the log is known.
pub(crate) struct ClaimedLanesStart {
    pub config: WriterConfig,
    pub lanes: Vec<OpenedLane>,
    /// What the slot says is confirmed.
    pub confirmed: Lsn,
    /// No earlier producer has written beyond this LSN.
    pub horizon: Lsn,
    pub writer: KafkaWriter,
    pub record_bytes_max: usize,
    /// `None` if the stream has a registry.
    pub(crate) repeat_limits: Option<RepeatLimits>,
    pub reader: Arc<LaneReader>,
    pub(crate) confirmer: Confirmer,
    pub metrics: ProducerMetrics,
    pub shutdown: CancellationToken,
}

/// The lanes that we claimed. They share one Kafka client and one memory budget.
pub(crate) struct ClaimedLanes {
    config: WriterConfig,
    key: String,
    writer: KafkaWriter,
    reader: Arc<LaneReader>,
    confirmer: Confirmer,
    metrics: ProducerMetrics,
    shutdown: CancellationToken,
    lanes: Vec<LaneChain>,
    /// Over all lanes.
    pending_bytes: usize,
    /// The end of the newest link in any lane.
    last_link_lsn: Lsn,
    horizon: Lsn,
    /// A link lacks its last part.
    is_in_run: bool,
    /// The empty parts that carry copies in the newest link.
    inserted_parts: u32,
    is_closed: bool,
    aligned_at: Instant,
    heartbeats: HeartbeatSchedule,
    started: Instant,
    stall: StallDetector,
    slow_link: SlowLinkDetector,
    claim_copies: ClaimCopySchedule,
    buffer: Vec<u8>,
    /// Held of the message that parts are made of.
    beside_bytes: usize,
}

/// The chain of one lane.
struct LaneChain {
    claim_number: i64,
    seq: i64,
    previous_end_lsn: Lsn,
    /// The LSN up to which records have been written.
    covered: Lsn,
    progress: DeliveryProgress,
    latency: LatencyTracker,
    copies: SchemaCopies,
    counters: LaneCounters,
}

/// What a large message leaves of the budget at least: one part of so many.
const LEAST_SHARE: usize = 8;

/// Whether Kafka acknowledges what it was given.
#[derive(Debug, Default)]
struct StallDetector {
    waiting_since: Option<Instant>,
    warned: bool,
    trouble: Option<String>,
    /// Asked while nothing is acknowledged: is the topic still there?
    question: KafkaQuestion,
}

impl ClaimedLanes {
    pub(crate) fn new(start: ClaimedLanesStart) -> ClaimedLanes {
        let ClaimedLanesStart {
            config,
            lanes,
            confirmed,
            horizon,
            writer,
            reader,
            confirmer,
            metrics,
            shutdown,
            record_bytes_max,
            repeat_limits,
        } = start;
        let heartbeats = HeartbeatSchedule::new(
            config.heartbeat_interval_ms,
            heartbeat::idle_interval_ms(
                config.heartbeat_idle_interval_ms,
                config.heartbeat_interval_ms,
                config.retention_ms,
            ),
            confirmed,
            0,
        );
        let last_link_lsn = lanes.iter().map(|lane| lane.previous_end_lsn).max();
        let lane = |(number, opened): (u32, OpenedLane)| LaneChain {
            claim_number: opened.claim_number,
            seq: opened.seq,
            previous_end_lsn: opened.previous_end_lsn,
            covered: confirmed,
            progress: DeliveryProgress::new(opened.last_offset, confirmed),
            latency: LatencyTracker::default(),
            copies: SchemaCopies::new(record_bytes_max, repeat_limits, Instant::now()),
            counters: metrics.lanes.of_lane(number),
        };
        metrics.lanes.count.set(lanes.len() as i64);
        ClaimedLanes {
            lanes: (0..).zip(lanes).map(lane).collect(),
            key: headers::key(&config.stream, config.identity.incarnation),
            slow_link: SlowLinkDetector::new(record_bytes_max, writer.batch_bytes_max()),
            claim_copies: ClaimCopySchedule::new(record_bytes_max, config.retention_ms),
            config,
            writer,
            reader,
            confirmer,
            metrics,
            shutdown,
            pending_bytes: 0,
            last_link_lsn: last_link_lsn.unwrap_or(confirmed),
            horizon,
            is_in_run: false,
            inserted_parts: 0,
            is_closed: false,
            aligned_at: Instant::now(),
            heartbeats,
            started: Instant::now(),
            stall: StallDetector::default(),
            buffer: Vec::new(),
            beside_bytes: 0,
        }
    }

    /// Whether the budget allows another record. A large message that is being written takes most
    /// of it.
    pub(crate) fn has_room(&self) -> bool {
        let memory_bytes = self.config.memory_bytes;
        let least = memory_bytes / LEAST_SHARE;
        self.pending_bytes < memory_bytes.saturating_sub(self.beside_bytes).max(least)
    }

    /// Tells how many bytes are held for the message that the next parts are made of.
    pub(crate) fn leave_room_for(&mut self, message_bytes: usize) {
        self.beside_bytes = message_bytes;
    }

    /// Whether everything written is acknowledged.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending_bytes == 0
    }

    fn pending(&self) -> usize {
        self.lanes.iter().map(|lane| lane.progress.pending()).sum()
    }

    /// The number of lanes.
    pub(crate) fn count(&self) -> u32 {
        self.lanes.len() as u32
    }

    /// Writes a part of a link, waiting for room. `info` names its lane if there are several.
    pub(crate) async fn part(
        &mut self,
        link_part: LinkPart,
        info: Option<LaneInfo>,
    ) -> Result<(), ProducerFailure> {
        self.wait_for_room().await?;
        let LinkPart { end_lsn, mut part } = link_part;
        let (last, rows) = (part.last, row_count(&part.changes));
        let commit_time_us = part.commit_time_us;
        let (lane, is_barrier) = info
            .as_ref()
            .map_or((0, false), |one| (one.lane, one.barrier));
        // A long run must not keep the other lanes behind the links before it.
        if part.number == 0 && !last {
            self.align()?;
        }
        self.is_in_run = true;
        let now = Instant::now();
        if self.schedule_copies(lane, &mut part, now) {
            Box::pin(self.write_copies_ahead(&mut part, info.as_ref())).await?;
        }
        let record = self.record(end_lsn, Body::Part(part), info);
        self.send(&record, last.then_some(end_lsn))?;
        self.metrics.rows.inc_by(rows);
        if !last {
            return Ok(());
        }
        (self.is_in_run, self.last_link_lsn) = (false, end_lsn);
        let own = &mut self.lanes[lane as usize];
        own.previous_end_lsn = end_lsn;
        own.latency.wrote(end_lsn, commit_time_us, Instant::now());
        own.counters.transactions.inc();
        self.heartbeats.link(end_lsn, self.now_ms());
        self.metrics.transactions.inc();
        self.metrics.set_published(end_lsn);
        if let Some(info) = &record.info {
            self.metrics.lanes.wrote(info);
        }
        while self.lanes[lane as usize].copies.has_queued() {
            self.heartbeat_in_place(lane)?;
        }
        if self.lanes[lane as usize].copies.is_repeat_due(now) {
            Box::pin(self.repeat_copies(lane)).await?;
        }
        if is_barrier {
            self.align()?;
        }
        Ok(())
    }

    /// The next report; none when it is time to warn of a stall. Loses nothing when dropped.
    pub(crate) async fn next_report(&mut self) -> Option<ClientReport> {
        let warning = self.until_stall_warning();
        let waits = self.stall.waiting_since.is_some();
        tokio::select! {
            report = self.writer.report() => Some(report),
            () = self.stall.question.is_gone(&self.reader), if waits => {
                Some(ClientReport::Failed(RDKafkaErrorCode::UnknownTopicOrPartition))
            }
            () = tokio::time::sleep(warning) => None,
        }
    }

    /// Takes a report and all that came with it, and confirms what they allow.
    pub(crate) async fn report(
        &mut self,
        report: Option<ClientReport>,
    ) -> Result<(), ProducerFailure> {
        self.take_all(report).await?;
        self.settle().await
    }

    /// Takes the reports that are there, and waits for none.
    pub(crate) async fn reports_so_far(&mut self) -> Result<(), ProducerFailure> {
        match self.writer.try_report() {
            Some(report) => self.report(Some(report)).await,
            None => Ok(()),
        }
    }

    /// The LSN up to which everything is acknowledged.
    pub(crate) fn confirmed(&self) -> Lsn {
        let lanes = self.lanes.iter().map(|lane| lane.progress.confirmed());
        lanes.min().unwrap_or_default()
    }

    /// Waits until all that was written is confirmed. From here on a shutdown ends no wait: how
    /// long this one may take is the caller's to say. See [`Self::finish`] for `dead_end`.
    pub(crate) async fn wind_down(&mut self, dead_end: bool) -> Result<(), ProducerFailure> {
        self.shutdown = CancellationToken::new();
        Box::pin(self.repeat_all_copies()).await?;
        self.finish(dead_end)?;
        // A jump whose reading was cut off has no report to come.
        self.settle().await?;
        self.await_acknowledgements().await
    }

    /// Waits until Kafka has acknowledged every record.
    pub(crate) async fn await_acknowledgements(&mut self) -> Result<(), ProducerFailure> {
        while !self.is_settled() {
            self.wait_for_reports().await?;
        }
        Ok(())
    }

    /// How long records have waited for round trips to Kafka since the last call.
    pub(crate) fn take_link_delay(&self) -> Duration {
        self.writer.take_link_delay()
    }

    async fn wait_for_reports(&mut self) -> Result<(), ProducerFailure> {
        let shutdown = self.shutdown.clone();
        let report = tokio::select! {
            () = shutdown.cancelled() => return Err(ProducerFailure::Shutdown),
            report = self.next_report() => report,
        };
        self.report(report).await
    }

    async fn take_all(&mut self, report: Option<ClientReport>) -> Result<(), ProducerFailure> {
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

    async fn take(&mut self, report: ClientReport) -> Result<(), ProducerFailure> {
        match report {
            ClientReport::Acknowledged {
                lane,
                sequence,
                offset,
            } => {
                let lane = self.lanes.get_mut(lane as usize);
                if !lane.is_some_and(|lane| lane.progress.acknowledged(sequence, offset)) {
                    let message =
                        format!("delivery report for record {sequence}, which is not pending");
                    return Err(ProducerFailure::Definite(Stop::new(
                        StopKind::Internal,
                        message,
                    )));
                }
                self.acknowledged();
                Ok(())
            }
            ClientReport::Failed(code) => {
                Err(error::kafka(code, &code.to_string(), &self.config.topic))
            }
            ClientReport::Fatal { code, reason } => {
                let (code, reason) = self.writer.behind_fatal(code, reason).await;
                Err(error::kafka(code, &reason, &self.config.topic))
            }
            ClientReport::Trouble { code, reason } => {
                record::bearable(code, &reason, &self.config.topic)?;
                if code != RDKafkaErrorCode::AllBrokersDown || self.stall.trouble.is_none() {
                    self.stall.trouble = Some(reason);
                }
                Ok(())
            }
            ClientReport::TimedOut => {
                let answers = self.stall.question.count_answers();
                self.slow_link.note_timeout(answers, self.pending_bytes)
            }
        }
    }

    /// Confirms what the reports allow, reading the lane where offsets jump.
    async fn settle(&mut self) -> Result<(), ProducerFailure> {
        for lane in 0..self.count() {
            self.settle_lane(lane).await?;
        }
        self.pending_bytes = self
            .lanes
            .iter()
            .map(|one| one.progress.pending_bytes())
            .sum();
        if self.is_settled() {
            self.stall.waiting_since = None;
        }
        self.metrics.pending_records.set(self.pending() as u64);
        self.metrics.pending_bytes.set(self.pending_bytes as u64);
        Ok(())
    }

    async fn settle_lane(&mut self, lane: u32) -> Result<(), ProducerFailure> {
        let index = lane as usize;
        let mut step = self.lanes[index].progress.step();
        loop {
            match step {
                DeliveryStep::Wait => return Ok(()),
                DeliveryStep::Confirm(lsn) => {
                    self.confirmer.acknowledged(self.confirmed());
                    self.tell_latency(index, lsn);
                    step = self.lanes[index].progress.step();
                }
                DeliveryStep::Jump { expected, found } => {
                    self.read_jump(lane, expected, found).await?;
                    step = self.lanes[index].progress.step_over(found);
                }
                DeliveryStep::Back { expected, found } => {
                    return Err(gone_back(&self.config.topic, expected, found).into());
                }
                DeliveryStep::Unplaced => return self.heartbeat_in_place(lane),
            }
        }
    }

    fn tell_latency(&mut self, lane: usize, confirmed: Lsn) {
        let (now, clock) = (Instant::now(), SystemTime::now());
        let since_epoch = clock.duration_since(SystemTime::UNIX_EPOCH);
        let now_us = since_epoch.unwrap_or_default().as_micros() as i64;
        while let Some(took) = self.lanes[lane].latency.next(confirmed, now, now_us) {
            self.metrics.took(&took);
        }
    }

    /// Looks for a foreign claim among the records that lie between ours. Kafka may say nothing for
    /// long: a shutdown ends the reading, and what is not read is not confirmed.
    async fn read_jump(&self, lane: u32, expected: i64, found: i64) -> Result<(), ProducerFailure> {
        tracing::debug!("offsets jump from {expected} to {found}: reading the lane there");
        let (incarnation, own) = (
            self.config.identity.incarnation,
            self.lanes[lane as usize].claim_number,
        );
        let other = (lane > 0).then(|| self.reader.for_lane(lane, None));
        let reading = other.as_ref().unwrap_or(&self.reader).fold(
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
            () = self.shutdown.cancelled() => return Err(ProducerFailure::Shutdown),
            foreign = reading => foreign?,
        };
        let Some(writer) = foreign else {
            return Ok(());
        };
        let message = format!("lane {} was claimed by another producer", self.config.topic);
        let stop = Stop::new(StopKind::SlotInUse, message)
            .detail(format!("The other producer is {writer}."));
        Err(ProducerFailure::Transient(RetryCause::Claim, stop))
    }

    fn record(&mut self, end_lsn: Lsn, body: Body, info: Option<LaneInfo>) -> AddressedRecord {
        let lane = info.as_ref().map_or(0, |info| info.lane);
        let own = &mut self.lanes[lane as usize];
        own.seq += 1;
        let envelope = Envelope {
            incarnation: self.config.identity.incarnation,
            timeline: self.config.identity.timeline,
            claim_offset: own.claim_number,
            options_hash: self.config.identity.options_hash,
            seq: own.seq,
            end_lsn,
            previous_end_lsn: own.previous_end_lsn,
            body,
        };
        AddressedRecord {
            lane,
            envelope,
            info,
            delta_schema_id: None,
        }
    }

    fn send(
        &mut self,
        record: &AddressedRecord,
        covers: Option<Lsn>,
    ) -> Result<(), ProducerFailure> {
        self.send_with(record, covers, None)
    }

    /// Sends a record, with one more `header` if there is one.
    fn send_with(
        &mut self,
        addressed: &AddressedRecord,
        covers: Option<Lsn>,
        header: Option<(&str, Vec<u8>)>,
    ) -> Result<(), ProducerFailure> {
        let lane = addressed.lane as usize;
        record::fill(&mut self.buffer, self.config.envelope_schema_id, addressed)?;
        let extra = self.take_headers(addressed, header);
        let extra_bytes: usize = extra.iter().map(|(_, value)| value.len()).sum();
        let headers = record::headers_of(addressed);
        let headers = extra.iter().fold(headers, |all, (key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        });
        let record = OutgoingRecord {
            lane: addressed.lane,
            key: self.key.as_bytes(),
            headers,
            payload: &self.buffer,
        };
        let sequence = self.lanes[lane].progress.next_sequence();
        self.writer.send(sequence, record);
        let bytes = self.buffer.len() + extra_bytes + RECORD_OVERHEAD_BYTES;
        let own = &mut self.lanes[lane];
        own.progress.sent(covers, bytes);
        own.copies.count_record(bytes);
        own.covered = covers.unwrap_or(own.covered);
        own.counters.bytes.inc_by(self.buffer.len() as u64);
        self.pending_bytes += bytes;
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
        self.slow_link.note_acknowledgement();
        if std::mem::take(&mut self.stall.warned) {
            tracing::info!(
                event = "kafka_acknowledged",
                "Kafka acknowledges records again"
            );
            self.metrics.set_state(ProducerState::Streaming);
        }
    }

    fn until_stall_warning(&self) -> Duration {
        const FAR: Duration = Duration::from_secs(3_600);
        match self.stall.waiting_since {
            Some(since) if !self.stall.warned && !self.is_settled() => {
                self.config.stall_warning.saturating_sub(since.elapsed())
            }
            _ => FAR,
        }
    }

    fn warn_of_stall(&mut self) {
        if self.until_stall_warning() > Duration::ZERO {
            return;
        }
        self.stall.warned = true;
        self.metrics.set_state(ProducerState::Stalled);
        let trouble = self
            .stall
            .trouble
            .as_deref()
            // Of a broker that refuses a record for want of copies in sync the client says nothing.
            .unwrap_or("no error was reported, perhaps too few replicas are in sync");
        tracing::warn!(
            event = "kafka_unacknowledged",
            "Kafka does not acknowledge records ({trouble}); {} are pending, trying until it does",
            self.pending()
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

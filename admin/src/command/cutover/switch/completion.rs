//! The work after the clients have resumed, on either server.

use std::path::Path;

use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams::{self, StreamEnd};
use walbraid_subscriber::store::switches::{SwitchAttempt, SwitchPhase, SwitchRecord};
use walbraid_subscriber::store::write_watches;

use super::record::describe_lost_record;
use super::{RECORD_PATIENCE, SwitchProcedure};
use crate::command::cutover::exports::ExportMove;
use crate::command::cutover::exports::handover::await_export;
use crate::command::cutover::jobs::JobMover;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::command::cutover::reverse::{self, ReverseStream};
use crate::command::cutover::{APPLICATION, is_clear, readers, writes};
use crate::operator::options::SqlServer;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::write_gate::{self, WriteGate};
use crate::servers::{session, write_watch};

impl SwitchProcedure<'_> {
    /// The attempt's reverse stream. This command's options do not count.
    fn find_reverse(&self, record: &SwitchRecord) -> Result<Option<ReverseStream>, Stop> {
        let (config, config_file) = (self.config, &self.options.config_file);
        let file = record.choices.reverse_file.as_ref();
        let reverse = file.map(|file| ReverseStream::recorded(config, config_file, file.into()));
        reverse.transpose()
    }

    /// The exports that the attempt moves.
    fn find_moves(&self, record: &SwitchRecord) -> Result<Vec<ExportMove>, Stop> {
        let plan = |file: &String| {
            ExportMove::plan(self.config, &self.options.config_file, Path::new(file))
        };
        record.choices.export_files.iter().map(plan).collect()
    }

    /// Removes an attempt that was given up. The clients must be on the publisher.
    pub(super) async fn clean_up(&mut self, attempt: &SwitchAttempt) -> Result<(), Stop> {
        let Some(record) = self.record.lock_and_read(attempt).await? else {
            return Ok(());
        };
        let phases = (record.phase, SwitchPhase::Preparing);
        if record.phase.is_decided()
            || (self.record.advance(attempt, phases, RECORD_PATIENCE)).await? != Some(phases.1)
        {
            return Err(describe_lost_record());
        }
        if let Some(reverse) = self.find_reverse(&record)? {
            Box::pin(reverse.remove_prepared(self.operator)).await?;
        }
        for one in &self.find_moves(&record)? {
            Box::pin(one.remove_prepared(self.operator)).await?;
        }
        (self.record)
            .run(async |session| Ok(attempt.clear(session).await?))
            .await
    }

    /// Finishes a switch whose clients are on the subscriber.
    pub(super) async fn complete(&mut self, attempt: &SwitchAttempt) -> Result<(), Stop> {
        let config = self.config;
        let record = self.record.lock_and_read(attempt).await?;
        let record = record.ok_or_else(describe_lost_record)?;
        let reverse = self.find_reverse(&record)?;
        let moves = self.find_moves(&record)?;
        let end = (self.record)
            .run(async |session| Ok(streams::read_end(session, &config.stream).await?));
        // After that end, the slot and the topic may be gone.
        if end.await? != Some(StreamEnd::Switched)
            && !Box::pin(self.end_stream(&record, reverse.as_ref(), &moves)).await?
        {
            return Ok(());
        }
        for one in &moves {
            Box::pin(one.remove_former(self.operator)).await;
        }
        let removal = reverse::remove_stream(config, reverse.as_ref(), self.operator);
        self.progress.is_complete = Box::pin(removal).await?;
        Ok(())
    }

    /// Does everything that needs the stream, and then lets its processes exit. Returns false if
    /// the stream must stay, because it has writes that the subscriber lacks.
    async fn end_stream(
        &mut self,
        record: &SwitchRecord,
        reverse: Option<&ReverseStream>,
        moves: &[ExportMove],
    ) -> Result<bool, Stop> {
        let (config, limit, operator) = (self.config, self.options.timeout, self.operator);
        let positions = record.drained_lsn.zip(record.reverse_start);
        let (drained, reverse_start) = positions.ok_or_else(describe_lost_record)?;
        let publisher = session::primary(config, APPLICATION).await?;
        let subscriber = session::subscriber(config, APPLICATION).await?;
        if write_gate::read_closure(&publisher).await?.is_some() {
            operator.report("closed    the publisher to writes");
            Box::pin(WriteGate::new(config, SqlServer::Publisher).end_late_sessions()).await?;
        }
        Box::pin(write_watch::end_watch(config, &subscriber)).await?;
        let jobs = JobMover {
            config,
            publisher: &publisher,
            subscriber: &subscriber,
            operator,
        };
        jobs.finish(&mut self.progress.obstacles).await;
        write_gate::departure::unmark_subscriber(config, &subscriber, operator).await;
        readers::record_departure(config, &publisher, operator).await;
        // The watch must overlap with the following check.
        if let Some(reverse) = reverse {
            write_watches::begin(&publisher, reverse.name()).await?;
        }
        // The reverse stream writes to the publisher too, so it must not start before this.
        let late = writes::find_late(config, (&publisher, &subscriber), drained, limit);
        let late = Box::pin(late).await;
        let found = &mut self.progress.obstacles;
        // They can be accepted, because only the user can repeat them on the subscriber.
        let repair = reverse
            .map(ReverseStream::advise_repair)
            .unwrap_or_default();
        for text in late.iter().flat_map(|late| &late.texts) {
            let text = format!("{text}{repair}");
            found.push(CutoverObstacle::new(ObstacleKind::LateWrites, "", text));
        }
        let keeps_stream = !is_clear(found, &self.options.accepted, &Ok(()));
        // An export that is not sealed would repeat the changes of the reverse stream.
        for one in moves {
            let late = late.as_ref().map_err(Stop::clone)?;
            Box::pin(await_export(&one.former, &publisher, drained, limit)).await?;
            found.extend(Box::pin(one.finish(reverse_start, Some(late), operator)).await?);
        }
        if let Some(reverse) = reverse {
            if config.export.is_some() {
                let late = late.as_ref().map_err(Stop::clone)?;
                Box::pin(await_export(config, &publisher, drained, limit)).await?;
                reverse
                    .take_over_export(config, reverse_start, Some(late))
                    .await?;
            }
            found.extend(Box::pin(reverse.finish(reverse_start, operator)).await?);
        }
        let late = late?;
        if !late.texts.is_empty() {
            if let Some(reverse) = reverse {
                Box::pin(reverse.mark_late_writes(late.tables.as_ref(), operator)).await?;
            }
            if keeps_stream {
                return Ok(false);
            }
        }
        Box::pin(await_export(config, &publisher, drained, limit)).await?;
        streams::record_end(&subscriber, &config.stream, StreamEnd::Switched).await?;
        Ok(true)
    }
}

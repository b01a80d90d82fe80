//! The drain of a switch, and the checks that follow it while the clients are paused.
//!
//! Everything slow happens in [`SwitchDrain::open`]. The other methods use the caller's sessions,
//! print nothing, and can be canceled.

use std::cell::Cell;
use std::time::Duration;

use walbraid_consumer::ddl::DdlReport;
use walbraid_reader::log::transactions::Start;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::inspect::Published;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::streams::{self, Stream};

use super::obstacle::CutoverObstacle;
use super::unfinished::describe_deferred;
use super::writes;
use super::writes::open::{OpenWriter, WriterWatch};
use super::writes::topic::TopicWatch;
use crate::command::wait;
use crate::config::Config;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::ddl::reports;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_progress::CopyProgress;

/// A transaction manager finishes a prepared transaction well within this time.
const PREPARED_PATIENCE: Duration = Duration::from_secs(2);

const REPEAT: &str = "Repeat the command.";

/// Drains a stream, and finds what has happened to it since this was opened.
pub(super) struct SwitchDrain<'a> {
    config: &'a Config,
    stream: Stream,
    writers: WriterWatch,
    /// Taken out while it is used, because a canceled reader must be replaced.
    topic: Cell<Option<TopicWatch>>,
    rehearsed: UnfinishedWork,
}

/// The subscriber's record of everything that the stream has not completed.
struct UnfinishedWork {
    marks: Vec<Mark>,
    reports: Vec<DdlReport>,
    copies: CopyProgress,
}

impl UnfinishedWork {
    /// Marks come before copies, so that a table that moves from one to the other is not missed.
    async fn read(config: &Config, subscriber: &Session) -> Result<Self, Stop> {
        Ok(Self {
            marks: marks::read(subscriber, &config.stream).await?,
            reports: reports::read(config, subscriber).await?,
            copies: CopyProgress::read_unfinished(subscriber, &config.stream).await?,
        })
    }

    /// The obstacles that `earlier` lacks, and every unfinished copy.
    fn list_new(&self, earlier: &Self) -> Vec<CutoverObstacle> {
        let mut found = Vec::new();
        for mark in self.marks.iter().filter(|one| !earlier.marks.contains(one)) {
            let (table, text) = (mark.table.to_string(), format!("{mark}. {}", mark.hint()));
            found.push(CutoverObstacle::new(ObstacleKind::Mark, table, text));
        }
        // The views are as old as the start of the command, so a later refresh changes nothing.
        for report in self.reports.iter().filter(|one| !one.is_refresh()) {
            let is_same = |old: &DdlReport| {
                (&old.command, &old.object, old.commit_lsn)
                    == (&report.command, &report.object, report.commit_lsn)
            };
            if !earlier.reports.iter().any(is_same) {
                let text = format!("{report}. This happened after the rehearsal. {REPEAT}");
                found.push(CutoverObstacle::new(
                    ObstacleKind::Report,
                    &report.object,
                    text,
                ));
            }
        }
        for copy in self.copies.unfinished() {
            let table = copy.table.to_string();
            let text = format!("table {table} is being copied. Run `walbraid wait`. {REPEAT}");
            found.push(CutoverObstacle::new(ObstacleKind::Copy, table, text));
        }
        for statement in &self.copies.statements {
            if !(earlier.copies.statements.iter()).any(|old| old.id == statement.id) {
                found.push(describe_deferred(statement, REPEAT));
            }
        }
        found
    }
}

impl<'a> SwitchDrain<'a> {
    /// Must precede the last rehearsal, which judges the unfinished work that exists now.
    pub(super) async fn open(
        config: &'a Config,
        (publisher, subscriber): (&Session, &Session),
        tables: &[Published],
    ) -> Result<Self, Stop> {
        Ok(Self {
            config,
            stream: streams::require(subscriber, &config.stream).await?,
            writers: WriterWatch::open(config, publisher, tables).await?,
            rehearsed: UnfinishedWork::read(config, subscriber).await?,
            topic: Cell::new(Some(
                TopicWatch::open(config, subscriber, Start::End).await?,
            )),
        })
    }

    /// The prepared transactions that a pause would wait for in vain.
    pub(super) async fn find_prepared(
        &self,
        publisher: &Session,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let mut prepared = self.writers.list(publisher).await?;
        prepared.retain(|writer| writer.is_prepared);
        let mut left = (self
            .writers
            .await_end(publisher, &prepared, PREPARED_PATIENCE))
        .await?;
        left.retain(|writer| writer.is_among(&prepared));
        let obstacle = |what: String| {
            let text = format!("{what}. Finish it with COMMIT PREPARED or ROLLBACK PREPARED.");
            CutoverObstacle::new(ObstacleKind::Writes, "", text)
        };
        Ok(OpenWriter::describe_all(&left)
            .into_iter()
            .map(obstacle)
            .collect())
    }

    /// One drain before the pause. It also keeps the reader near the end of the topic.
    pub(super) async fn catch_up(&self, sessions: (&Session, &Session)) -> Result<Lsn, Stop> {
        let drained = self.drain(sessions).await?;
        if let Some(mut topic) = self.topic.take() {
            topic.find_write(self.config, drained, |_| false).await?;
            self.topic.set(Some(topic));
        }
        Ok(drained)
    }

    async fn drain(&self, sessions: (&Session, &Session)) -> Result<Lsn, Stop> {
        Box::pin(wait::drain(self.config, &self.stream, sessions)).await
    }

    /// Gives the open writers `patience` to end, and drains the stream. Returns the publisher's
    /// drained position, or the writers that remain.
    pub(super) async fn settle(
        &self,
        sessions: (&Session, &Session),
        patience: Duration,
    ) -> Result<Result<Lsn, Vec<CutoverObstacle>>, Stop> {
        let open = self.writers.await_open(sessions.0, patience).await?;
        if open.is_empty() {
            self.drain(sessions).await.map(Ok)
        } else {
            Ok(Err(writes::describe_writes(self.config, open)))
        }
    }

    /// The marks, reports, copies and deferred statements that the rehearsal has not seen.
    pub(super) async fn find_new_work(
        &self,
        subscriber: &Session,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let now = UnfinishedWork::read(self.config, subscriber).await?;
        Ok(now.list_new(&self.rehearsed))
    }

    /// The replicated writes after `drained`, and the transactions that could still be such writes.
    pub(super) async fn find_writes(
        &self,
        sessions: (&Session, &Session),
        drained: Lsn,
        patience: Duration,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        if let Err(open) = self.settle(sessions, patience).await? {
            return Ok(open);
        }
        let mut topic = self.topic.take();
        let written = writes::find_applied(self.config, sessions.1, drained, &mut topic).await?;
        // Closing a Kafka client takes too long for the pause.
        self.topic.set(topic);
        Ok(writes::describe_writes(self.config, written))
    }
}

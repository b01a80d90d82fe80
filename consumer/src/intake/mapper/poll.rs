//! The mapper's periodic queries on the subscriber: holds, changed relations, marks and sequences.
//!
//! A task sends the queries together, early enough that they return before the check is due, and
//! the mapper continues meanwhile. It waits only for the polls of a hold and for an overdue check,
//! so no record is mapped more than one interval after the last check. Work that a reply calls for,
//! such as saving marks, follows on the mapper's own task.
//!
//! After an error the session is dropped, and the next poll tries again.

use std::time::Duration;

use futures_util::future::{OptionFuture, join, join3};
use tokio::sync::oneshot;
use tokio::time::Instant;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::{Body, Envelope};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::hold::Request;
use walbraid_subscriber::marks::MarkProbe;

use super::RecordMapper;
use super::outlet::MapperOutlet;
use crate::intake::catalog_watcher::{CHECK_INTERVAL, RelationCheck, RelationReply};
use crate::intake::sequence_writer::SequenceVersion;

/// A poll is sent twice the last one's duration and this margin before it is due.
const LEAD_MARGIN: Duration = Duration::from_millis(50);
const LEAD_MAX: Duration = Duration::from_millis(500);

/// How often the mapper looks for the reply.
const REPLY_INTERVAL: Duration = Duration::from_millis(10);

/// A poll whose reply has not been used yet.
pub(super) struct PendingPoll {
    /// The catalog watcher's revision when the poll was sent.
    revision: u64,
    sent_at: Instant,
    reply: oneshot::Receiver<PollReply>,
}

struct PollReply {
    request: Result<Option<Request>, Failure>,
    /// `None` if only the hold was polled.
    check: Option<CheckReply>,
    received_at: Instant,
}

/// The queries that are sent once in each interval.
struct CheckQueries {
    relations: RelationCheck,
    marks: MarkProbe,
    reads_sequences: bool,
}

/// Each result is used even if another query has failed.
struct CheckReply {
    relations: Result<RelationReply, Failure>,
    marks_need_save: Result<bool, Failure>,
    sequences: Result<Option<SequenceVersion>, Failure>,
}

impl CheckQueries {
    async fn send(self, session: &Session, limit: Option<Duration>) -> CheckReply {
        let sequences = self.reads_sequences.then(|| SequenceVersion::read(session));
        let (relations, marks_need_save, sequences) = join3(
            in_time(limit, self.relations.send(session)),
            in_time(limit, self.marks.needs_save(session)),
            in_time(limit, async {
                OptionFuture::from(sequences).await.transpose()
            }),
        )
        .await;
        CheckReply {
            relations,
            marks_need_save,
            sequences,
        }
    }
}

impl PollReply {
    fn has_succeeded(&self) -> bool {
        let is_ok = |one: &CheckReply| {
            one.relations.is_ok() && one.marks_need_save.is_ok() && one.sequences.is_ok()
        };
        self.request.is_ok() && self.check.as_ref().is_none_or(is_ok)
    }
}

fn log_failure(failure: Failure) {
    let error = failure.into_stop().message;
    tracing::debug!(error, "could not poll the subscriber");
}

impl RecordMapper {
    /// Sends the next poll, or uses the reply of the pending one. Sets when to call it again.
    pub(super) async fn poll_subscriber(
        &mut self,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        self.ddl.iter_mut().for_each(|ddl| ddl.expire());
        let stop = outlet.stop.clone();
        let poll = Box::pin(self.advance_poll(outlet));
        let next_at = stop.run_until_cancelled(poll).await;
        let next_at = next_at.ok_or(Failure::Shutdown)?;
        if self.marks.tracker.take_large_transfer() {
            // The client's buffers keep the size of the largest message until the session ends.
            Box::pin(self.catalog.session.close()).await;
        }
        self.poll_at = self.admission.urgent_poll_at().unwrap_or(next_at);
        Ok(())
    }

    /// Whoever requests a hold also asks for a heartbeat, so one is a reason to poll soon.
    pub(super) fn hasten_poll(&mut self, envelope: &Envelope) {
        if matches!(envelope.body, Body::Heartbeat(_)) {
            self.poll_at = self.poll_at.min(Instant::now() + REPLY_INTERVAL);
        }
    }

    /// Returns when the next step is due, unless a hold makes it urgent. Cancel-safe.
    async fn advance_poll(&mut self, outlet: &mut MapperOutlet) -> Instant {
        let revision = self.catalog.revision();
        let is_outdated = |poll: &mut PendingPoll| {
            poll.revision != revision || poll.sent_at.elapsed() >= CHECK_INTERVAL
        };
        if self.pending_poll.take_if(is_outdated).is_some() {
            // The next poll is awaited, so that nothing can outdate it too.
            self.catalog.due_at = Instant::now();
        }
        let is_urgent = self.admission.urgent_poll_at().is_some();
        let is_due = Instant::now() >= self.catalog.due_at;
        if self.pending_poll.is_none() {
            let sent = self.send_poll(is_due || !is_urgent).await;
            self.pending_poll = sent.map_err(log_failure).ok();
        }
        let mut received = None;
        if let Some(poll) = &mut self.pending_poll {
            if !is_urgent && !is_due && poll.reply.is_empty() {
                return self.catalog.due_at.min(Instant::now() + REPLY_INTERVAL);
            }
            let reply = (&mut poll.reply).await;
            received = reply.ok().map(|reply| (poll.sent_at, reply));
        }
        self.pending_poll = None;
        let Some((sent_at, reply)) = received else {
            self.admission.follow(None);
            self.catalog.due_at = Instant::now() + CHECK_INTERVAL;
            return self.catalog.due_at;
        };
        let request = reply.request.map_err(log_failure);
        self.admission.follow(request.ok().flatten());
        if let Some(check) = reply.check {
            let remaining = CHECK_INTERVAL.saturating_sub(reply.received_at.elapsed());
            let limit = self.catalog.session.answer_limit;
            let followed = in_time(limit, self.follow_check(check, sent_at, outlet)).await;
            followed.unwrap_or_else(log_failure);
            self.catalog.due_at = Instant::now() + remaining;
        }
        let lead = (reply.received_at - sent_at) * 2 + LEAD_MARGIN;
        self.catalog.due_at - lead.min(LEAD_MAX)
    }

    /// Lends the session to a task that polls for a hold and, with `is_complete`, for the rest.
    async fn send_poll(&mut self, is_complete: bool) -> Result<PendingPoll, Failure> {
        let limit = self.catalog.session.answer_limit;
        let session = in_time(limit, self.catalog.session.take()).await?;
        let hold = self.admission.prepare_poll();
        let queries = is_complete.then(|| CheckQueries {
            relations: self.catalog.prepare_check(),
            marks: MarkProbe::new(&self.marks.tracker),
            reads_sequences: self.sequences.iter().any(|one| one.is_version_due()),
        });
        let (sender, reply) = oneshot::channel();
        let poll = PendingPoll {
            revision: self.catalog.revision(),
            sent_at: Instant::now(),
            reply,
        };
        self.catalog.session.lend(async move {
            let check = OptionFuture::from(queries.map(|all| all.send(&session, limit)));
            let (request, check) = join(in_time(limit, hold.send(&session)), check).await;
            let reply = PollReply {
                request,
                check,
                received_at: Instant::now(),
            };
            let is_usable = reply.has_succeeded();
            // Nobody waits for an outdated poll.
            drop(sender.send(reply));
            is_usable.then_some(session)
        });
        Ok(poll)
    }

    /// Uses the reply of a check. This sends no query unless there is something to do.
    async fn follow_check(
        &mut self,
        check: CheckReply,
        sent_at: Instant,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        if self.catalog.finish_check(&check.relations?) {
            outlet.tables_changed();
        }
        let version = check.sequences.map_err(log_failure).ok().flatten();
        if let (Some(sequences), Some(version)) = (&mut self.sequences, version) {
            sequences.follow_version(version);
        }
        let needs_save = check.marks_need_save.map_err(log_failure) == Ok(true);
        let session = self.catalog.session.take().await?;
        let marks = needs_save.then_some(&mut self.marks.tracker);
        let marks = OptionFuture::from(marks.map(|tracker| tracker.save(&session)));
        let schemas = &mut self.catalog.schemas;
        let sequences = (self.sequences.as_mut()).map(|one| one.refresh(&session, schemas));
        let (marks, sequences) = join(marks, OptionFuture::from(sequences)).await;
        let change_count = self.catalog.change_count();
        self.marks
            .follow_catalog(&session, change_count, sent_at.into_std())
            .await?;
        marks.transpose()?;
        sequences.transpose()?;
        self.catalog.session.put_back(session);
        Ok(())
    }
}

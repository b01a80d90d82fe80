//! The mapper's periodic queries on the subscriber: holds, changed relations, marks and sequences.
//!
//! Nothing is mapped meanwhile, so they are sent together and share their round trips. After an
//! error the session is dropped, and the next poll tries again.

use futures_util::future::{OptionFuture, join4};
use tokio::time::Instant;
use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::hold::Request;

use super::RecordMapper;
use super::outlet::MapperOutlet;

impl RecordMapper {
    /// Polls for a hold and, if that is due, for everything else.
    pub(super) async fn poll_subscriber(
        &mut self,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        self.ddl.iter_mut().for_each(|ddl| ddl.expire());
        let is_urgent = self.admission.urgent_poll_at().is_some();
        let is_complete = !is_urgent || Instant::now() >= self.catalog.due_at;
        let (limit, stop) = (self.catalog.session.answer_limit, outlet.stop.clone());
        let mut request = None;
        let poll = Box::pin(in_time(limit, self.poll(is_complete, &mut request, outlet)));
        let outcome = stop.run_until_cancelled(poll).await;
        self.admission.follow(request);
        if let Err(failure) = outcome.ok_or(Failure::Shutdown)? {
            let error = failure.into_stop().message;
            tracing::debug!(error, "could not poll the subscriber");
        }
        if self.marks.tracker.take_large_transfer() {
            // The client's buffers keep the size of the largest message until the session ends.
            Box::pin(self.catalog.session.close()).await;
        }
        if is_complete {
            self.catalog.schedule_check();
        }
        let urgent_at = self.admission.urgent_poll_at();
        self.poll_at = urgent_at.unwrap_or(self.catalog.due_at);
        Ok(())
    }

    /// Sets `request` as soon as it is known, because it holds even if another query fails.
    async fn poll(
        &mut self,
        is_complete: bool,
        request: &mut Option<Request>,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        let session = self.catalog.session.take().await?;
        let hold = async {
            *request = self.admission.poll(&session).await?;
            Ok::<_, Failure>(())
        };
        if is_complete {
            let relations = async {
                if self.catalog.check(&session).await? {
                    outlet.tables_changed();
                }
                Ok::<_, Failure>(())
            };
            let marks = self.marks.tracker.save(&session);
            let sequences = self.sequences.as_mut().map(|one| one.refresh(&session));
            let sequences = OptionFuture::from(sequences);
            let (hold, relations, marks, sequences) =
                join4(hold, relations, marks, sequences).await;
            relations?;
            let change_count = self.catalog.change_count();
            self.marks.follow_catalog(&session, change_count).await?;
            hold.and(marks).and(sequences.unwrap_or(Ok(())))?;
        } else {
            hold.await?;
        }
        self.catalog.session.put_back(session);
        Ok(())
    }
}

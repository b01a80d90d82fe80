//! Saves out-of-sync marks on the mapper's catalog session.

use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::Target;
use walbraid_schemas::envelope::Part;
use walbraid_schemas::inventory::TableName;

use super::RecordMapper;
use crate::error::{Failure, Retry, in_time};

impl RecordMapper {
    /// Queues a mark for each column that would change a value of `part`.
    pub(super) fn mark_narrowed(&mut self, part: &Part, targets: &[Target]) {
        for narrowed in self.narrowing.check(part, targets) {
            let table = narrowed.mapped.table();
            let name = TableName::new(table.schema.as_str(), table.name.as_str());
            self.marks
                .mark_narrowed(name, narrowed.column(), narrowed.reason());
        }
    }

    /// Saves the queued marks, waiting for a subscriber that is unreachable.
    pub(super) async fn save_marks(&mut self, stop: &CancellationToken) -> Result<(), Failure> {
        let mut retry = Retry::seen("saving out-of-sync marks", self.trouble.clone());
        loop {
            match self.try_save_marks(stop).await {
                Err(Failure::Transient(transient)) => {
                    self.metrics.retried(transient.cause);
                    let pause = tokio::time::sleep(retry.failed(&transient));
                    stop.run_until_cancelled(pause)
                        .await
                        .ok_or(Failure::Shutdown)?;
                }
                saved => return saved.map(|()| retry.worked()),
            }
        }
    }

    /// Notices marks that were cleared. After an error, the next call tries again.
    pub(super) async fn refresh_marks(&mut self, stop: &CancellationToken) {
        if let Err(failure) = self.try_save_marks(stop).await {
            let error = failure.into_stop().message;
            tracing::debug!(error, "could not refresh the out-of-sync marks");
        }
    }

    async fn try_save_marks(&mut self, stop: &CancellationToken) -> Result<(), Failure> {
        let limit = self.answer_limit;
        let save = async {
            let session = match self.session.take() {
                Some(session) => session,
                None => self.open().await?,
            };
            self.marks.save(&session).await?;
            self.session = Some(session);
            Ok(())
        };
        // Boxed so that it does not enlarge the future of every record.
        let saved = stop.run_until_cancelled(Box::pin(in_time(limit, save)));
        saved.await.ok_or(Failure::Shutdown)?
    }
}

//! Waits for the index builds that a schema change needs, while no transaction is open.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walbraid_reader::error::{Failure, in_time};

use super::RecordMapper;
use super::outlet::MapperOutlet;
use crate::table_sync::index_builds::read_pending_indexes;

const POLL: Duration = Duration::from_millis(100);

impl RecordMapper {
    /// Returns when each of these builds has ended, or has to wait for a table copy.
    pub(super) async fn await_index_builds(
        &mut self,
        ids: &[i32],
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        if let Some(ddl) = &mut self.ddl {
            ddl.close();
            ddl.context.metrics.running.set(1);
        }
        let mut logged_id = None;
        loop {
            let (source, stream) = (&mut self.catalog.session, &self.admission.stream);
            let limit = source.answer_limit;
            let read = async {
                let session = source.take().await?;
                let pending = read_pending_indexes(&session, stream).await?;
                source.put_back(session);
                Ok(pending)
            };
            let mut pending = in_time(limit, read).await?.into_iter();
            let Some(next) = pending.find(|one| one.is_due && ids.contains(&one.id)) else {
                return Ok(());
            };
            if logged_id.replace(next.id) != Some(next.id) {
                tracing::info!(
                    event = "ddl_awaits_index",
                    "a schema change waits until index {} is built",
                    next.build.index
                );
            }
            sleep(POLL).await;
            if Instant::now() >= self.poll_at {
                self.poll_subscriber(outlet).await?;
                self.flush(outlet).await?;
            }
        }
    }
}

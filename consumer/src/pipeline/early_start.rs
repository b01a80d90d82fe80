//! Finds out whether a member may apply a stream's only lane before the group has answered.
//!
//! A consumer that stops leaves its group. The broker then holds the next join back for
//! `group.initial.rebalance.delay.ms`, 3 s by default. The fence keeps the lane safe without the
//! group, so the member need not wait if the last consumer has stopped and no other one starts.
//! If the group then chooses another member, this one becomes a standby.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::holder::lock_as_starting;
use walbraid_subscriber::database::side_session;

use crate::table_sync::settled_holders;

/// How long other starting consumers are kept out. By then, the lane's own lock does that.
const CLAIM_TIME: Duration = Duration::from_secs(1);

/// One attempt to claim the lane. The default makes none.
#[derive(Default)]
pub(super) struct EarlyStart {
    granted: Arc<Notify>,
    /// Dropping the set ends the claim.
    task: JoinSet<()>,
}

impl EarlyStart {
    pub(super) fn request(config: &Arc<ConsumerConfig>) -> Self {
        let mut start = Self::default();
        let config = Arc::clone(config);
        let granted = Arc::clone(&start.granted);
        start.task.spawn(async move {
            // The lane reports such an error itself, once the group has assigned it.
            if let Err(failure) = claim_lane(&config, &granted).await {
                tracing::debug!("could not start early: {}", failure.into_stop().message);
            }
        });
        start
    }

    /// Returns at most once, when the lane may be taken. Cancel-safe.
    pub(super) async fn await_grant(&self) {
        self.granted.notified().await;
    }
}

async fn claim_lane(config: &ConsumerConfig, granted: &Notify) -> Result<(), Failure> {
    let stream = &config.stream;
    let name = format!("walbraid {stream} start");
    let limit = config.subscriber.answer_limit();
    let sql = in_time(limit, side_session::open(&config.subscriber.side(), &name)).await?;
    if in_time(limit, lock_as_starting(&sql, stream)).await?
        && in_time(limit, settled_holders(&sql, stream))
            .await?
            .is_empty()
    {
        granted.notify_one();
        tokio::time::sleep(CLAIM_TIME).await;
    }
    Ok(sql.close().await?)
}

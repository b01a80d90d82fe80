//! Standby status updates, sent by a task that nothing can block.
//!
//! Owns the sending half of the replication connection. Tells the publisher what was received and
//! what is confirmed, every `status_interval_ms`, whatever the reader of the slot and Kafka do: a
//! walsender that hears nothing for `wal_sender_timeout` ends the connection, and the transaction
//! that took so long would begin anew. What is confirmed stands still meanwhile.
//!
//! A newly confirmed LSN goes out with the next update, as it only frees WAL; but at once where the
//! publisher's own COMMITs wait for it, as for that of a synchronous stand-by.
//!
//! A publisher that is shut down waits for its walsenders, until all that they sent is confirmed.
//! With Kafka away that may be for ever, and our updates keep it from giving us up. So while what
//! is confirmed stands still, it is looked now and then whether the publisher still takes sessions.
//! If it is shutting down, ours ends; the slot keeps what is not confirmed.
//!
//! Each update asks for a keepalive, as a walsender that hears from us sends none by itself. So a
//! WAL position that moves without any published transaction is known soon, and a publisher that
//! has nothing to send for long, be it in the middle of a transaction, is not taken for one that is
//! gone.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use walbraid_schemas::Lsn;
use walbraid_wire::replication::StatusSender;
use walbraid_wire::{ConnectOptions, Error, SqlState};

/// How long the end of a session may take.
const CLOSE_TIME: Duration = Duration::from_secs(2);

/// How often it is looked whether the publisher is shutting down.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);

/// The contents of the next status update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct FeedbackState {
    /// WAL received.
    received: Lsn,
    /// WAL acknowledged by Kafka; zero while it is not known, which the server takes as no news.
    confirmed: Lsn,
    /// Counts what asked for an update at once.
    asked: u64,
    /// The publisher's COMMITs wait for what is confirmed.
    is_awaited: bool,
}

/// Sets the positions that the [`FeedbackTask`] reports to the publisher.
#[derive(Debug, Clone, Default)]
pub(crate) struct FeedbackSender(Arc<watch::Sender<FeedbackState>>);

impl FeedbackSender {
    /// `is_awaited` says that the publisher's COMMITs wait for the confirmed position.
    pub(crate) fn new(is_awaited: bool) -> Self {
        Self(Arc::new(watch::Sender::new(FeedbackState {
            is_awaited,
            ..FeedbackState::default()
        })))
    }

    /// Keeps [`Self::is_unheard`] false until the result is dropped.
    pub(crate) fn hold_open(&self) -> impl Send + use<> {
        self.0.subscribe()
    }

    /// What was received. Goes out with the next update.
    pub(crate) fn tell(&self, received: Lsn) {
        // To wake the task costs more than the change.
        self.0.send_if_modified(|told| {
            told.received = received;
            false
        });
    }

    /// What is confirmed. Goes out with the next update, or at once where it is awaited.
    pub(crate) fn confirm(&self, confirmed: Lsn) {
        self.0.send_if_modified(|told| {
            told.confirmed = confirmed;
            told.asked += u64::from(told.is_awaited);
            told.is_awaited
        });
    }

    /// What the publisher is told is confirmed, whether it hears it or not.
    pub(crate) fn confirmed(&self) -> Lsn {
        self.0.borrow().confirmed
    }

    /// Whether nobody takes it to the publisher any more: the connection is lost.
    pub(crate) fn is_unheard(&self) -> bool {
        self.0.is_closed()
    }

    /// The publisher wants an update now.
    pub(crate) fn answer(&self) {
        self.0.send_modify(|told| told.asked += 1);
    }
}

/// The task that sends status updates.
pub(crate) struct FeedbackTask {
    stop: CancellationToken,
    task: Option<JoinHandle<Result<StatusSender, Error>>>,
}

impl FeedbackTask {
    /// Starts the task.
    pub(crate) fn spawn(
        sender: StatusSender,
        publisher: &ConnectOptions,
        interval_ms: u64,
        feedback: FeedbackSender,
    ) -> FeedbackTask {
        let heard = feedback.0.subscribe();
        let stop = CancellationToken::new();
        let interval = Duration::from_millis(interval_ms.max(1));
        let end = publisher_ends(publisher.clone(), heard.clone());
        let task = tokio::spawn(send(sender, heard, stop.clone(), interval, end));
        FeedbackTask {
            stop,
            task: Some(task),
        }
    }

    /// Waits until the task fails: the connection is lost. Loses nothing when dropped.
    pub(crate) async fn failed(&mut self) -> Error {
        let Some(task) = &mut self.task else {
            return std::future::pending().await;
        };
        let ended = task.await;
        self.task = None;
        match ended {
            Ok(Ok(_)) => Error::Closed { source: None },
            Ok(Err(error)) => error,
            Err(error) => Error::Protocol(format!("status task: {error}")),
        }
    }

    /// Sends a last update, so that the slot knows all that is confirmed, and ends the session. A
    /// server that takes neither in time is left alone.
    pub(crate) async fn close(mut self) {
        self.stop.cancel();
        let ending = async {
            match self.task.as_mut()?.await {
                Ok(Ok(sender)) => sender.close().await.err(),
                Ok(Err(error)) => Some(error),
                Err(error) => Some(Error::Protocol(format!("status task: {error}"))),
            }
        };
        match tokio::time::timeout(CLOSE_TIME, ending).await {
            Ok(None) => self.task = None,
            Ok(Some(error)) => {
                self.task = None;
                tracing::debug!("replication connection ended: {error}");
            }
            Err(_) => tracing::debug!("replication connection did not end in time"),
        }
    }
}

impl Drop for FeedbackTask {
    fn drop(&mut self) {
        // Whoever is dropped without a close leaves no task behind, and says nothing more.
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

async fn send(
    mut sender: StatusSender,
    mut heard: watch::Receiver<FeedbackState>,
    stop: CancellationToken,
    interval: Duration,
    end: impl Future<Output = Error>,
) -> Result<StatusSender, Error> {
    tokio::pin!(end);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut answered = 0;
    let mut stopping = false;
    let mut refusal = None;
    while !stopping {
        tokio::select! {
            () = stop.cancelled() => stopping = true,
            _ = ticks.tick() => {}
            asked = heard.wait_for(|told| told.asked != answered) => {
                if asked.is_err() {
                    return Ok(sender);
                }
            }
            error = &mut end => refusal = Some(error),
        }
        if let Some(error) = refusal {
            // Whether it is told or finds the connection closed, the publisher goes on.
            let _ = tokio::time::timeout(CLOSE_TIME, sender.close()).await;
            return Err(error);
        }
        let told = *heard.borrow_and_update();
        answered = told.asked;
        sender
            .send(told.received, told.confirmed, told.confirmed, !stopping)
            .await?;
    }
    Ok(sender)
}

/// Waits until the publisher shuts down with something unconfirmed. Returns its refusal.
async fn publisher_ends(publisher: ConnectOptions, heard: watch::Receiver<FeedbackState>) -> Error {
    let mut confirmed = Lsn::INVALID;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let told = *heard.borrow();
        let stands_still = std::mem::replace(&mut confirmed, told.confirmed) == told.confirmed;
        // While a claim is written nothing is received, and the publisher may wait all the same.
        let has_all = told.received != Lsn::INVALID && told.received <= told.confirmed;
        if !stands_still || has_all {
            continue;
        }
        match walbraid_wire::sql(&publisher, &[]).await {
            Ok(sql) => drop(sql.close().await),
            Err(error) if error.sqlstate() == Some(SqlState::CANNOT_CONNECT_NOW) => return error,
            // Whether the publisher is there is seen on the session itself.
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_commits_of_the_publisher_wait_for_goes_out_at_once() {
        let check = |is_awaited: bool| {
            let (told, heard) = watch::channel(FeedbackState {
                is_awaited,
                ..FeedbackState::default()
            });
            let feedback = FeedbackSender(Arc::new(told));
            feedback.tell(Lsn(20));
            assert!(!heard.has_changed().unwrap());
            feedback.confirm(Lsn(10));
            assert_eq!(heard.has_changed().unwrap(), is_awaited);
            assert_eq!(heard.borrow().asked, u64::from(is_awaited));
        };
        check(false);
        check(true);
    }
}

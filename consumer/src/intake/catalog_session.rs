//! The mapper's session on the subscriber, which is opened on demand.
//!
//! A user takes the session and puts it back after success. A session whose use failed or was
//! cancelled is therefore dropped, and the next user opens a new one. The session can also be lent
//! to a task, and the next user then waits for that.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use walbraid_reader::error::{Failure, Retry, Trouble, in_time};
use walbraid_subscriber::config::Subscriber;
use walbraid_subscriber::database::catalog::{self, Session};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_wire::ConnectOptions;

/// How long closing the session may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The session for the catalog, holds, marks and the prepared store.
pub(crate) struct CatalogSession {
    options: ConnectOptions,
    application_name: String,
    /// How long the subscriber may take to respond.
    pub(super) answer_limit: Option<Duration>,
    /// The error that the mapper is retrying.
    pub(super) trouble: Trouble,
    pub(super) metrics: LaneMetrics,
    session: Option<Session>,
    /// The task that has the session, if any. Dropping the set cancels it.
    borrower: JoinSet<Option<Session>>,
}

impl CatalogSession {
    pub(crate) fn new(
        subscriber: &Subscriber,
        application_name: String,
        metrics: LaneMetrics,
    ) -> Self {
        Self {
            options: subscriber.side(),
            application_name,
            answer_limit: subscriber.answer_limit(),
            trouble: Trouble::default(),
            metrics,
            session: None,
            borrower: JoinSet::new(),
        }
    }

    /// Takes the open session, or opens one.
    pub(super) async fn take(&mut self) -> Result<Session, Failure> {
        if let Some(Ok(returned)) = self.borrower.join_next().await {
            self.session = returned;
        }
        if let Some(session) = self.session.take() {
            return Ok(session);
        }
        let sql = side_session::open(&self.options, &self.application_name).await?;
        Session::for_lookups(sql).await
    }

    /// Opens the session before it is needed, and has its queries planned while the lane seeks its
    /// position in the topic. After an error, its first user tries again.
    pub(super) async fn open_early(&mut self) {
        let limit = self.answer_limit;
        let Ok(session) = in_time(limit, Box::pin(self.take())).await else {
            return;
        };
        self.lend(async move {
            let prepared = in_time(limit, Box::pin(catalog::prepare_queries(&session))).await;
            prepared.is_ok().then_some(session)
        });
    }

    /// Keeps the session for the next user.
    pub(super) fn put_back(&mut self, session: Session) -> &Session {
        self.session.insert(session)
    }

    /// Runs a task that has the taken session, and returns it if it is still usable.
    pub(super) fn lend(&mut self, task: impl Future<Output = Option<Session>> + Send + 'static) {
        self.borrower.spawn(task);
    }

    /// Drops the session.
    pub(super) fn reset(&mut self) {
        (self.session, self.borrower) = (None, JoinSet::new());
    }

    /// Starts a series of attempts whose errors appear in the lane's status.
    pub(super) fn start_retry(&self, activity: &'static str) -> Retry {
        Retry::seen(activity, self.trouble.clone())
    }

    /// Returns the result of an attempt. After a temporary error, it pauses and returns `None`. An
    /// `outcome` of `None` means that `stop` cancelled the attempt.
    pub(super) async fn finish_attempt<T>(
        &mut self,
        outcome: Option<Result<T, Failure>>,
        retry: &mut Retry,
        stop: &CancellationToken,
    ) -> Result<Option<T>, Failure> {
        match outcome.ok_or(Failure::Shutdown)? {
            Ok(value) => {
                retry.worked();
                Ok(Some(value))
            }
            Err(Failure::Transient(transient)) => {
                self.reset();
                self.metrics.retried(transient.cause);
                let pause = tokio::time::sleep(retry.failed(&transient));
                let paused = stop.run_until_cancelled(pause).await;
                paused.map(|()| None).ok_or(Failure::Shutdown)
            }
            Err(other) => Err(other),
        }
    }

    /// Closes the session, without waiting long for an unresponsive server. The next user opens
    /// a new one.
    pub(super) async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
        self.reset();
    }
}

//! The sessions that are watched for a failover. `session::failover` does the watching.

use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use socket2::SockRef;
use tokio::task::JoinHandle;

use crate::options::connect_options::ConnectOptions;

/// Identifies a primary. Each promotion starts a later timeline in the same cluster.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct PrimaryIdentity {
    pub system_identifier: i64,
    pub timeline: u32,
}

/// The socket of a session on a primary. The session's reading half owns it.
pub(crate) struct WatchedSocket {
    pub primary: PrimaryIdentity,
    /// A second handle of the socket.
    pub handle: OwnedFd,
    /// Bytes have arrived since the watch last looked.
    pub(crate) has_received: AtomicBool,
    /// The session was ended because its server has been replaced.
    pub is_abandoned: Arc<AtomicBool>,
}

impl WatchedSocket {
    /// Fails the session's pending and future reads and writes.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Release);
        if let Err(error) = SockRef::from(&self.handle).shutdown(Shutdown::Both) {
            tracing::debug!("could not shut down a socket: {error}");
        }
    }
}

/// The watched sessions of all clones of one [`ConnectOptions`].
#[derive(Clone, Default)]
pub(crate) struct FailoverWatch(Arc<Mutex<WatchState>>);

#[derive(Default)]
pub(crate) struct WatchState {
    pub sockets: Vec<Weak<WatchedSocket>>,
    /// The watch task, which runs while there are sessions.
    pub task: Option<JoinHandle<()>>,
    /// The server refuses to report its timeline, so it is not asked again.
    pub(crate) is_unsupported: bool,
}

impl FailoverWatch {
    pub(crate) fn lock(&self) -> MutexGuard<'_, WatchState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectOptions {
    /// Ends the sessions on a primary that no longer responds, as soon as these options lead to
    /// its promoted standby. They fail with a transient error.
    pub fn with_failover_watch(mut self) -> ConnectOptions {
        self.watch = Some(FailoverWatch::default());
        self
    }
}

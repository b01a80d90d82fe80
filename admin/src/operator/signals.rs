//! Signal handling that several commands share.

use tokio::signal::unix::{Signal, SignalKind, signal};
use walbraid_schemas::{Stop, StopKind};

/// Starts listening for one kind of signal.
pub fn listen(kind: SignalKind) -> Result<Signal, Stop> {
    signal(kind).map_err(|error| {
        let message = format!("cannot listen for signals: {error}");
        Stop::new(StopKind::Internal, message)
    })
}

/// Whatever ends a command that somebody watches: the terminal's interrupt, a time limit, a window
/// that is closed. Once these are listened for they end nothing by themselves any more, for as long
/// as the process lives: whoever listens must go on until the command has ended.
pub struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl Interrupts {
    pub fn listen() -> Result<Interrupts, Stop> {
        Ok(Interrupts {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next one. Loses nothing when dropped.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }

    /// Works on until the next one, which cuts the work off.
    pub async fn end<T>(&mut self, work: impl Future<Output = Result<T, Stop>>) -> Result<T, Stop> {
        tokio::select! {
            done = work => done,
            () = self.next() => Err(Stop::new(StopKind::Internal, "interrupted")),
        }
    }
}

//! Keeps the reason why a session of the lane was lost, for the code that ends the epoch.
//!
//! The engine needs no reason, but the operator and `status` do. An internal error, such as an
//! unexpected message or a statement that cannot be encoded, must also end the process instead of
//! being retried. A task stores the reason before it sends the event that reports the loss.

use std::sync::{Arc, Mutex, PoisonError};

use walbraid_reader::error::Failure;
use walbraid_schemas::error::{Stop, StopKind};

/// Shared by an epoch's tasks. It keeps only the first reason, because later ones are consequences.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionErrorSlot(Arc<Mutex<Option<Stop>>>);

#[derive(Debug, PartialEq)]
pub(crate) enum SessionError {
    /// The session was lost for this reason. A new epoch may recover from that.
    Lost(String),
    /// An invariant is broken: the process ends.
    Internal(Stop),
}

impl SessionErrorSlot {
    pub(crate) fn record(&self, failure: Failure) {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slot.get_or_insert(failure.into_stop());
    }

    /// Takes and classifies the stored reason. `otherwise` is the reason to use if none is stored.
    pub(crate) fn take_error(&self, otherwise: &str) -> SessionError {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match slot.take() {
            Some(stop) if stop.kind == StopKind::Internal => SessionError::Internal(stop),
            Some(stop) => SessionError::Lost(stop.message),
            None => SessionError::Lost(otherwise.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use walbraid_reader::error::Cause;

    #[test]
    fn the_first_reason_counts_and_what_cannot_be_is_no_loss() {
        let gone = || {
            let (kind, text) = (StopKind::ServerUnreachable, "gone".to_owned());
            Failure::transient(Cause::Connection, kind, text)
        };
        let broken = || Failure::definite(StopKind::Internal, "out of step".to_owned());
        let loss = SessionErrorSlot::default();
        assert_eq!(
            loss.take_error("nothing"),
            SessionError::Lost("nothing".to_owned())
        );
        loss.record(gone());
        loss.record(broken());
        assert_eq!(
            loss.take_error("nothing"),
            SessionError::Lost("gone".to_owned())
        );
        loss.record(broken());
        let stop = Stop::new(StopKind::Internal, "out of step");
        assert_eq!(loss.take_error("nothing"), SessionError::Internal(stop));
    }
}

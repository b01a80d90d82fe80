//! Decides which transactions reach the engine: `verify` can hold them, and `skip` can divert them.

use tokio::time::Instant;
use walbraid_schemas::{Envelope, Lsn, Part};
use walbraid_subscriber::conflicts::SkipRequest;
use walbraid_subscriber::hold::Request;
use walbraid_subscriber::hold::gate::{HoldGate, HoldPoll};

/// The hold gate and the requested skips of one bundle.
pub(crate) struct Admission {
    pub(super) stream: String,
    gate: HoldGate,
    skips: Vec<SkipRequest>,
}

impl Admission {
    pub(crate) fn new(stream: &str, lanes: &[u32]) -> Self {
        Self {
            stream: stream.to_owned(),
            gate: HoldGate::new(stream, lanes),
            skips: Vec::new(),
        }
    }

    /// Sets the transactions that the next epoch skips.
    pub(crate) fn set_skips(&mut self, skips: Vec<SkipRequest>) {
        self.skips = skips;
    }

    /// Notes that reading starts again at the applied position.
    pub(super) fn restart(&mut self, applied: Lsn) {
        self.gate.restart(applied);
    }

    /// Whether the record may go on. If not, the caller offers it again after the next poll.
    pub(super) fn admits(&mut self, envelope: &Envelope) -> bool {
        self.gate.admits(envelope)
    }

    /// Whether the part belongs to a transaction whose changes are stored instead of applied.
    pub(super) fn skips(&self, part: &Part) -> bool {
        self.skips.iter().any(|skip| skip.covers(part))
    }

    /// The query that stores the gate's answer, and reads the current hold request.
    pub(super) fn prepare_poll(&self) -> HoldPoll {
        self.gate.prepare_poll()
    }

    /// Obeys the request. Without one the gate opens, which fails a hold in progress.
    pub(super) fn follow(&mut self, request: Option<Request>) {
        self.gate.follow(request);
    }

    /// When to poll next, if a hold makes that urgent.
    pub(super) fn urgent_poll_at(&self) -> Option<Instant> {
        Some(Instant::now() + self.gate.choose_interval()?)
    }
}

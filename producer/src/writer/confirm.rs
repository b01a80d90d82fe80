//! Advances the slot. A lane writer reports its acknowledged LSN here and never confirms it itself.

use tokio::sync::watch;
use walbraid_schemas::Lsn;

use crate::metrics::ProducerMetrics;
use crate::source::feedback::FeedbackSender;

/// Confirms to the publisher what Kafka has acknowledged.
pub(crate) struct Confirmer {
    feedback: FeedbackSender,
    /// Publishes the confirmed LSN to the copier, which holds manifests back until it passes them.
    confirmed: watch::Sender<Lsn>,
    metrics: ProducerMetrics,
}

impl Confirmer {
    pub(crate) fn new(
        feedback: FeedbackSender,
        confirmed: watch::Sender<Lsn>,
        metrics: ProducerMetrics,
    ) -> Confirmer {
        Confirmer {
            feedback,
            confirmed,
            metrics,
        }
    }

    /// The slot was confirmed up to `lsn` when the claim began. Sends nothing to the publisher.
    pub(crate) fn start_at(&self, lsn: Lsn) {
        self.publish(lsn);
    }

    /// Kafka has acknowledged every lane's records up to `lsn`, with no foreign claim among them.
    pub(crate) fn acknowledged(&self, lsn: Lsn) {
        self.feedback.confirm(lsn);
        self.publish(lsn);
    }

    fn publish(&self, lsn: Lsn) {
        self.confirmed.send_replace(lsn);
        self.metrics.set_confirmed(lsn);
    }
}

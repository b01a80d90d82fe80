//! Advances the slot. A lane writer reports its acknowledged LSN here and never confirms it itself.

use walbraid_schemas::Lsn;

use crate::metrics::Metrics;
use crate::source::feedback::Teller;

/// Confirms to the publisher what Kafka has acknowledged.
pub(crate) struct Confirmer {
    teller: Teller,
    metrics: Metrics,
}

impl Confirmer {
    pub(crate) fn new(teller: Teller, metrics: Metrics) -> Confirmer {
        Confirmer { teller, metrics }
    }

    /// Kafka has acknowledged every lane's records up to `lsn`, with no foreign claim among them.
    pub(crate) fn acknowledged(&self, lsn: Lsn) {
        self.teller.confirm(lsn);
        self.metrics.set_confirmed(lsn);
    }
}

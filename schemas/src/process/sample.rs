//! The state that a running producer, consumer or exporter reports to its process.

/// The present state of a pipeline, over all its lanes.
#[derive(Clone, Copy, Debug, Default)]
pub struct PipelineSample {
    /// Whether it works or stands by.
    pub is_ready: bool,
    /// The transactions that it has completed since its start.
    pub transactions: u64,
    /// The producer's lag: the WAL that it has received and not confirmed.
    pub lag_bytes: u64,
    /// The lag of a consumer or an exporter.
    pub lag_ms: f64,
}

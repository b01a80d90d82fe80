//! The engine's settings.

use crate::schedule::commit_order::OnMissing;
use crate::schedule::pace::Workers;
use crate::schedule::retry_rule::BackOff;
use crate::schedule::scheduler::InFlightLimits;
use crate::transaction::window::GroupLimits;

/// How long an idle worker keeps its session and replication origin, in ms: long enough to outlast
/// a lull, short enough to free scarce origins for other streams.
pub const SPARE_MS: u64 = 60_000;

/// What an engine is told at its start.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the stream, for messages.
    pub stream: String,
    /// Connections that apply.
    pub workers: Workers,
    /// Touches of keys by unfinished units; a unit that would pass it runs alone.
    pub conflict_keys_max: usize,
    /// Old values that are not on the wire are read from the subscriber, while several workers
    /// apply.
    pub resolver: bool,
    /// What is done about a row that is not found.
    pub on_missing: OnMissing,
    /// How large a unit may grow when the lane is behind.
    pub group: GroupLimits,
    /// How much a worker may have before it.
    pub in_flight: InFlightLimits,
    /// A transaction larger than this is applied while it arrives. Not below `in_flight.bytes_max`,
    /// or others would be sent behind it.
    pub transaction_memory_bytes: usize,
    /// Fetching pauses above this.
    pub buffer_bytes_max: usize,
    /// A transaction that is applied while it arrives and has not grown for this long is rolled
    /// back on the subscriber.
    pub run_idle_timeout_ms: u64,
    /// How long an idle worker stays, where their number is not fixed.
    pub spare_ms: u64,
    /// Pauses between attempts of a unit.
    pub back_off: BackOff,
}

impl Default for Config {
    fn default() -> Self {
        const MIB: usize = 1 << 20;
        Self {
            stream: String::new(),
            workers: Workers::Fixed(1),
            conflict_keys_max: 1 << 20,
            resolver: true,
            on_missing: OnMissing::Skip,
            group: GroupLimits {
                transactions_max: 256,
                bytes_max: MIB,
            },
            in_flight: InFlightLimits {
                units_max: 8,
                bytes_max: 8 * MIB,
            },
            transaction_memory_bytes: 16 * MIB,
            buffer_bytes_max: 64 * MIB,
            run_idle_timeout_ms: 60_000,
            spare_ms: SPARE_MS,
            back_off: BackOff {
                first_ms: 20,
                max_ms: 10_000,
            },
        }
    }
}

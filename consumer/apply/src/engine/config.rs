//! The engine's settings.

use crate::schedule::commit_order::OnMissing;
use crate::schedule::pace::Workers;
use crate::schedule::retry_rule::BackOff;
use crate::schedule::scheduler::InFlightLimits;
use crate::transaction::window::GroupLimits;

/// How long an idle worker keeps its session and replication origin, in ms: long enough to outlast
/// a lull, short enough to free scarce origins for other streams.
pub const SPARE_MS: u64 = 60_000;

/// The settings of an engine.
#[derive(Clone, Debug)]
pub struct Config {
    /// The stream's name, for messages.
    pub stream: String,
    /// How many connections apply changes.
    pub workers: Workers,
    /// The most uses of conflict keys by all uncommitted units. A unit beyond that runs alone.
    pub conflict_keys_max: usize,
    /// The action to take if an UPDATE or DELETE finds no row.
    pub on_missing: OnMissing,
    /// How large a unit may grow when the lane is behind.
    pub group: GroupLimits,
    /// How much uncommitted work one worker may have.
    pub in_flight: InFlightLimits,
    /// A transaction above this size is applied while it arrives. The size must be at least
    /// `in_flight.bytes_max`, so that no unit is queued after such a transaction on its worker.
    pub transaction_memory_bytes: usize,
    /// Fetching pauses if uncommitted records take more memory, and waiting can free some of it.
    pub buffer_bytes_max: usize,
    /// A transaction that is applied while it arrives is rolled back on the subscriber if it has
    /// not grown for this long.
    pub run_idle_timeout_ms: u64,
    /// How long an idle worker keeps its session, unless the number of workers is fixed.
    pub spare_ms: u64,
    /// The pauses before the head runs again after a transient error.
    pub back_off: BackOff,
}

impl Config {
    /// Settings for tests and benchmarks of the engine alone. The product never uses them.
    pub fn sample() -> Self {
        const MIB: usize = 1 << 20;
        Self {
            stream: String::new(),
            workers: Workers::Fixed(1),
            conflict_keys_max: 1 << 20,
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

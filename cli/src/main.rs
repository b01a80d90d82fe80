//! The walbraid binary. Its code is a library, so that Cargo compiles it beside the consumer's.

use std::ffi::c_long;

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay};

/// Records are allocated on one thread and freed on another, which is slow with glibc's malloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// By default, freed memory stays resident for seconds, which can add 80 MB during a backlog.
/// Without any delay, page faults take a tenth of the CPU time.
const PURGE_DELAY_MS: c_long = 5;
/// A freed range of this size is returned at once, because large values fill many within the delay.
const PURGE_AT_ONCE_KB: c_long = 768;

fn main() {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, PURGE_AT_ONCE_KB);
    walbraid::end_process(walbraid::main())
}

//! The walbraid binary. Its code is a library, so that Cargo compiles it beside the consumer's.

/// Records are allocated on one thread and freed on another, which is slow with glibc's malloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    // By default, freed memory stays resident for seconds, which can add 80 MB during a backlog.
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, 0);
    walbraid::end_process(walbraid::main())
}

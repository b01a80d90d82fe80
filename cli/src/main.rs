//! The walbraid binary. Its code is a library, so that Cargo compiles it beside the consumer's.

/// Records are allocated on one thread and freed on another, which is slow with glibc's malloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    walbraid::main()
}

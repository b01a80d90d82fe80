//! The walbraid binary. Its code is a library, so that Cargo compiles it beside the consumer's.

fn main() -> std::process::ExitCode {
    walbraid::main()
}

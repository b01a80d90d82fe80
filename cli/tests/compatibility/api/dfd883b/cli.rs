//! The public items of `walbraid` in release dfd883b.

const _: () = {
    use std::process::ExitCode;
    use walbraid::main;
    calls! { main() -> ExitCode; }
};

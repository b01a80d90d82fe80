//! Ends the process without the exit handlers of the C libraries.
//!
//! A Kafka client whose broker does not answer can outlive the runtime's shutdown. `exit` would
//! then free the global state of OpenSSL and of the allocator while the client's threads use it.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io::Write;
use std::process::ExitCode;

// SAFETY: this is the POSIX signature, and the function may be called with any value at any time.
unsafe extern "C" {
    safe fn _exit(status: c_int) -> !;
}

/// Flushes the standard output, which is the only buffered stream, and ends all threads at once.
pub fn end_process(code: ExitCode) -> ! {
    // A reader that has closed the pipe needs no more output.
    let _ = std::io::stdout().flush();
    // `ExitCode` has no accessor for its number.
    let number = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code);
    _exit(number.unwrap_or(1).into())
}

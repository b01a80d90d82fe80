//! The commands, one module for each. A command returns its result, and prints nothing.

pub mod check;
pub mod clean_up;
pub mod cutover;
pub mod doctor;
pub mod init;
pub mod promote;
pub mod resync;
pub mod schema;
pub mod setup;
pub mod status;
pub mod teardown;
pub mod verify;
pub mod wait;

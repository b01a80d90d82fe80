//! The producer's part of `check`, `setup` and `teardown`.

pub mod catalog;
pub mod check;
pub mod inspect;
pub mod join;
pub mod sample;
pub mod setup;

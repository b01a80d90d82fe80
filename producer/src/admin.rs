//! The producer's part of `check`, `setup` and `teardown`.

pub(crate) mod catalog;
pub(crate) mod check;
pub mod inspect;
pub mod join;
pub(crate) mod sample;
pub(crate) mod setup;

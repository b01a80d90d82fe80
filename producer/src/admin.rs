//! The producer's part of `check`, `setup` and `teardown`.

pub(crate) mod check;
pub(crate) mod setup;

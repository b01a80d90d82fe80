//! Claims a lane and finds the position at which to resume.

pub(crate) mod lanes;
pub(crate) mod ownership;
pub(crate) mod plan;
pub(crate) mod recheck;
pub(crate) mod session;
pub mod slot_position;
pub(crate) mod steps;

//! Claims a lane and finds the position at which to resume.

pub mod lanes;
pub mod ownership;
pub mod plan;
pub mod recheck;
pub mod session;
pub mod slot_position;
pub mod steps;

//! The statistics of `walbraid explain` and the recordings of `walbraid dag`.

pub mod explain;
pub mod recording;

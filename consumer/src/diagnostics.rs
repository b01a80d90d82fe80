//! The statistics of `walbraid explain` and the recordings of `walbraid dag`.

pub(crate) mod explain;
pub(crate) mod recording;

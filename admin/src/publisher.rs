//! The publisher's objects that several commands read or change.

pub mod capture;
pub(crate) mod keyless;
pub mod partitions;
pub(crate) mod scope;

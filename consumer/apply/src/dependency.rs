//! Finds the dependencies between units.

pub mod analyzer;
pub(crate) mod dag;
pub mod footprint;

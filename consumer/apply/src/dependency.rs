//! Finds the dependencies between units.

pub(crate) mod analyzer;
pub(crate) mod dag;
pub(crate) mod footprint;

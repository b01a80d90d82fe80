//! Finds the dependencies between units.

pub mod analyzer;
pub mod dag;
pub mod footprint;

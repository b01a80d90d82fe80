//! Finds the dependencies between units, and the changes that they delay.

pub mod analyzer;
pub mod dag;
pub mod footprint;
pub mod late;
pub mod traded_values;

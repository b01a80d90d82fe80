//! Turns row changes into statements and batches, and describes their failures.

pub mod batch;
pub mod binding;
pub(crate) mod copy_filter;
pub mod failure;
pub mod fold;
pub mod json;
pub(crate) mod key_effect;
pub mod missing;
pub mod referenced_key;
pub mod truncate;

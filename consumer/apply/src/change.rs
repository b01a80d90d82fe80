//! Turns row changes into statements and batches, and describes their failures.

pub mod batch;
pub mod binding;
pub(crate) mod copy_filter;
pub mod failure;
pub(crate) mod fold;
pub(crate) mod json;
pub(crate) mod key_effect;
pub(crate) mod missing;
pub(crate) mod referenced_key;
pub(crate) mod truncate;

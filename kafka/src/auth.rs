//! Passwords and bearer tokens that can change while a process runs.

pub(crate) mod cache;
mod secret;
pub(crate) mod source;
pub(crate) mod token;

pub use secret::Secret;
pub use source::{Oidc, TokenSource};

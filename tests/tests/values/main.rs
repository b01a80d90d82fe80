//! Values: what a user has in their own tables arrives as it left.
//!
//! Every type under every operation and identity, between versions of PostgreSQL, and schemas that
//! nobody has thought of.

#![allow(clippy::unwrap_used)]

mod bases;
mod kind;
mod matrix;
mod names;
mod random;
mod table;
mod work;

//! Everything that release dd11ea2 offered or stored still works.

#![allow(clippy::unwrap_used)]

mod api;

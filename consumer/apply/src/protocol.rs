//! The events that the engine receives and the actions that it returns.

pub(crate) mod action;
pub(crate) mod event;
pub(crate) mod old_row;

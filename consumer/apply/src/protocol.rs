//! The events that the engine receives and the actions that it returns.

pub mod action;
pub mod event;

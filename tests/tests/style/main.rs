//! The rules of the house that a machine can check: the walls between crates, and the style.

#![allow(clippy::unwrap_used)]

mod events;
mod kafka;
mod lifecycle;
mod messages;
mod schema_map;
mod selection;
mod store;
mod text;
mod walls;

//! The manual's recipes that write to a database, run from its text beside an application.

mod archive;
mod by_hand;
mod inventory;
mod node;
mod restore;
mod runner;

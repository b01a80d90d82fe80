//! The manual's recipes that write to a database, run from its text beside an application.
//!
//! `inventory` finds those recipes, and requires that each is run or has a reason not to be.

mod archive;
mod by_hand;
mod inventory;
mod node;
mod restore;
mod runner;

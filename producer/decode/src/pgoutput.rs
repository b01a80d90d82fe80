//! Parses and writes single pgoutput messages.

pub mod cursor;
pub mod message;
pub mod parse;
pub mod tuple;
pub mod write;

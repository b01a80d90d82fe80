//! Parses and writes single pgoutput messages.

pub(crate) mod cursor;
pub(crate) mod message;
pub(crate) mod parse;
pub(crate) mod tuple;
pub(crate) mod write;

//! The log seen from outside: the chain under simulated producers, and the Avro forms against
//! other implementations.

#![allow(clippy::unwrap_used)]

mod avro;
mod chain;
mod inventory;
mod lane;
mod lane_info;
mod merge;
mod others;
mod publisher;
mod random;
mod samples;
mod snapshot;
mod text;
mod versions;
mod writer;

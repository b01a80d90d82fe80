//! Tests of the decoder from the outside, in one binary.

#![allow(clippy::unwrap_used)]

mod assembler;
mod damaged;
mod describe;
mod encoder;
mod golden;
mod kept;
mod round_trip;
mod route;
mod second;
mod stream;
